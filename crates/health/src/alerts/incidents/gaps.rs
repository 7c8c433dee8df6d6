//! Tracks gaps: times in which no node can check a target. A gap becomes an incident, which can be alerted
//! on, once it has lasted as long as marking a failing target as down would take.
//!
//! Every node derives the gaps from its own state. Gaps do not change a target's status, because a
//! disconnected node must not overwrite the status of a target that others can check. Each node stores one
//! start time per cause of gaps, so that a restart does not postpone the incidents.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Slot, Time, Wall};
use model::{Definition, ProbeSpec};

use crate::alerts::{AlertReason, after};
use crate::timing::{DOMAIN_GAP_GRACE, GAP_GRACE, JOB_GAP_GRACE, NEWS_MAX, PEER_TIMEOUT, STARTUP};
use crate::verdicts::{Cause, is_cut_off_detail};

/// The key under which a node stores, next to its gaps, the time at which `zone` lost its last live node.
pub(crate) fn zone_loss_key(zone: &str) -> Arc<str> {
    format!("lost {zone}").into()
}

/// The key under which a node stores, next to its gaps, that a member has been absent since its own start.
/// The value is the member's id instead of a time.
pub(crate) fn unseen_member_key(name: &str) -> Arc<str> {
    format!("unseen {name}").into()
}

/// The open gap of one target.
#[derive(Debug)]
struct Gap {
    since: Wall,
    /// From this time on, the gap becomes an incident as soon as another gap with the same reason does.
    joins_at: Time,
    reason: AlertReason,
    /// When the gap becomes an incident; `None` once it has.
    incident_at: Option<Time>,
    /// When a live node returned to the target's zones. Set only if the gap began because they had none.
    zone_returned_at: Option<Time>,
}

/// A summary of the open gaps that share a reason. It is stored, so that they can resume after a restart.
#[derive(Debug, Default)]
struct Summary {
    count: usize,
    /// The latest start among the gaps, so that none is dated too early after a restart.
    since: Wall,
    /// The longest time that a restarted node needs to detect one of these gaps again.
    found_within: Duration,
    has_incident: bool,
}

impl Summary {
    /// The form in which another time is stored next to the gaps.
    const fn of_extra(since: Wall) -> Self {
        Self {
            count: 1,
            since,
            found_within: PEER_TIMEOUT,
            has_incident: false,
        }
    }
}

/// The summary of the gaps that were open before the restart.
#[derive(Debug)]
struct Inherited {
    summary: Summary,
    /// Until this time, a new gap with the same reason takes over the stored start time.
    until: Time,
}

/// The waits before the gap of a target becomes an incident.
#[derive(Clone, Copy, Debug)]
struct Waits {
    /// What is added to the time that the target needs to be marked as down.
    grace: Duration,
    /// The whole wait, including `grace`.
    full: Duration,
    /// The wait that remains, however long the target has already been without a result.
    least: Duration,
    /// The wait after which the gap may share another gap's notification.
    to_join: Duration,
}

impl Waits {
    /// The waits for a gap with this cause. In total, a gap waits as long as the target's `fall`
    /// failed checks would take, plus a grace period.
    fn of(definition: &Definition, cause: &Cause) -> Self {
        // A job with a gap has usually missed its heartbeat already. The exception is a node that
        // is cut off, which has a gap for every job.
        let is_late_job = definition.probe.is_push() && !is_cut_off_detail(cause.detail.as_deref());
        let is_domain = ProbeSpec::is_domain_tag(definition.probe.tag());

        let grace = if is_late_job {
            JOB_GAP_GRACE
        } else {
            GAP_GRACE + definition.timeout
        };
        let to_join = if is_late_job {
            JOB_GAP_GRACE / 2
        } else if is_domain {
            DOMAIN_GAP_GRACE / 2
        } else if cause.is_no_uplink() {
            // A lost uplink gets the same short wait as a job, instead of the `GAP_GRACE` of a lost
            // zone, because all targets become reachable at the same time when an uplink returns.
            JOB_GAP_GRACE
        } else {
            GAP_GRACE
        };

        Self {
            grace,
            full: definition.interval * (u32::from(definition.rule.fall) - 1) + grace,
            least: if is_domain { DOMAIN_GAP_GRACE } else { STARTUP },
            to_join,
        }
    }

    /// The wait that is left at `wall` for a gap that began at `since`.
    fn left(&self, since: Wall, wall: Wall) -> Duration {
        let whole = self.full.max(self.least);
        if since >= wall {
            return whole;
        }
        let millis = after(since, whole).0.saturating_sub(wall.0);
        Duration::from_millis(u64::try_from(millis).unwrap_or(0)).max(self.least)
    }
}

/// The open gaps.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    open: BTreeMap<Slot, Gap>,
    /// When each gap that is no incident yet becomes one.
    timers: BTreeSet<(Time, Slot)>,
    summaries: BTreeMap<AlertReason, Summary>,
    /// The summaries of the gaps that were open before the restart, by the description of their
    /// reason, which is their key in the store.
    inherited: BTreeMap<Arc<str>, Inherited>,
    /// The current value of this node's store entry.
    stored: Vec<u8>,
}

impl Gaps {
    /// Opens a gap for a target unless it has one. Returns the gap's start if the gap has become an
    /// incident. `earliest_start` is the last time at which the target is known to have had a
    /// result, so no gap starts earlier.
    pub(crate) fn open_or_update(
        &mut self,
        now: Time,
        wall: Wall,
        slot: Slot,
        earliest_start: Wall,
        definition: &Definition,
        cause: &Cause,
    ) -> Option<Wall> {
        let waits = Waits::of(definition, cause);
        if !self.is_open(slot) {
            let reason = cause.class();
            let since = self.add_to_summary(&reason, wall, earliest_start, definition, waits);
            let due = now + waits.left(since, wall);
            let gap = Gap {
                since,
                joins_at: now + waits.to_join,
                reason,
                incident_at: Some(due),
                zone_returned_at: None,
            };
            self.open.insert(slot, gap);
            self.timers.insert((due, slot));
        }
        let gap = self.open.get_mut(&slot).expect("the gap is open");

        // The time for which the target has already been without a result counts towards the wait.
        let sooner = now + waits.full.saturating_sub(cause.delay).max(waits.least);
        if let Some(due) = gap.incident_at
            && sooner < due
        {
            gap.incident_at = Some(sooner);
            self.timers.remove(&(due, slot));
            self.timers.insert((sooner, slot));
        }

        // If the gap began for lack of a live node and now has another cause, a node has returned.
        let has_returned = !cause.is_no_live_node() && gap.reason == AlertReason::NO_LIVE_NODE;
        gap.zone_returned_at = has_returned.then(|| gap.zone_returned_at.unwrap_or(now));
        gap.incident_at.is_none().then_some(gap.since)
    }

    /// Adds a new gap to the group of its reason, and returns the gap's start. That is `wall`,
    /// unless the gap continues one from before the restart.
    fn add_to_summary(
        &mut self,
        reason: &AlertReason,
        wall: Wall,
        earliest_start: Wall,
        definition: &Definition,
        waits: Waits,
    ) -> Wall {
        // A stored gap that never became an incident is continued only if it is recent.
        let max_age = waits.full.max(waits.least) + NEWS_MAX;
        let continued = self
            .inherited
            .get(&*reason.description())
            .map(|inherited| &inherited.summary)
            .filter(|old| old.has_incident || after(old.since, max_age) > wall);
        let since = continued.map_or(wall, |old| old.since.max(earliest_start).min(wall));

        let summary = self.summaries.entry(reason.clone()).or_default();
        summary.count += 1;
        summary.since = summary.since.max(since);
        summary.found_within = summary.found_within.max(definition.interval + waits.grace);
        summary.has_incident |= continued.is_some_and(|old| old.has_incident);
        since
    }

    /// When a live node returned to the target's zones, if the gap began because they had none.
    pub(crate) fn zone_returned_at(&self, slot: Slot) -> Option<Time> {
        self.open.get(&slot)?.zone_returned_at
    }

    /// Restores the summaries of the gaps from the bytes that [`Self::take_change`] returned before
    /// the restart. Reads as many complete ones as there are.
    pub(crate) fn restore(&mut self, now: Time, value: &[u8]) {
        self.stored = value.to_vec();

        let mut reader = Reader::new(value);
        while let Ok((key, summary)) = decode_summary(&mut reader) {
            let until = now + summary.found_within;
            self.inherited.insert(key, Inherited { summary, until });
        }
    }

    /// The start time that the previous process stored under this key.
    pub(crate) fn restored_time(&self, key: &str) -> Option<Wall> {
        self.inherited
            .get(key)
            .map(|inherited| inherited.summary.since)
    }

    /// Returns the encoded groups of gaps and `extras`, if they changed since the last call. `extras` are other
    /// times that must survive a restart, such as the start of a node's absence. The encoding is empty if
    /// there are no gaps and no facts.
    pub(crate) fn take_change(
        &mut self,
        now: Time,
        extras: Vec<(Arc<str>, Wall)>,
    ) -> Option<Vec<u8>> {
        self.inherited.retain(|_, inherited| inherited.until > now);

        let encoded = self.encode(extras);
        if encoded == self.stored {
            return None;
        }
        self.stored.clone_from(&encoded);
        Some(encoded)
    }

    /// Encodes the summaries of the open and inherited gaps, and the other `extras`, sorted by key.
    fn encode(&self, extras: Vec<(Arc<str>, Wall)>) -> Vec<u8> {
        let extras: Vec<_> = extras
            .into_iter()
            .map(|(key, since)| (key, Summary::of_extra(since)))
            .collect();

        // What this process knows replaces what it has inherited under the same key.
        let mut summaries: BTreeMap<Cow<'_, str>, &Summary> = BTreeMap::new();
        for (key, inherited) in &self.inherited {
            summaries.insert(Cow::Borrowed(key), &inherited.summary);
        }
        for (reason, summary) in &self.summaries {
            summaries.insert(reason.description(), summary);
        }
        for (key, summary) in &extras {
            summaries.insert(Cow::Borrowed(key), summary);
        }

        let mut writer = Writer::new();
        for (key, summary) in summaries {
            writer.bytes(key.as_bytes());
            writer.signed(summary.since.0);
            writer.number(crate::timing::micros(summary.found_within) / 1_000);
            writer.number(summary.has_incident.into());
        }
        writer.finish()
    }

    pub(crate) fn is_open(&self, slot: Slot) -> bool {
        self.open.contains_key(&slot)
    }

    /// The start of a target's gap, if the gap has become an incident.
    pub(crate) fn incident_start(&self, slot: Slot) -> Option<Wall> {
        let gap = self.open.get(&slot)?;
        gap.incident_at.is_none().then_some(gap.since)
    }

    /// Closes a target's gap, if it has one. The last gap of a reason also drops the stored start
    /// time.
    pub(crate) fn close(&mut self, slot: Slot) {
        let Some(gap) = self.open.remove(&slot) else {
            return;
        };
        if let Some(due) = gap.incident_at {
            self.timers.remove(&(due, slot));
        }

        let summary = self
            .summaries
            .get_mut(&gap.reason)
            .expect("every open gap has a summary");
        summary.count -= 1;
        if summary.count == 0 {
            self.summaries.remove(&gap.reason);
            self.inherited.remove(&*gap.reason.description());
        }
    }

    /// Turns the gaps that are due into incidents, and returns their targets. Other gaps with the same reason
    /// become incidents early, so that one notification covers them all.
    pub(crate) fn promote_due(&mut self, now: Time) -> Vec<Slot> {
        let expired = self.timers.iter().take_while(|(due, _)| *due <= now);
        let due_reasons: BTreeSet<_> = expired
            .map(|(_, slot)| self.open[slot].reason.clone())
            .collect();
        if due_reasons.is_empty() {
            return Vec::new();
        }

        let is_due = |(due, slot): &(Time, Slot)| {
            let gap = &self.open[slot];
            let joins_another = gap.joins_at <= now && due_reasons.contains(&gap.reason);
            *due <= now || joins_another
        };
        let due: Vec<Slot> = self
            .timers
            .extract_if(.., is_due)
            .map(|(_, slot)| slot)
            .collect();

        for reason in due_reasons {
            self.summaries
                .entry(reason)
                .and_modify(|summary| summary.has_incident = true);
        }
        for slot in &due {
            self.open
                .entry(*slot)
                .and_modify(|gap| gap.incident_at = None);
        }
        due
    }
}

/// Reads one summary of gaps and its key, as [`Gaps::encode`] has written them.
fn decode_summary(reader: &mut Reader<'_>) -> Result<(Arc<str>, Summary), DecodeError> {
    let key = reader.text()?.into();
    let since = Wall(reader.signed()?);
    let found_within_ms = reader.number()?.min(u32::MAX.into());
    let has_incident = reader.number()? != 0;

    let summary = Summary {
        count: 0,
        since,
        found_within: Duration::from_millis(found_within_ms),
        has_incident,
    };
    Ok((key, summary))
}
