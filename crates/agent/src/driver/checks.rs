//! Passes checks to the probe workers, and their results to the node.

use health::{CheckResult, Input, Probed};
use probes::Finished;

use super::Driver;

impl Driver {
    pub(super) fn submit_probes(&mut self) {
        if !self.jobs.is_empty() {
            self.workers.submit(std::mem::take(&mut self.jobs));
        }
    }

    pub(super) fn finished(&mut self, batch: Vec<Finished>) {
        for mut finished in batch {
            self.handle
                .meters
                .lag
                .observe(finished.started.since(finished.check.due));
            if matches!(finished.outcome.result, CheckResult::Failed(_))
                && finished.outcome.http_status.is_some()
                && let Some(defined) = self.defined.get_mut(finished.check.slot)
            {
                defined.may_be_down = true;
            }
            let input = Input::Probed(Probed {
                slot: finished.check.slot,
                ticket: finished.check.ticket,
                result: finished.outcome.result,
                late: finished.late,
                timeout: finished.timeout,
                local: finished.local,
                address: finished.outcome.address,
                transit: finished.transit.clone(),
                latency: Some(finished.outcome.phases.total()).filter(|took| !took.is_zero()),
                expiry: finished.outcome.expiry(),
                cert_lifetime: finished.outcome.cert_lifetime,
                asset_name: finished.outcome.asset_name(),
                excerpt: finished.outcome.excerpt.clone(),
                container: finished.container.take(),
                // A status that is up keeps no detail, unless its job has yet to report.
                detail: finished.outcome.detail.clone().filter(|it| {
                    finished.outcome.result != CheckResult::Passed
                        || **it == *health::FIRST_HEARTBEAT
                }),
            });
            // The node gets only the finding; `judged` needs the timings too.
            self.current_result = Some(finished);
            self.feed(input);
        }
        self.current_result = None;
    }
}
