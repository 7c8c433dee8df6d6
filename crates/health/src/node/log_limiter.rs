//! The component that limits the log events that come in bursts, and summarizes changes of ownership.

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

/// The key that groups ownership changes: (this node gained the targets, the other node's name, the reason).
type Move = (bool, Arc<str>, &'static str);

/// The log events and ownership changes of the current second.
#[derive(Debug, Default)]
pub(crate) struct LogLimiter {
    events: u32,
    /// For each kind of ownership change, the number of targets that moved and some of their names.
    moved: BTreeMap<Move, (usize, Vec<Arc<str>>)>,
}

impl LogLimiter {
    /// Counts an event, and returns whether it may be logged.
    pub(crate) const fn admit(&mut self) -> bool {
        self.events = self.events.saturating_add(1);
        self.events <= EVENTS_MAX
    }

    /// Records a change of owner for the summary.
    pub(crate) fn owners_changed(
        &mut self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        change: &Change,
    ) {
        let (Some(before), Some(after)) = (change.before.first(), change.after.first()) else {
            return;
        };
        let me = &cx.members().name;
        let concerns_me = before == me || after == me;
        if before == after || !concerns_me || !cx.members().is_ready() {
            return;
        }

        let row = cx.row(change.slot);
        let former_owner = cx
            .cluster
            .ownership
            .members()
            .find(|member| member.name == *before);
        let why = match former_owner {
            None => "the owner left or failed",
            Some(owner) if owner.standing == Standing::Draining => "the owner is draining",
            _ if verdicts.yields().has_yielded(before, row.name()) => {
                "the owner cannot probe the target or was outvoted"
            }
            Some(_) => "the new owner has a higher priority for the target",
        };

        let is_taken = after == me;
        let other = Arc::clone(if is_taken { before } else { after });
        let (count, named) = self.moved.entry((is_taken, other, why)).or_default();
        *count += 1;
        if named.len() < NAMED_MAX {
            named.push(row.shared_name());
        }
    }

    /// Resets the counts, and returns the summaries of moved targets and of suppressed events.
    pub(crate) fn flush(&mut self) -> impl Iterator<Item = LogEvent> + use<> {
        let Self { events, moved } = std::mem::take(self);
        let moved = moved
            .into_iter()
            .map(|((is_taken, other, why), (count, first))| LogEvent::Moved {
                is_taken,
                other,
                why,
                count,
                first,
            });

        let suppressed = events.saturating_sub(EVENTS_MAX);
        let untold = (suppressed > 0).then_some(LogEvent::Untold { count: suppressed });
        moved.chain(untold)
    }
}
