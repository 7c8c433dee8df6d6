//! Records in the ledger which targets the services of each page have.

use std::sync::Arc;

use agent::handle::NodeHandle;
use base::{Duration, Time, Wall};
use config::status_page::StatusPage;
use health::Placement;

use crate::published::names;

/// How often the pages and targets are examined for an apparent change.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How often they are compared with the ledger although no change is apparent, and what each target adds to that.
const COMPARE_EVERY: Duration = Duration::from_secs(2);
const COMPARE_EACH: Duration = Duration::from_micros(500);
/// A comparison visits all targets, so the pause after it is at least this multiple of its duration.
const PAUSE_FACTOR: u32 = 30;
/// The limit of that pause, because a comparison also seems slow if the process was stopped during it.
const PAUSE_MAX: Duration = Duration::from_mins(1);

/// What the last comparison has seen.
#[derive(Default)]
struct Compared {
    pages: Vec<Arc<StatusPage>>,
    placement: Placement,
    due: Time,
}

/// Records the services of all status pages until the node stops.
pub async fn record_services(handle: Arc<NodeHandle>) {
    let mut last = Compared::default();
    let mut pause = LOOK_EVERY;
    while !handle.is_stopping() {
        tokio::time::sleep(pause).await;
        // A change has happened at some time during the pause, and a new target must not lose its first results.
        let since = Wall(
            handle.clock().wall().0 - std::mem::replace(&mut pause, LOOK_EVERY).as_millis() as i64,
        );
        let now = handle.clock().now();
        let pages = handle.pages();
        let view = handle.view_owned();

        let is_same = last.placement.is_same(view.placement())
            && pages
                .iter()
                .map(Arc::as_ptr)
                .eq(last.pages.iter().map(Arc::as_ptr));
        if is_same && now < last.due || !names::is_up_to_date(&handle) {
            continue;
        }

        let mut deleted = std::mem::take(&mut last.pages);
        deleted.retain(|old| pages.iter().all(|it| it.id() != old.id()));
        last = Compared {
            pages: pages.clone(),
            placement: view.placement().clone(),
            due: now + COMPARE_EVERY + COMPARE_EACH * view.len() as u32,
        };

        let own = Arc::clone(&handle);
        let record = move || {
            for page in deleted {
                let written = own
                    .history()
                    .with_ledger(move |it| it.delete_page(page.id(), since));
                if written.is_err() {
                    return;
                }
            }
            names::record(&own, &view, pages, since);
        };
        if tokio::task::spawn_blocking(record).await.is_err() {
            return;
        }

        pause = (handle.clock().now().since(now) * PAUSE_FACTOR).clamp(LOOK_EVERY, PAUSE_MAX);
    }
}
