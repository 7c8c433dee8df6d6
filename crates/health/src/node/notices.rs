//! Notices for the log: vote rounds, ownership moves and late watermarks.
//!
//! Kinds that come in bursts are limited to [`TOLD_MAX`] a second and the rest is counted. Moves
//! are aggregated per second. Does not know log lines.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, NodeId, Slot, Time};
use ownership::{Change, Standing};

use super::Node;
use crate::cluster::Notice;
use crate::fleet::{Basis, is_stale};
use crate::input::Output;

/// The most rate-limited notices per second.
const TOLD_MAX: u32 = 20;
/// How many targets that moved are named.
const NAMED_MAX: usize = 5;

/// Whether this node gained the targets, the other node, and the reason.
type Move = (bool, Arc<str>, &'static str);

/// What has not been told yet.
#[derive(Debug, Default)]
pub(super) struct Untold {
    /// Notices emitted and suppressed in the current second.
    told: u32,
    left_out: u32,
    /// By direction, the other node and why: how many, and some of their names.
    moved: BTreeMap<Move, (usize, Vec<Arc<str>>)>,
    /// Owners and intervals whose watermark is late.
    late: BTreeSet<(NodeId, Duration)>,
}

impl Untold {
    /// Owners with a late watermark.
    pub(super) fn late_owners(&self) -> impl Iterator<Item = NodeId> {
        self.late.iter().map(|(owner, _)| *owner)
    }
}

impl Node {
    /// Emits a notice, subject to the rate limit.
    pub(super) fn notify(&mut self, notice: Notice) {
        let untold = &mut self.untold;
        if untold.told < TOLD_MAX {
            untold.told += 1;
            self.outputs.push_back(Output::Notice(Box::new(notice)));
        } else {
            untold.left_out += 1;
        }
    }

    /// Records a change of owner for this second's summary.
    pub(super) fn note_move(&mut self, change: &Change) {
        let (Some(before), Some(after)) = (change.before.first(), change.after.first()) else {
            return;
        };
        let me = &self.cluster.name;
        if before == after || (before != me && after != me) || !self.cluster.is_ready() {
            return;
        }
        let is_taken = after == me;
        let other = Arc::clone(if is_taken { before } else { after });
        let why = self.why_moved(before, change.slot);
        let Some(row) = self.rows.get(change.slot) else {
            return;
        };
        let name = row.title();
        let moved = self.untold.moved.entry((is_taken, other, why));
        let (count, named) = moved.or_default();
        *count += 1;
        if named.len() < NAMED_MAX {
            named.push(name);
        }
    }

    /// Why a target left this owner.
    fn why_moved(&self, owner: &Arc<str>, slot: Slot) -> &'static str {
        let mut members = self.cluster.ownership.members();
        let row = self.rows.get(slot);
        let has_yielded =
            row.is_some_and(|it| self.verdicts.yields().has_yielded(owner, it.name()));
        match members.find(|member| member.name == *owner) {
            None => "the owner left or failed",
            Some(member) if member.standing == Standing::Draining => "the owner is draining",
            _ if has_yielded => "the owner cannot probe the target or was outvoted",
            Some(_) => "the new owner has a higher priority for the target",
        }
    }

    /// Once a second: what moved, who is late, how much was left out.
    pub(super) fn flush_notices(&mut self) {
        let now = self.now;
        let untold = &mut self.untold;
        untold.told = 0;
        let left_out = std::mem::take(&mut untold.left_out);
        for ((is_taken, other, why), (count, first)) in std::mem::take(&mut untold.moved) {
            let notice = Notice::Moved {
                is_taken,
                other,
                why,
                count,
                first,
            };
            self.outputs.push_back(Output::Notice(Box::new(notice)));
        }
        if left_out > 0 {
            let count = left_out;
            let notice = Notice::Untold { count };
            self.outputs.push_back(Output::Notice(Box::new(notice)));
        }
        self.tell_lateness(now);
    }

    fn tell_lateness(&mut self, now: Time) {
        let spacing = self.cluster.spacing();
        let mut said = Vec::new();
        let mut late = std::mem::take(&mut self.untold.late);
        let watermarks = &self.cluster.watermarks;
        for (&(owner, interval, basis), held) in watermarks.held() {
            // Only the newer of an owner's two watermarks counts.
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
            let name = self.cluster.name_of(owner);
            let (count, _) = self.cluster.assignments.of(&name, interval);
            if count == 0 {
                // The owner has no targets at this interval any more, so no watermark is expected.
                continue;
            }
            let age = held.at.age(now);
            // A node is not to blame for the time before its boot, at which its incarnation starts.
            let booted = self
                .cluster
                .membership
                .member(owner)
                .map(|it| it.incarnation.0);
            let uptime = booted.map(|it| self.clock.wall(now).0.abs_diff(it.cast_signed()));
            let blamed = match uptime.map(Duration::from_millis) {
                Some(uptime) if !self.incidents.is_node_out(&name) => age.min(uptime),
                _ => age,
            };
            // The interval is the longest possible timeout, so late means that all are stale.
            let is_late = is_stale(Some(blamed), (interval, interval), spacing);
            let was_late = late.remove(&place);
            if is_late {
                self.untold.late.insert(place);
            }
            if is_late != was_late {
                said.push(Notice::WatermarkLate {
                    owner: name,
                    interval,
                    age,
                    is_late,
                });
            }
            if owner == self.cluster.me {
                said.push(Notice::WatermarkAdvanced {
                    interval,
                    age,
                    except: held.except.len(),
                });
            }
        }
        self.outputs.extend(
            said.into_iter()
                .map(|notice| Output::Notice(Box::new(notice))),
        );
    }
}
