//! Negotiates the wire version with each peer, and encodes the parts that differ by version.
//!
//! Every member gossips the oldest and the newest version that it supports. Two members use the
//! newest common version, and an unknown peer gets the oldest. A cluster can therefore be upgraded
//! one node at a time, and downgraded with [`super::ClusterConfig::wire`]. Packets of an
//! unsupported version are rejected, counted and logged.
//!
//! | version | packets |
//! |---|---|
//! | 1 | each watermark carries its owner id and store version |
//! | 2 | an owner's watermarks share one id and store version, saving at least 16 bytes per extra interval |
//! | 3 | same format as 2; signals support for probes other than plain `http` and `tcp` |
//! | 4 | the header says 3; signals support for the probe tags 400 to 499 |
//! | 5 | the header says 3; signals support for the probe tags 500 to 599 |
//! | 6 | the header says 3; signals support for the probe tags 600 to 699 and the settings of 0.3.0 |
//! | 7 | the header says 3; signals support for the probe tags 700 to 799, excluded outages and the settings of 0.4.0 |
//! | 8 | the header says 3; signals support for `retry_interval` |
//! | 9 | the header says 3; signals support for changing the role of a person |

use std::collections::BTreeMap;
use std::net::SocketAddr;

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, NodeId, Origin, Time, Version};

use super::packet::{AGE_MAX_MS, EXCEPTIONS_MAX, Watermark, fixed};
use super::view::Basis;
use crate::timing::micros;

pub use model::WIRE;

/// The highest wire version that appears in a packet's header. Higher versions use the same packet format,
/// and only signal support for more kinds of probe.
const PACKETS: u8 = 3;
/// The oldest wire version that this build supports.
pub const WIRE_OLDEST: u8 = 1;
/// The first wire version in which an owner's watermarks share one copy of the owner id and store version.
pub(super) const GROUPED: u8 = 2;

/// How long a peer must keep sending an unsupported wire version before a warning is logged. After this node
/// is downgraded, peers use the newer version until gossip reaches them.
const TOO_NEW_FOR: Duration = Duration::from_secs(3);
/// How often the warning about an unsupported wire version is repeated.
const LOG_AGAIN_AFTER: Duration = Duration::from_secs(3_600);
/// The maximum number of addresses in `PeerVersions::refused`.
const REFUSED_MAX: usize = 256;

/// The wire version to use for each address.
#[derive(Debug)]
pub(super) struct PeerVersions {
    /// The newest version that this node supports.
    newest: u8,
    /// The member last seen at each address, and the version to use for it.
    others: BTreeMap<SocketAddr, (NodeId, u8)>,
    /// For each sender of an unsupported version: the time of its first such packet, and of the last warning.
    refused: BTreeMap<SocketAddr, (Time, Option<Time>)>,
}

impl PeerVersions {
    pub(super) const fn new(newest: u8) -> Self {
        assert!(
            newest >= WIRE_OLDEST && newest <= WIRE,
            "this build does not support that wire version"
        );
        Self {
            newest,
            others: BTreeMap::new(),
            refused: BTreeMap::new(),
        }
    }

    /// The newest version that this node reads.
    pub(super) const fn newest(&self) -> u8 {
        self.newest
    }

    /// The version to use for this address.
    pub(super) fn to(&self, address: SocketAddr) -> u8 {
        let known = self.others.get(&address);
        known.map_or(WIRE_OLDEST, |(_, common)| *common)
    }

    /// Records the wire versions that the member at an address supports. `reads` is (oldest, newest). If
    /// another live member claims the same address, either may receive the packets, so a version that both
    /// support is used. To bound its size, the table is cleared when it has `2 * members + 64` entries.
    pub(super) fn learn(
        &mut self,
        (address, id): (SocketAddr, NodeId),
        reads: (u8, u8),
        members: usize,
        is_live_there: impl Fn(NodeId) -> bool,
    ) {
        if self.others.len() >= members * 2 + 64 {
            self.others.clear();
        }
        // If the nodes share no version, any choice fails: the peer rejects the packets and logs a warning.
        let mut common = self.newest.min(reads.1).clamp(WIRE_OLDEST, PACKETS);
        let other = self.others.get(&address);
        if let Some((_, theirs)) = other.filter(|(of, _)| *of != id && is_live_there(*of)) {
            common = common.min(*theirs);
        }
        self.others.insert(address, (id, common));
    }

    /// Reverts to the oldest version for an address whose member is no longer known.
    pub(super) fn forget(&mut self, address: SocketAddr) {
        self.others.remove(&address);
    }

    /// Records a packet of an unsupported version, and returns whether to log it now.
    pub(super) fn refuse(&mut self, now: Time, from: SocketAddr) -> bool {
        if self.refused.len() >= REFUSED_MAX && !self.refused.contains_key(&from) {
            return false;
        }
        let (since, logged_at) = self.refused.entry(from).or_insert((now, None));
        let is_lasting = now.since(*since) >= TOO_NEW_FOR;
        let was_logged = logged_at.is_some_and(|at| now.since(at) < LOG_AGAIN_AFTER);
        let should_log = is_lasting && !was_logged;
        if should_log {
            *logged_at = Some(now);
        }
        should_log
    }

    /// Records a packet of a supported version, which resets the warning for its sender.
    pub(super) fn note_supported(&mut self, from: SocketAddr) {
        if !self.refused.is_empty() {
            self.refused.remove(&from);
        }
    }
}

/// Encodes watermarks in groups that share an owner and a version.
pub(super) fn put_groups(w: &mut Writer, watermarks: &[Watermark]) {
    let is_one = |a: &Watermark, b: &Watermark| (a.owner, a.version) == (b.owner, b.version);
    for group in watermarks.chunk_by(is_one) {
        let Watermark { owner, version, .. } = &group[0];
        w.raw(&owner.0.to_le_bytes());
        w.raw(&version.origin.0.to_le_bytes());
        w.number(version.seq);
        w.number(group.len() as u64);
        for watermark in group {
            w.number(micros(watermark.interval) / 1_000);
            // Round up, so that relaying never makes a watermark look younger.
            w.number(micros(watermark.age).div_ceil(1_000));
            w.raw(&watermark.sum.to_le_bytes());
            w.number(watermark.except.len() as u64);
            for hash in &watermark.except {
                w.raw(&hash.to_le_bytes());
            }
        }
    }
}

/// The inverse of [`put_groups`]. A false count cannot cause an allocation beyond the size of the input.
pub(super) fn get_groups(r: &mut Reader<'_>, basis: Basis) -> Result<Vec<Watermark>, DecodeError> {
    let mut watermarks = Vec::new();
    while !r.is_empty() {
        let owner = NodeId(fixed(r)?);
        let origin = Origin(fixed(r)?);
        let version = Version {
            origin,
            seq: r.number()?,
        };

        for _ in 0..r.number()? {
            let interval = Duration::from_millis(r.number()?);
            let age = Duration::from_millis(r.number()?.min(AGE_MAX_MS));
            let sum = fixed(r)?;
            let count = r.number()?;
            if count > EXCEPTIONS_MAX as u64 {
                return Err(DecodeError::TooLong);
            }
            let except = (0..count).map(|_| fixed(r)).collect::<Result<_, _>>()?;
            watermarks.push(Watermark {
                owner,
                interval,
                basis,
                age,
                sum,
                version,
                except,
            });
        }
    }

    Ok(watermarks)
}

#[cfg(test)]
mod tests {
    use super::super::packet::{PacketError, Section, pack, unpack};
    use super::*;

    fn address(host: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, host], 7718))
    }

    fn watermark(owner: u64, seconds: u64) -> Watermark {
        Watermark {
            owner: NodeId(owner),
            interval: Duration::from_secs(seconds),
            basis: Basis::Settled,
            age: Duration::from_millis(1_234),
            sum: 77,
            version: Version {
                origin: Origin(owner + 1),
                seq: 500,
            },
            except: vec![seconds; 2],
        }
    }

    #[test]
    fn a_peer_gets_the_newest_common_version_once_its_versions_are_known() {
        let mut ours = PeerVersions::new(WIRE);
        assert_eq!(ours.to(address(1)), WIRE_OLDEST);
        for (reads, expected) in [
            ((1, 1), 1),
            ((1, WIRE), PACKETS),
            ((1, 9), PACKETS),
            ((8, 9), PACKETS),
        ] {
            ours.learn((address(1), NodeId(1)), reads, 5, |_| false);
            assert_eq!(ours.to(address(1)), expected, "{reads:?}");
        }
        let mut downgraded = PeerVersions::new(1);
        downgraded.learn((address(1), NodeId(1)), (1, WIRE), 5, |_| false);
        assert_eq!(downgraded.to(address(1)), 1);
    }

    #[test]
    fn a_forgotten_address_gets_the_oldest_version() {
        let mut ours = PeerVersions::new(WIRE);
        ours.learn((address(1), NodeId(1)), (1, WIRE), 5, |_| false);
        ours.forget(address(1));
        assert_eq!(ours.to(address(1)), WIRE_OLDEST);
    }

    #[test]
    fn an_address_claimed_by_two_live_members_gets_a_version_that_both_support() {
        let old = (address(1), NodeId(1));
        let new = (address(1), NodeId(2));
        for (first, second) in [(old, new), (new, old)] {
            let mut ours = PeerVersions::new(WIRE);
            let reads = |of| if of == old { (1, 1) } else { (1, WIRE) };
            ours.learn(first, reads(first), 5, |_| true);
            ours.learn(second, reads(second), 5, |of| of == first.1);
            assert_eq!(ours.to(address(1)), 1);
            ours.learn(second, reads(second), 5, |_| false);
            assert_eq!(ours.to(address(1)), reads(second).1.min(PACKETS));
        }
    }

    #[test]
    fn the_tables_of_peer_versions_and_refused_addresses_are_bounded() {
        let mut ours = PeerVersions::new(WIRE);
        for nth in 0..10_000_u32 {
            let address = SocketAddr::from((nth.to_be_bytes(), 1));
            ours.learn((address, NodeId(1)), (1, 2), 5, |_| false);
            ours.refuse(Time::ZERO, address);
        }
        assert!(ours.others.len() <= 74);
        assert_eq!(ours.refused.len(), REFUSED_MAX);
    }

    #[test]
    fn a_peer_that_keeps_sending_an_unsupported_version_is_logged_once_an_hour() {
        let mut ours = PeerVersions::new(1);
        let at = |seconds: u64| Time(seconds * 1_000_000);
        assert!(!ours.refuse(at(10), address(1)));
        ours.note_supported(address(1));
        assert!(!ours.refuse(at(14), address(1)));
        assert!(ours.refuse(at(17), address(1)));
        assert!(!ours.refuse(at(18), address(1)));
        assert!(!ours.refuse(at(3_600), address(1)));
        assert!(ours.refuse(at(3_617), address(1)));
    }

    #[test]
    fn watermarks_round_trip_in_every_wire_version() {
        let watermarks = vec![
            watermark(1, 1),
            watermark(1, 2),
            watermark(1, 5),
            watermark(2, 1),
        ];
        let section = Section::Watermarks(watermarks);
        let mut lengths = Vec::new();
        for wire in WIRE_OLDEST..=WIRE {
            let bytes = section.encode_for(wire);
            lengths.push(bytes.len());
            let packet = pack(wire, NodeId(9), &bytes);
            let read = unpack(WIRE, &packet);
            assert_eq!(
                read,
                Ok((NodeId(9), vec![section.clone()])),
                "version {wire}"
            );
        }
        // Version 2 omits the owner id and store version of two watermarks, and adds two group sizes.
        assert_eq!(lengths[0] - lengths[1], 2 * (16 + 2) - 2);
    }

    #[test]
    fn packets_of_unsupported_wire_versions_are_rejected() {
        let packet = pack(2, NodeId(9), &Section::Pong.encode_for(2));
        assert_eq!(unpack(1, &packet), Err(PacketError::TooNew(2)));
        assert!(unpack(2, &packet).is_ok());
        let nothing = pack(0, NodeId(9), &[]);
        assert_eq!(unpack(2, &nothing), Err(PacketError::Malformed));
    }

    #[test]
    fn truncated_watermark_groups_are_rejected() {
        let whole = Section::Watermarks(vec![watermark(1, 1), watermark(1, 2)]).encode_for(2);
        let packet = pack(2, NodeId(9), &whole);
        for len in 9..packet.len() {
            let read = unpack(2, &packet[..len]);
            let is_less = read.is_ok_and(|(_, sections)| sections.is_empty());
            assert!(is_less || unpack(2, &packet[..len]).is_err(), "{len} bytes");
        }
        let mut w = Writer::new();
        w.field(16, |w| {
            w.raw(&[7; 16]);
            w.number(3);
            w.number(1);
            w.number(u64::MAX);
        });
        let claims = pack(2, NodeId(9), &w.finish());
        assert_eq!(unpack(2, &claims), Err(PacketError::Malformed));
    }
}
