//! Hashes passwords with Argon2id, on blocking threads and only a few at a time.

use std::sync::Arc;

use argon2::{Algorithm, Argon2, Params, PasswordHasher as _, PasswordVerifier as _, Version};
use config_reader::{Secret, message};
use tokio::sync::Semaphore;
use unicode_normalization::UnicodeNormalization as _;

use crate::error::{Error, ErrorKind};
use crate::random::random;

// The minimum that OWASP's Password Storage Cheat Sheet recommends.
const MEMORY_KIB: u32 = 19 * 1_024;
const PASSES: u32 = 2;
const LANES: u32 = 1;

/// A password in Unicode's composed form (NFC), so that it is the same from every keyboard.
#[derive(Debug)]
pub(super) struct Password(Secret);

impl Password {
    pub(super) fn new(text: &str) -> Self {
        Self(Secret::new(&String::from_iter(text.nfc())))
    }

    pub(super) fn length(&self) -> usize {
        self.0.expose().chars().count()
    }

    /// The hash with its salt and parameters, as a PHC string. This blocks.
    pub(super) fn hash(&self) -> String {
        let salt = random::<16>();
        let hash = argon2id().hash_password_with_salt(self.0.expose().as_bytes(), &salt);
        hash.expect("the salt has a valid length").to_string()
    }

    /// Whether this is the password of `hash`. This blocks, and takes as long without a hash.
    pub(super) fn matches(&self, hash: Option<&str>) -> bool {
        let dummy = dummy_hash();
        let password = self.0.expose().as_bytes();
        let verified = argon2id().verify_password(password, hash.unwrap_or(&dummy));
        verified.is_ok() && hash.is_some()
    }
}

fn argon2id() -> Argon2<'static> {
    let params = Params::new(MEMORY_KIB, PASSES, LANES, None).expect("the constants are valid");
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
}

/// A hash with the usual parameters, whose salt and output are zeros.
fn dummy_hash() -> String {
    let salt = "A".repeat(22);
    let output = "A".repeat(43);
    format!("$argon2id$v=19$m={MEMORY_KIB},t={PASSES},p={LANES}${salt}${output}")
}

/// Where a request waits for its turn. There are two queues, so that strangers cannot fill both.
#[derive(Clone, Copy, Debug)]
pub enum Queue {
    /// For a client that has a session, an invitation or a device cookie.
    Known,
    /// For anyone else.
    Strangers,
}

/// Limits the CPU time and the memory that passwords take. Each hash frees its memory when it ends.
#[derive(Debug)]
pub struct Hasher {
    running: Arc<Semaphore>,
    known: Semaphore,
    strangers: Semaphore,
}

impl Default for Hasher {
    fn default() -> Self {
        Self {
            running: Arc::new(Semaphore::new(Self::RUNNING_MAX)),
            known: Semaphore::new(Self::QUEUE_MAX),
            strangers: Semaphore::new(Self::QUEUE_MAX),
        }
    }
}

impl Hasher {
    /// The most hashes that are computed at once.
    pub const RUNNING_MAX: usize = 2;
    /// The most requests in each queue, including those that are running.
    pub const QUEUE_MAX: usize = 16;

    /// Runs `work` on a blocking thread once it is its turn. Fails at once if the queue is full.
    pub async fn run<T: Send + 'static>(
        &self,
        queue: Queue,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let places = match queue {
            Queue::Known => &self.known,
            Queue::Strangers => &self.strangers,
        };
        let Ok(_place) = places.try_acquire() else {
            let detail = message!("the node is checking too many passwords")
                .with_advice("try again in a few seconds");
            return Err(Error::unavailable(detail));
        };

        // The thread holds the permit, because it continues if the client disconnects.
        let permit = Arc::clone(&self.running).acquire_owned().await;
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        });

        let failed = |_| Error::new(ErrorKind::Internal, "cannot hash the password");
        task.await.map_err(failed)
    }
}
