//! The latest check results of the targets that this node checks.
//!
//! These change with every check, so they are kept in atomics outside the view. The driver is the
//! only writer and readers take no lock, so a reader may see fields from different checks. The last
//! [`RECENT`] results of each target are kept in memory only.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU16, AtomicU32, AtomicU64};

use arc_swap::{ArcSwap, ArcSwapOption};
use base::{Duration, Slot, Time, Wall};
use health::{
    Asset, CheckRecord, CheckResult, Expiry, InconclusiveReason, Outcome, Phases, Private, Reason,
    RecentResults, TlsFallback,
};

/// How many outcomes of each target are kept.
pub const RECENT: usize = 24;
const PAGE: usize = 256;
/// A result is packed into a word with its time above these bits, which lasts until the year 2109.
const RESULT_BITS: u32 = 22;
/// Stands for a pass, and is followed by the doubts. No stored reason has such a low byte.
const PASSED: u32 = 240;

/// The statistics of all checked slots, in pages that never move.
#[derive(Debug, Default)]
pub struct Statistics {
    pages: ArcSwap<Vec<Page>>,
    has_cert_expiry: AtomicBool,
    has_domain_expiry: AtomicBool,
    has_tls_fallback: AtomicBool,
}

type Page = Arc<[ArcSwapOption<Entry>; PAGE]>;

/// A copy of one target's statistics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reading {
    /// The time of the last conclusive result.
    pub checked_at: Option<Time>,
    /// The last result, even if inconclusive.
    pub last: Option<CheckRecord>,
    pub phases: Phases,
    /// The error detail, or the notes of a check that passed.
    pub detail: Option<Private>,
    pub address: Option<IpAddr>,
    pub http_status: Option<u16>,
    pub cert_expiry: Option<Wall>,
    pub domain_expiry: Option<Wall>,
    /// Set if the last check needed the OpenSSL fallback.
    pub tls_fallback: Option<Arc<TlsFallback>>,
}

/// With its reference counts, this fills a block of 384 bytes.
#[derive(Debug, Default)]
struct Entry {
    checked_at: AtomicU64,
    passed_at: AtomicU64,
    /// The number of results, which wraps from twice [`RECENT`] to [`RECENT`].
    written: AtomicU16,
    http_status: AtomicU16,
    /// See [`pack_span`].
    phases: [AtomicU32; 5],
    /// The time, shifted left by a bit that is set for a domain.
    expiry: AtomicI64,
    tls_fallback: ArcSwapOption<TlsFallback>,
    address: [AtomicU64; 2],
    detail: ArcSwapOption<Arc<str>>,
    recent: [AtomicU64; RECENT],
    /// See [`pack_span`].
    latencies: [AtomicU32; RECENT],
}

impl Statistics {
    /// Initializes `slot` for a target that is checked from now on, discarding earlier results.
    pub fn clear(&self, slot: Slot) {
        if slot.index() / PAGE >= self.pages.load().len() {
            let mut more = (*self.pages.load_full()).clone();
            more.resize_with(slot.index() / PAGE + 1, || {
                Arc::new(std::array::from_fn(|_| ArcSwapOption::empty()))
            });
            self.pages.store(Arc::new(more));
        }
        let pages = self.pages.load();
        pages[slot.index() / PAGE][slot.index() % PAGE].store(Some(Arc::default()));
    }

    /// Discards the results of a target whose probe has changed.
    ///
    /// The times of its last check and its last pass remain. The target keeps its state, which would
    /// otherwise be stale until a check of the new probe passes.
    pub fn clear_results(&self, slot: Slot) {
        let kept = self.with(slot, |old| Entry {
            checked_at: old.checked_at.load(Relaxed).into(),
            passed_at: old.passed_at.load(Relaxed).into(),
            ..Entry::default()
        });
        let Some(kept) = kept else {
            return self.clear(slot);
        };

        let pages = self.pages.load();
        pages[slot.index() / PAGE][slot.index() % PAGE].store(Some(Arc::new(kept)));
    }

    /// Discards the statistics of a slot that is no longer checked here.
    pub fn forget(&self, slot: Slot) {
        if let Some(page) = self.pages.load().get(slot.index() / PAGE) {
            page[slot.index() % PAGE].store(None);
        }
    }

    fn with<T>(&self, slot: Slot, look: impl FnOnce(&Entry) -> T) -> Option<T> {
        let pages = self.pages.load();
        let entry = pages.get(slot.index() / PAGE)?[slot.index() % PAGE].load();
        entry.as_deref().map(look)
    }

    /// Records a result that arrived at `at` (`wall` by the wall clock).
    ///
    /// Only the driver calls this. Slots that are not initialized are ignored.
    pub fn record(&self, slot: Slot, at: Time, wall: Wall, result: CheckResult, outcome: &Outcome) {
        if outcome.cert_expiry.is_some() && !self.has_cert_expiry() {
            self.has_cert_expiry.store(true, Relaxed);
        }
        if outcome.domain_expiry.is_some() {
            self.has_domain_expiry.store(true, Relaxed);
        }
        if outcome.tls_fallback.is_some() {
            self.has_tls_fallback.store(true, Relaxed);
        }
        self.with(slot, |entry| entry.record(at, wall, result, outcome));
    }

    /// Whether any result has ever had a certificate.
    #[must_use]
    pub fn has_cert_expiry(&self) -> bool {
        self.has_cert_expiry.load(Relaxed)
    }

    /// Whether any result has ever had the expiry of a domain.
    #[must_use]
    pub fn has_domain_expiry(&self) -> bool {
        self.has_domain_expiry.load(Relaxed)
    }

    /// Whether any result has ever needed the OpenSSL fallback.
    #[must_use]
    pub fn has_tls_fallback(&self) -> bool {
        self.has_tls_fallback.load(Relaxed)
    }

    /// The current statistics of `slot`; empty if it was never checked.
    #[must_use]
    pub fn read(&self, slot: Slot) -> Reading {
        self.with(slot, Entry::read).unwrap_or_default()
    }

    /// The statistics of `slot` in the form that is sent to other nodes.
    #[must_use]
    pub fn results(&self, slot: Slot) -> RecentResults {
        let recent = self.recent(slot);
        if recent.is_empty() {
            return RecentResults::default();
        }
        let reading = self.read(slot);
        RecentResults {
            recent,
            phases: reading.phases,
            detail: reading.detail.map(|it| it.for_node().into()),
            address: reading.address,
            http_status: reading.http_status,
            cert_expiry: reading.cert_expiry,
            domain_expiry: reading.domain_expiry,
            tls_fallback: reading.tls_fallback,
        }
    }

    /// The time of the last conclusive result of `slot`.
    #[must_use]
    pub fn checked_at(&self, slot: Slot) -> Option<Time> {
        let at = self.with(slot, |entry| entry.checked_at.load(Relaxed))?;
        (at > 0).then_some(Time(at))
    }

    #[must_use]
    pub fn passed_at(&self, slot: Slot) -> Option<Time> {
        let at = self.with(slot, |entry| entry.passed_at.load(Relaxed))?;
        (at > 0).then_some(Time(at))
    }

    /// The last result of `slot`, even if inconclusive. Cheaper than [`Self::read`].
    #[must_use]
    pub fn last(&self, slot: Slot) -> Option<CheckRecord> {
        self.with(slot, Entry::last)?
    }

    /// The phases of the last result of `slot`, if there is one.
    #[must_use]
    pub fn phases(&self, slot: Slot) -> Option<Phases> {
        self.with(slot, |entry| entry.last().map(|_| entry.phases()))?
    }

    /// The last expiry of a certificate or domain that a check of `slot` found.
    #[must_use]
    pub fn expiry(&self, slot: Slot) -> Option<Expiry> {
        self.with(slot, Entry::expiry)?
    }

    /// Set if the last check of `slot` needed the OpenSSL fallback.
    #[must_use]
    pub fn tls_fallback(&self, slot: Slot) -> Option<Arc<TlsFallback>> {
        self.with(slot, |entry| entry.tls_fallback.load_full())?
    }

    /// The last outcomes of `slot`, oldest first.
    #[must_use]
    pub fn recent(&self, slot: Slot) -> Vec<CheckRecord> {
        self.with(slot, Entry::recent).unwrap_or_default()
    }
}

impl From<&RecentResults> for Reading {
    /// Converts another node's results, which have no time on this node's clock.
    fn from(results: &RecentResults) -> Self {
        Self {
            checked_at: None,
            last: results.recent.last().copied(),
            phases: results.phases,
            detail: results.detail.clone().map(Private::from),
            address: results.address,
            http_status: results.http_status,
            cert_expiry: results.cert_expiry,
            domain_expiry: results.domain_expiry,
            tls_fallback: results.tls_fallback.clone(),
        }
    }
}

impl Entry {
    fn record(&self, at: Time, wall: Wall, result: CheckResult, outcome: &Outcome) {
        // A starting container keeps its state, which therefore does not become stale.
        let keeps_state = result == CheckResult::Inconclusive(InconclusiveReason::Starting);
        if result == CheckResult::Passed || keeps_state {
            self.passed_at.store(at.0, Relaxed);
        }
        let is_gone = result == CheckResult::Inconclusive(InconclusiveReason::Gone);
        if !matches!(result, CheckResult::Inconclusive(_)) || keeps_state || is_gone {
            self.checked_at.store(at.0, Relaxed);
        }

        for (place, micros) in self.phases.iter().zip(outcome.phases.0) {
            place.store(pack_span(micros), Relaxed);
        }
        self.http_status
            .store(outcome.http_status.unwrap_or(0), Relaxed);

        if let Some(expiry) = outcome.expiry() {
            let word = expiry.at.0 << 1 | i64::from(expiry.of == Asset::Domain);
            self.expiry.store(word, Relaxed);
        } else if result == CheckResult::Inconclusive(InconclusiveReason::NoExpiryDate) {
            // The earlier date may be that of the name before an edit.
            self.expiry.store(0, Relaxed);
        }

        let bits = outcome
            .address
            .map_or(0, |address| to_v6(address).to_bits());
        self.address[0].store((bits >> 64) as u64, Relaxed);
        self.address[1].store(bits as u64, Relaxed);

        if outcome.tls_fallback.is_some() || self.tls_fallback.load().is_some() {
            self.tls_fallback.store(outcome.tls_fallback.clone());
        }
        if outcome.detail.is_some() || self.detail.load().is_some() {
            let mut detail = outcome.detail.clone();
            detail.iter_mut().for_each(health::text::bound);
            self.detail.store(detail.map(Arc::new));
        }

        let written = usize::from(self.written.load(Relaxed));
        let latency = pack_span(outcome.phases.0.iter().sum());
        self.recent[written % RECENT].store(pack(wall, result), Relaxed);
        self.latencies[written % RECENT].store(latency, Relaxed);
        let next = (written + 1).min(RECENT + (written + 1) % RECENT);
        let next = u16::try_from(next).expect("below twice a small constant");
        self.written.store(next, Relaxed);
    }

    fn read(&self) -> Reading {
        let written = self.written.load(Relaxed);
        if written == 0 {
            return Reading::default();
        }
        let checked_at = self.checked_at.load(Relaxed);
        let [upper, lower] = &self.address;
        let bits = u128::from(upper.load(Relaxed)) << 64 | u128::from(lower.load(Relaxed));
        let http_status = self.http_status.load(Relaxed);
        let detail = self.detail.load_full();
        Reading {
            checked_at: (checked_at > 0).then_some(Time(checked_at)),
            last: self.last(),
            phases: self.phases(),
            detail: detail.map(|detail| Arc::<str>::clone(&detail).into()),
            address: (bits != 0).then(|| Ipv6Addr::from_bits(bits).to_canonical()),
            http_status: (http_status > 0).then_some(http_status),
            cert_expiry: self.expiry().and_then(|it| it.time_of(Asset::Certificate)),
            domain_expiry: self.expiry().and_then(|it| it.time_of(Asset::Domain)),
            tls_fallback: self.tls_fallback.load_full(),
        }
    }

    fn last(&self) -> Option<CheckRecord> {
        self.result_at(self.written.load(Relaxed).checked_sub(1)?.into())
    }

    fn phases(&self) -> Phases {
        Phases(std::array::from_fn(|i| {
            unpack_span(self.phases[i].load(Relaxed))
        }))
    }

    fn expiry(&self) -> Option<Expiry> {
        match self.expiry.load(Relaxed) {
            0 => None,
            word if word & 1 == 1 => Some(Expiry::domain(Wall(word >> 1))),
            word => Some(Expiry::certificate(Wall(word >> 1))),
        }
    }

    fn recent(&self) -> Vec<CheckRecord> {
        let written = usize::from(self.written.load(Relaxed));
        let first = written.saturating_sub(RECENT);
        (first..written).filter_map(|n| self.result_at(n)).collect()
    }

    fn result_at(&self, n: usize) -> Option<CheckRecord> {
        let (at, result) = unpack(self.recent[n % RECENT].load(Relaxed))?;
        let micros = unpack_span(self.latencies[n % RECENT].load(Relaxed));
        Some(CheckRecord {
            at,
            result,
            latency: Duration::from_micros(micros),
        })
    }
}

fn to_v6(address: IpAddr) -> Ipv6Addr {
    match address {
        IpAddr::V4(v4) => v4.to_ipv6_mapped(),
        IpAddr::V6(v6) => v6,
    }
}

/// Marks a packed duration whose unit is the millisecond.
const IN_MILLIS: u32 = 1 << 31;

/// Packs microseconds in 32 bits: exactly up to 35 minutes, and as milliseconds up to 24 days.
fn pack_span(micros: u64) -> u32 {
    match u32::try_from(micros) {
        Ok(exact @ ..IN_MILLIS) => exact,
        _ => IN_MILLIS | (micros / 1_000).min(u64::from(IN_MILLIS - 1)) as u32,
    }
}

fn unpack_span(word: u32) -> u64 {
    match word.checked_sub(IN_MILLIS) {
        Some(millis) => u64::from(millis) * 1_000,
        None => word.into(),
    }
}

/// A reason keeps 14 bits of its argument, which is enough for the codes of all protocols.
fn pack(at: Wall, result: CheckResult) -> u64 {
    let code = match result {
        CheckResult::Passed => PASSED,
        CheckResult::Failed(reason) => reason.to_stored() % (1 << RESULT_BITS),
        CheckResult::Inconclusive(inconclusive) => PASSED + 1 + inconclusive as u32,
    };
    at.0.max(0).cast_unsigned() << RESULT_BITS | u64::from(code)
}

/// `None` if nothing has been stored yet.
fn unpack(word: u64) -> Option<(Wall, CheckResult)> {
    let result = match u32::try_from(word % (1 << RESULT_BITS)).expect("22 bits") {
        _ if word == 0 => return None,
        PASSED => CheckResult::Passed,
        code @ PASSED..256 => {
            CheckResult::Inconclusive(*InconclusiveReason::ALL.get((code - PASSED - 1) as usize)?)
        }
        code => CheckResult::Failed(Reason::from_stored(code)),
    };
    Some((Wall((word >> RESULT_BITS).cast_signed()), result))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(result: CheckResult, micros: u64) -> Outcome {
        let mut outcome = Outcome::new(result);
        outcome.phases = Phases([0, micros, 0, 0, 0]);
        outcome
    }

    fn with_slot(slot: u32) -> Statistics {
        let statistics = Statistics::default();
        statistics.clear(Slot(slot));
        statistics
    }

    #[test]
    fn a_slot_that_was_never_checked_reads_empty() {
        let statistics = Statistics::default();
        assert_eq!(statistics.read(Slot(9)), Reading::default());
        statistics.clear(Slot(9));
        assert_eq!(statistics.read(Slot(9)), Reading::default());
        assert_eq!(statistics.recent(Slot(9)), []);
    }

    #[test]
    fn a_forgotten_slot_has_no_statistics_and_records_none() {
        let statistics = with_slot(600);
        let passed = outcome(CheckResult::Passed, 7);
        let record =
            || statistics.record(Slot(600), Time(1), Wall(1), CheckResult::Passed, &passed);
        record();
        assert_eq!(statistics.recent(Slot(600)).len(), 1);
        statistics.forget(Slot(600));
        record();
        assert_eq!(statistics.read(Slot(600)), Reading::default());
        statistics.forget(Slot(70_000));
        statistics.clear(Slot(600));
        assert_eq!(statistics.recent(Slot(600)), []);
    }

    #[test]
    fn the_last_outcomes_come_back_oldest_first() {
        let statistics = with_slot(300);
        for i in 1..=100_u64 {
            let result = if i % 2 == 0 {
                CheckResult::Passed
            } else {
                CheckResult::Failed(Reason::Status(503))
            };
            let wall = Wall(i64::try_from(i).unwrap() * 1_000);
            statistics.record(Slot(300), Time(i), wall, result, &outcome(result, 7));
        }
        let recent = statistics.recent(Slot(300));
        assert_eq!(recent.len(), RECENT);
        assert_eq!(recent.first().map(|p| p.at), Some(Wall(77_000)));
        assert_eq!(
            recent.last(),
            Some(&CheckRecord {
                at: Wall(100_000),
                result: CheckResult::Passed,
                latency: Duration::from_micros(7)
            })
        );
        assert_eq!(recent[0].result, CheckResult::Failed(Reason::Status(503)));
    }

    #[test]
    fn an_inconclusive_outcome_is_shown_but_does_not_count_as_a_check() {
        let statistics = with_slot(0);
        let record =
            |at, result| statistics.record(Slot(0), at, Wall(0), result, &outcome(result, 1));
        record(Time(5), CheckResult::Passed);
        let inconclusive = CheckResult::Inconclusive(InconclusiveReason::Ports);
        record(Time(9), inconclusive);
        let reading = statistics.read(Slot(0));
        assert_eq!(reading.checked_at, Some(Time(5)));
        assert_eq!(reading.last.map(|p| p.result), Some(inconclusive));
    }

    #[test]
    fn addresses_of_both_families_come_back() {
        let statistics = with_slot(0);
        for text in ["127.0.0.1", "2001:db8::7", "::1"] {
            let address: IpAddr = text.parse().unwrap();
            let mut outcome = outcome(CheckResult::Passed, 1);
            outcome.address = Some(address);
            statistics.record(Slot(0), Time(1), Wall(0), CheckResult::Passed, &outcome);
            assert_eq!(statistics.read(Slot(0)).address, Some(address));
        }
    }

    #[test]
    fn every_finding_comes_back_with_its_time() {
        let statistics = with_slot(0);
        let reasons = (1..64)
            .map(Reason::from_stored)
            .chain([Reason::Status(999)]);
        let doubts = InconclusiveReason::ALL.map(CheckResult::Inconclusive);
        for result in reasons.map(CheckResult::Failed).chain(doubts) {
            let at = Wall(4_000_000_000_001);
            statistics.record(Slot(0), Time(1), at, result, &outcome(result, 1));
            let last = statistics.last(Slot(0)).unwrap();
            assert_eq!((last.at, last.result), (at, result));
        }
        assert!(size_of::<Entry>() + 16 <= 384);
    }

    #[test]
    fn a_reused_slot_remembers_nothing() {
        let statistics = with_slot(0);
        let mut failed = outcome(CheckResult::Failed(Reason::Refused), 1);
        failed.detail = Some("127.0.0.1:9".into());
        statistics.record(Slot(0), Time(1), Wall(0), failed.result, &failed);
        statistics.clear(Slot(0));
        assert_eq!(statistics.read(Slot(0)), Reading::default());
    }
}
