//! Passes heartbeats to the node.

use health::Input;

use super::Driver;

impl Driver {
    /// Passes the waiting heartbeats to the node. Unlike other writes, heartbeats count even while
    /// the disk fails.
    pub(super) fn feed_heartbeats(&mut self) {
        for (target, waiting) in self.handle.heartbeats().take() {
            for (heartbeat, reply) in waiting {
                let target = target.clone();
                let heartbeat = Box::new(heartbeat);
                self.submit(reply, |request| {
                    Input::Heartbeat(request, target, heartbeat)
                });
            }
        }
    }

    /// Reports connections that the API has refused since the last call.
    pub(super) fn report_refusals(&mut self) {
        let refused = self.handle.meters().api_refused.get();
        if refused != self.api_refused {
            self.api_refused = refused;
            self.feed(Input::RequestsRefused);
        }
    }
}
