//! Reads a body that no rule inspects, to find out whether the response breaks off or hangs.
//!
//! A small body must end within the timeout. A large one must only keep arriving, because a download
//! may take longer than any timeout. A stream is read for a moment.

use std::time::{Duration, Instant};

use model::Reason;
use net::ProbeError;
use tokio::time::{timeout, timeout_at};

use super::response::Response;
use crate::Run;

/// How long a stream is read. Most servers log an aborted request if the client disconnects earlier.
pub(crate) const STREAM_TIMEOUT: Duration = Duration::from_millis(100);
/// How much longer the body of a failed response may take, for the excerpt.
const EXCERPT_TIMEOUT: Duration = Duration::from_millis(100);
/// That wait ends this long before the check's timeout, which would replace the reason.
const MARGIN: Duration = Duration::from_millis(10);
const STREAM_BYTES_MAX: u64 = 64 << 10;
/// Bounds the traffic of checking a download that is announced to exceed `max_body`.
const DOWNLOAD_BYTES_MAX: u64 = 1 << 20;

/// `next` reads once, and returns whether the response is complete. Only the time for a small body
/// counts as latency.
pub(super) async fn body(
    run: &Run<'_>,
    response: &mut Response,
    mut next: impl AsyncFnMut(&mut Response) -> Result<bool, ProbeError>,
) -> Result<(), ProbeError> {
    if response.is_stream() {
        let sample = async {
            while response.body_bytes() <= STREAM_BYTES_MAX && !next(response).await? {}
            Ok(())
        };
        if let Ok(result) = timeout(STREAM_TIMEOUT, sample).await {
            return result;
        }

        let now = Instant::now();
        let left = run.until.saturating_duration_since(now + MARGIN);
        let is_known = run.down_with == Reason::Status(response.status());
        if !is_known && !left.is_zero() && response.lacks_start() {
            response.set_overdue();
            let rest =
                async { while response.lacks_start() && next(response).await == Ok(false) {} };
            let limit = EXCERPT_TIMEOUT;
            // A test's server continues at this signal, and a busy machine may delay it.
            #[cfg(test)]
            let limit = run.shared.awaits_excerpt.get().map_or(limit, |signal| {
                signal.notify_one();
                limit * 100
            });
            let _ = timeout_at((now + left.min(limit)).into(), rest).await;
        }
        run.trace.exclude_elapsed();
        return Ok(());
    }

    let now = Instant::now();
    let halfway = now + run.until.saturating_duration_since(now) / 2;
    let bytes_max = if response.expected_size() > response.max_body() as usize {
        DOWNLOAD_BYTES_MAX
    } else {
        u64::from(response.max_body())
    };
    while !next(response).await? {
        // If nothing arrives in the second half, the check times out.
        if response.is_large() && (response.body_bytes() > bytes_max || Instant::now() >= halfway) {
            break;
        }
    }

    if response.is_large() {
        run.trace.exclude_elapsed();
    }
    Ok(())
}
