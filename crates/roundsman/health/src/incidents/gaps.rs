//! Tracks the gaps of targets (see [`Cause`]), and decides when they become incidents.
//!
//! Every node derives the gaps from its own state. They do not change a status, because a
//! disconnected node must not overwrite that of a target that others can check.
//!
//! So that a restart does not postpone the incidents, each node stores one [`Summary`] per reason,
//! which the next process continues. That entry also has other times, such as the starts of
//! absences.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Slot, Time, Wall};
use model::{Definition, ProbeSpec};

use crate::alerts::{AlertReason, after};
use crate::timing::{
    DOMAIN_GAP_GRACE, GAP_GRACE, JOB_GAP_GRACE, PEER_TIMEOUT, PROPAGATION_MAX, STARTUP,
};
use crate::verdicts::{Cause, is_cut_off_detail};

/// The gap of a late job may join another one halfway through its grace period.
const JOB_JOINS_AFTER: Duration = JOB_GAP_GRACE.checked_div(2).unwrap();
/// The same for a domain.
const DOMAIN_JOINS_AFTER: Duration = DOMAIN_GAP_GRACE.checked_div(2).unwrap();
/// A gap that a lost uplink causes may join another one sooner than the usual [`GAP_GRACE`],
/// because all targets become reachable at the same time when an uplink returns.
const LOST_PATH_JOINS_AFTER: Duration = JOB_GAP_GRACE;
/// How long after its wait has run out a young gap from before a restart can still be continued.
const CONTINUE_MARGIN: Duration = PROPAGATION_MAX;

/// The key under which a node stores, next to its gaps, the time at which `zone` lost its last live node.
pub(crate) fn zone_loss_key(zone: &str) -> Arc<str> {
    format!("lost {zone}").into()
}

/// The key under which a node stores, next to its gaps, that a member has been absent since its own start.
/// The value is the member's id instead of a time.
pub(crate) fn disk_only_member_key(name: &str) -> Arc<str> {
    format!("unseen {name}").into()
}

#[derive(Debug)]
struct Gap {
    since: Wall,
    /// From then on, the gap *joins* any due gap with its reason, so that one alert covers both.
    joins_at: Time,
    /// The reason for which the gap opened. It stays the same if the cause changes.
    first_reason: AlertReason,
    stage: Stage,
    /// When a live node returned to the target's zones. Set only if the gap began because they had none.
    zone_returned_at: Option<Time>,
}

impl Gap {
    /// If the gap opened for want of a live node and now has another `cause`, a node has returned.
    fn note_zone_return(&mut self, now: Time, cause: &Cause) {
        let has_returned =
            self.first_reason == AlertReason::NO_LIVE_NODE && !cause.is_no_live_node();
        self.zone_returned_at = has_returned.then(|| self.zone_returned_at.unwrap_or(now));
    }
}

/// A gap is *young* until it has lasted as long as marking a failing target as down would take,
/// plus a grace period. With an interval of 10 s, a timeout of 2 s and `fall: 3`, that is 20 s + 2
/// s + [`GAP_GRACE`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Young { due: Time },
    Incident,
}

#[derive(Clone, Copy, Debug)]
struct GapStart {
    since: Wall,
    /// A gap with the same reason was an incident before this node's restart.
    continues_incident: bool,
}

/// What is stored about the open gaps that share a reason, so that they can resume after a restart.
#[derive(Debug, Default)]
struct Summary {
    /// How many open gaps have this reason. Not stored.
    count: usize,
    /// The latest start among the gaps, so that none is dated too early after a restart.
    since: Wall,
    /// The longest time that a restarted node needs to detect one of these gaps again.
    found_within: Duration,
    /// One of these gaps has become an incident.
    has_incident: bool,
}

impl Summary {
    /// The form in which a time other than a gap's start is stored.
    const fn of_other_time(since: Wall) -> Self {
        Self {
            count: 1,
            since,
            found_within: PEER_TIMEOUT,
            has_incident: false,
        }
    }

    fn add_gap(&mut self, start: GapStart, found_within: Duration) {
        self.count += 1;
        self.since = self.since.max(start.since);
        self.found_within = self.found_within.max(found_within);
        self.has_incident |= start.continues_incident;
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
    /// The time that the target needs to be marked as down, plus `grace`.
    normal_wait: Duration,
    /// The shortest wait, however long the target has already been without a result. For a domain,
    /// it may exceed `normal_wait`.
    min_wait: Duration,
    /// The wait after which the gap may join another one.
    may_join_after: Duration,
}

impl Waits {
    fn of(definition: &Definition, cause: &Cause) -> Self {
        let usual = Self::usual(definition);

        // A job's gap means that its heartbeat is late, unless this node is cut off from its peers.
        let is_job = definition.probe.is_push();
        let is_late_job = is_job && !is_cut_off_detail(cause.detail.as_deref());
        let is_domain = ProbeSpec::is_domain_tag(definition.probe.tag());
        if is_late_job {
            // The job has used up its own grace period, so its gap gets only a short grace.
            Self {
                grace: JOB_GAP_GRACE,
                normal_wait: fall_time(definition) + JOB_GAP_GRACE,
                may_join_after: JOB_JOINS_AFTER,
                ..usual
            }
        } else if is_domain {
            // A domain's registry may be down for hours, so its gap waits much longer.
            Self {
                min_wait: DOMAIN_GAP_GRACE,
                may_join_after: DOMAIN_JOINS_AFTER,
                ..usual
            }
        } else if cause.is_lost_path() {
            // All targets behind a lost network path return together, so their gaps may share an
            // alert sooner.
            Self {
                may_join_after: LOST_PATH_JOINS_AFTER,
                ..usual
            }
        } else {
            usual
        }
    }

    fn usual(definition: &Definition) -> Self {
        let grace = GAP_GRACE + definition.timeout;
        Self {
            grace,
            normal_wait: fall_time(definition) + grace,
            // A node that has just started needs this long to hear from its peers.
            min_wait: STARTUP,
            may_join_after: GAP_GRACE,
        }
    }

    /// The whole wait, from the start of a gap until it becomes an incident.
    fn until_incident(&self) -> Duration {
        self.normal_wait.max(self.min_wait)
    }

    /// The wait that is left if the target has been without a result for `waited` already.
    fn left_after_waiting(&self, waited: Duration) -> Duration {
        self.normal_wait.saturating_sub(waited).max(self.min_wait)
    }

    /// The wait that is left at `wall` for a gap that began at `since`.
    fn left_for_gap_started_at(&self, since: Wall, wall: Wall) -> Duration {
        let whole = self.until_incident();
        if since >= wall {
            return whole;
        }
        let millis = after(since, whole).0.saturating_sub(wall.0);
        Duration::from_millis(u64::try_from(millis).unwrap_or(0)).max(self.min_wait)
    }
}

/// The time from a target's first failed check to the check that marks it as down. For example,
/// three failed checks at an interval of 10 s span 20 s.
fn fall_time(definition: &Definition) -> Duration {
    definition.interval * (u32::from(definition.rule.fall) - 1)
}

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
    /// Returns the gap's start once it is an incident, and `None` until then. `earliest_start` is
    /// when the target is last known to have had a result.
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
            let start = self.start_of_new_gap(&reason, wall, earliest_start, waits);

            // A restarted node finds the gap again within one interval, plus a margin.
            let found_within = definition.interval + waits.grace;
            let summary = self.summaries.entry(reason.clone()).or_default();
            summary.add_gap(start, found_within);

            self.open_young_gap(now, wall, slot, reason, start.since, waits);
        }

        // Time without a result counts towards the wait, even from before the cause appeared.
        let incident_at = now + waits.left_after_waiting(cause.without_result_for);
        self.bring_forward(slot, incident_at);

        let gap = self.open.get_mut(&slot).expect("the gap is open");
        gap.note_zone_return(now, cause);
        (gap.stage == Stage::Incident).then_some(gap.since)
    }

    fn open_young_gap(
        &mut self,
        now: Time,
        wall: Wall,
        slot: Slot,
        reason: AlertReason,
        since: Wall,
        waits: Waits,
    ) {
        let due = now + waits.left_for_gap_started_at(since, wall);
        let gap = Gap {
            since,
            joins_at: now + waits.may_join_after,
            first_reason: reason,
            stage: Stage::Young { due },
            zone_returned_at: None,
        };
        self.open.insert(slot, gap);
        self.timers.insert((due, slot));
    }

    /// Makes a target's young gap due at `new_due`, unless it is due earlier already.
    fn bring_forward(&mut self, slot: Slot, new_due: Time) {
        if let Some(gap) = self.open.get_mut(&slot)
            && let Stage::Young { due } = gap.stage
            && new_due < due
        {
            gap.stage = Stage::Young { due: new_due };
            self.timers.remove(&(due, slot));
            self.timers.insert((new_due, slot));
        }
    }

    /// A new gap starts now, unless it continues one from before this node's restart.
    fn start_of_new_gap(
        &self,
        reason: &AlertReason,
        wall: Wall,
        earliest_start: Wall,
        waits: Waits,
    ) -> GapStart {
        match self.summary_to_continue(reason, wall, waits) {
            Some(old) => GapStart {
                // The gap cannot start before the target's last result, nor in the future if the
                // clock was set back.
                since: old.since.max(earliest_start).min(wall),
                continues_incident: old.has_incident,
            },
            None => GapStart {
                since: wall,
                continues_incident: false,
            },
        }
    }

    /// The summary from before the restart that a new gap with this reason continues. One that
    /// never became an incident is continued only if it is recent. Otherwise, a node that was
    /// stopped for a day would date a new gap a day back.
    fn summary_to_continue(
        &self,
        reason: &AlertReason,
        wall: Wall,
        waits: Waits,
    ) -> Option<&Summary> {
        let old = &self.inherited.get(&*reason.description())?.summary;
        let max_age = waits.until_incident() + CONTINUE_MARGIN;
        let is_recent = wall < after(old.since, max_age);
        (old.has_incident || is_recent).then_some(old)
    }

    /// When a live node returned to the target's zones, if the gap began because they had none.
    pub(crate) fn zone_returned_at(&self, slot: Slot) -> Option<Time> {
        self.open.get(&slot)?.zone_returned_at
    }

    /// Decodes a peer's store entry, for use with [`Self::restored_time`].
    pub(super) fn decode(now: Time, value: &[u8]) -> Self {
        let mut gaps = Self::default();
        gaps.restore(now, value);
        gaps
    }

    /// Restores the summaries that [`Self::take_change`] has encoded, as far as they are complete.
    pub(crate) fn restore(&mut self, now: Time, value: &[u8]) {
        self.stored = value.to_vec();

        let mut reader = Reader::new(value);
        while let Ok((key, summary)) = decode_summary(&mut reader) {
            let until = now + summary.found_within;
            self.inherited.insert(key, Inherited { summary, until });
        }
    }

    /// The time that the restored entry has under `key`: the start of gaps, or another time.
    pub(crate) fn restored_time(&self, key: &str) -> Option<Wall> {
        self.inherited
            .get(key)
            .map(|inherited| inherited.summary.since)
    }

    /// Drops the inherited summaries that have expired, and returns the new value of this node's
    /// store entry if it has changed since the last call. The value is empty if there are no
    /// summaries and no `other_times`.
    pub(crate) fn take_change(
        &mut self,
        now: Time,
        other_times: Vec<(Arc<str>, Wall)>,
    ) -> Option<Vec<u8>> {
        self.inherited.retain(|_, inherited| inherited.until > now);

        let encoded = self.encode(other_times);
        if encoded == self.stored {
            return None;
        }
        self.stored.clone_from(&encoded);
        Some(encoded)
    }

    /// The entries are sorted by key.
    fn encode(&self, other_times: Vec<(Arc<str>, Wall)>) -> Vec<u8> {
        let other_times: Vec<_> = other_times
            .into_iter()
            .map(|(key, since)| (key, Summary::of_other_time(since)))
            .collect();

        // Insert the summaries from before the restart first, so that current values replace them.
        let mut summaries: BTreeMap<Cow<'_, str>, &Summary> = BTreeMap::new();
        for (key, inherited) in &self.inherited {
            summaries.insert(Cow::Borrowed(key), &inherited.summary);
        }
        for (reason, summary) in &self.summaries {
            summaries.insert(reason.description(), summary);
        }
        for (key, summary) in &other_times {
            summaries.insert(Cow::Borrowed(key), summary);
        }

        let mut writer = Writer::new();
        for (key, summary) in summaries {
            writer.bytes(key.as_bytes());
            writer.signed(summary.since.0);
            let found_within_ms = crate::timing::micros(summary.found_within) / 1_000;
            writer.number(found_within_ms);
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
        (gap.stage == Stage::Incident).then_some(gap.since)
    }

    /// The last gap with a reason takes its summaries along, so that a later gap does not take over
    /// an old start time.
    pub(crate) fn close(&mut self, slot: Slot) {
        let Some(gap) = self.open.remove(&slot) else {
            return;
        };
        if let Stage::Young { due } = gap.stage {
            self.timers.remove(&(due, slot));
        }

        let summary = self
            .summaries
            .get_mut(&gap.first_reason)
            .expect("every open gap has a summary");
        summary.count -= 1;
        if summary.count == 0 {
            self.summaries.remove(&gap.first_reason);
            self.inherited.remove(&*gap.first_reason.description());
        }
    }

    /// Turns the due gaps and those that join them into incidents, and returns their targets.
    pub(crate) fn promote_due(&mut self, now: Time) -> Vec<Slot> {
        let due_timers = self.timers.iter().take_while(|(due_at, _)| *due_at <= now);
        let due_reasons: BTreeSet<_> = due_timers
            .map(|(_, slot)| self.open[slot].first_reason.clone())
            .collect();
        if due_reasons.is_empty() {
            return Vec::new();
        }

        let is_due_or_joins = |(due_at, slot): &(Time, Slot)| {
            let gap = &self.open[slot];
            let joins_due_gap = gap.joins_at <= now && due_reasons.contains(&gap.first_reason);
            *due_at <= now || joins_due_gap
        };
        let promoted: Vec<Slot> = self
            .timers
            .extract_if(.., is_due_or_joins)
            .map(|(_, slot)| slot)
            .collect();

        // Mark the stored summaries, so that a restarted node continues these incidents.
        for reason in due_reasons {
            self.summaries
                .entry(reason)
                .and_modify(|summary| summary.has_incident = true);
        }

        for slot in &promoted {
            self.open
                .entry(*slot)
                .and_modify(|gap| gap.stage = Stage::Incident);
        }
        promoted
    }
}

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
