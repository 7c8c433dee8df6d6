//! Follows this node's lost network paths, each of which becomes an `uplink` incident.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Time, Wall};
use model::alerting::after;

use super::sighting::{Cause, SightingFact, SightingId, Topic};
use super::sightings::Sightings;
use super::{Ending, IncidentKind};
use crate::context::Context;

/// A shorter loss is not an incident.
const LOSS_MIN: Duration = Duration::from_secs(10);
/// Nobody knows when a loss ended if its node was off by then. A lasting loss is therefore recorded again
/// whenever its duration has grown by half, within these bounds, and ends with its last entry.
const REFRESH_MIN: Duration = Duration::from_secs(30);
const REFRESH_MAX: Duration = Duration::from_hours(12);
/// A loss continues across a restart that takes no longer than this.
const RESTART_MAX: Duration = Duration::from_mins(2);

#[derive(Debug)]
struct Loss {
    since: Time,
    /// The start of its sighting, once it has one.
    began: Option<Wall>,
}

#[derive(Debug, Default)]
pub(super) struct Paths {
    lost: BTreeMap<Arc<str>, Loss>,
    /// The losses whose end has yet to be recorded.
    restored: Vec<(Arc<str>, Loss, Time)>,
}

impl Paths {
    pub(super) fn changed(&mut self, now: Time, path: Arc<str>, is_lost: bool) {
        if is_lost {
            let since = now;
            let began = None;
            self.lost.entry(path).or_insert(Loss { since, began });
        } else if let Some(loss) = self.lost.remove(&path)
            && (loss.began.is_some() || now.since(loss.since) >= LOSS_MIN)
        {
            self.restored.push((path, loss, now));
        }
    }

    /// Whether a sighting of this node may belong to a loss that lasts.
    pub(super) fn holds(&self, (topic, began): &SightingId) -> bool {
        let loss = topic.path.as_ref().and_then(|path| self.lost.get(path));
        loss.is_some_and(|loss| loss.began.is_none_or(|it| it == *began))
    }

    /// Records the losses that have begun, lasted or ended.
    pub(super) fn record(
        &mut self,
        cx: &Context<'_>,
        sightings: &mut Sightings,
        is_stopping: bool,
    ) {
        for (path, mut loss, at) in std::mem::take(&mut self.restored) {
            let id = loss.record(cx, sightings, &path, false);
            let ended = SightingFact::Ended(Ending::Recovered);
            sightings.append(id, cx.clock.wall(at), ended);
        }
        for (path, loss) in &mut self.lost {
            if cx.now.since(loss.since) >= LOSS_MIN {
                loss.record(cx, sightings, path, is_stopping);
            }
        }
    }
}

impl Loss {
    fn record(
        &mut self,
        cx: &Context<'_>,
        sightings: &mut Sightings,
        path: &Arc<str>,
        is_forced: bool,
    ) -> SightingId {
        let node = &cx.members().name;
        let wall = cx.wall();
        let topic = Topic {
            path: Some(Arc::clone(path)),
            ..Topic::new(IncidentKind::Uplink, node)
        };

        let began = *self.began.get_or_insert_with(|| {
            let since = cx.clock.wall(self.since);
            let earlier = sightings.of(&topic).rfind(|(began, it)| {
                let is_recent = |last| since <= after(refresh_at(*began, last), RESTART_MAX);
                it.is_open() && *began <= since && it.last.is_some_and(is_recent)
            });
            earlier.map_or(since, |(began, _)| began)
        });

        let id = (topic, began);
        let known = sightings.get(&id);
        let last = known.and_then(|it| it.last);
        // A peer guesses an end while this node is unreachable. Only a later entry corrects that.
        let is_guessed = known.is_some_and(|it| matches!(it.ended(), Some((_, Ending::Unknown))));
        if is_forced || is_guessed || last.is_none_or(|last| refresh_at(began, last) <= wall) {
            let at = last.map_or(wall, |last| wall.max(Wall(last.0.saturating_add(1))));
            let seen = SightingFact::Seen(Arc::clone(node), Cause::new(path));
            sightings.append(id.clone(), at, seen);
        }

        id
    }
}

fn refresh_at(began: Wall, last: Wall) -> Wall {
    let lasted = Duration::from_millis(last.0.abs_diff(began.0));
    after(last, (lasted / 2).clamp(REFRESH_MIN, REFRESH_MAX))
}
