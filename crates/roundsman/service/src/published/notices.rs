//! Which notices a page shows, and with which of their services.

use agent::handle::NodeHandle;
use agent::handle::items::ApiItems;
use config::status_page::StatusPage;
use health::Row;
use health::notice::{Impact, Notice};

use super::names::Names;
use super::{is_on, public_name};

/// How many resolved notices the overview and the feed show.
const RESOLVED_SHOWN: usize = 20;

/// A notice with those of its services that the reader may see.
#[derive(Debug)]
pub struct Shown<'a> {
    /// The whole notice.
    pub notice: &'a Notice,
    /// The current public names of its services.
    pub services: Vec<&'a str>,
}

impl Shown<'_> {
    /// Whether it names no service but has an impact, which then applies to all.
    #[must_use]
    pub fn affects_all(&self) -> bool {
        self.notice.services().is_empty() && self.notice.worst_impact() != Impact::None
    }
}

/// The open notices of a page, followed by its most recently resolved ones.
pub fn recent<'a>(
    all: &'a [Notice],
    page: &StatusPage,
    items: &ApiItems,
    names: &'a Names,
) -> Vec<Shown<'a>> {
    let mut shown = of_page(all, page, items, names);
    shown.truncate(shown.partition_point(|it| it.notice.is_open()) + RESOLVED_SHOWN);
    shown
}

/// All notices of a page, the open ones first.
pub fn of_page<'a>(
    all: &'a [Notice],
    page: &StatusPage,
    items: &ApiItems,
    names: &'a Names,
) -> Vec<Shown<'a>> {
    let own = all.iter().filter(|it| is_on(items, page.id(), it));
    let shown = own.map(|notice| {
        let listed_at = notice.services_listed_at();
        // The services of a notice for one page were all taken from it, even if it has lost some since.
        let is_own = notice.pages().len() <= 1;
        let services = notice
            .services()
            .iter()
            .filter_map(|name| names.of_then(name, listed_at).or(is_own.then_some(name)));
        let mut services = Vec::from_iter(services);
        services.sort_unstable();
        services.dedup();
        Shown { notice, services }
    });
    shown.collect()
}

/// The worst impact of the open notices about a target's service on the default page.
pub fn impact_on(handle: &NodeHandle, row: &Row) -> Impact {
    let page = handle.status_page();
    let view = handle.view();
    let open = &view.notices[..view.notices.partition_point(Notice::is_open)];
    let has_impact = open.iter().any(|it| it.impact() != Impact::None);
    let Some(service) = public_name(&page, row).filter(|_| has_impact) else {
        return Impact::None;
    };
    let names = Names::recorded(handle, &page, service, row);
    let own = of_page(open, &page, &handle.items(), &names).into_iter();
    let impacts = own
        .filter(|it| it.affects_all() || it.services.contains(&service))
        .map(|it| it.notice.impact());
    impacts.max().unwrap_or_default()
}
