//! Slows down repeated failures to sign in with a password.
//!
//! Failures are counted for each [`Source`] and never for a name. An attempt that comes too early waits for its
//! turn and is not refused, because the owner may share an address with a stranger, such as that of a proxy.
//! Each node counts for itself, in memory. Start reading at [`Attempts::wait_for_turn`].

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use base::Duration;
use tokio::sync::{Mutex as AsyncMutex, Semaphore};
use tokio::time::sleep;

/// The number of failures after which the attempts of a source are spaced out.
const FREE_FAILURES: u32 = 5;
/// The time between two attempts of such a source.
const SOURCE_SPACING: Duration = Duration::from_secs(2);
/// The longest wait in the queue of a source. It leaves room below the usual timeout of a proxy, which is 60 s.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// How long the failures of a source count after its last attempt.
const FORGET_AFTER: Duration = Duration::from_mins(15);

/// Whose failures are counted together.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Source {
    /// An IPv4 address, or an IPv6 network.
    Network(IpAddr),
    /// The ID of a browser that has signed in under the same name before.
    Device(String),
    /// The sessions of the token with this name, which enter the old password to change it.
    Sessions(String),
}

impl Source {
    /// The source for a client's address. An IPv6 client can choose any address of its /64.
    pub fn of_address(address: IpAddr) -> Self {
        match address.to_canonical() {
            IpAddr::V4(address) => Self::Network(address.into()),
            IpAddr::V6(address) => {
                let network = address.to_bits() & (u128::MAX << 64);
                Self::Network(Ipv6Addr::from_bits(network).into())
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Failures {
    count: u32,
    next_at: Instant,
}

/// Too many attempts are waiting already.
#[derive(Debug, PartialEq, Eq)]
pub struct QueueFull;

/// The recent failures of each source, and the attempts that wait for their turn.
#[derive(Debug)]
pub struct Attempts {
    failures: Mutex<HashMap<Source, Failures>>,
    /// One permit for each unknown browser that may wait, because it occupies a connection.
    places: Semaphore,
    /// The earliest time of the next attempt of any unknown browser. Tokio grants this lock in order of arrival.
    next_stranger_at: AsyncMutex<Instant>,
}

impl Default for Attempts {
    fn default() -> Self {
        Self {
            failures: Mutex::default(),
            places: Semaphore::new(Self::STRANGERS_MAX),
            next_stranger_at: AsyncMutex::new(Instant::now()),
        }
    }
}

impl Attempts {
    /// The most sources that are remembered. Beyond it, the one that has been quiet longest is forgotten.
    pub const SOURCES_MAX: usize = 4_096;
    /// The most attempts of unknown browsers that wait at once.
    pub const STRANGERS_MAX: usize = 64;
    /// The time between two attempts of unknown browsers, whatever their addresses are.
    pub const STRANGER_SPACING: Duration = Duration::from_millis(250);

    /// Waits until an attempt of `source` may be checked. Fails at once if its queue is full.
    pub async fn wait_for_turn(&self, source: &Source) -> Result<(), QueueFull> {
        let _place = match source {
            Source::Network(_) => Some(self.places.try_acquire().map_err(|_| QueueFull)?),
            Source::Device(_) | Source::Sessions(_) => None,
        };

        let wait = self.reserve(source, Instant::now())?;
        sleep(wait).await;

        // A client can choose its address if a proxy passes its `X-Forwarded-For` on.
        if matches!(source, Source::Network(_)) {
            self.wait_among_strangers().await;
        }
        Ok(())
    }

    async fn wait_among_strangers(&self) {
        let mut next_at = self.next_stranger_at.lock().await;
        let wait = next_at.saturating_duration_since(Instant::now());
        sleep(wait).await;

        *next_at = Instant::now() + Self::STRANGER_SPACING;
    }

    /// Reserves the next turn of `source`, and returns the time until then.
    ///
    /// The attempt counts as a failure until [`Self::forgive`], so that parallel ones are counted too.
    pub fn reserve(&self, source: &Source, now: Instant) -> Result<Duration, QueueFull> {
        let mut table = self.table();
        let mut count = 1_u32;
        let mut wait = Duration::ZERO;

        match table.get(source) {
            Some(failures) if now < failures.next_at + FORGET_AFTER => {
                count = failures.count.saturating_add(1);
                wait = failures.next_at.saturating_duration_since(now);
            }
            Some(_) => {}
            None => make_room(&mut table),
        }

        if wait > WAIT_MAX {
            return Err(QueueFull);
        }

        let next_at = now + wait + spacing_after(count);
        table.insert(source.clone(), Failures { count, next_at });
        Ok(wait)
    }

    /// Takes back an attempt that was not a failure.
    ///
    /// Earlier failures still count. Otherwise, anyone with an account could reset them between two guesses.
    pub fn forgive(&self, source: &Source) {
        if let Some(failures) = self.table().get_mut(source) {
            failures.count = failures.count.saturating_sub(1);
        }
    }

    fn table(&self) -> MutexGuard<'_, HashMap<Source, Failures>> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const fn spacing_after(failures: u32) -> Duration {
    if failures < FREE_FAILURES {
        Duration::ZERO
    } else {
        SOURCE_SPACING
    }
}

fn make_room(table: &mut HashMap<Source, Failures>) {
    if table.len() < Attempts::SOURCES_MAX {
        return;
    }

    let oldest = table.iter().min_by_key(|(_, failures)| failures.next_at);
    if let Some(source) = oldest.map(|(source, _)| source.clone()) {
        table.remove(&source);
    }
}
