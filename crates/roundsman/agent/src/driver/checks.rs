//! Passes checks to the probe workers, and their results to the node.

use health::{CheckResult, Input, Probed};
use probes::Finished;

use super::Driver;

impl Driver {
    pub(super) fn submit_probes(&mut self) {
        if !self.unsubmitted_jobs.is_empty() {
            self.workers
                .submit(std::mem::take(&mut self.unsubmitted_jobs));
        }
    }

    pub(super) fn handle_results(&mut self, batch: Vec<Finished>) {
        for mut finished in batch {
            let start_delay = finished.started.since(finished.check.due);
            self.handle.meters().lag.observe(start_delay);

            self.note_failed_response(&finished);

            let input = Input::Probed(finding(&mut finished));
            // The node gets only the finding; `record_judged_result` needs the timings too.
            self.current_result = Some(finished);
            self.feed(input);
        }
        self.current_result = None;
    }

    /// Marks a target as possibly down if its check has failed with an HTTP response.
    ///
    /// The result of such a check carries an excerpt of the response, which is needed only until
    /// the target is down. The mark makes the next check look up whether it can skip the excerpt.
    fn note_failed_response(&mut self, finished: &Finished) {
        let has_failed = matches!(finished.outcome.result, CheckResult::Failed(_));
        let has_response = finished.outcome.http_status.is_some();
        if has_failed
            && has_response
            && let Some(defined) = self.defined.get_mut(finished.check.slot)
        {
            defined.may_be_down = true;
        }
    }
}

/// Extracts what the node needs to judge a check. The container's state is moved out of `finished`.
fn finding(finished: &mut Finished) -> Probed {
    let outcome = &finished.outcome;
    // A passed check needs no detail, except for the note that a `push` target awaits its first
    // heartbeat.
    let has_passed = outcome.result == CheckResult::Passed;
    let detail = outcome
        .detail
        .clone()
        .filter(|detail| !has_passed || **detail == *health::FIRST_HEARTBEAT);

    Probed {
        slot: finished.check.slot,
        ticket: finished.check.ticket,
        result: outcome.result,
        late: finished.late,
        timeout: finished.timeout,
        local: finished.local,
        address: outcome.address,
        transit: finished.transit.clone(),
        latency: Some(outcome.phases.total()).filter(|took| !took.is_zero()),
        expiry: outcome.expiry(),
        cert_lifetime: outcome.cert_lifetime,
        asset_name: outcome.asset_name(),
        excerpt: outcome.excerpt.clone(),
        container: finished.container.take(),
        detail,
    }
}
