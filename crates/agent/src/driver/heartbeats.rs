//! Passes heartbeats to the node, and records the checks that the node makes of them.

use base::Duration;
use health::{Check, Input, Outcome};
use probes::Finished;

use super::{Driver, Reply};

impl Driver {
    /// Empties the inbox. Unlike other writes, heartbeats count even while the disk fails.
    pub(super) fn take_heartbeats(&mut self) {
        for (target, waiting) in self.handle.heartbeats.take() {
            for (heartbeat, reply) in waiting {
                let request = self.wait_for(Reply::Other(reply));
                self.feed(Input::Heartbeat(
                    request,
                    target.clone(),
                    Box::new(heartbeat),
                ));
            }
        }
    }

    /// Reports connections that the API has refused since the last call.
    pub(super) fn report_refusals(&mut self) {
        let refused = self.handle.meters.api_refused.get();
        if std::mem::replace(&mut self.api_refused, refused) != refused {
            self.feed(Input::RequestsRefused);
        }
    }

    /// Completes the check of a `push` target in this turn, without a worker.
    pub(super) fn complete_push_check(&mut self, check: Check, outcome: Outcome) {
        let now = self.handle.clock.now();
        self.completed_locally.push(Finished {
            check,
            started: now,
            finished: now,
            outcome,
            late: Duration::ZERO,
            timeout: Duration::ZERO,
            local: true,
        });
    }
}
