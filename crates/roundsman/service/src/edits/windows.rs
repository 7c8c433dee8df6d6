//! The rules for maintenance windows from the API that depend on the current time.

use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::handle::items::StoredItem;
use base::{Duration, Wall};
use config::replicated::Resolved;
use config_reader::message;
use health::section::MAINTENANCE;
use net::text::rfc3339;
use notify::MaintenanceWindow;

use super::Editor;
use crate::change_log;
use crate::error::Error;
use crate::items::{WINDOWS, store};

/// How long a one-time window is kept after its end. The history of an older release needs it until that is converted.
const KEPT_MS: i64 = 53 * 7 * 86_400_000;

/// The window of an item, unless this release cannot use it.
pub fn window_of(item: &StoredItem) -> Option<&MaintenanceWindow> {
    match &item.resolved {
        Some(Ok(Resolved::Window(window))) => Some(window),
        _ => None,
    }
}

/// Refuses a window that would have no effect.
pub fn admit(window: &MaintenanceWindow, now: Wall) -> Result<(), Error> {
    window.why_over(now).map_or(Ok(()), |why| {
        let message = format!("this window {why}; choose a time in the future");
        Err(Error::refused(vec![message]))
    })
}

/// Prepares for the write of `new`. Deletes the windows that ended over a year ago, and as many other ended
/// ones as `limit` requires.
pub(super) async fn make_room(
    handle: &NodeHandle,
    new: &MaintenanceWindow,
    limit: usize,
) -> Result<(), Error> {
    let now = handle.clock().wall();
    let stored = handle.items_owned();
    let others = Vec::from_iter(stored.section(MAINTENANCE).filter(|it| *it.0 != new.name));
    let ends = others
        .iter()
        .filter_map(|(name, item)| Some((window_of(item)?.once()?.1, *name)));
    let mut ended: Vec<(Wall, &Arc<str>)> = ends.filter(|(end, _)| *end <= now).collect();
    ended.sort();
    let old = ended.partition_point(|(end, _)| now.0 - end.0 > KEPT_MS);
    ended.truncate(old.max((others.len() + 1).saturating_sub(limit)));
    let Some(((_, last), earlier)) = ended.split_last() else {
        return Ok(());
    };
    // Writes complete in order. Waiting for each one would take 2 s during a partition.
    for (_, name) in earlier {
        let _ = tokio::time::timeout(Duration::ZERO, store(handle, MAINTENANCE, name, None)).await;
    }
    store(handle, MAINTENANCE, last, None).await.map(drop)
}

impl Editor {
    /// Ends a one-time window that is in progress.
    pub async fn end_window(&self, name: &str) -> Result<(), Error> {
        let handle = self.handle();
        let by = self.by();
        let now = handle.clock().wall();
        let stored = handle.items_owned();
        let source = WINDOWS.get(handle, name)?.source;
        let is_in_progress = |item: &&Arc<StoredItem>| {
            let period = window_of(item).and_then(MaintenanceWindow::once);
            source == "api" && period.is_some_and(|(from, until)| from < now && now < until)
        };
        let item = stored
            .get(MAINTENANCE, name)
            .filter(is_in_progress)
            .ok_or_else(|| {
                Error::conflict(
                    message!("'{name}' is not a one-time window from the API that is in progress")
                        .with_advice("reload the list"),
                )
            })?;

        let mut settings = item.settings.clone();
        settings.as_object_mut().and_then(|it| it.remove("for"));
        settings["end"] = rfc3339(now).into();
        store(handle, MAINTENANCE, name, Some((&settings, by))).await?;

        tracing::info!(
            event = "item_defined",
            section = MAINTENANCE,
            name,
            by,
            "maintenance window ended early"
        );
        let versions = (&*stored, Some(&settings));
        change_log::item(handle, (MAINTENANCE, name), versions, by).await;
        Ok(())
    }
}
