//! Stops the node, and waits for its last writes and notifications.

use std::sync::mpsc::Receiver;

use base::Duration;
use health::Input;

use super::{Driver, Message};

/// The longest wait for pending writes and notifications.
const FLUSH: Duration = Duration::from_secs(2);

impl Driver {
    /// Waits for notifications in flight and flushes pending writes, for at most [`FLUSH`].
    pub(super) fn shut_down(mut self, messages: &Receiver<Message>) {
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

        let end = self.handle.clock().now() + FLUSH;
        while self.synced_batch < self.last_batch || self.node.is_notifying() {
            self.disk.expedite();
            match messages.recv_timeout(end.since(self.handle.clock().now())) {
                Ok(Message::Persisted(batch)) => {
                    self.synced_batch = batch;
                    self.feed(Input::Persisted(batch));
                }
                Ok(Message::Alerted(id, answer)) => self.feed(Input::Alerted(id, answer)),
                Ok(_) => {}
                Err(_) => return,
            }
        }
    }
}
