//! Adds many items at once, for `POST /v1/import` and the upload in the web UI.
//!
//! No existing item is changed, so an import can be repeated, also after it was interrupted.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use agent::handle::NodeHandle;
use api::{ImportItem, ImportOutcome, ImportRequest, ImportResult};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use base::Duration;
use config::items::node_of;
use config::shared::{ALERTS, Resolved, STATUS_PAGE};
use config_reader::ConfigError;
use health::{ApiItem, Definition};
use net::Guard;
use notify::MaintenanceWindow;
use serde_json::Value;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::{JoinSet, spawn_blocking};

use super::extract::read_large_body;
use super::items::{NAMED_PAGES, PAGE, PAGES, SINKS, Section, WINDOWS, reject_older_members};
use super::{App, AppState, Authorized, JsonResult, NoQuery, Problem};
use super::{hosts, pages, sinks, windows, writes};

const ITEMS_MAX: usize = 20_000;
pub(crate) const JSON_MAX: usize = 16 << 20;
const BODY_WAIT: Duration = Duration::from_secs(60);
/// How long an import waits for the previous one.
const TURN_WAIT: Duration = Duration::from_secs(30);
/// The targets that are written together, so that they share a disk commit without filling the node's queue.
const BATCH: usize = 500;
const TARGETS: &str = "targets";

/// Proves that no other import is in memory.
pub(crate) type Turn = Arc<OwnedSemaphorePermit>;

pub(crate) async fn turn(app: &AppState) -> Result<Turn, Problem> {
    let permit = tokio::time::timeout(TURN_WAIT, Arc::clone(&app.imports).acquire_owned()).await;
    let busy = "another import is running; try again when it has ended";
    let permit = permit.ok().and_then(Result::ok).map(Arc::new);
    permit.ok_or_else(|| Problem::new(StatusCode::TOO_MANY_REQUESTS, busy))
}

/// `POST /v1/import`.
pub(super) async fn post(
    State(app): App,
    caller: Authorized,
    _: NoQuery,
    body: Body,
) -> JsonResult<ImportResult> {
    let turn = turn(&app).await?;
    let body = read_large_body(body, JSON_MAX, BODY_WAIT).await?;
    let request = serde_json::from_str(&body)
        .map_err(|why| Problem::bad_request(format!("invalid import: {why}")))?;
    let mut items = import(&app, turn, request, &caller.author(&app.handle, "")).await?;
    // The instructions are long, and the same for every item.
    for error in items.iter_mut().filter_map(|it| it.error.as_mut()) {
        if let Some(advice) = app.handle.config_source.advice(error, true) {
            *error = format!("{error}; {advice}");
            break;
        }
    }
    Ok(Json(ImportResult { items }))
}

/// Plans an import and, unless it is a dry run, saves it. Returns the outcome of each item.
pub(crate) async fn import(
    app: &Arc<AppState>,
    turn: Turn,
    request: ImportRequest,
    by: &str,
) -> Result<Vec<ImportOutcome>, Problem> {
    if request.items.len() > ITEMS_MAX {
        let detail = format!(
            "too many items (limit: {ITEMS_MAX}); split the file, or convert it to a config file with `roundsman import`"
        );
        return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail));
    }
    let (app, by) = (Arc::clone(app), by.to_owned());
    // The task goes on if the client disconnects, which would otherwise leave targets without their sinks.
    let task = tokio::spawn(async move {
        let (_turn, handle) = (turn, Arc::clone(&app.handle));
        let plan = spawn_blocking(move || Plan::of(&handle, request.items)).await;
        let mut plan = plan.expect("the parsers do not panic");
        plan.check_addresses(&app.handle).await;
        if !request.dry_run {
            return plan.save(&app, &by).await;
        }
        plan.outcomes
    });
    Ok(task.await.expect("an import does not panic"))
}

/// The outcome of each item so far, and the new items with their positions among those.
#[derive(Default)]
struct Plan {
    outcomes: Vec<ImportOutcome>,
    targets: Vec<(usize, Definition)>,
    others: Vec<(usize, Section, Value)>,
    /// The sections and names of the new items, including the titles of targets.
    taken: HashSet<(&'static str, String)>,
}

impl Plan {
    fn of(handle: &NodeHandle, items: Vec<ImportItem>) -> Self {
        let sections = [SINKS, WINDOWS, PAGES, NAMED_PAGES].map(|section| {
            let names = section.list(handle).into_iter().map(|it| it.name);
            (section.key, (section, HashSet::<String>::from_iter(names)))
        });
        let (sections, mut plan) = (HashMap::from(sections), Self::default());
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
                None => Err(format!("there is no section '{}'", outcome.section)),
                Some((_, names)) if names.contains(key_of(&outcome)) => Ok(false),
                Some((section, _)) => plan.other(handle, *section, &outcome, settings),
            };
            settle(&mut outcome, is_new);
            plan.outcomes.push(outcome);
        }
        plan
    }

    /// Returns whether the target is new.
    fn target(
        &mut self,
        handle: &NodeHandle,
        outcome: &mut ImportOutcome,
        settings: &Value,
    ) -> Result<bool, String> {
        let view = handle.view.load();
        if view.resolve(&outcome.name).is_some() {
            return Ok(false);
        }
        // API clients must not read the node's environment, so no variable is defined.
        let parsed = probes::target::parse_target_node(&outcome.name, node_of(settings), &|_| None);
        let definition = parsed.map_err(reasons)?;
        let address = probes::safe_address(&definition.probe);
        if !address.is_empty() {
            outcome.description = format!("{} {address}", outcome.description);
        }
        writes::reject_reserved_label(&definition).map_err(reason)?;
        super::titles::admit(&view, &definition).map_err(reason)?;
        if probes::kind_of(definition.probe.tag()) == "exec" {
            return Err("only a target in the config file can run a program".to_owned());
        }
        self.take(TARGETS, &definition.name)?;
        if let Some(title) = &definition.title {
            self.take(TARGETS, title)?;
        }
        self.targets.push((self.outcomes.len(), definition));
        Ok(true)
    }

    /// Applies the rules of [`Section::put`] without writing.
    fn other(
        &mut self,
        handle: &NodeHandle,
        section: Section,
        outcome: &ImportOutcome,
        settings: Value,
    ) -> Result<bool, String> {
        let name = key_of(outcome);
        let planned = self.others.iter().filter(|it| it.1.key == section.key);
        if planned.count() + handle.items.load().section(section.key).count() >= section.limit {
            return Err(format!("there are too many (limit: {})", section.limit));
        }
        if settings.to_string().len() > ApiItem::CONTENT_MAX {
            let limit = ApiItem::CONTENT_MAX >> 10;
            return Err(format!("the settings are too large (limit: {limit} KiB)"));
        }
        reject_older_members(handle, "item").map_err(reason)?;
        match config::items::parse(section.key, name, node_of(&settings)).map_err(reasons)? {
            Resolved::Window(it) if is_scheduled(handle, &it) => return Ok(false),
            Resolved::Window(it) => {
                windows::reject_over(&it, handle.clock.wall()).map_err(reason)?
            }
            Resolved::Page(page) => pages::admit(handle, &page).map_err(reason)?,
            Resolved::Sink(_) | Resolved::List(_) => {}
        }
        self.take(section.key, name)?;
        self.others.push((self.outcomes.len(), section, settings));
        Ok(true)
    }

    fn take(&mut self, section: &'static str, name: &str) -> Result<(), String> {
        match self.taken.insert((section, name.to_owned())) {
            true => Ok(()),
            false => Err(format!("an earlier item has the name '{name}' too")),
        }
    }

    /// Fails the targets and sinks that could never connect.
    async fn check_addresses(&mut self, handle: &Arc<NodeHandle>) {
        let mut checks = JoinSet::new();
        for (at, _, settings) in self.others.iter().filter(|it| it.1.key == ALERTS) {
            let (at, handle, node) = (*at, Arc::clone(handle), node_of(settings));
            let name = self.outcomes[at].name.clone();
            checks.spawn(async move {
                let why = match sinks::parse(&handle, &name, node).await {
                    Ok((sink, _)) => reason(sinks::check_addresses(&handle, &sink).await.err()?),
                    Err(errors) => reasons(errors),
                };
                Some((at, why))
            });
        }
        let guard = Guard::opening(handle.settings.load().allow_targets.clone());
        let definitions = Vec::from_iter(self.targets.iter().map(|it| it.1.clone()));
        let denied = hosts::restricted(&guard, &definitions).await.into_iter();
        let denied = denied.map(|(at, why)| (self.targets[at].0, why));
        for (at, why) in checks.join_all().await.into_iter().flatten().chain(denied) {
            settle(&mut self.outcomes[at], Err(why));
        }
        self.targets
            .retain(|it| self.outcomes[it.0].error.is_none());
        self.others.retain(|it| self.outcomes[it.0].error.is_none());
    }

    /// Another write may have taken a name during the lookups, so each is checked again.
    async fn save(mut self, app: &AppState, by: &str) -> Vec<ImportOutcome> {
        let (handle, _editing) = (&app.handle, app.editing.lock().await);
        // A window or a sink must be there before the first check of its targets.
        for (at, section, settings) in self.others {
            let name = key_of(&self.outcomes[at]);
            let is_new = match section.get(handle, name) {
                Ok(_) => Ok(false),
                Err(_) => section.put(handle, name, settings, by).await.map(|_| true),
            };
            settle(&mut self.outcomes[at], is_new.map_err(reason));
        }
        for batch in self.targets.chunks(BATCH) {
            let writes = batch.iter().cloned().map(|(at, definition)| {
                let (handle, by) = (Arc::clone(handle), by.to_owned());
                async move {
                    if handle.view.load().resolve(&definition.name).is_some() {
                        return (at, Ok(false));
                    }
                    (
                        at,
                        writes::define(&handle, definition, &by).await.map(|_| true),
                    )
                }
            });
            for (at, is_new) in JoinSet::from_iter(writes).join_all().await {
                settle(&mut self.outcomes[at], is_new.map_err(reason));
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
    let (new, items) = (effect(new), handle.items.load());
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

fn settle(item: &mut ImportOutcome, is_new: Result<bool, String>) {
    let outcome = match is_new {
        Ok(true) => ImportOutcome::ADDED,
        Ok(false) => ImportOutcome::EXISTS,
        Err(_) => ImportOutcome::FAILED,
    };
    (item.outcome, item.error) = (outcome.to_owned(), is_new.err());
}

fn reason(problem: Problem) -> String {
    problem.detail().to_owned()
}

fn reasons(errors: Vec<ConfigError>) -> String {
    Vec::from_iter(errors.into_iter().map(|it| it.message)).join("; ")
}
