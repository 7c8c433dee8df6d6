//! Messages between members and servers, which travel as the number of a letter.
//!
//! What a letter says matters here, not its bytes: the backends have tests of their own.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use rebalanser::protocol::Ticket;
use registry::{Event, Key, Op, Reply, Revision};

/// One life of a member's process. What is said to it never reaches the next one at the same address, as on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Session(pub(super) u64);

#[derive(Clone, Debug)]
pub(super) enum Letter {
    Ask(Session, Ticket, Op),
    Answer(Session, Ticket, Reply),
    /// Tell me what happens to keys with this prefix after this revision.
    Watch(Session, Key, Revision),
    /// What happened after the first revision, up to the second.
    Told(Session, Revision, Revision, Vec<Event>),
    /// The registry doesn't know that revision.
    Gap(Session),
}

/// All letters that are on their way.
#[derive(Clone, Debug, Default)]
pub(super) struct Post {
    letters: Rc<RefCell<(u64, BTreeMap<u64, Letter>)>>,
}

impl Post {
    pub(super) fn send(&self, letter: Letter) -> Vec<u8> {
        let mut letters = self.letters.borrow_mut();
        letters.0 += 1;
        let number = letters.0;
        letters.1.insert(number, letter);
        number.to_be_bytes().to_vec()
    }

    pub(super) fn open(&self, bytes: &[u8]) -> Option<Letter> {
        let number = u64::from_be_bytes(bytes.try_into().ok()?);
        self.letters.borrow_mut().1.remove(&number)
    }
}
