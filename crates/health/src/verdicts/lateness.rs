//! Finds the owners whose watermarks are late.

use base::{Duration, NodeId, Time};

use super::Verdicts;
use crate::cluster::{Basis, LogEvent, is_stale};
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
        let mut events = Vec::new();
        let mut late = std::mem::take(&mut self.late_watermarks);
        let watermarks = &cx.freshness.watermarks;
        let excused = std::mem::take(&mut self.excused_watermarks);
        let has_slept =
            std::mem::replace(&mut self.watermarks_reviewed, now) < cx.continuity.woke();
        for (&(owner, interval, basis), held) in watermarks.held() {
            // An owner may have a `Settled` and a `Progress` watermark per interval. Use only the newer one.
            let other = match basis {
                Basis::Settled => Basis::Progress,
                Basis::Progress => Basis::Settled,
            };
            let other = watermarks.get((owner, interval, other));
            if other
                .is_some_and(|it| it.at > held.at || it.at == held.at && basis == Basis::Progress)
            {
                continue;
            }
            let place = (owner, interval);
            let name = cx.members().name_of(owner);
            let (count, _) = cx.freshness.assignments.of(&name, interval);
            // Restart the lateness timer if the owner has no targets with this check interval, or if the
            // owner is this node and has just woken from sleep. Either owner needs time to send a watermark.
            let excused = match count == 0 || has_slept && owner == cx.members().me {
                true => Some(now),
                false => excused.get(&place).copied(),
            };
            self.excused_watermarks
                .extend(excused.map(|at| (place, at)));
            if count == 0 {
                // The owner has no targets at this interval any more, so no watermark is expected.
                continue;
            }
            let age = held.at.age(now);
            // An owner cannot have been late for longer than it has been running, so cap the watermark's age
            // at the owner's uptime. Skip the cap if the owner already has an alert. The uptime is derived
            // from the owner's SWIM incarnation number, which is roughly its boot time in milliseconds.
            let booted = cx
                .members()
                .membership
                .member(owner)
                .map(|it| it.incarnation.0);
            let uptime = booted.map(|it| cx.wall().0.abs_diff(it.cast_signed()));
            let counted = match uptime.map(Duration::from_millis) {
                Some(uptime) if !is_out(&name) => age.min(uptime),
                _ => age,
            };
            let counted = excused.map_or(counted, |at| counted.min(now.since(at)));
            // `is_stale` takes (interval, timeout). Pass the longest possible timeout, which equals the
            // interval, so that a watermark is late only when all the targets that it covers are stale.
            let is_late = is_stale(Some(counted), (interval, interval), spacing);
            let was_late = late.remove(&place);
            if is_late {
                self.late_watermarks.insert(place);
            }
            if is_late != was_late {
                events.push(LogEvent::WatermarkLate {
                    owner: name,
                    interval,
                    age,
                    is_late,
                });
            }
            if owner == cx.members().me {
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
