//! Targets that no node can check. A gap that lasts as long as a verdict would is an incident.
//!
//! Every node derives the gaps from what it knows, and stores nothing: a disconnected node must not
//! overwrite the status of a target that others can check. Does not know who is notified.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};

use crate::definition::Definition;
use crate::outcome::{Doubt, Reason};

/// Long enough for a restart, and for the alert about a lost zone to come first.
const GRACE: Duration = Duration::from_secs(25);
/// A job has had its own grace period before its check becomes inconclusive.
const GRACE_OF_JOBS: Duration = Duration::from_secs(10);
/// The most characters of a cause's detail.
const DETAIL_MAX: usize = 200;

/// The reason of a gap that this node's own uplink causes.
pub(crate) const NO_UPLINK: &str = "no uplink";

/// Why a target cannot be checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cause {
    /// The same for all targets with this cause.
    pub(crate) reason: Arc<str>,
    pub(crate) detail: Option<Arc<str>>,
}

impl Cause {
    /// The cause of an inconclusive check.
    pub(crate) fn of(doubt: Doubt, detail: Option<Arc<str>>) -> Self {
        let reason = match (doubt, &detail) {
            (Doubt::NothingAnswers, None) => NO_UPLINK,
            (Doubt::NothingAnswers, Some(_)) => "node unreachable",
            _ => doubt.words(),
        };
        let detail = detail.map(|text| String::from_iter(text.chars().take(DETAIL_MAX)).into());
        let reason = reason.into();
        Self { reason, detail }
    }

    /// None of the target's zones has a live node.
    pub(crate) fn no_live_node(detail: Option<Arc<str>>) -> Self {
        let reason = Reason::NoLiveNode.words().into();
        Self { reason, detail }
    }

    /// The target can be checked again, but has no result yet.
    pub(crate) fn no_result() -> Self {
        let (reason, detail) = (Reason::Unchecked.words().into(), None);
        Self { reason, detail }
    }

    pub(crate) fn is_no_uplink(&self) -> bool {
        *self.reason == *NO_UPLINK
    }

    pub(crate) fn is_no_live_node(&self) -> bool {
        *self.reason == Reason::NoLiveNode.words()
    }
}

#[derive(Debug)]
struct Gap {
    since: (Time, Wall),
    reason: Arc<str>,
    /// When it becomes an incident; `None` once it is one.
    due: Option<Time>,
}

/// The open gaps.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    open: BTreeMap<Slot, Gap>,
    timers: BTreeSet<(Time, Slot)>,
}

impl Gaps {
    /// Opens a gap unless it is open. Returns its start if it has become an incident.
    pub(crate) fn open(
        &mut self,
        since: (Time, Wall),
        slot: Slot,
        definition: &Definition,
        cause: &Cause,
    ) -> Option<Wall> {
        let gap = self.open.entry(slot).or_insert_with(|| {
            let grace = match definition.probe.is_push() {
                true => GRACE_OF_JOBS,
                false => GRACE + definition.timeout,
            };
            let due = since.0 + definition.interval * (u32::from(definition.rule.fall) - 1) + grace;
            self.timers.insert((due, slot));
            let (reason, due) = (Arc::clone(&cause.reason), Some(due));
            Gap { since, reason, due }
        });
        gap.due.is_none().then_some(gap.since.1)
    }

    pub(crate) fn is_open(&self, slot: Slot) -> bool {
        self.open.contains_key(&slot)
    }

    pub(crate) fn close(&mut self, slot: Slot) {
        if let Some(Gap { due: Some(due), .. }) = self.open.remove(&slot) {
            self.timers.remove(&(due, slot));
        }
    }

    /// The targets whose gaps have become incidents. Others with the same cause join them early,
    /// so that one notification covers all.
    pub(crate) fn poll(&mut self, now: Time) -> Vec<Slot> {
        let expired = self.timers.iter().take_while(|(due, _)| *due <= now);
        let reasons: BTreeSet<_> = expired
            .map(|(_, slot)| Arc::clone(&self.open[slot].reason))
            .collect();
        if reasons.is_empty() {
            return Vec::new();
        }
        let is_due = |(due, slot): &(Time, Slot)| {
            let gap = &self.open[slot];
            *due <= now || now.since(gap.since.0) >= GRACE && reasons.contains(&gap.reason)
        };
        let due: Vec<Slot> = self.timers.extract_if(.., is_due).map(|it| it.1).collect();
        for slot in &due {
            self.open.entry(*slot).and_modify(|gap| gap.due = None);
        }
        due
    }
}
