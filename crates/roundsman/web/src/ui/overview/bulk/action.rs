//! Applies one action to many targets, with one write or with concurrent writes.

use std::collections::{BTreeMap, BTreeSet};

use agent::handle::{NodeHandle, found_by};
use base::{Duration, Wall};
use config::Role;
use config_reader::Message;
use health::alerting::{AlertQuery, OpenAlert};
use health::{Row, Selector, Source};
use service::edits::Editor;
use service::edits::{acknowledgements, pauses, silences};
use service::items::submission;
use service::published;
use tokio::task::JoinSet;

use crate::problem::Problem;
use crate::ui::Viewer;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::ui) enum Action {
    Pause,
    Resume,
    Silence,
    Acknowledge,
    Change,
    Delete,
}

#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) done: usize,
    /// The names of the other targets, by reason.
    pub(super) skipped: BTreeMap<String, Vec<String>>,
    /// A failure that concerns no single target.
    pub(super) warning: Option<String>,
}

impl Report {
    pub(super) fn skip(&mut self, name: &str, why: &str) {
        let names = self.skipped.entry(why.to_owned()).or_default();
        names.push(name.to_owned());
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.done += other.done;
        for (why, names) in other.skipped {
            self.skipped.entry(why).or_default().extend(names);
        }
    }
}

impl Action {
    pub(super) const ALL: [Self; 6] = [
        Self::Pause,
        Self::Resume,
        Self::Silence,
        Self::Acknowledge,
        Self::Change,
        Self::Delete,
    ];

    pub(super) const fn label(self) -> &'static str {
        match self {
            Self::Pause => "Pause",
            Self::Resume => "Resume",
            Self::Silence => "Silence",
            Self::Acknowledge => "Acknowledge",
            Self::Change => "Change",
            Self::Delete => "Delete",
        }
    }

    pub(super) fn past(self) -> String {
        format!("{}d", self.label())
    }

    pub(super) fn name(self) -> String {
        self.label().to_lowercase()
    }

    pub(super) fn path(self) -> String {
        format!("/selection/{}", self.name())
    }

    /// The names of the targets to which the action applies. The others are reported as skipped.
    pub(super) fn eligible(self, rows: &[Row], role: Role, report: &mut Report) -> Vec<String> {
        let mut names = Vec::new();
        for row in rows {
            match self.obstacle(row, role) {
                Some(why) => report.skip(row.name(), &why),
                None => names.push(row.name().to_owned()),
            }
        }
        names
    }

    fn obstacle(self, row: &Row, role: Role) -> Option<Message> {
        let why = match self {
            Self::Pause if row.is_paused() => "already paused",
            Self::Resume if !row.is_paused() => "not paused",
            Self::Resume => return pauses::obstacle(row, role),
            Self::Change | Self::Delete if row.source == Source::File => {
                "defined in the config file"
            }
            Self::Change | Self::Delete if found_by(&row.definition()).is_some() => {
                "found by discovery"
            }
            _ => return None,
        };
        Some(why.into())
    }

    /// `duration` is that of a silence. A change has its own form, and is applied by `change.rs`.
    pub(super) async fn apply(
        self,
        viewer: &Viewer,
        mut names: Vec<String>,
        duration: Duration,
        report: &mut Report,
    ) {
        // One action at a time, so that the writes cannot fill the driver's queue.
        let editor = viewer.edit().await;
        if self == Self::Acknowledge {
            keep_unacknowledged(&viewer.app.handle, &mut names, report).await;
        }

        let role = viewer.caller.role();
        let mut writes = JoinSet::new();
        let mut results = Vec::new();
        for batch in self.batches(&names) {
            let editor = editor.clone();
            let batch = batch.to_vec();
            // Each of these rewrites the status page's settings, so they must not overlap.
            let is_listed =
                self == Self::Delete && published::listing(editor.handle(), &batch[0]).is_some();
            let write = async move { (self.write(&editor, role, &batch, duration).await, batch) };
            if is_listed {
                results.push(write.await);
            } else {
                drop(writes.spawn(submission::inherit(write)));
            }
        }
        results.extend(writes.join_all().await);

        let view = viewer.app.handle.view();
        // One refused definition does not keep the others of its batch paused.
        let is_resumed =
            |name: &str| self == Self::Resume && view.get(name).is_some_and(|row| !row.is_paused());
        for (result, batch) in results {
            for name in &batch {
                match &result {
                    Err(why) if !is_resumed(name) => report.skip(name, why.detail()),
                    _ => report.done += 1,
                }
            }
        }
    }

    /// Splits `names` into those of each write.
    fn batches(self, mut names: &[String]) -> Vec<&[String]> {
        let mut batches = Vec::new();
        while !names.is_empty() {
            let count = match self {
                Self::Pause | Self::Resume | Self::Acknowledge => names.len(),
                Self::Silence => silences::names_per_silence(names),
                Self::Change | Self::Delete => 1,
            };
            let (batch, rest) = names.split_at(count);
            batches.push(batch);
            names = rest;
        }
        batches
    }

    async fn write(
        self,
        editor: &Editor,
        role: Role,
        names: &[String],
        duration: Duration,
    ) -> Result<(), Problem> {
        let handle = editor.handle();
        let by = editor.by();
        let all = || Vec::from_iter(names.iter().map(|it| Selector::Name(it.as_str().into())));
        let until = Wall(handle.clock().wall().0 + duration.as_millis() as i64);

        match self {
            Self::Pause => drop(pauses::pause(handle, all(), None, by, "").await?),
            Self::Resume => drop(editor.resume(&all(), role).await?),
            Self::Silence => silences::silence_targets(handle, names, until, by).await?,
            Self::Acknowledge => {
                let mut alerts = alerts_of(handle, names).await?;
                alerts.retain(|it| !it.is_acknowledged);
                acknowledgements::acknowledge(handle, &alerts, by, "").await?;
            }
            Self::Change => unreachable!("a change is not written in batches"),
            Self::Delete => _ = editor.remove_target(&names[0]).await?,
        }
        Ok(())
    }
}

async fn alerts_of(handle: &NodeHandle, names: &[String]) -> Result<Vec<OpenAlert>, Problem> {
    let query = AlertQuery::Targets(names.iter().map(|it| it.as_str().into()).collect());
    Ok(acknowledgements::find(handle, query).await?.items)
}

/// Skips the targets that have nothing to acknowledge.
async fn keep_unacknowledged(handle: &NodeHandle, names: &mut Vec<String>, report: &mut Report) {
    let alerts = match alerts_of(handle, names).await {
        Ok(alerts) => alerts,
        Err(why) => {
            return names
                .drain(..)
                .for_each(|it| report.skip(&it, why.detail()));
        }
    };
    let open: BTreeSet<_> = alerts.iter().map(|it| &*it.id.name).collect();
    let new: BTreeSet<_> = alerts
        .iter()
        .filter(|it| !it.is_acknowledged)
        .map(|it| &*it.id.name)
        .collect();
    for name in names.extract_if(.., |it| !new.contains(it.as_str())) {
        let why = if open.contains(name.as_str()) {
            "already acknowledged"
        } else {
            "not down"
        };
        report.skip(&name, why);
    }
}
