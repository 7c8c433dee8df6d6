//! Finds the owners whose watermarks are late.
//!
//! An owner sends one *watermark* per check interval: a time since which it has checked all its targets with
//! that interval. If the watermark grows old, the owner has stopped checking or its results do not arrive.

use base::{Duration, NodeId, Time};

use super::Verdicts;
use crate::cluster::{Basis, Dated, LogEvent, is_stale};
use crate::context::Context;

impl Verdicts {
    pub(crate) fn late_owners(&self) -> impl Iterator<Item = NodeId> {
        self.late_watermarks.iter().map(|(owner, _)| *owner)
    }

    /// Whether [`Self::late_owners`] is current. A watermark may have arrived since an earlier review.
    pub(crate) fn is_lateness_current(&self, now: Time) -> bool {
        self.watermarks_reviewed == now
    }

    /// Recomputes which watermarks are late, and returns the events to log: each watermark that has become
    /// late or has caught up, and this node's own. `has_alert` returns whether the named node already has an
    /// alert.
    pub(crate) fn review_watermarks(
        &mut self,
        cx: &Context<'_>,
        has_alert: impl Fn(&str) -> bool,
    ) -> Vec<LogEvent> {
        let now = cx.now;
        let spacing = cx.freshness.spacing(cx.cluster);
        let has_slept = self.watermarks_reviewed < cx.continuity.woke();
        self.watermarks_reviewed = now;

        // Rebuild both tables, so that they drop the watermarks that this node no longer has.
        let mut late_before = std::mem::take(&mut self.late_watermarks);
        let excused_before = std::mem::take(&mut self.excused_watermarks);

        let mut events = Vec::new();
        for (&(owner, interval, basis), watermark) in cx.freshness.watermarks.held() {
            if is_superseded(cx, owner, interval, basis, watermark.at) {
                continue;
            }
            let key = (owner, interval);
            let name = cx.members().name_of(owner);
            let is_own = owner == cx.members().me;

            // No watermark is expected from an owner that has no targets with this interval. If it gets
            // some, its lateness is measured from the last time at which it was excused.
            let (target_count, _checksum) = cx.freshness.assignments.of(&name, interval);
            if target_count == 0 {
                self.excused_watermarks.insert(key, now);
                continue;
            }

            // This node is also excused when it wakes from a sleep, because it needs time for its checks.
            let excused_at = if is_own && has_slept {
                Some(now)
            } else {
                excused_before.get(&key).copied()
            };
            if let Some(at) = excused_at {
                self.excused_watermarks.insert(key, at);
            }

            // Assume the longest possible timeout, which equals the interval, so that a watermark is late
            // only when all the targets that it covers are stale.
            let age = watermark.at.age(now);
            let counted_age = counted_age(cx, owner, age, excused_at, || has_alert(&name));
            let timeout = interval;
            let is_late = is_stale(Some(counted_age), (interval, timeout), spacing);
            if is_late {
                self.late_watermarks.insert(key);
            }

            let was_late = late_before.remove(&key);
            if is_late != was_late {
                events.push(LogEvent::WatermarkLate {
                    owner: name,
                    interval,
                    age,
                    is_late,
                });
            }
            if is_own {
                events.push(LogEvent::WatermarkAdvanced {
                    interval,
                    age,
                    except: watermark.except.len(),
                });
            }
        }
        events
    }
}

/// The part of a watermark's `age` that is held against its owner: the time since the owner has started, and
/// since it was last excused. A restart does not help an owner that already has an alert.
fn counted_age(
    cx: &Context<'_>,
    owner: NodeId,
    age: Duration,
    excused_at: Option<Time>,
    has_alert: impl FnOnce() -> bool,
) -> Duration {
    let mut counted = age;
    if let Some(uptime) = uptime_of(cx, owner)
        && !has_alert()
    {
        counted = counted.min(uptime);
    }
    if let Some(at) = excused_at {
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
