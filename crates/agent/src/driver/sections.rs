//! Applies the cluster-wide sections other than `targets` with this node's secrets.
//!
//! Items of this node's file were resolved when it was read. Those of other nodes are resolved on a
//! separate thread, because they may refer to files. Items from the API apply unless a file has their name
//! in an item that has its secrets.

mod pages;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::thread::JoinHandle;

use base::{Duration, Time};
use config::Config;
use config::replicated::{ALERTS, DISCOVER, Resolved, STATUS_PAGE, STATUS_PAGES};
use config_reader::secret::SecretFiles;
use discovery::Machine;
use discovery::config::Discovery;
use health::Input;
use health::section::{Changes, Item, MAINTENANCE, Section};
use notify::Alerting;
use probes::target::defaults::Defaults;

use super::Driver;
use crate::handle::applied::{Availability, Lists};
use crate::handle::items::ApiItems;
use crate::handle::running::{LoadedFile, Running};
use crate::handle::{ConfigSource, NodeHandle};

pub(super) use pages::api_pages;

/// How often other nodes' items are resolved again: a secret file may appear or change.
const RESOLVE_EVERY: Duration = Duration::from_secs(10);

type Results = BTreeMap<u64, Result<Resolved, String>>;
/// The secret files that were read, by item.
type Files = BTreeMap<u64, SecretFiles>;

/// The items from this node's file.
#[derive(Default)]
pub struct LocalFile {
    file: Arc<LoadedFile>,
    resolved: Results,
    allows_exec: bool,
}

impl LocalFile {
    /// Takes the sections from `config`.
    pub fn of(config: &Config) -> Self {
        let sinks = config.alerting.sinks.iter().cloned().map(Box::new);
        let windows = config.alerting.windows.iter().cloned().map(Box::new);
        let lists = config.discover.iter().flat_map(|lists| lists.iter());
        let pages = config.status_pages.iter().cloned();

        // A valid config has one item for each of them, in the same order.
        let ids = |section| config.shared.items(section).iter().map(Item::id);
        let resolved = ids(ALERTS)
            .zip(sinks.map(Resolved::Sink))
            .chain(ids(MAINTENANCE).zip(windows.map(Resolved::Window)))
            .chain(ids(DISCOVER).zip(lists.cloned().map(Box::new).map(Resolved::List)))
            .chain(ids(STATUS_PAGE).zip(config.status_page.clone().map(Resolved::Page)))
            .chain(ids(STATUS_PAGES).zip(pages.map(Resolved::Page)));

        Self {
            file: Arc::new(LoadedFile {
                outline: config.outline.clone(),
                shared: config.shared.clone(),
                targets_written: config.targets_written,
            }),
            resolved: resolved.map(|(id, item)| (id, Ok(item))).collect(),
            allows_exec: config.node.exec,
        }
    }

    /// This file's version of the item with this name.
    fn item(&self, section: &str, name: &str) -> Option<&Resolved> {
        let item = self
            .file
            .shared
            .items(section)
            .iter()
            .find(|item| *item.name == *name)?;
        self.resolved.get(&item.id())?.as_ref().ok()
    }
}

/// The sections in effect, and how far they are applied.
#[derive(Default)]
pub(super) struct Sections {
    local: Arc<LocalFile>,
    current: BTreeMap<Arc<str>, Arc<Section>>,
    /// `current` at the time when the file was last read.
    before_load: BTreeMap<Arc<str>, Arc<Section>>,
    foreign_results: Results,
    /// A file stays listed after it has vanished. One that this node never had is no fault.
    foreign_files: Files,
    resolver: Option<JoinHandle<(Results, Files)>>,
    next_resolve_at: Time,
    unreadable_lists: BTreeMap<Arc<str>, String>,
    is_changed: bool,
    /// The named pages that have existed since the last search for deleted ones.
    seen_pages: BTreeSet<Arc<str>>,
    may_have_lost_page: bool,
    /// Sinks that this node leaves to others.
    pub(super) sinks_elsewhere: Vec<Arc<str>>,
}

/// An item of another node's file, which this node must resolve with its own secrets.
struct ForeignItem {
    section: Arc<str>,
    item: Item,
    /// Whether its references to secrets must first be checked against this node's file.
    needs_check: bool,
}

impl ForeignItem {
    fn resolve(&self, local: &LocalFile) -> Result<Resolved, String> {
        let shared = &local.file.shared;
        if self.needs_check {
            shared.check_references(&self.section, &self.item)?;
        }
        let env = |name: &str| std::env::var(name).ok();
        shared.resolve(&self.section, &self.item, local.allows_exec, &env)
    }
}

/// Resolves the items, and adds the secret files that each one reads to those `known` for it.
fn resolve_all(foreign: Vec<ForeignItem>, local: &LocalFile, mut known: Files) -> (Results, Files) {
    let mut results = Results::new();
    let mut files_by_item = Files::new();
    for foreign_item in foreign {
        let id = foreign_item.item.id();
        let mut files = known.remove(&id).unwrap_or_default();
        results.insert(id, files.record(|| foreign_item.resolve(local)));
        files_by_item.insert(id, files);
    }
    (results, files_by_item)
}

fn items(section: Option<&Arc<Section>>) -> &[Item] {
    section.map_or(&[], |section| &section.items)
}

impl Sections {
    fn load(&mut self, local: LocalFile) {
        self.local = Arc::new(local);
        self.before_load.clone_from(&self.current);
        // A running resolver uses the previous file's secrets and permissions.
        self.resolver = None;
        self.next_resolve_at = Time::ZERO;
        self.is_changed = true;
    }

    /// Replaces or removes a section. If its items differ, they are resolved again at once.
    pub(super) fn set(&mut self, name: Arc<str>, section: Option<Arc<Section>>) {
        let before = items(self.current.get(&name));
        let after = items(section.as_ref());
        if before != after {
            let changes = Changes::between(before, after, after);
            tracing::info!(
                event = "config_section_applied",
                section = &*name,
                added = changes.added.join(", "),
                changed = changes.changed.join(", "),
                removed = changes.removed.join(", "),
                "config section applied"
            );
            self.next_resolve_at = Time::ZERO;
        }

        let pending_before = self.current.get(&name).map(|old| &old.pending);
        let pending_after = section.as_ref().map(|new| &new.pending);
        if pending_before != pending_after {
            self.next_resolve_at = Time::ZERO;
        }

        match section {
            Some(section) => self.current.insert(name, section),
            None => self.current.remove(&name),
        };
        self.is_changed = true;
    }

    pub(super) fn current(&self) -> BTreeMap<Arc<str>, Arc<Section>> {
        self.current.clone()
    }

    /// Notes that an item from the API has changed.
    pub(super) const fn invalidate(&mut self) {
        self.is_changed = true;
    }

    /// The changes of the last load, for the sections that have any.
    pub(super) fn changes(&self) -> BTreeMap<Arc<str>, Changes> {
        let all = [ALERTS, MAINTENANCE, DISCOVER, STATUS_PAGE, STATUS_PAGES]
            .into_iter()
            .map(|name| {
                let before = items(self.before_load.get(name));
                let after = items(self.current.get(name));
                (
                    name.into(),
                    Changes::between(before, after, self.local.file.shared.items(name)),
                )
            });
        all.filter(|(_, changes)| *changes != Changes::default())
            .collect()
    }

    fn items_in_effect(&self) -> impl Iterator<Item = (&Arc<str>, &Section, &Item)> {
        let sections = self.current.iter();
        sections.flat_map(|(name, section)| {
            section
                .items
                .iter()
                .map(move |item| (name, &**section, item))
        })
    }

    /// Whether an item of a file yields to the API's, because it lacks a secret.
    fn yields_to_api(&self, section: &str, item: &Item, stored: &ApiItems) -> bool {
        self.local
            .file
            .yields((section, item), &self.current, stored)
    }

    /// The sections and names of the items that yield.
    pub(super) fn yielding(&self, stored: &ApiItems) -> Vec<(&str, &str)> {
        self.items_in_effect()
            .filter(|(section, _, item)| self.yields_to_api(section, item, stored))
            .map(|(section, _, item)| (&**section, &*item.name))
            .collect()
    }

    /// The secret files that this node has read for the items of other nodes' files.
    pub(super) fn secret_files(&self) -> impl Iterator<Item = &SecretFiles> {
        self.foreign_files.values()
    }

    /// Collects the resolver's results and starts it when it is due.
    fn poll_resolver(&mut self, now: Time) {
        let finished = self.resolver.take_if(|thread| thread.is_finished());
        if let Some((results, files)) = finished.and_then(|thread| thread.join().ok()) {
            self.is_changed |= self.foreign_results != results;
            self.foreign_results = results;
            self.foreign_files = files;
        }

        if now < self.next_resolve_at || self.resolver.is_some() {
            return;
        }
        self.next_resolve_at = now + RESOLVE_EVERY;

        let foreign = self.foreign_items();
        if foreign.is_empty() {
            self.foreign_files.clear();
            self.foreign_results.clear();
            return;
        }

        let local = Arc::clone(&self.local);
        let known = self.foreign_files.clone();
        let thread = std::thread::Builder::new().name("sections".into());
        match thread.spawn(move || resolve_all(foreign, &local, known)) {
            Ok(thread) => self.resolver = Some(thread),
            Err(error) => {
                tracing::error!(event = "config_section_failed", %error, "cannot start a thread to apply the cluster's config")
            }
        }
    }

    /// The items in effect and the pending pages that this node's file does not have.
    fn foreign_items(&self) -> Vec<ForeignItem> {
        self.items_in_effect()
            .chain(self.pending_pages())
            .filter(|(.., item)| !self.local.resolved.contains_key(&item.id()))
            .map(|(name, section, item)| ForeignItem {
                section: Arc::clone(name),
                item: item.clone(),
                needs_check: section.unrelated.contains(&item.name)
                    || section.pending.contains(item),
            })
            .collect()
    }

    /// The result of resolving an item; `None` while the resolver has not returned it.
    fn result_of(&self, item: &Item) -> Option<&Result<Resolved, String>> {
        let id = item.id();
        self.local
            .resolved
            .get(&id)
            .or_else(|| self.foreign_results.get(&id))
    }

    /// This node's action for each item; `None` until all are resolved.
    fn assign(&self, handle: &NodeHandle, is_member: bool) -> Option<Assignment> {
        let settings = handle.settings();
        let machine = Machine {
            node: Arc::clone(&handle.identity().name),
            is_member,
            daemons: settings.daemons.clone(),
        };

        let mut assignment = Assignment::default();
        let stored = handle.items();
        let in_effect = self
            .items_in_effect()
            .filter(|(kind, _, item)| !self.yields_to_api(kind, item, &stored));
        for (kind, section, item) in in_effect {
            self.assign_item(
                &mut assignment,
                kind,
                section,
                item,
                &machine,
                &handle.identity().zone,
            )?;
        }

        assignment.add_api_items(&stored);
        assignment.lists.is_applied = true;
        if settings.discovers_containers {
            let defaults = settings.defaults.clone().unwrap_or_else(Defaults::built_in);
            assignment.add_daemons(&machine, &defaults);
        }

        let lists = self.current.get(DISCOVER).filter(|lists| lists.is_complete);
        assignment.lists.all = lists.map(|lists| {
            lists
                .items
                .iter()
                .map(|item| Arc::clone(&item.name))
                .collect()
        });
        Some(assignment)
    }

    /// Adds an item of the section named `kind` to `all`. Returns `None` if it is not resolved yet.
    fn assign_item(
        &self,
        assignment: &mut Assignment,
        kind: &Arc<str>,
        section: &Section,
        item: &Item,
        machine: &Machine,
        zone: &Arc<str>,
    ) -> Option<()> {
        let name = Arc::clone(&item.name);
        let result = self.result_of(item)?;
        let nodes = section.nodes_for(item);
        // This file's version of a sink is better than no alert.
        let may_fall_back = **kind == *ALERTS && (nodes.is_empty() || !section.is_file_replaced);
        let fallback = || self.local.item(ALERTS, &name).filter(|_| may_fall_back);

        let mut error = result.as_ref().err().cloned();
        let mut is_for_other_nodes = false;
        match result.as_ref().ok().or_else(fallback).cloned() {
            Some(Resolved::Sink(sink)) => assignment.alerting.sinks.push(*sink),
            Some(Resolved::Window(window)) => assignment.alerting.windows.push(*window),
            // `pages.rs` publishes them.
            Some(Resolved::Page(_)) => {}
            Some(Resolved::List(ref list))
                if let Some(zones) = list.zones().filter(|zones| !zones.contains(zone)) =>
            {
                let zones = zones.join(" or ");
                error = Some(format!(
                    "the source has 'from', so only nodes with 'node.zone' {zones} read it"
                ));
                is_for_other_nodes = true;
            }
            Some(Resolved::List(list)) => match list.on(machine) {
                Ok(list) => {
                    error = self.unreadable_lists.get(&name).cloned();
                    assignment.lists.usable.push(list);
                }
                Err(lacks_daemon) => {
                    error = Some(lacks_daemon);
                    is_for_other_nodes = true;
                }
            },
            None if **kind == *ALERTS => assignment.sinks_elsewhere.push(Arc::clone(&name)),
            None => {}
        }

        if error.is_some() {
            assignment.unusable.insert(item.id());
        }
        assignment.items.insert(
            (Arc::clone(kind), name),
            Availability {
                nodes,
                error: error.map(Into::into),
                is_for_other_nodes,
            },
        );
        Some(())
    }
}

/// What this node does with the items in effect.
#[derive(Default)]
struct Assignment {
    alerting: Alerting,
    sinks_elsewhere: Vec<Arc<str>>,
    lists: Lists,
    unusable: BTreeSet<u64>,
    items: BTreeMap<(Arc<str>, Arc<str>), Availability>,
}

impl Assignment {
    /// Adds a source for each daemon, unless a file has a source with the daemon's name.
    fn add_daemons(&mut self, machine: &Machine, defaults: &Defaults) {
        for (name, _) in machine.daemons.iter() {
            if !self
                .items
                .contains_key(&(DISCOVER.into(), Arc::clone(name)))
            {
                self.lists
                    .usable
                    .extend(Discovery::of_daemon(name, defaults).on(machine));
            }
        }
    }

    /// Adds the items from the API whose names no file has.
    fn add_api_items(&mut self, from_api: &ApiItems) {
        for section in [ALERTS, MAINTENANCE] {
            for (name, item) in from_api.section(section) {
                if self.items.contains_key(&(section.into(), Arc::clone(name))) {
                    continue;
                }
                match item.resolved.clone().and_then(Result::ok) {
                    Some(Resolved::Sink(sink)) => self.alerting.sinks.push(*sink),
                    Some(Resolved::Window(mut window)) => {
                        window.by = Arc::clone(&item.by);
                        self.alerting.windows.push(*window);
                    }
                    None if section == ALERTS => self.sinks_elsewhere.push(Arc::clone(name)),
                    Some(Resolved::List(_) | Resolved::Page(_)) | None => {}
                }
            }
        }
    }
}

impl Driver {
    /// Replaces the items of this node's file.
    pub(super) fn load_sections(&mut self, local: LocalFile) {
        self.sections.load(local);
        self.publish_running();
    }

    fn publish_running(&self) {
        self.handle.applied().publish_running(Arc::new(Running {
            file: Arc::clone(&self.sections.local.file),
            has_file: self.config_path.is_some(),
            fixed: self.restart_settings.clone(),
            sections: self.sections.current.clone(),
            targets_written: self.node.targets_written(),
        }));
    }

    /// Passes changed sections on to alerting and discovery.
    pub(super) fn apply_sections(&mut self) {
        let published = self.handle.applied().running().targets_written;
        if self.sections.is_changed || published != self.node.targets_written() {
            self.publish_running();
        }

        let sections = &mut self.sections;
        let applied = self.handle.applied();
        sections.poll_resolver(self.handle.clock().now());
        if sections.unreadable_lists != *applied.unreadable() {
            sections.unreadable_lists.clone_from(&applied.unreadable());
            sections.is_changed = true;
        }

        let is_changed = std::mem::take(&mut sections.is_changed);
        if is_changed {
            sections.publish_pages(&self.handle);
        }
        self.withdraw_notices();

        if is_changed
            && let Some(assignment) = self.sections.assign(&self.handle, self.transport.is_some())
        {
            self.apply_assignment(assignment);
        }
    }

    /// Publishes what this node does with each item, and informs alerting and the node.
    fn apply_assignment(&mut self, assignment: Assignment) {
        let applied = self.handle.applied();
        for ((section, name), now) in &assignment.items {
            let before = applied.get(section, name);
            let source = self.handle.config_source();
            log_availability(source, section, name, before, now);
        }
        applied.publish_items(Arc::new(assignment.items));
        if **applied.lists() != assignment.lists {
            applied.publish_lists(Arc::new(assignment.lists));
        }

        self.apply_alerting(assignment.alerting, assignment.sinks_elsewhere);
        self.handle.note_subscriptions();
        self.feed(Input::Unusable(assignment.unusable));
    }
}

/// Logs when an item becomes unusable on all nodes, and when its error on this node changes.
fn log_availability(
    source: &ConfigSource,
    section: &str,
    name: &str,
    before: Option<Availability>,
    now: &Availability,
) {
    let was_usable = before
        .as_ref()
        .is_none_or(|before| !before.nodes.is_empty());
    if was_usable && now.nodes.is_empty() {
        tracing::error!(
            event = "config_item_unusable",
            section,
            name,
            error = now.error.as_ref().map(health::Private::for_log),
            "no live node can use this config item"
        );
    }

    let previous_error = before.and_then(|before| before.error);
    if !now.is_for_other_nodes && previous_error != now.error {
        match now.error.as_ref().map(health::Private::for_log) {
            Some(error) => tracing::warn!(
                event = "config_item_skipped",
                section,
                name,
                error,
                remedy = source.instructions(true),
                "this node cannot use a config item and leaves it to other nodes"
            ),
            None => tracing::info!(
                event = "config_item_usable",
                section,
                name,
                "this node can use the config item again"
            ),
        }
    }
}
