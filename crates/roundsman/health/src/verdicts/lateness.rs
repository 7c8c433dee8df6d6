//! Finds, from their watermarks, the owners that have stopped checking their targets, or whose
//! results do not arrive.

use std::collections::{BTreeMap, BTreeSet};

use base::{Duration, NodeId, Time};

use crate::cluster::{Basis, Dated, LogEvent, is_stale};
use crate::context::Context;

/// Which watermarks are *late*: so old that all their targets are stale.
#[derive(Debug, Default)]
pub(crate) struct Lateness {
    /// The late watermarks, as (owner, check interval).
    late: BTreeSet<(NodeId, Duration)>,
    /// For each (owner, check interval), the last time at which no watermark could be expected.
    /// Lateness is measured from that time at the earliest.
    baselines: BTreeMap<(NodeId, Duration), Time>,
    reviewed_at: Time,
}

impl Lateness {
    pub(crate) fn late_owners(&self) -> impl Iterator<Item = NodeId> {
        self.late.iter().map(|(owner, _)| *owner)
    }

    /// Whether [`Self::late_owners`] is current. A watermark may have arrived since an earlier review.
    pub(crate) fn is_current(&self, now: Time) -> bool {
        self.reviewed_at == now
    }

    /// Finds the late watermarks, and returns the events to log: each change of lateness, and the
    /// age of this node's own watermarks. `has_alert` tells whether there is already an alert about
    /// the named node.
    pub(super) fn review(
        &mut self,
        cx: &Context<'_>,
        has_alert: impl Fn(&str) -> bool,
    ) -> Vec<LogEvent> {
        self.baselines = self.current_baselines(cx);
        self.reviewed_at = cx.now;
        let late_before = std::mem::take(&mut self.late);
        let send_spacing = cx.freshness.spacing(cx.cluster);

        let mut events = Vec::new();
        for (&(owner, interval, basis), watermark) in cx.freshness.watermarks.held() {
            // Review only the newest watermark per owner and interval, and only if it has targets.
            let name = cx.members().name_of(owner);
            if is_superseded(cx, owner, interval, basis, watermark.at)
                || !has_targets(cx, &name, interval)
            {
                continue;
            }

            let key = (owner, interval);
            let age = watermark.at.age(cx.now);
            let baseline = self.baselines.get(&key).copied();
            let counted = age_counted_as_lateness(cx, owner, age, baseline, || has_alert(&name));
            // The target with the longest timeout, at most the interval, is the last to become stale.
            let is_late = is_stale(Some(counted), (interval, interval), send_spacing);
            if is_late {
                self.late.insert(key);
            }

            if is_late != late_before.contains(&key) {
                events.push(LogEvent::WatermarkLate {
                    owner: name,
                    interval,
                    age,
                    is_late,
                });
            }

            // Despite its name, this event is logged at every review.
            if owner == cx.members().me {
                events.push(LogEvent::WatermarkAdvanced {
                    interval,
                    age,
                    except: watermark.except.len(),
                });
            }
        }
        events
    }

    /// No watermark can be expected now if the owner has no targets with that interval, or if it is
    /// this node and has just woken from sleep.
    fn current_baselines(&self, cx: &Context<'_>) -> BTreeMap<(NodeId, Duration), Time> {
        let has_just_woken = self.reviewed_at < cx.continuity.woke_at();

        let mut baselines = BTreeMap::new();
        for (&(owner, interval, _basis), _watermark) in cx.freshness.watermarks.held() {
            let key = (owner, interval);
            let name = cx.members().name_of(owner);
            let was_asleep = owner == cx.members().me && has_just_woken;
            if was_asleep || !has_targets(cx, &name, interval) {
                baselines.insert(key, cx.now);
            } else if let Some(&earlier) = self.baselines.get(&key) {
                baselines.insert(key, earlier);
            }
        }
        baselines
    }
}

fn has_targets(cx: &Context<'_>, owner: &str, interval: Duration) -> bool {
    let (target_count, _checksum) = cx.freshness.assignments.of(owner, interval);
    target_count > 0
}

fn age_counted_as_lateness(
    cx: &Context<'_>,
    owner: NodeId,
    age: Duration,
    baseline: Option<Time>,
    has_alert: impl FnOnce() -> bool,
) -> Duration {
    let mut counted = age;

    // Count only the time since the owner started. An owner that already has an alert gets no such
    // allowance, or a mere restart would make it look punctual.
    if let Some(uptime) = uptime_of(cx, owner)
        && !has_alert()
    {
        counted = counted.min(uptime);
    }

    if let Some(at) = baseline {
        counted = counted.min(cx.now.since(at));
    }
    counted
}

/// Whether the watermark from the time `at` gives way to the owner's watermark with the other basis. An owner
/// may have a `Settled` and a `Progress` watermark per interval. The newer one counts, and `Settled` wins a tie.
fn is_superseded(
    cx: &Context<'_>,
    owner: NodeId,
    interval: Duration,
    basis: Basis,
    at: Dated,
) -> bool {
    let watermark_with = |basis| cx.freshness.watermarks.get((owner, interval, basis));
    match basis {
        Basis::Settled => watermark_with(Basis::Progress).is_some_and(|progress| progress.at > at),
        Basis::Progress => watermark_with(Basis::Settled).is_some_and(|settled| settled.at >= at),
    }
}

/// Estimates a member's uptime from its SWIM incarnation number, which is roughly its boot time in milliseconds.
fn uptime_of(cx: &Context<'_>, id: NodeId) -> Option<Duration> {
    let member = cx.members().membership.member(id)?;
    let booted_ms = member.incarnation.0.cast_signed();
    Some(Duration::from_millis(cx.wall().0.abs_diff(booted_ms)))
}
