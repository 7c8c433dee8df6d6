//! [`OwnerStats`] and their encoding as tagged fields. Unknown fields are skipped.

mod job;
pub(crate) mod requests;

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Time, Wall};
use model::{CheckResult, InconclusiveReason, Phase, Phases, Reason, State, TlsFallback};

use crate::cluster::uplink::Finding;
use crate::targets::{get_state, state_number};
pub use job::{JobMessage, JobReport, JobRun, RunState};
pub(crate) use requests::{StatsQuery, StatsRequests};

/// The maximum number of results in a response; the newest are kept.
pub(crate) const RECORDS_MAX: usize = 64;
/// The longest detail text in a response, in bytes. Longer texts are truncated.
const DETAIL_MAX: usize = 1_024;
/// The most node names in [`OwnerStats::unable`].
const UNABLE_MAX: usize = 64;
/// The most hosts of a [`PathReport`] that are sent to peers.
const CONSULTED_MAX: usize = 32;
/// The limit on a peer's reported time until the next check. Larger values are clamped when decoding.
const AHEAD_MAX: Duration = Duration::from_hours(24);

/// A target's progress towards its next verdict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Explanation {
    /// The state from which `failures` and `successes` count. Views show this state only once it is on disk.
    pub state: State,
    /// Failures in a row, up to `fall`.
    pub failures: u16,
    /// Successes in a row, up to `rise`.
    pub successes: u16,
    /// The last outcomes, newest in the lowest bit, 1 for a failure. Used for rules such as "3 of 5".
    pub window: u64,
    pub in_flight: bool,
    /// When the next check is due, or `None` if the target is paused or another node checks it.
    pub next_due: Option<Time>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckRecord {
    /// When the result arrived, by the wall clock of the node that ran the probe.
    pub at: Wall,
    pub result: CheckResult,
    /// How long the check took, summed over all its phases.
    pub latency: Duration,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecentResults {
    /// The last results, oldest first; at most 64 are sent to peers.
    pub recent: Vec<CheckRecord>,
    pub phases: Phases,
    /// The detail text of the last check; at most 1,024 bytes are sent to peers.
    pub detail: Option<Arc<str>>,
    pub address: Option<IpAddr>,
    pub http_status: Option<u16>,
    pub cert_expiry: Option<Wall>,
    pub domain_expiry: Option<Wall>,
    /// The TLS parameters, if the last check could connect only after falling back to OpenSSL.
    pub tls_fallback: Option<Arc<TlsFallback>>,
}

/// What only a target's owner knows: its recent results and its streak. Sent on request, never replicated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnerStats {
    pub by: Arc<str>,
    /// The progress towards the next verdict. Its times are on this node's clock, not on the owner's.
    pub explanation: Explanation,
    pub results: RecentResults,
    /// Up to 64 nodes that may not own the target for now, because they cannot probe it or were outvoted.
    pub unable: Vec<Arc<str>>,
    /// For a `push` target whose job has reported: the time since its last heartbeat.
    pub heartbeat_age: Option<Duration>,
    pub job: Option<JobReport>,
    /// The path of the last check, if it left the owner's machine and had an address.
    pub path: Option<PathReport>,
}

/// A network path of a node, and the hosts by which the node judges it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathReport {
    pub name: Arc<str>,
    /// Whether timeouts on the path are inconclusive.
    pub is_lost: bool,
    pub hosts: Vec<Consulted>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consulted {
    /// The host's role and name, such as "sink chat".
    pub host: Arc<str>,
    pub finding: Finding,
    pub age: Duration,
}

impl Finding {
    /// All findings, in the order of their numbers in packets.
    const ALL: [Self; 4] = [Self::Responds, Self::Refuses, Self::Lossy, Self::Silent];

    #[must_use]
    pub const fn name(self) -> &'static str {
        ["responded", "refused", "lossy", "silent"][self as usize]
    }
}

impl PathReport {
    fn put(&self, w: &mut Writer) {
        w.bytes(self.name.as_bytes());
        w.number(self.is_lost.into());
        for it in self.hosts.iter().take(CONSULTED_MAX) {
            w.bytes(it.host.as_bytes());
            w.number(it.finding as u64);
            w.number(crate::timing::micros(it.age));
        }
    }

    fn get(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let name = truncate(r.text()?).into();
        let is_lost = r.number()? != 0;
        let mut hosts = Vec::new();
        while r.left() > 0 && hosts.len() < CONSULTED_MAX {
            let host = truncate(r.text()?).into();
            let finding = r.small::<usize>("finding")?;
            let age = Duration::from_micros(r.number()?);
            let finding = Finding::ALL.get(finding);
            hosts.extend(finding.map(|&finding| Consulted { host, finding, age }));
        }
        Ok(Self {
            name,
            is_lost,
            hosts,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Missing {
    NoTarget,
    Unowned,
    /// The named owner did not respond within half a second.
    Silent(Arc<str>),
    /// The named node responded that it does not currently own the target.
    Disowned(Arc<str>),
    /// The request was not sent, because too many are pending.
    TooMany,
}

impl OwnerStats {
    /// Encodes the statistics, with times relative to `now`.
    pub(crate) fn encode(&self, now: Time) -> Vec<u8> {
        let mut w = Writer::new();
        w.field_bytes(1, self.by.as_bytes());
        put_explanation(&mut w, now, &self.explanation);

        let RecentResults {
            recent,
            phases,
            detail,
            address,
            http_status,
            cert_expiry,
            domain_expiry,
            tls_fallback,
        } = &self.results;
        let skip = recent.len().saturating_sub(RECORDS_MAX);
        w.field(8, |w| put_records(w, &recent[skip..]));
        w.field(9, |w| put_phases(w, phases));

        if let Some(detail) = detail {
            w.field_bytes(10, truncate(detail).as_bytes());
        }
        if let Some(address) = address {
            let address = match *address {
                IpAddr::V4(v4) => v4.to_ipv6_mapped(),
                IpAddr::V6(v6) => v6,
            };
            w.field_bytes(11, &address.octets());
        }
        if let Some(status) = http_status {
            w.field_number(12, u64::from(*status));
        }
        if let Some(expiry) = cert_expiry {
            w.field(13, |w| w.signed(expiry.0));
        }
        for name in self.unable.iter().take(UNABLE_MAX) {
            w.field_bytes(14, name.as_bytes());
        }
        if let Some(tls) = tls_fallback {
            model::codec::put_pair(&mut w, 15, &tls.version, &tls.cipher);
        }
        if let Some(age) = self.heartbeat_age {
            w.field_number(16, crate::timing::micros(age));
        }
        if let Some(expiry) = domain_expiry {
            w.field(17, |w| w.signed(expiry.0));
        }
        if let Some(path) = &self.path {
            w.field(18, |w| path.put(w));
        }
        if let Some(job) = &self.job {
            w.field(19, |w| job.put(w));
        }

        w.finish()
    }

    pub(crate) fn decode(bytes: &[u8], now: Time) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let mut by: Option<Arc<str>> = None;
        let mut explanation = Explanation::default();
        let mut results = RecentResults::default();
        let mut unable = Vec::new();
        let mut heartbeat_age = None;
        let mut path = None;
        let mut job = None;

        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => by = Some(field.rest_text()?.into()),
                2..=7 => take_explanation(&mut explanation, tag, field, now)?,
                8 => results.recent = get_records(field)?,
                9 => results.phases = get_phases(field)?,
                10 => results.detail = Some(truncate(field.rest_text()?).into()),
                11 => {
                    let octets: [u8; 16] = field.raw(16)?.try_into().expect("sixteen bytes");
                    results.address = Some(Ipv6Addr::from(octets).to_canonical());
                }
                12 => results.http_status = Some(field.small("http status")?),
                13 => results.cert_expiry = Some(Wall(field.signed()?)),
                15 => {
                    let version = truncate(field.text()?).into();
                    let cipher = truncate(field.text()?).into();
                    results.tls_fallback = Some(Arc::new(TlsFallback { version, cipher }));
                }
                14 if unable.len() < UNABLE_MAX => unable.push(field.rest_text()?.into()),
                16 => heartbeat_age = Some(Duration::from_micros(field.number()?)),
                17 => results.domain_expiry = Some(Wall(field.signed()?)),
                18 => path = Some(PathReport::get(field)?),
                19 => job = Some(JobReport::get(field)?),
                _ => {}
            }
        }

        Ok(Self {
            by: by.ok_or(DecodeError::Missing("by"))?,
            explanation,
            results,
            unable,
            heartbeat_age,
            job,
            path,
        })
    }
}

fn put_explanation(w: &mut Writer, now: Time, explanation: &Explanation) {
    w.field_number(2, state_number(explanation.state));
    w.field_number(3, u64::from(explanation.failures));
    w.field_number(4, u64::from(explanation.successes));
    w.field_number(5, explanation.window);
    w.field_number(6, u64::from(explanation.in_flight));
    if let Some(due) = explanation.next_due {
        w.field_number(7, crate::timing::micros(due.since(now)));
    }
}

fn take_explanation(
    explanation: &mut Explanation,
    tag: u64,
    mut field: Reader<'_>,
    now: Time,
) -> Result<(), DecodeError> {
    match tag {
        2 => explanation.state = get_state(field.number()?)?,
        3 => explanation.failures = field.small("failures")?,
        4 => explanation.successes = field.small("successes")?,
        5 => explanation.window = field.number()?,
        6 => explanation.in_flight = field.number()? == 1,
        _ => {
            let ahead = Duration::from_micros(field.number()?).min(AHEAD_MAX);
            explanation.next_due = Some(now + ahead);
        }
    }
    Ok(())
}

/// Encodes check results. Timestamps are delta-encoded, which keeps most of them short.
fn put_records(w: &mut Writer, records: &[CheckRecord]) {
    let mut before = 0;
    for record in records {
        w.signed(record.at.0.wrapping_sub(before));
        before = record.at.0;
        let (kind, more) = match record.result {
            CheckResult::Passed => (0, 0),
            CheckResult::Failed(reason) => (1, u64::from(reason.to_stored())),
            CheckResult::Inconclusive(inconclusive) => (2, inconclusive as u64),
        };
        w.number(more << 2 | kind);
        w.number(crate::timing::micros(record.latency));
    }
}

fn get_records(mut r: Reader<'_>) -> Result<Vec<CheckRecord>, DecodeError> {
    let mut records = Vec::new();
    let mut at = 0_i64;
    while !r.is_empty() {
        if records.len() == RECORDS_MAX {
            return Err(DecodeError::TooLong);
        }

        at = at.wrapping_add(r.signed()?);
        let what = r.number()?;
        let result = match (what & 3, what >> 2) {
            (0, _) => CheckResult::Passed,
            (1, reason) => CheckResult::Failed(Reason::from_stored(
                u32::try_from(reason).map_err(|_| DecodeError::TooLong)?,
            )),
            (_, inconclusive) => CheckResult::Inconclusive(inconclusive_reason_of(inconclusive)),
        };

        let latency = Duration::from_micros(r.number()?);
        records.push(CheckRecord {
            at: Wall(at),
            result,
            latency,
        });
    }

    Ok(records)
}

/// Decodes a reason. An unknown number from a newer release becomes the generic `Unable`.
fn inconclusive_reason_of(number: u64) -> InconclusiveReason {
    let at = usize::try_from(number).ok();
    let inconclusive = at.and_then(|at| InconclusiveReason::ALL.get(at));
    inconclusive.copied().unwrap_or(InconclusiveReason::Unable)
}

/// Writes each phase up to the 32 bits that release 0.5.0 accepts, and then any rest, which it ignores.
fn put_phases(w: &mut Writer, phases: &Phases) {
    let most = u64::from(u32::MAX);
    let first = phases.0.map(|micros| micros.min(most));
    let rest = phases.0.map(|micros| micros.saturating_sub(most));
    first.iter().for_each(|micros| w.number(*micros));
    if rest != [0; 5] {
        rest.iter().for_each(|micros| w.number(*micros));
    }
}

fn get_phases(mut r: Reader<'_>) -> Result<Phases, DecodeError> {
    let mut phases = Phases::default();
    for phase in Phase::ALL.into_iter().cycle() {
        if r.is_empty() {
            break;
        }
        phases.add(phase, Duration::from_micros(r.number()?));
    }
    Ok(phases)
}

fn truncate(text: &str) -> &str {
    &text[..text.floor_char_boundary(DETAIL_MAX)]
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use model::Phase;
    use model::State;

    pub(crate) fn owner_stats() -> OwnerStats {
        let record = |at, result| CheckRecord {
            at: Wall(at),
            result,
            latency: Duration::from_micros(1_234),
        };

        OwnerStats {
            by: "n2".into(),
            explanation: Explanation {
                state: State::Up,
                failures: 2,
                successes: 0,
                window: 0b11,
                in_flight: true,
                next_due: Some(Time(1_500_000)),
            },
            results: RecentResults {
                recent: vec![
                    record(1_700_000_000_000, CheckResult::Passed),
                    record(
                        1_700_000_001_000,
                        CheckResult::Failed(Reason::Timeout(Phase::Connect)),
                    ),
                    record(
                        1_699_999_999_000,
                        CheckResult::Inconclusive(InconclusiveReason::NothingAnswers),
                    ),
                    record(1_700_000_003_000, CheckResult::Failed(Reason::Status(503))),
                ],
                phases: Phases([1, 2, 3, 4, 5]),
                detail: Some("expected 200-299".into()),
                address: Some("10.0.0.9".parse().expect("an address")),
                http_status: Some(503),
                cert_expiry: Some(Wall(-5)),
                domain_expiry: Some(Wall(6)),
                tls_fallback: Some(Arc::new(TlsFallback {
                    version: "TLS 1.0".into(),
                    cipher: "TLS_RSA_WITH_AES_128_CBC_SHA".into(),
                })),
            },
            unable: vec!["n1".into(), "n7".into()],
            heartbeat_age: Some(Duration::from_hours(30)),
            job: Some(JobReport {
                took: Some(Duration::from_hours(3)),
                runs: vec![JobRun {
                    at: Wall(7),
                    started: None,
                    state: RunState::Failed,
                    is_late: false,
                    took: Some(Duration::from_hours(3)),
                    text: "exit status 3".into(),
                }],
                ..JobReport::default()
            }),
            path: None,
        }
    }

    #[test]
    fn owner_stats_round_trip_with_times_relative_to_their_arrival() {
        let sent = owner_stats();
        let bytes = sent.encode(Time(1_000_000));
        assert!(bytes.len() < 200, "{} bytes", bytes.len());
        let received = OwnerStats::decode(&bytes, Time(70_000_000)).unwrap();
        let mut expected = sent;
        expected.explanation.next_due = Some(Time(70_500_000));
        assert_eq!(received, expected);
    }

    #[test]
    fn owner_stats_of_a_never_checked_target_round_trip() {
        let sent = OwnerStats {
            by: "n1".into(),
            explanation: Explanation::default(),
            results: RecentResults::default(),
            unable: Vec::new(),
            heartbeat_age: None,
            job: None,
            path: Some(PathReport {
                name: "public IPv4".into(),
                is_lost: true,
                hosts: vec![Consulted {
                    host: "sink chat".into(),
                    finding: Finding::Lossy,
                    age: Duration::from_secs(3),
                }],
            }),
        };
        assert_eq!(OwnerStats::decode(&sent.encode(Time(5)), Time(5)), Ok(sent));
    }

    #[test]
    fn encoded_stats_are_limited_in_result_count_and_detail_length() {
        let mut sent = owner_stats();
        sent.results.detail = Some("é".repeat(5_000).into());
        let one = sent.results.recent[0];
        sent.results.recent = vec![one; 500];
        sent.results.recent[499].at = Wall(7);
        let bytes = sent.encode(Time(0));
        assert!(bytes.len() < 2_000, "{} bytes", bytes.len());
        let received = OwnerStats::decode(&bytes, Time(0)).unwrap().results;
        assert_eq!(received.recent.len(), RECORDS_MAX);
        assert_eq!(received.recent[RECORDS_MAX - 1].at, Wall(7));
        assert_eq!(received.detail.map(|detail| detail.len()), Some(DETAIL_MAX));
        let mut w = Writer::new();
        w.field_bytes(1, b"n1");
        w.field(8, |w| put_records(w, &vec![one; RECORDS_MAX + 1]));
        let too_many = OwnerStats::decode(&w.finish(), Time(0));
        assert_eq!(too_many, Err(DecodeError::TooLong));
    }

    #[test]
    fn a_phase_of_a_day_reaches_a_peer() {
        let mut sent = owner_stats();
        sent.results
            .phases
            .add(Phase::Processing, Duration::from_hours(24));
        let received = OwnerStats::decode(&sent.encode(Time(0)), Time(0)).unwrap();
        assert_eq!(received.results.phases, sent.results.phases);
    }

    #[test]
    fn a_detail_is_truncated_at_a_character_boundary() {
        let text = format!("a{}", "é".repeat(DETAIL_MAX));
        assert_eq!(truncate(&text).len(), DETAIL_MAX - 1);
    }

    #[test]
    fn decoding_corrupt_bytes_never_panics() {
        let bytes = owner_stats().encode(Time(0));
        for len in 0..bytes.len() {
            let _ = OwnerStats::decode(&bytes[..len], Time(0));
        }
        let mut rng = base::Rng::new(9);
        for _ in 0..50_000 {
            let mut broken = bytes.clone();
            for _ in 0..=rng.below(3) {
                let at = usize::try_from(rng.below(bytes.len() as u64)).unwrap();
                broken[at] = u8::try_from(rng.below(256)).unwrap();
            }
            if let Ok(received) = OwnerStats::decode(&broken, Time(u64::MAX - 1)) {
                let _ = received.encode(Time(0));
            }
        }
    }
}
