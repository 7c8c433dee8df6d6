//! Builds packets from members that do not exist, for flood tests over real sockets.
//!
//! Any holder of the cluster key could send them. The caller encrypts and sends the packets.

use std::net::SocketAddr;
use std::ops::Range;

use ::membership::message::{Claim, Message, Packet, encode};
use ::membership::{Incarnation, Member, Meta, Standing, State};
use base::NodeId;
use base::wire::Writer;

/// The first byte of a packet between nodes.
const PACKET_FORMAT: u8 = 3;

/// Returns the join request of the fake member with this number and address.
#[must_use]
pub fn join(number: u64, address: SocketAddr) -> Vec<u8> {
    let all = Message::Sync {
        mask: u64::MAX,
        reply: true,
    };
    packet(all, vec![fake_member(number, address)])
}

/// Returns gossip from the first of these members about all of them. Twelve fit into a datagram.
///
/// # Panics
///
/// If `numbers` is empty.
#[must_use]
pub fn gossip(numbers: Range<u64>, address: SocketAddr) -> Vec<u8> {
    let claims = numbers.map(|number| fake_member(number, address));
    packet(Message::Gossip, claims.collect())
}

/// The fake member is draining, so it takes no targets. A holder of the key could take them too.
fn fake_member(number: u64, address: SocketAddr) -> Claim {
    let born = Incarnation(1_700_000_000_000);
    let member = Member {
        id: NodeId(number + 1_000_000),
        name: format!("nobody-{number}").into(),
        address,
        state: State::Alive,
        incarnation: born,
        meta: Meta {
            zone: "".into(),
            weight: 1,
            wire: (health::WIRE_OLDEST, health::WIRE),
            standing: Standing::Draining,
        },
    };
    Claim::About {
        member,
        born,
        accusers: Vec::new(),
        age_s: 0,
    }
}

fn packet(message: Message, claims: Vec<Claim>) -> Vec<u8> {
    let sender = claims.first().expect("there is at least one claim").id();
    let packet = Packet {
        sender,
        message,
        claims,
    };
    let mut sections = Writer::new();
    sections.field_bytes(1, &encode(&packet));
    let head = [PACKET_FORMAT];
    [&head[..], &sender.0.to_le_bytes(), &sections.finish()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn twelve_fake_members_fit_into_a_datagram() {
        let address = "127.0.0.1:7718".parse().expect("an address");
        let bytes = gossip(100_000..100_012, address);
        assert!(bytes.len() <= 1_300, "{}", bytes.len());
        let kinds: Vec<&str> = health::packet::contents(&bytes)
            .map(|(kind, _)| kind)
            .collect();
        assert_eq!(kinds, ["membership"]);
    }
}
