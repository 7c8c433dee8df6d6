//! Memory and threads for large responses, shared by all probes.
//!
//! A worker thread runs many probes, so it must not spend long on one response. Expensive rules are
//! evaluated on a separate thread. Neither that work nor any wait here counts as the target's time.

use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::{Duration, Instant};

use model::InconclusiveReason;
use net::{ProbeError, lock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout;

use crate::Run;
use crate::http::response::Response;

/// The longest wait for a local resource.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The longest evaluation of one response.
pub(crate) const EVALUATION_MAX: Duration = Duration::from_secs(10);
/// The most worst-case work on a worker thread, as input bytes times the cost of the rules.
pub(crate) const INLINE_MAX: usize = 4 << 20;
/// A body needs a reservation to grow beyond this many bytes.
const UNRESERVED_MAX: usize = 1 << 20;
const BODIES_MIB: u32 = 64;
const EVALUATIONS_MIB: u32 = 192;
/// The minimum charge for an evaluation, which limits the number of threads.
const THREAD_MIB: u32 = 16;

pub(crate) struct Capacity {
    bodies: Arc<Semaphore>,
    evaluations: Arc<Semaphore>,
    /// Probes whose evaluation outlived its deadline, by address. A regex search cannot be
    /// interrupted, so without this one target would take a new thread at every check.
    overruns: Mutex<Vec<(usize, Weak<OwnedSemaphorePermit>)>>,
}

impl Default for Capacity {
    fn default() -> Self {
        Self {
            bodies: Arc::new(Semaphore::new(BODIES_MIB as usize)),
            evaluations: Arc::new(Semaphore::new(EVALUATIONS_MIB as usize)),
            overruns: Mutex::default(),
        }
    }
}

/// An overloaded machine can cause this too, so it is not a failure of the target.
pub(crate) fn overrun() -> ProbeError {
    let detail = format!(
        "evaluating the response took more than {EVALUATION_MAX:?}; simplify the regex or JSONPath"
    );
    ProbeError::local(InconclusiveReason::Unable, detail)
}

fn mebibytes(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(1 << 20)).unwrap_or(u32::MAX)
}

impl Run<'_> {
    /// Waits for `count` permits while the check's clock is stopped.
    pub(crate) async fn acquire(
        &self,
        semaphore: &Arc<Semaphore>,
        count: u32,
        what: &str,
    ) -> Result<OwnedSemaphorePermit, ProbeError> {
        let wait = timeout(WAIT_MAX, Arc::clone(semaphore).acquire_many_owned(count));
        let permit = self.trace.untimed(wait).await.ok().and_then(Result::ok);
        permit.ok_or_else(|| {
            ProbeError::local(
                InconclusiveReason::Late,
                format!("this node had no free {what} for {WAIT_MAX:?}"),
            )
        })
    }

    /// Reserves memory for the rest of a large body. The whole amount is taken at once, because
    /// checks that each held a part could deadlock.
    pub(crate) async fn reserve(&self, response: &mut Response) -> Result<(), ProbeError> {
        if response.raw_body().len() > UNRESERVED_MAX && response.reservation.is_none() {
            let permit = match self.trace.reservation.take() {
                Some(permit) => permit,
                None => Box::pin(self.body_memory(response.expected_size())).await?,
            };
            response.reserve(permit);
        }
        Ok(())
    }

    /// Waits until there is memory for a body of `bytes`.
    pub(crate) async fn body_memory(
        &self,
        bytes: usize,
    ) -> Result<OwnedSemaphorePermit, ProbeError> {
        let size = mebibytes(bytes).min(BODIES_MIB / 2);
        let bodies = &self.shared.capacity.bodies;
        self.acquire(bodies, size, "memory for response bodies")
            .await
    }

    /// Runs `work`, which needs about `memory` bytes and receives its deadline, on its own thread.
    pub(crate) async fn evaluate<T: Send + 'static>(
        &self,
        memory: usize,
        work: impl FnOnce(Instant) -> T + Send + 'static,
    ) -> Result<T, ProbeError> {
        let capacity = &self.shared.capacity;
        let overruns = || lock(&capacity.overruns);
        let probe = std::ptr::from_ref(self.options).addr();
        overruns().retain(|(_, thread)| thread.strong_count() > 0);

        // A dialogue evaluates after every read, which could stop its clock indefinitely.
        let is_spent = self.trace.untimed_total() > WAIT_MAX + EVALUATION_MAX;
        if is_spent || overruns().iter().any(|(known, _)| *known == probe) {
            return Err(overrun());
        }

        let size = mebibytes(memory).clamp(THREAD_MIB, EVALUATIONS_MIB / 3 * 2);
        let permit = Arc::new(
            self.acquire(&capacity.evaluations, size, "evaluation thread")
                .await?,
        );

        let running = Arc::downgrade(&permit);
        let (sender, result) = oneshot::channel();
        let spawned = thread::Builder::new()
            .name("evaluate".into())
            .spawn(move || {
                let _ = sender.send(work(Instant::now() + EVALUATION_MAX));
                drop(permit);
            });
        spawned.map_err(|error| {
            ProbeError::local(
                InconclusiveReason::Unable,
                format!("cannot start a thread: {error}"),
            )
        })?;

        match self.trace.untimed(timeout(EVALUATION_MAX, result)).await {
            Ok(result) => result.map_err(|_| {
                ProbeError::local(
                    InconclusiveReason::Unable,
                    "the evaluation panicked; please report this",
                )
            }),
            Err(_) => {
                overruns().push((probe, running));
                Err(overrun())
            }
        }
    }
}
