//! Connects the ledger of announcements to the store.

use std::sync::Arc;

use super::Node;
use crate::announcement::{Change, Update};
use crate::input::{Answer, Request};

/// The first wire version whose nodes expire announcements.
const WIRE_MIN: u8 = 4;

impl Node {
    pub(super) fn announce(&mut self, request: Request, change: Change) {
        let (now, wall) = (self.now, self.clock.wall(self.now));
        let writes = match self.announcements.apply(now, wall, change) {
            Ok(writes) => writes,
            Err(refusal) => return self.answer(request, refusal),
        };
        for (index, (key, value)) in writes.into_iter().enumerate() {
            let version = self.cluster.write(now, key, value);
            if index == 0 {
                self.answer_when_safe(version, request, Answer::Accepted);
            }
        }
    }

    pub(super) fn update_stored(&mut self, id: &Arc<str>, update: u64, key: &[u8]) {
        let bytes = self.cluster.store.get(key);
        let value = bytes.and_then(|bytes| Update::decode(update, bytes).ok());
        self.announcements.set(self.now, id, update, value);
    }

    pub(super) fn expire_announcements(&mut self) {
        if self.announcements.is_empty() || !self.cluster.is_first_since(WIRE_MIN) {
            return;
        }
        let (now, wall) = (self.now, self.clock.wall(self.now));
        for (key, value) in self.announcements.expire(now, wall) {
            self.cluster.write(now, key, value);
        }
    }
}
