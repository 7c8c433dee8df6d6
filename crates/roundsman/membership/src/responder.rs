//! Acknowledges pings on behalf of a member whose own thread is busy.

use base::NodeId;

use crate::Membership;
use crate::message::{Message, Packet, decode, encode};

/// A snapshot of what an acknowledgement needs, for use on another thread.
///
/// It cannot refute a suspicion, so the member must still handle every ping itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Responder {
    me: NodeId,
    is_name_verified: bool,
}

impl Responder {
    /// The acknowledgement, if `bytes` are a ping for this member.
    #[must_use]
    pub fn respond(self, bytes: &[u8]) -> Option<Vec<u8>> {
        let Message::Ping { seq, to, digest } = decode(bytes).ok()?.message else {
            return None;
        };
        if to != self.me {
            return None;
        }

        // Echo the sender's digest of the member table. A different digest would start a table sync, which
        // this member is too busy to serve.
        let message = Message::Ack {
            seq,
            digest,
            settled: self.is_name_verified,
        };
        let ack = Packet {
            sender: self.me,
            message,
            claims: Vec::new(),
        };
        Some(encode(&ack))
    }
}

impl Membership {
    /// A responder for this member; `None` unless it is running.
    #[must_use]
    pub fn responder(&self) -> Option<Responder> {
        self.phase.is_running().then_some(Responder {
            me: self.config.me.id,
            is_name_verified: self.is_name_verified,
        })
    }
}
