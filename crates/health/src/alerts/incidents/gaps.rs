//! Tracks gaps: times in which no node can check a target. A gap becomes an incident, which can be alerted
//! on, once it has lasted as long as marking a failing target as down would take.
//!
//! Every node derives the gaps from its own state. Gaps do not change a target's status, because a
//! disconnected node must not overwrite the status of a target that others can check. Each node stores one
//! start time per cause of gaps, so that a restart does not postpone the incidents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::wire::{Reader, Writer};
use base::{Duration, Slot, Time, Wall};
use model::{Definition, ProbeSpec, Reason};

use crate::alerts::after;
use crate::timing::{DOMAIN_GAP_GRACE, GAP_GRACE, JOB_GAP_GRACE, NEWS_MAX, PEER_TIMEOUT, STARTUP};
use crate::verdicts::{Cause, NO_PEER};

/// The key under which a node stores, next to its gaps, the time at which `zone` lost its last live node.
pub(crate) fn zone_loss(zone: &str) -> Arc<str> {
    format!("lost {zone}").into()
}

/// The key under which a node stores, next to its gaps, that a member has been absent since its own start.
/// The value is the member's id instead of a time.
pub(crate) fn unseen_member(name: &str) -> Arc<str> {
    format!("unseen {name}").into()
}

#[derive(Debug)]
struct Gap {
    since: Wall,
    /// From this time on, the gap becomes an incident as soon as another gap with the same reason does.
    joins_at: Time,
    reason: Arc<str>,
    /// When the gap becomes an incident; `None` once it has.
    due: Option<Time>,
    /// When a live node returned to the target's zones. Set only if the gap began because they had none.
    returned: Option<Time>,
}

/// A summary of the open gaps that share a reason. It is stored, so that they can resume after a restart.
#[derive(Debug, Default)]
struct Group {
    count: usize,
    /// The latest start among the gaps, so that none is dated too early after a restart.
    since: Wall,
    /// The longest time that a restarted node needs to detect one of these gaps again.
    found_within: Duration,
    has_incident: bool,
}

/// The open gaps.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    open: BTreeMap<Slot, Gap>,
    timers: BTreeSet<(Time, Slot)>,
    groups: BTreeMap<Arc<str>, Group>,
    /// The summaries of the gaps that were open before the restart, by reason, each with an expiry time.
    /// Until the expiry, a new gap with the same reason takes over the stored start time.
    inherited: BTreeMap<Arc<str>, (Group, Time)>,
    stored: Vec<u8>,
}

impl Gaps {
    /// Opens a gap for a target unless it has one. Returns the gap's start if the gap has become an incident.
    /// `floor` is the last time at which the target is known to have had a result, so no gap starts earlier.
    pub(crate) fn open(
        &mut self,
        (now, wall): (Time, Wall),
        (slot, floor): (Slot, Wall),
        definition: &Definition,
        cause: &Cause,
    ) -> Option<Wall> {
        // A node that is cut off has a gap for every job, including those that are not late.
        let is_late_job = definition.probe.is_push() && cause.detail.as_deref() != Some(NO_PEER);
        let grace = match is_late_job {
            true => JOB_GAP_GRACE,
            false => GAP_GRACE + definition.timeout,
        };
        let full = definition.interval * (u32::from(definition.rule.fall) - 1) + grace;
        let is_domain = ProbeSpec::is_domain_tag(definition.probe.tag());
        let least = match is_domain {
            true => DOMAIN_GAP_GRACE,
            false => STARTUP,
        };
        let gap = self.open.entry(slot).or_insert_with(|| {
            let mut wait = full.max(least);
            let reason = cause.class();
            let inherited = self.inherited.get(&reason).map(|(it, _)| it);
            let inherited =
                inherited.filter(|it| it.has_incident || after(it.since, wait + NEWS_MAX) > wall);
            let since = inherited.map_or(wall, |it| it.since.max(floor).min(wall));
            if since < wall {
                let left = u64::try_from(after(since, wait).0.saturating_sub(wall.0));
                wait = Duration::from_millis(left.unwrap_or(0)).max(least);
            }
            self.timers.insert((now + wait, slot));
            let group = self.groups.entry(Arc::clone(&reason)).or_default();
            (group.count, group.since) = (group.count + 1, group.since.max(since));
            group.found_within = group.found_within.max(definition.interval + grace);
            group.has_incident |= inherited.is_some_and(|it| it.has_incident);
            let joins_at = match is_late_job {
                true => now + JOB_GAP_GRACE / 2,
                false if is_domain => now + DOMAIN_GAP_GRACE / 2,
                // From `joins_at` on, this gap may share another gap's notification. A lost uplink gets the
                // same short wait as a job, instead of the `GAP_GRACE` of a lost zone, because all targets become
                // reachable at the same time when an uplink returns.
                false if cause.is_no_uplink() => now + JOB_GAP_GRACE,
                false => now + GAP_GRACE,
            };
            Gap {
                since,
                joins_at,
                reason,
                due: Some(now + wait),
                returned: None,
            }
        });
        let sooner = now + full.saturating_sub(cause.delay).max(least);
        if let Some(due) = gap.due.as_mut().filter(|due| sooner < **due) {
            self.timers.remove(&(std::mem::replace(due, sooner), slot));
            self.timers.insert((sooner, slot));
        }
        let has_returned =
            !cause.is_no_live_node() && *gap.reason == Reason::NoLiveNode.description();
        gap.returned = has_returned.then(|| gap.returned.unwrap_or(now));
        gap.due.is_none().then_some(gap.since)
    }

    /// When a live node returned to the target's zones, if the gap began because they had none.
    pub(crate) fn returned(&self, slot: Slot) -> Option<Time> {
        self.open.get(&slot)?.returned
    }

    /// Restores the gaps from the bytes that [`Self::take_change`] returned before the restart.
    pub(crate) fn restore(&mut self, now: Time, value: &[u8]) {
        self.stored = value.to_vec();
        let mut r = Reader::new(value);
        while let (Ok(reason), Ok(since), Ok(millis), Ok(has_incident)) =
            (r.text(), r.signed(), r.number(), r.number())
        {
            let group = Group {
                count: 0,
                since: Wall(since),
                found_within: Duration::from_millis(millis.min(u32::MAX.into())),
                has_incident: has_incident != 0,
            };
            let until = now + group.found_within;
            self.inherited.insert(reason.into(), (group, until));
        }
    }

    /// The start time that the previous process stored under this key.
    pub(crate) fn inherited(&self, key: &str) -> Option<Wall> {
        self.inherited.get(key).map(|(group, _)| group.since)
    }

    /// Returns the encoded groups of gaps and `facts`, if they changed since the last call. `facts` are other
    /// times that must survive a restart, such as the start of a node's absence. The encoding is empty if
    /// there are no gaps and no facts.
    pub(crate) fn take_change(
        &mut self,
        now: Time,
        facts: Vec<(Arc<str>, Wall)>,
    ) -> Option<Vec<u8>> {
        let group = |since| Group {
            count: 1,
            since,
            found_within: PEER_TIMEOUT,
            has_incident: false,
        };
        let facts = Vec::from_iter(facts.into_iter().map(|(id, since)| (id, group(since))));
        self.inherited.retain(|_, (_, until)| *until > now);
        let inherited = self.inherited.iter().map(|(reason, it)| (reason, &it.0));
        let facts = facts.iter().map(|(id, group)| (id, group));
        let groups: BTreeMap<_, _> = inherited.chain(&self.groups).chain(facts).collect();
        let mut w = Writer::new();
        for (reason, group) in groups {
            w.bytes(reason.as_bytes());
            w.signed(group.since.0);
            w.number(crate::timing::micros(group.found_within) / 1_000);
            w.number(group.has_incident.into());
        }
        let value = w.finish();
        (std::mem::replace(&mut self.stored, value) != self.stored).then(|| self.stored.clone())
    }

    pub(crate) fn is_open(&self, slot: Slot) -> bool {
        self.open.contains_key(&slot)
    }

    /// The start of a target's gap, if the gap has become an incident.
    pub(crate) fn incident(&self, slot: Slot) -> Option<Wall> {
        let gap = self.open.get(&slot)?;
        gap.due.is_none().then_some(gap.since)
    }

    pub(crate) fn close(&mut self, slot: Slot) {
        let Some(gap) = self.open.remove(&slot) else {
            return;
        };
        if let Some(due) = gap.due {
            self.timers.remove(&(due, slot));
        }
        let group = self
            .groups
            .get_mut(&gap.reason)
            .expect("every open gap has a group");
        group.count -= 1;
        if group.count == 0 {
            self.groups.remove(&gap.reason);
            self.inherited.remove(&gap.reason);
        }
    }

    /// Turns the gaps that are due into incidents, and returns their targets. Other gaps with the same reason
    /// become incidents early, so that one notification covers them all.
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
            *due <= now || gap.joins_at <= now && reasons.contains(&gap.reason)
        };
        let due: Vec<Slot> = self.timers.extract_if(.., is_due).map(|it| it.1).collect();
        for reason in reasons {
            self.groups
                .entry(reason)
                .and_modify(|it| it.has_incident = true);
        }
        for slot in &due {
            self.open.entry(*slot).and_modify(|gap| gap.due = None);
        }
        due
    }
}
