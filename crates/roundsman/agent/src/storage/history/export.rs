//! The history in a backup: this node's file, then the targets that only other nodes hold.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;

use base::Wall;
use health::{Row, View};
use history::{Export, Replicas, Resolution, STALLED, Slice, TargetHistory};
use tokio::runtime::Handle;

use super::inbox::Command;
use super::{HistoryHandle, name_of};
use crate::storage::backup::Piece;

/// How often replicas are queried before their targets are saved as partial.
const ATTEMPTS: usize = 3;

impl HistoryHandle {
    /// A history file with all targets of the view. Call it on one of Tokio's blocking threads.
    pub fn export(&self, me: &Arc<str>, view: &View) -> impl Iterator<Item = io::Result<Piece>> {
        self.command(Command::Checkpoint);
        let replicas = Replicas::new(view);
        let mut remote = view.all_rows().filter(move |row| {
            view.cluster_view().is_some() && replicas.of(row).all(|node| node != me)
        });

        let mut export = Export::START;
        std::iter::from_fn(move || {
            let now = self.inbox.get()?.clock.wall();
            let (reply, response) = sync_channel(1);
            self.command(Command::Export(export, reply));
            let Ok((next, piece)) = response.recv_timeout(STALLED) else {
                return Some(Err(io::Error::other(
                    "reading the history file timed out; check the disk",
                )));
            };
            export = next;
            if let Some(piece) = piece {
                return Some(Ok(piece));
            }

            let rows: Vec<&Row> = remote.by_ref().take(Export::TARGETS).collect();
            if rows.is_empty() {
                return None;
            }
            let names = rows.iter().map(|row| name_of(row.name()));
            let histories = self.fetch(me, (view, &rows), now);
            Some(Ok(export.append(names.zip(histories))))
        })
    }

    fn fetch(&self, me: &Arc<str>, rows: (&View, &[&Row]), now: Wall) -> Vec<TargetHistory> {
        let slices = Resolution::ALL.map(|resolution| whole(resolution, now));
        let read = || Handle::current().block_on(self.recall(me, rows, slices.to_vec()));
        let mut attempts = std::iter::repeat_with(read).take(ATTEMPTS - 1);
        let result = attempts
            .find(|result| result.silent.is_empty())
            .unwrap_or_else(read);
        if !result.silent.is_empty() {
            tracing::warn!(event = "backup_partial", nodes = ?result.silent, "nodes did not respond; the history of their targets is marked partial in the backup");
        }
        result.histories
    }
}

/// All periods of a resolution that are kept.
fn whole(resolution: Resolution, now: Wall) -> Slice {
    let last = resolution.period_at(now);
    (
        resolution,
        last.saturating_sub(resolution.count() - 1),
        last,
    )
}
