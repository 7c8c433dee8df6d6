//! Finds the owners whose watermarks are late.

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

    /// Updates the set of late watermarks, and returns the events to log. `is_out` returns whether the named
    /// node already has an alert.
    pub(crate) fn review_watermarks(
        &mut self,
        cx: &Context<'_>,
        is_out: impl Fn(&str) -> bool,
    ) -> Vec<LogEvent> {
        let now = cx.now;
        let spacing = cx.freshness.spacing(cx.cluster);
        let has_slept = self.watermarks_reviewed < cx.continuity.woke();
        self.watermarks_reviewed = now;

        // Rebuild both tables, so that they drop the watermarks that are no longer held.
        let mut late_before = std::mem::take(&mut self.late_watermarks);
        let excused_before = std::mem::take(&mut self.excused_watermarks);

        let mut events = Vec::new();
        for (&(owner, interval, basis), held) in cx.freshness.watermarks.held() {
            if is_superseded(cx, owner, interval, basis, held.at) {
                continue;
            }
            let key = (owner, interval);
            let name = cx.members().name_of(owner);
            let is_own = owner == cx.members().me;

            // Restart the lateness timer if the owner has no targets with this check interval, or if the
            // owner is this node and has just woken from sleep. Either owner needs time to send a watermark.
            let (targets, _) = cx.freshness.assignments.of(&name, interval);
            let excused_at = if targets == 0 || (has_slept && is_own) {
                Some(now)
            } else {
                excused_before.get(&key).copied()
            };
            if let Some(at) = excused_at {
                self.excused_watermarks.insert(key, at);
            }
            if targets == 0 {
                // The owner has no targets at this interval any more, so no watermark is expected.
                continue;
            }

            // An owner cannot have been late for longer than it has been running, so cap the watermark's age
            // at the owner's uptime. Skip the cap if the owner already has an alert.
            let age = held.at.age(now);
            let mut counted_age = age;
            if let Some(uptime) = uptime_of(cx, owner)
                && !is_out(&name)
            {
                counted_age = counted_age.min(uptime);
            }
            if let Some(at) = excused_at {
                counted_age = counted_age.min(now.since(at));
            }

            // Assume the longest possible timeout, which equals the interval, so that a watermark is late
            // only when all the targets that it covers are stale.
            let timeout = interval;
            let is_late = is_stale(Some(counted_age), (interval, timeout), spacing);
            let was_late = late_before.remove(&key);
            if is_late {
                self.late_watermarks.insert(key);
            }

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
                    except: held.except.len(),
                });
            }
        }
        events
    }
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
    let held = |basis| cx.freshness.watermarks.get((owner, interval, basis));
    match basis {
        Basis::Settled => held(Basis::Progress).is_some_and(|progress| progress.at > at),
        Basis::Progress => held(Basis::Settled).is_some_and(|settled| settled.at >= at),
    }
}

/// Estimates a member's uptime from its SWIM incarnation number, which is roughly its boot time in milliseconds.
fn uptime_of(cx: &Context<'_>, id: NodeId) -> Option<Duration> {
    let member = cx.members().membership.member(id)?;
    let booted_ms = member.incarnation.0.cast_signed();
    Some(Duration::from_millis(cx.wall().0.abs_diff(booted_ms)))
}
