//! The latest incidents that have ended, on the overview page.

use std::sync::Arc;

use api::Incident;
use base::Time;
use health::Audience;
use health::journal::Selection;
use maud::{Markup, html};
use service::incidents::{Part, find};
use service::targets::zones::zone_title;
use tokio::sync::Mutex;

use super::entry::{badge, kind, subject, wall};
use crate::caller::Caller;
use crate::state::AppState;
use crate::ui::Viewer;
use crate::ui::common::parts;

const SHOWN: usize = 5;
/// A result is reused for at least this many times as long as its search took.
const REUSE: u32 = 50;

/// For visitors and for other callers: the result of the last search, with the journal's version and the earliest time for another search.
#[derive(Clone, Debug, Default)]
pub(in crate::ui) struct Cache(Arc<[Mutex<Found>; 2]>);

type Found = (Arc<[Incident]>, u64, Time);

async fn load(app: Arc<AppState>, cache: Cache, caller: Caller) -> Arc<[Incident]> {
    let handle = &app.handle;
    let is_visitor = caller.audience() == Audience::Visitor;
    let mut cached = cache.0[usize::from(is_visitor)].lock().await;
    let version = handle.journal_version();
    let start = handle.clock().now();
    let selection = Selection {
        limit: SHOWN,
        ..Selection::default()
    };
    if version != cached.1
        && start >= cached.2
        && let Ok(found) = find(&app, &caller, selection, Part::Past).await
    {
        let next = start + handle.clock().now().since(start) * REUSE;
        *cached = (found.items.into(), version, next);
    }
    Arc::clone(&cached.0)
}

pub(in crate::ui) async fn show(viewer: &Viewer, cache: &Cache) -> Markup {
    // The task fills the cache even if the browser abandons this request.
    let incidents = tokio::spawn(load(
        Arc::clone(&viewer.app),
        cache.clone(),
        viewer.caller.clone(),
    ))
    .await;
    let incidents = incidents.unwrap_or_default();
    let now = viewer.app.handle.clock().wall();

    html! {
        div #recent-incidents data-live="recent-incidents" {
            @if !incidents.is_empty() {
                section.card aria-label="Recent incidents" {
                    h2 { "Recent incidents " small { a href="/incidents" { "Show all" } } }
                    ul { @for it in incidents.iter() {
                        li {
                            @let (href, name) = subject(it, "#incidents");
                            a href=(href) { (name) }
                            span.quiet {
                                (parts::ago(wall(&it.began_at), now)) " ago, for "
                                (notify::length::text(it.duration_ms))
                                @if let Some(zone) = &it.zone { ", from " (zone_title(zone)) }
                            }
                            span { (badge(kind(it))) (it.error.lines().next().unwrap_or_default()) }
                        }
                    } }
                }
            }
        }
    }
}
