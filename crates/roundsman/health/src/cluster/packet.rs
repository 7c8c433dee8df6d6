//! The packet format between nodes: a version byte, the sender's id and tagged sections.
//!
//! Unknown sections are skipped, and a newer version is rejected. No decoded length can exceed the input's
//! size. The transport authenticates packets.

use std::net::SocketAddr;
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, NodeId, Origin, Version, Wall};
use model::{CheckResult, InconclusiveReason, Onset, Reason};

use super::view::Basis;
use crate::timing::micros;

/// The version of the packet format. 0.5.0 also sends 1 and 2, which differ only in their watermarks.
pub(crate) const FORMAT: u8 = 3;
/// The maximum size of a datagram in bytes, not counting what `transport` adds to authenticate it.
pub(crate) const DATAGRAM_MAX: usize = 1_300;
/// The size of the version byte and the sender's id.
const HEADER_LEN: usize = 9;
/// The section tag of ungrouped watermarks, which 0.5.0 sends to a peer whose version it does not know yet.
const UNGROUPED: u64 = 8;
/// The section tag of watermarks that are grouped by owner, so that the owner is encoded only once.
const GROUPS: u64 = 16;
const HISTORY: u64 = 17;
/// The section tag of [`Basis::Progress`] watermarks, which are encoded like [`GROUPS`].
const PROGRESS: u64 = 18;
/// A watermark can exclude up to this many targets. An owner that would have to exclude more sends none.
pub(crate) const EXCEPTIONS_MAX: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Section {
    Membership(Vec<u8>),
    Store(Vec<u8>),
    VoteRequest(VoteRequest),
    VoteReply(VoteReply),
    /// Asks for a `Pong`, so that the sender can count the members that it reaches towards a quorum.
    Ping,
    Pong,
    Streak(Streak),
    /// Watermarks that all have the same [`Basis`].
    Watermarks(Vec<Watermark>),
    StatsRequest(StatsRequest),
    StatsResponse(StatsResponse),
    Greeting(Greeting),
    History(Vec<u8>),
}

/// Identifies the sender's cluster to an address that has no known live member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Greeting {
    /// The id of the sender's cluster; 0 if it has none yet.
    pub(crate) cluster: u64,
    /// The sender is willing to merge with any cluster at this address.
    pub(crate) is_open: bool,
    /// The destination address. A node that receives its own greeting learns that the address is its own.
    pub(crate) to: SocketAddr,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StatsRequest {
    /// Echoed in the response.
    pub(crate) number: u64,
    pub(crate) target: Arc<str>,
}

/// A response with an encoded [`crate::OwnerStats`]; `None` if the sender does not own the target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StatsResponse {
    pub(crate) number: u64,
    pub(crate) owner_stats: Option<Vec<u8>>,
}

/// A request to probe a target once and vote on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VoteRequest {
    /// Echoed in the vote.
    pub(crate) vote_round: u64,
    pub(crate) target: Arc<str>,
    /// The definition's hash. A voter with a different definition abstains.
    pub(crate) sum: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VoteReply {
    pub(crate) vote_round: u64,
    pub(crate) result: CheckResult,
    /// The number of cluster members that the voter knows, including itself.
    pub(crate) members: u16,
}

/// A target's streak on its way to other nodes. Losing it can delay a verdict but never causes one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Streak {
    pub(crate) target: Arc<str>,
    /// How many times the target had changed its status when the streak began.
    pub(crate) transition: u32,
    pub(crate) failures: u16,
    pub(crate) successes: u16,
    pub(crate) window: u64,
    /// A check is running, so its result is not in the counters yet.
    pub(crate) is_checking: bool,
    /// When the failures began, so that a new owner need not estimate it.
    pub(crate) onset: Option<Onset>,
}

impl Streak {
    pub(crate) const fn is_at_rest(&self) -> bool {
        self.failures == 0 && self.successes == 0 && self.window == 0
    }
}

/// An owner's statement that it has checked all its targets of one interval at or after some time. Statuses
/// are written only when they change, so this is how other nodes know that they are recent.
///
/// A received watermark is *pending* until this node has the owner's writes up to `version` and computes the
/// same `sum`. It is then *accepted*, and replaces the previous one. It carries an age instead of a time, so
/// clocks are never compared (docs/internals/freshness.md).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Watermark {
    pub(crate) owner: NodeId,
    pub(crate) interval: Duration,
    pub(crate) basis: Basis,
    /// All covered targets were checked at most this long ago. Each forwarding node adds its own delay.
    pub(crate) age: Duration,
    /// A checksum of the owner's targets with this interval.
    pub(crate) sum: u64,
    /// The owner's latest write.
    pub(crate) version: Version,
    /// Name hashes of the targets that are not covered.
    pub(crate) except: Vec<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PacketError {
    TooNew(u8),
    Malformed,
}

impl From<DecodeError> for PacketError {
    fn from(_: DecodeError) -> Self {
        Self::Malformed
    }
}

impl Section {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        match self {
            Self::Membership(bytes) => w.field_bytes(1, bytes),
            Self::Store(bytes) => w.field_bytes(2, bytes),
            Self::VoteRequest(request) => w.field(3, |w| {
                w.number(request.vote_round);
                w.raw(&request.sum.to_le_bytes());
                w.bytes(request.target.as_bytes());
            }),
            Self::VoteReply(reply) => w.field(4, |w| {
                w.number(reply.vote_round);
                put_result(w, reply.result);
                w.number(u64::from(reply.members));
            }),
            Self::Ping => w.field_bytes(5, &[]),
            Self::Pong => w.field_bytes(6, &[]),
            Self::Streak(streak) => w.field(7, |w| {
                w.bytes(streak.target.as_bytes());
                w.number(u64::from(streak.transition));
                w.number(u64::from(streak.failures));
                w.number(u64::from(streak.successes));
                w.number(streak.window);
                if streak.is_checking || streak.onset.is_some() {
                    w.number(u64::from(streak.is_checking));
                }
                if let Some(onset) = streak.onset {
                    w.signed(onset.failed_at.0);
                    w.signed(onset.failed_at.0.wrapping_sub(onset.passed_at.0));
                }
            }),
            Self::Watermarks(watermarks) => {
                let is_progress = watermarks.iter().any(|it| it.basis == Basis::Progress);
                let tag = if is_progress { PROGRESS } else { GROUPS };
                w.field(tag, |w| put_groups(w, watermarks));
            }
            Self::StatsRequest(stats_request) => w.field(9, |w| {
                w.raw(&stats_request.number.to_le_bytes());
                w.bytes(stats_request.target.as_bytes());
            }),
            Self::StatsResponse(stats_response) => w.field(10, |w| {
                w.raw(&stats_response.number.to_le_bytes());
                w.number(u64::from(stats_response.owner_stats.is_some()));
                w.bytes(stats_response.owner_stats.as_deref().unwrap_or_default());
            }),
            Self::Greeting(greeting) => w.field(11, |w| {
                w.raw(&greeting.cluster.to_le_bytes());
                w.number(u64::from(greeting.is_open));
                w.bytes(greeting.to.to_string().as_bytes());
            }),
            Self::History(bytes) => w.field_bytes(HISTORY, bytes),
        }
        w.finish()
    }
}

pub(crate) fn pack(sender: NodeId, sections: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEADER_LEN + sections.len());
    bytes.push(FORMAT);
    bytes.extend_from_slice(&sender.0.to_le_bytes());
    bytes.extend_from_slice(sections);
    bytes
}

/// How many bytes of sections fit into a datagram.
pub(crate) const PAYLOAD_MAX: usize = DATAGRAM_MAX - HEADER_LEN;

pub(crate) fn unpack(bytes: &[u8]) -> Result<(NodeId, Vec<Section>), PacketError> {
    let (version, rest) = bytes.split_first().ok_or(PacketError::Malformed)?;
    if *version > FORMAT {
        return Err(PacketError::TooNew(*version));
    }
    if *version == 0 {
        return Err(PacketError::Malformed);
    }
    let mut r = Reader::new(rest);
    let sender = NodeId(fixed(&mut r)?);
    let mut sections = Vec::new();
    while let Some((tag, field)) = r.field()? {
        sections.extend(section(tag, field)?);
    }
    Ok((sender, sections))
}

/// The kind and size of each section in a packet, for traffic accounting.
///
/// The kinds are `membership`, `store`, `votes` (including quorum pings), `streaks`, `marks` (watermarks),
/// `accounts` (statistics requests and responses), `history` and `other` (from a newer version). The iterator
/// ends at the first bytes that cannot be decoded.
pub fn contents(packet: &[u8]) -> impl Iterator<Item = (&'static str, usize)> {
    let mut r = Reader::new(packet.get(HEADER_LEN..).unwrap_or_default());
    std::iter::from_fn(move || {
        let before = r.left();
        let (tag, _) = r.field().ok()??;
        let kind = match tag {
            1 | 11 => "membership",
            2 => "store",
            3..=6 => "votes",
            7 => "streaks",
            9 | 10 => "accounts",
            UNGROUPED | GROUPS | PROGRESS => "marks",
            HISTORY => "history",
            _ => "other",
        };
        Some((kind, before - r.left()))
    })
}

fn section(tag: u64, mut r: Reader<'_>) -> Result<Option<Section>, PacketError> {
    Ok(Some(match tag {
        1 => Section::Membership(r.raw(r.left())?.to_vec()),
        2 => Section::Store(r.raw(r.left())?.to_vec()),
        3 => {
            let vote_round = r.number()?;
            let sum = fixed(&mut r)?;
            let target = r.text()?.into();
            Section::VoteRequest(VoteRequest {
                vote_round,
                target,
                sum,
            })
        }
        4 => Section::VoteReply(VoteReply {
            vote_round: r.number()?,
            result: get_result(&mut r)?,
            members: r.small("members")?,
        }),
        5 => Section::Ping,
        6 => Section::Pong,
        7 => Section::Streak(Streak {
            target: r.text()?.into(),
            transition: r.small("transition")?,
            failures: r.small("failures")?,
            successes: r.small("successes")?,
            window: r.number()?,
            is_checking: !r.is_empty() && r.number()? == 1,
            onset: get_onset(&mut r)?,
        }),
        UNGROUPED => {
            let mut watermarks = Vec::new();
            while !r.is_empty() {
                watermarks.push(get_watermark(&mut r)?);
            }
            Section::Watermarks(watermarks)
        }
        9 => Section::StatsRequest(StatsRequest {
            number: fixed(&mut r)?,
            target: r.text()?.into(),
        }),
        10 => {
            let number = fixed(&mut r)?;
            let is_mine = r.number()? == 1;
            let owner_stats = r.bytes()?;
            let owner_stats = is_mine.then(|| owner_stats.to_vec());
            Section::StatsResponse(StatsResponse {
                number,
                owner_stats,
            })
        }
        11 => Section::Greeting(Greeting {
            cluster: fixed(&mut r)?,
            is_open: r.number()? == 1,
            to: r.text()?.parse().map_err(|_| PacketError::Malformed)?,
        }),
        GROUPS => Section::Watermarks(get_groups(&mut r, Basis::Settled)?),
        PROGRESS => Section::Watermarks(get_groups(&mut r, Basis::Progress)?),
        HISTORY => Section::History(r.raw(r.left())?.to_vec()),
        _ => return Ok(None),
    }))
}

pub(crate) fn fixed(r: &mut Reader<'_>) -> Result<u64, DecodeError> {
    let bytes = r.raw(8)?.try_into().expect("the slice has eight bytes");
    Ok(u64::from_le_bytes(bytes))
}

fn put_result(w: &mut Writer, result: CheckResult) {
    match result {
        CheckResult::Passed => w.number(0),
        CheckResult::Failed(reason) => {
            w.number(1);
            w.number(u64::from(reason.to_stored()));
        }
        CheckResult::Inconclusive(_) => w.number(2),
    }
}

fn get_result(r: &mut Reader<'_>) -> Result<CheckResult, DecodeError> {
    Ok(match r.number()? {
        0 => CheckResult::Passed,
        1 => CheckResult::Failed(Reason::from_stored(r.small("reason")?)),
        _ => CheckResult::Inconclusive(InconclusiveReason::Unable),
    })
}

fn put_groups(w: &mut Writer, watermarks: &[Watermark]) {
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
fn get_groups(r: &mut Reader<'_>, basis: Basis) -> Result<Vec<Watermark>, DecodeError> {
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

/// Splits watermarks into sections that each fit a datagram, including their exceptions.
pub(crate) fn watermarks_in_sections(mut watermarks: Vec<Watermark>) -> Vec<Section> {
    watermarks.sort_by_key(|it| it.basis);
    let mut sections: Vec<Vec<Watermark>> = Vec::new();
    let mut left = 0;
    for watermark in watermarks {
        let mut w = Writer::new();
        // A group of its own is the most that a watermark needs.
        put_groups(&mut w, std::slice::from_ref(&watermark));
        let size = w.finish().len();
        let previous = sections.last().and_then(|it| it.last());
        if size > left || previous.is_some_and(|it| it.basis != watermark.basis) {
            sections.push(Vec::new());
            left = PAYLOAD_MAX - SECTION_HEADER_LEN;
        }
        left -= size;
        let last = sections.last_mut().expect("a section was just pushed");
        last.push(watermark);
    }
    sections.into_iter().map(Section::Watermarks).collect()
}

/// The size of a section's tag and length.
const SECTION_HEADER_LEN: usize = 4;

/// Reads the times of an onset, unless the section has ended. The receiver's own check adds the address.
fn get_onset(r: &mut Reader<'_>) -> Result<Option<Onset>, DecodeError> {
    if r.is_empty() {
        return Ok(None);
    }

    let failed_at = Wall(r.signed()?);
    let passed_at = Wall(failed_at.0.wrapping_sub(r.signed()?));
    Ok(Some(Onset {
        passed_at,
        failed_at,
        address: None,
    }))
}

fn get_watermark(r: &mut Reader<'_>) -> Result<Watermark, DecodeError> {
    let owner = NodeId(fixed(r)?);
    let interval = Duration::from_millis(r.number()?);
    let age = Duration::from_millis(r.number()?.min(AGE_MAX_MS));
    let sum = fixed(r)?;
    let origin = Origin(fixed(r)?);
    let seq = r.number()?;
    let count = r.number()?;
    if count > EXCEPTIONS_MAX as u64 {
        return Err(DecodeError::TooLong);
    }
    let except = (0..count).map(|_| fixed(r)).collect::<Result<_, _>>()?;
    Ok(Watermark {
        owner,
        interval,
        basis: Basis::Settled,
        age,
        sum,
        version: Version { origin, seq },
        except,
    })
}

/// The age of a decoded watermark is clamped to this many milliseconds (30 days).
const AGE_MAX_MS: u64 = 30 * 24 * 3_600_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn watermark(exceptions: u64) -> Watermark {
        Watermark {
            owner: NodeId(1),
            interval: Duration::from_secs(86_400),
            basis: Basis::Settled,
            age: Duration::from_secs(86_400),
            sum: 3,
            version: Version::default(),
            except: (0..exceptions).collect(),
        }
    }

    #[test]
    fn watermarks_are_split_into_datagram_sized_sections_without_loss() {
        for exceptions in [0, 1, 5, EXCEPTIONS_MAX as u64] {
            let sections = watermarks_in_sections(vec![watermark(exceptions); 100]);
            let mut count = 0;
            for section in sections {
                let packet = pack(NodeId(2), &section.encode());
                assert!(packet.len() <= DATAGRAM_MAX, "{}", packet.len());
                let (_, back) = unpack(&packet).unwrap();
                assert_eq!(back, std::slice::from_ref(&section));
                let Section::Watermarks(watermarks) = section else {
                    panic!("{section:?}");
                };
                count += watermarks.len();
            }
            assert_eq!(count, 100, "{exceptions} exceptions each");
        }
        assert_eq!(watermarks_in_sections(Vec::new()), []);
    }

    #[test]
    fn the_ungrouped_watermarks_of_the_last_release_are_read() {
        let expected = watermark(2);
        let mut w = Writer::new();
        w.field(UNGROUPED, |w| {
            w.raw(&1_u64.to_le_bytes());
            w.number(86_400_000);
            w.number(86_400_000);
            w.raw(&3_u64.to_le_bytes());
            w.raw(&expected.version.origin.0.to_le_bytes());
            w.number(expected.version.seq);
            w.number(2);
            w.raw(&[0_u64, 1].map(u64::to_le_bytes).concat());
        });
        let mut packet = pack(NodeId(9), &w.finish());
        packet[0] = 1;
        let sections = vec![Section::Watermarks(vec![expected])];
        assert_eq!(unpack(&packet), Ok((NodeId(9), sections)));
    }

    #[test]
    fn truncated_watermark_groups_are_rejected() {
        let whole = Section::Watermarks(vec![watermark(1), watermark(2)]).encode();
        let packet = pack(NodeId(9), &whole);
        for len in HEADER_LEN + 1..packet.len() {
            assert!(unpack(&packet[..len]).is_err(), "{len} bytes");
        }
        let mut w = Writer::new();
        w.field(GROUPS, |w| {
            w.raw(&[7; 16]);
            w.number(3);
            w.number(1);
            w.number(u64::MAX);
        });
        let claims = pack(NodeId(9), &w.finish());
        assert_eq!(unpack(&claims), Err(PacketError::Malformed));
    }

    #[test]
    fn section_sizes_add_up_to_the_packet_length_without_the_header() {
        let sections = [
            Section::Membership(vec![1; 200]),
            Section::Ping,
            Section::Store(vec![2; 5]),
            Section::Watermarks(vec![watermark(2)]),
        ];
        let bytes: Vec<u8> = sections.iter().flat_map(|s| s.encode()).collect();
        let packet = pack(NodeId(2), &bytes);
        let kinds: Vec<(&str, usize)> = contents(&packet).collect();
        let names: Vec<&str> = kinds.iter().map(|(kind, _)| *kind).collect();
        assert_eq!(names, ["membership", "votes", "store", "marks"]);
        let total: usize = kinds.iter().map(|(_, bytes)| bytes).sum();
        assert_eq!(total, packet.len() - HEADER_LEN);
        assert_eq!(contents(&packet[..packet.len() - 1]).count(), 3);
        assert_eq!(contents(&[]).count(), 0);
    }
}
