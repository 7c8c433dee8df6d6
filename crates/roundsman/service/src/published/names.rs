//! The services of a page over time: which targets they had, and what their earlier names mean now.
//!
//! The ledger's roster has the past. It follows the page a moment later, so a reader adds what is not recorded yet.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::handle::NodeHandle;
use base::Wall;
use config::status_page::{Access, StatusPage};
use health::{Row, View};
use history::ledger::{Lineup, Roster, Span, Spans};

use super::public_name;

/// The targets of each service, with their times in it.
pub type Members = BTreeMap<Arc<str>, BTreeMap<Arc<str>, Spans>>;

/// The present and former names of a page's services.
#[derive(Debug, Default)]
pub struct Names {
    lineup: Lineup,
    roster: Arc<Roster>,
    /// The present name for each former one.
    former: BTreeMap<Arc<str>, Arc<str>>,
    now: Wall,
}

/// The targets that a page shows, each with its public name. This visits all targets.
pub(crate) fn listed<'a>(
    view: &'a View,
    page: &'a StatusPage,
) -> impl Iterator<Item = (&'a str, &'a Row)> {
    view.rows(None)
        .filter_map(|row| Some((public_name(page, row)?, row)))
}

pub(crate) fn lineup<'a>(listed: impl Iterator<Item = (&'a str, &'a Row)>) -> Lineup {
    let mut lineup = Lineup::new();
    for (service, row) in listed {
        lineup
            .entry(service.into())
            .or_default()
            .insert(row.shared_name());
    }
    lineup
}

/// Whether this node knows the present pages and targets well enough to [`record`] them.
pub(crate) fn is_up_to_date(handle: &NodeHandle) -> bool {
    handle.is_ready() && !handle.is_syncing() && !handle.is_catching_up()
}

/// Records that `pages` have had their present services `since` then, if this node keeps the roster. This blocks.
pub(crate) fn record(handle: &NodeHandle, view: &View, pages: Vec<Arc<StatusPage>>, since: Wall) {
    for page in pages
        .into_iter()
        .filter(|page| page.access != Access::Unavailable)
    {
        let lineup = lineup(listed(view, &page));
        let is_writer = handle
            .history()
            .with_ledger(move |it| it.list_services(page.id(), &lineup, since));
        if !is_writer.unwrap_or(false) {
            return;
        }
    }
}

impl Names {
    /// This visits all targets.
    pub fn read(handle: &NodeHandle, view: &View, page: &StatusPage) -> Self {
        Self::new(handle, page, &Vec::from_iter(listed(view, page)))
    }

    /// `listed` has the targets that `page` shows, each with its public name.
    pub fn new(handle: &NodeHandle, page: &StatusPage, listed: &[(&str, &Row)]) -> Self {
        let now = handle.clock().wall();
        let lineup = lineup(listed.iter().copied());
        let roster = handle.history().roster(page.id()).with(&lineup, now);
        Self::with_roster(roster, lineup, listed, now)
    }

    /// The names of one service, as far as the ledger has recorded them. This does not visit other targets.
    pub(super) fn recorded(
        handle: &NodeHandle,
        page: &StatusPage,
        service: &str,
        row: &Row,
    ) -> Self {
        let listed = [(service, row)];
        let roster = handle.history().roster(page.id());
        Self::with_roster(
            roster,
            lineup(listed.into_iter()),
            &listed,
            handle.clock().wall(),
        )
    }

    fn with_roster(
        roster: Arc<Roster>,
        lineup: Lineup,
        listed: &[(&str, &Row)],
        now: Wall,
    ) -> Self {
        // A target may have got its title before the roster began.
        let titled = listed
            .iter()
            .filter(|(service, row)| row.own_title() == Some(service));
        let mut former = BTreeMap::from_iter(
            titled.map(|(service, row)| (row.shared_name(), Arc::from(*service))),
        );
        former.extend(roster.former_names(now));
        Self {
            lineup,
            roster,
            former,
            now,
        }
    }

    /// The present services, each with its targets.
    pub(crate) const fn lineup(&self) -> &Lineup {
        &self.lineup
    }

    fn present(&self, name: &str) -> Option<&str> {
        self.lineup.get_key_value(name).map(|(name, _)| &**name)
    }

    /// The present name of the service that has this name, or else had it last.
    pub fn of(&self, name: &str) -> Option<&str> {
        self.present(name)
            .or_else(|| self.present(self.former.get(name)?))
    }

    /// The present name of the service that had this name at the time `then`.
    pub fn of_then(&self, name: &str, then: Wall) -> Option<&str> {
        self.of(&self.roster.name_now(name, then, self.now))
    }

    /// Whether the two give the same result for every name.
    pub fn has_same_names(&self, other: &Self) -> bool {
        self.former == other.former && self.lineup.keys().eq(other.lineup.keys())
    }

    /// The services at the end of `range`, each with the targets that it had during `range`. Adding or retiring one
    /// therefore changes no closed month. If the page had no record then, its present services count.
    pub fn members(&self, range: Span) -> Members {
        let mut members = self.roster.services(self.now);
        let earlier = self.roster.services_at(Wall(range.until - 1), self.now);
        if earlier.is_empty() {
            members.retain(|service, _| self.lineup.contains_key(service));
        } else {
            members.retain(|service, _| earlier.contains(service));
        }
        for targets in members.values_mut() {
            targets.retain(|_, times| times.overlap(range) > 0);
        }
        members
    }
}
