//! Stops the node, and waits for its last writes and notifications.

use std::sync::mpsc::Receiver;

use base::Duration;
use health::Input;

use super::{Driver, Message};

/// The longest wait for pending writes and notifications.
const FLUSH: Duration = Duration::from_secs(2);

impl Driver {
    /// Stops the node, the history and the transport. Then waits for notifications in flight and
    /// pending writes, for at most [`FLUSH`].
    pub(super) fn shut_down(mut self, messages: &Receiver<Message>) {
        // Stop acknowledging pings, and give the node all remaining inputs before it stops.
        self.urgent.set_responder(None);
        self.feed(Input::Persisted(self.synced_batch));
        self.feed_heartbeats();
        self.feed(Input::Stop);
        self.dispatcher.cancel_unsent();

        self.history.must_flush = true;
        self.update_history();
        self.handle.history().stop();

        if let Some(transport) = self.transport.take() {
            // Give the leave message time to go out.
            transport.close(Duration::from_millis(300));
        }

        // Only the results of writes and notifications still matter, so other messages are dropped.
        let deadline = self.handle.clock().now() + FLUSH;
        while self.synced_batch < self.last_batch || self.node.is_notifying() {
            self.disk.expedite();
            match messages.recv_timeout(deadline.since(self.handle.clock().now())) {
                Ok(Message::Persisted(batch)) => {
                    self.synced_batch = batch;
                    self.feed(Input::Persisted(batch));
                }
                Ok(Message::Alerted(id, answer)) => self.feed(Input::Alerted(id, answer)),
                Ok(_) => {}
                Err(_timeout) => return,
            }
        }
    }
}
