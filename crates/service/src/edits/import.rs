//! Adds many items at once, for `POST /v1/import` and the upload in the web UI.
//!
//! No existing item is changed, so an import can be repeated, also after it was interrupted.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use agent::handle::NodeHandle;
use api::{ImportItem, ImportOutcome, ImportRequest};
use base::Duration;
use config::items::node_of;
use config::shared::{ALERTS, Resolved, STATUS_PAGE};
use config_reader::{Diagnostic, Remedy};
use health::{ApiItem, Definition};
use net::Guard;
use notify::MaintenanceWindow;
use serde_json::Value;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::{JoinSet, spawn_blocking};

use super::{Author, Editor};
use super::{hosts, pages, sinks, targets, titles, windows};
use crate::compat;
use crate::error::{Error, ErrorKind};
use crate::items::{NAMED_PAGES, PAGE, PAGES, SINKS, Section, WINDOWS};
use crate::state::Service;

const ITEMS_MAX: usize = 20_000;
/// The most bytes of JSON in one import.
pub const JSON_MAX: usize = 16 << 20;
/// How long an import waits for the previous one.
const TURN_WAIT: Duration = Duration::from_secs(30);
/// The targets that are written together, so that they share a disk commit without filling the node's queue.
const BATCH: usize = 500;
const TARGETS: &str = "targets";

/// Proves that no other import is in memory.
pub type Turn = Arc<OwnedSemaphorePermit>;

/// Waits until no other import is in memory.
pub async fn turn(service: &Service) -> Result<Turn, Error> {
    let permit =
        tokio::time::timeout(TURN_WAIT, Arc::clone(&service.imports).acquire_owned()).await;
    let busy = "another import is running; try again when it has ended";
    let permit = permit.ok().and_then(Result::ok).map(Arc::new);
    permit.ok_or_else(|| Error::new(ErrorKind::Busy, busy))
}

/// Plans an import and, unless it is a dry run, saves it. Returns the outcome of each item.
pub async fn import(
    service: &Arc<Service>,
    turn: Turn,
    request: ImportRequest,
    author: Author,
) -> Result<Outcomes, Error> {
    if request.items.len() > ITEMS_MAX {
        let detail = format!(
            "too many items (limit: {ITEMS_MAX}); split the file, or convert it to a config file with `roundsman import`"
        );
        return Err(Error::new(ErrorKind::TooLarge, detail));
    }
    let service = Arc::clone(service);
    // The task goes on if the client disconnects, which would otherwise leave targets without their sinks.
    let task = tokio::spawn(async move {
        let _turn = turn;
        let handle = Arc::clone(&service.handle);
        let planner = author.clone();
        let plan = spawn_blocking(move || Plan::of(&handle, &planner, request.items)).await;
        let mut plan = plan.expect("the parsers do not panic");
        plan.check_addresses(&service.handle).await;
        if !request.dry_run {
            return plan.save(&Editor::begin(&service, author).await).await;
        }
        plan.outcomes
    });
    Ok(task.await.expect("an import does not panic"))
}

/// What became of the items of an import.
#[derive(Debug, Default)]
pub struct Outcomes {
    /// In the order of the request.
    pub items: Vec<ImportOutcome>,
    /// The position of the first item whose error has a remedy. Its steps are long, and the same for all.
    pub remedy: Option<(usize, Remedy)>,
}

impl Outcomes {
    fn settle(&mut self, at: usize, is_new: Result<bool, Diagnostic>) {
        let outcome = match is_new {
            Ok(true) => ImportOutcome::ADDED,
            Ok(false) => ImportOutcome::EXISTS,
            Err(_) => ImportOutcome::FAILED,
        };
        let error = is_new.err();
        if let Some(remedy) = error.as_ref().and_then(|it| it.remedy)
            && self.remedy.is_none_or(|(first, _)| at < first)
        {
            self.remedy = Some((at, remedy));
        }
        self.items[at].outcome = outcome.to_owned();
        self.items[at].error = error.map(String::from);
    }
}

/// The outcome of each item so far, and the new items with their positions among those.
#[derive(Default)]
struct Plan {
    outcomes: Outcomes,
    targets: Vec<(usize, Definition)>,
    others: Vec<(usize, Section, Value)>,
    /// The sections and names of the new items, including the titles of targets.
    taken: HashSet<(&'static str, String)>,
}

impl Plan {
    fn of(handle: &NodeHandle, author: &Author, items: Vec<ImportItem>) -> Self {
        let sections = [SINKS, WINDOWS, PAGES, NAMED_PAGES].map(|section| {
            let names = section.list(handle).into_iter().map(|it| it.name);
            (section.key, (section, HashSet::<String>::from_iter(names)))
        });
        let sections = HashMap::from(sections);
        let mut plan = Self::default();
        for item in items {
            let settings = Value::from(item.settings.0);
            let mut outcome = ImportOutcome {
                description: noun(&item.section, &settings),
                section: item.section,
                name: item.name,
                ..ImportOutcome::default()
            };
            let is_new = match sections.get(&*outcome.section) {
                None if outcome.section == TARGETS => plan.target(handle, &mut outcome, &settings),
                None => Err(format!("there is no section '{}'", outcome.section).into()),
                Some((_, names)) if names.contains(key_of(&outcome)) => Ok(false),
                Some((section, _)) => plan.other(handle, author, *section, &outcome, settings),
            };
            let at = plan.outcomes.items.len();
            plan.outcomes.items.push(outcome);
            plan.outcomes.settle(at, is_new);
        }
        plan
    }

    /// Returns whether the target is new.
    fn target(
        &mut self,
        handle: &NodeHandle,
        outcome: &mut ImportOutcome,
        settings: &Value,
    ) -> Result<bool, Diagnostic> {
        let view = handle.view.load();
        if view.resolve(&outcome.name).is_some() {
            return Ok(false);
        }
        // API clients must not read the node's environment, so no variable is defined.
        let parsed = probes::target::parse_target_node(&outcome.name, node_of(settings), &|_| None);
        let definition = parsed.map_err(Diagnostic::join)?;
        let address = probes::safe_address(&definition.probe);
        if !address.is_empty() {
            outcome.description = format!("{} {address}", outcome.description);
        }
        targets::reject_reserved_label(&definition)?;
        titles::admit(&view, &definition)?;
        targets::reject_program(&definition)?;
        self.take(TARGETS, &definition.name)?;
        if let Some(title) = &definition.title {
            self.take(TARGETS, title)?;
        }
        self.targets.push((self.outcomes.items.len(), definition));
        Ok(true)
    }

    /// Applies the rules of [`Editor::put_item`] without writing.
    fn other(
        &mut self,
        handle: &NodeHandle,
        author: &Author,
        section: Section,
        outcome: &ImportOutcome,
        settings: Value,
    ) -> Result<bool, Diagnostic> {
        let name = key_of(outcome);
        let planned = self.others.iter().filter(|it| it.1.key == section.key);
        if planned.count() + handle.items.load().section(section.key).count() >= section.limit {
            return Err(format!("there are too many (limit: {})", section.limit).into());
        }
        if settings.to_string().len() > ApiItem::CONTENT_MAX {
            let limit = ApiItem::CONTENT_MAX >> 10;
            return Err(format!("the settings are too large (limit: {limit} KiB)").into());
        }
        compat::require_item(handle, section, name, &settings)?;
        match config::items::parse(section.key, name, node_of(&settings))
            .map_err(Diagnostic::join)?
        {
            Resolved::Window(it) if is_scheduled(handle, &it) => return Ok(false),
            Resolved::Window(it) => windows::admit(&it, handle.clock.wall())?,
            Resolved::Page(page) => pages::admit(handle, author, &page)?,
            Resolved::Sink(_) | Resolved::List(_) => {}
        }
        self.take(section.key, name)?;
        self.others
            .push((self.outcomes.items.len(), section, settings));
        Ok(true)
    }

    fn take(&mut self, section: &'static str, name: &str) -> Result<(), Diagnostic> {
        match self.taken.insert((section, name.to_owned())) {
            true => Ok(()),
            false => Err(format!("an earlier item has the name '{name}' too").into()),
        }
    }

    /// Fails the targets and sinks that could never connect.
    async fn check_addresses(&mut self, handle: &Arc<NodeHandle>) {
        let mut checks = JoinSet::new();
        for (at, _, settings) in self.others.iter().filter(|it| it.1.key == ALERTS) {
            let at = *at;
            let handle = Arc::clone(handle);
            let settings = settings.clone();
            let name = self.outcomes.items[at].name.clone();
            checks.spawn(async move {
                let why = sinks::admit(&handle, &name, &settings).await.err()?;
                Some((at, why.into()))
            });
        }
        let guard = Guard::opening(handle.settings.load().allow_targets.clone());
        let definitions = Vec::from_iter(self.targets.iter().map(|it| it.1.clone()));
        let denied = hosts::restricted(&guard, &definitions).await.into_iter();
        let denied = denied.map(|(at, why)| (self.targets[at].0, why));
        for (at, why) in checks.join_all().await.into_iter().flatten().chain(denied) {
            self.outcomes.settle(at, Err(why));
        }
        self.targets
            .retain(|it| self.outcomes.items[it.0].error.is_none());
        self.others
            .retain(|it| self.outcomes.items[it.0].error.is_none());
    }

    /// Another write may have taken a name during the lookups, so each is checked again.
    async fn save(mut self, editor: &Editor) -> Outcomes {
        let handle = editor.handle();
        // A window or a sink must be there before the first check of its targets.
        for (at, section, settings) in self.others {
            let name = key_of(&self.outcomes.items[at]);
            let is_new = match section.get(handle, name) {
                Ok(_) => Ok(false),
                Err(_) => editor.put_item(section, name, settings).await.map(|_| true),
            };
            self.outcomes.settle(at, is_new.map_err(Into::into));
        }
        for batch in self.targets.chunks(BATCH) {
            let writes = batch.iter().cloned().map(|(at, definition)| {
                let editor = editor.clone();
                async move {
                    if editor
                        .handle
                        .view
                        .load()
                        .resolve(&definition.name)
                        .is_some()
                    {
                        return (at, Ok(false));
                    }
                    (at, editor.define_target(definition).await.map(|_| true))
                }
            });
            for (at, is_new) in JoinSet::from_iter(writes).join_all().await {
                self.outcomes.settle(at, is_new.map_err(Into::into));
            }
        }
        self.outcomes
    }
}

/// Whether a stored window has the times and targets of `new`. A window keeps no name through a rename.
fn is_scheduled(handle: &NodeHandle, new: &MaintenanceWindow) -> bool {
    let effect = |window: &MaintenanceWindow| {
        let mut window = window.clone();
        (window.name, window.text, window.by) = Default::default();
        window
    };
    let new = effect(new);
    let items = handle.items.load();
    let stored = items.section(WINDOWS.key);
    stored
        .filter_map(|(_, item)| windows::window_of(item))
        .any(|it| effect(it) == new)
}

/// The name under which an item is stored.
fn key_of(item: &ImportOutcome) -> &str {
    match &*item.section {
        STATUS_PAGE => PAGE,
        _ => &item.name,
    }
}

fn noun(section: &str, settings: &Value) -> String {
    let probe = || probes::Probe::kinds().find(|kind| settings.get(kind).is_some());
    let (kind, noun) = match section {
        TARGETS => (probe().unwrap_or_default(), "target"),
        ALERTS => (config::items::sink::kind_of(settings), "sink"),
        _ if section == WINDOWS.key => ("", "maintenance window"),
        _ if section == PAGES.key || section == NAMED_PAGES.key => ("", "status page"),
        _ => ("", "item"),
    };
    format!("{kind} {noun}").trim_start().to_owned()
}
