//! Finds when one list of targets takes over from another again.
//!
//! Normally each whole list replaces the one before. But a node that has run by itself, as in a trial, and joins
//! the cluster later, has written a lineage of its own. That applies only while the node ran, and the cluster's
//! lineage then returns.

use std::collections::BTreeMap;

use base::Wall;

use super::excerpt::Excerpt;
use super::reach::Reach;

/// Identifies a lineage by the time of its whole list.
type Root = Wall;

/// At equal times, these apply in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    /// The log has written a whole list.
    Begins,
    /// It keeps the list with this checksum.
    Holds(u64),
    /// It has ended, or no longer keeps a list.
    Releases,
}

/// The lineages of one month. A *lineage* is a whole list of targets and the changes that follow it.
#[derive(Debug, Default)]
pub(super) struct Lineages {
    /// When an earlier lineage applies again.
    pub(super) returns: Vec<(Wall, Root)>,
    /// From when each lineage applies.
    active: BTreeMap<Wall, Root>,
    /// From when each part has written to a lineage.
    written: BTreeMap<(u32, Wall), Root>,
}

impl Lineages {
    pub(super) fn of(excerpt: &Excerpt, reaches: &[Reach]) -> Self {
        let mut events = Vec::new();
        for (position, (part, reach)) in (0..).zip(excerpt.parts.iter().zip(reaches)) {
            let resets = part.resets.iter().map(|at| (*at, Event::Begins));
            let holds = part
                .holds
                .values()
                .map(|(at, sum)| (*at, sum.map_or(Event::Releases, Event::Holds)));
            let own = Vec::from_iter(resets.chain(holds));
            let end = own.iter().map(|(at, _)| reach.until.max(*at)).max();
            let all = own.into_iter().chain(end.map(|at| (at, Event::Releases)));
            events.extend(all.map(|(at, event)| (at, event, part.log, position)));
        }
        events.sort_unstable();

        let mut lineages = Self::default();
        // The parts that have said which list they keep, with their logs. Not every stored log says so.
        let mut holders = BTreeMap::<u64, u32>::new();
        for (at, event, log, part) in events {
            match event {
                Event::Begins => {
                    lineages.written.insert((part, at), at);
                    lineages.active.insert(at, at);
                }
                Event::Holds(sum) => {
                    holders.insert(log, part);
                    let mut writes = excerpt.checksums.range((sum, Wall(0))..=(sum, at));
                    let root = writes
                        .next_back()
                        .and_then(|((_, at), writer)| lineages.root_of(*writer, *at));
                    if let Some(root) = root {
                        lineages.written.insert((part, at), root);
                        lineages.return_to(root, at);
                    }
                }
                Event::Releases => {
                    holders.remove(&log);
                    let running = holders
                        .values()
                        .filter(|it| reaches[**it as usize].until > at);
                    let latest = running.filter_map(|it| lineages.root_of(*it, at)).max();
                    if let Some(root) =
                        latest.filter(|_| lineages.root_of(part, at) == lineages.active_at(at))
                    {
                        lineages.return_to(root, at);
                    }
                }
            }
        }
        lineages
    }

    /// The lineage of a change that a part has written.
    pub(super) fn root_of(&self, part: u32, at: Wall) -> Option<Root> {
        let own = self.written.range((part, Wall(0))..=(part, at)).next_back();
        own.map(|(_, root)| *root).or_else(|| self.active_at(at))
    }

    fn active_at(&self, at: Wall) -> Option<Root> {
        self.active.range(..=at).next_back().map(|(_, root)| *root)
    }

    fn return_to(&mut self, root: Root, at: Wall) {
        if self.active_at(at) != Some(root) {
            self.active.insert(at, root);
            self.returns.push((at, root));
        }
    }
}
