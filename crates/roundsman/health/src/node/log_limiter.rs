//! Limits the log events that come in bursts, and sums up changes of ownership. When a node fails,
//! thousands of targets may move, so the log gets one line per second for each kind of [`Move`].

use std::collections::BTreeMap;
use std::sync::Arc;

use ownership::{Change, Standing};

use crate::cluster::LogEvent;
use crate::context::Context;
use crate::verdicts::Verdicts;

/// The maximum number of rate-limited log events per second.
const EVENTS_MAX: u32 = 20;
/// The maximum number of targets that a log message about ownership changes lists by name.
const NAMED_MAX: usize = 5;

/// A kind of ownership change. The changes of one kind share a log message.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Move {
    /// Whether this node has gained the targets, rather than lost them.
    is_taken: bool,
    /// The name of the node that has lost or gained them in turn.
    other: Arc<str>,
    why: &'static str,
}

#[derive(Debug, Default)]
struct MovedTargets {
    count: usize,
    /// The names of the first few.
    names: Vec<Arc<str>>,
}

/// Explains, for the log, why `target` has moved away from its `former` owner.
fn why_moved(cx: &Context<'_>, verdicts: &Verdicts, former: &str, target: &str) -> &'static str {
    let mut live_members = cx.cluster.ownership.members();
    match live_members.find(|member| *member.name == *former) {
        None => "the owner left or failed",
        Some(owner) if owner.standing == Standing::Draining => "the owner is draining",
        Some(_) if verdicts.yields().has_yielded(former, target) => {
            "the owner cannot probe the target or was outvoted"
        }
        Some(_) => "the new owner has a higher priority for the target",
    }
}

/// The log events and ownership changes of the current second.
#[derive(Debug, Default)]
pub(crate) struct LogLimiter {
    events: u32,
    moved: BTreeMap<Move, MovedTargets>,
}

impl LogLimiter {
    /// Counts an event, and returns whether it may be logged.
    pub(crate) const fn admit(&mut self) -> bool {
        self.events = self.events.saturating_add(1);
        self.events <= EVENTS_MAX
    }

    /// Counts a target that has moved to or from this node, for the summary that [`Self::flush`] returns.
    pub(crate) fn owners_changed(
        &mut self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        change: &Change,
    ) {
        // The first node in each list is the owner, and the others are its standbys.
        let (Some(former), Some(new)) = (change.before.first(), change.after.first()) else {
            return;
        };
        let me = &cx.members().name;
        let involves_this_node = former != new && (former == me || new == me);
        if !involves_this_node || !cx.members().is_ready() {
            return;
        }

        let row = cx.row(change.slot);
        let is_taken = new == me;
        let kind = Move {
            is_taken,
            other: Arc::clone(if is_taken { former } else { new }),
            why: why_moved(cx, verdicts, former, row.name()),
        };

        let targets = self.moved.entry(kind).or_default();
        targets.count += 1;
        if targets.names.len() < NAMED_MAX {
            targets.names.push(row.shared_name());
        }
    }

    /// Resets the counts, and sums up the past second's moves and suppressed events.
    pub(crate) fn flush(&mut self) -> impl Iterator<Item = LogEvent> + use<> {
        let Self { events, moved } = std::mem::take(self);
        let moves = moved.into_iter().map(|(kind, targets)| LogEvent::Moved {
            is_taken: kind.is_taken,
            other: kind.other,
            why: kind.why,
            count: targets.count,
            first: targets.names,
        });

        let count = events.saturating_sub(EVENTS_MAX);
        let suppressed = (count > 0).then_some(LogEvent::Untold { count });
        moves.chain(suppressed)
    }
}
