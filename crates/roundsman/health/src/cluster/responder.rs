//! Keeps failure detection independent of bulk work.
//!
//! The event loop handles [urgent](is_urgent) packets before all other inputs. While the node is busy with
//! one slow input, a [`Responder`] acknowledges pings on its behalf.

use base::{Duration, NodeId};

use super::Cluster;
use super::packet::{DATAGRAM_MAX, Section, contents, pack, unpack};

/// The `Responder` answers only once the event loop has been busy this long. Until then, the loop is in time.
const BUSY: Duration = Duration::from_millis(20);
/// The `Responder` stops answering pings after this long on one input, so that peers take over the targets.
const STUCK: Duration = Duration::from_secs(30);

/// Whether failure detection may depend on this packet.
#[must_use]
pub fn is_urgent(packet: &[u8]) -> bool {
    packet.len() <= DATAGRAM_MAX && contents(packet).any(|(kind, _)| kind == "membership")
}

/// Acknowledges pings for a node that is busy. The packets must still be passed to the node afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Responder {
    me: NodeId,
    membership: membership::Responder,
}

impl Responder {
    /// The response to `packet` while the node has been handling one input for `busy_for`.
    #[must_use]
    pub fn respond(self, busy_for: Duration, packet: &[u8]) -> Option<Vec<u8>> {
        if !(BUSY..STUCK).contains(&busy_for) {
            return None;
        }
        let (sender, sections) = unpack(packet).ok()?;
        let acks = sections.iter().filter_map(|section| match section {
            Section::Membership(bytes) => self.membership.respond(bytes),
            _ => None,
        });
        let acks: Vec<u8> = acks
            .flat_map(|ack| Section::Membership(ack).encode())
            .collect();
        (sender != self.me && !acks.is_empty()).then(|| pack(self.me, &acks))
    }
}

impl Cluster {
    pub(crate) fn responder(&self) -> Option<Responder> {
        Some(Responder {
            me: self.members.me,
            membership: self.members.membership.responder()?,
        })
    }
}
