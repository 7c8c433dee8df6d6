//! Messages between members and servers. Only a message's number crosses the simulated network.
//!
//! Encoding is not simulated, because the backends have their own tests.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use rebalanser::protocol::Ticket;
use registry::{Event, Key, Op, Reply, Revision};

/// Identifies one boot of a member's process. As with a real connection, messages for it never
/// reach a later process at the same address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Connection(pub(super) u64);

#[derive(Clone, Debug)]
pub(super) enum Message {
    Request(Connection, Ticket, Op),
    Response(Connection, Ticket, Reply),
    /// Requests the events for keys with this prefix after this revision.
    Watch(Connection, Key, Revision),
    /// The events after the first revision, up to the second.
    Events(Connection, Revision, Revision, Vec<Event>),
    /// The registry has no history for the requested revision.
    Gap(Connection),
}

/// The messages in transit, by number.
#[derive(Clone, Debug, Default)]
pub(super) struct MessageTable {
    messages: Rc<RefCell<(u64, BTreeMap<u64, Message>)>>,
}

impl MessageTable {
    pub(super) fn send(&self, message: Message) -> Vec<u8> {
        let mut messages = self.messages.borrow_mut();
        messages.0 += 1;
        let number = messages.0;
        messages.1.insert(number, message);
        number.to_be_bytes().to_vec()
    }

    pub(super) fn open(&self, bytes: &[u8]) -> Option<Message> {
        let number = u64::from_be_bytes(bytes.try_into().ok()?);
        self.messages.borrow_mut().1.remove(&number)
    }
}
