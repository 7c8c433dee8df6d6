//! Applies the cluster-wide sections other than `targets` with this node's secrets.
//!
//! Items of this node's file were resolved when it was read. Those of other nodes are resolved on a
//! separate thread, because they may refer to files. An item of a file takes precedence over an
//! item of the same name from the API, unless the file's item lacks its secrets.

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

/// The result of resolving each item, by its id.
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
    /// Collects the sinks, maintenance windows, discovery lists and status pages of this node's
    /// config file.
    pub fn of(config: &Config) -> Self {
        let sinks = config.alerting.sinks.iter().cloned().map(Box::new);
        let windows = config.alerting.windows.iter().cloned().map(Box::new);
        let lists = config.discover.iter().flat_map(|lists| lists.iter());
        let pages = config.status_pages.iter().cloned();

        // `config.shared` has the same items as written in the file, in the same order. Pair the id
        // of each written item with its parsed (resolved) form.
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

    fn has(&self, item: &Item) -> bool {
        self.resolved.contains_key(&item.id())
    }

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
    /// The secret files of foreign items. A file stays listed after it has vanished, which makes
    /// that a fault. A file that this node has never read is not listed.
    foreign_files: Files,
    resolver: Option<JoinHandle<(Results, Files)>>,
    next_resolve_at: Time,
    /// The discovery lists that this node has failed to read, with the errors.
    unreadable_lists: BTreeMap<Arc<str>, String>,
    /// Whether the sections must be applied again.
    is_changed: bool,
    /// The named pages that have existed since the last search for deleted ones.
    seen_pages: BTreeSet<Arc<str>>,
    /// Whether that search is due, because pages were published since.
    needs_deleted_page_search: bool,
    /// Sinks that this node leaves to others.
    pub(super) sinks_elsewhere: Vec<Arc<str>>,
}

/// An item of another node's file that this node's file lacks. This node must resolve it with its own secrets.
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

/// Logs which items of a section were added, changed and removed.
fn log_applied(section: &str, before: &[Item], after: &[Item]) {
    // Differences from a file are not logged, so no file is passed.
    let no_file = [];
    let changes = Changes::between(before, after, &no_file);
    tracing::info!(
        event = "config_section_applied",
        section,
        added = changes.added.join(", "),
        changed = changes.changed.join(", "),
        removed = changes.removed.join(", "),
        "config section applied"
    );
}

impl Sections {
    fn load(&mut self, local: LocalFile) {
        self.local = Arc::new(local);
        self.before_load.clone_from(&self.current);
        // A running resolver uses the previous file's secrets and permissions.
        self.resolver = None;
        self.resolve_soon();
        self.is_changed = true;
    }

    /// Makes resolving the foreign items due at once.
    const fn resolve_soon(&mut self) {
        self.next_resolve_at = Time::ZERO;
    }

    /// Replaces or removes a section of the cluster's config. If the items have changed, schedules
    /// resolving them (filling in their secrets and parsing them) again.
    pub(super) fn set(&mut self, name: Arc<str>, section: Option<Arc<Section>>) {
        let before = items(self.current.get(&name));
        let after = items(section.as_ref());
        if before != after {
            log_applied(&name, before, after);
            self.resolve_soon();
        }

        // Pending items, which are not in effect yet, are resolved too: the password of a pending
        // status page already protects that page.
        let pending_before = self.current.get(&name).map(|old| &old.pending);
        let pending_after = section.as_ref().map(|new| &new.pending);
        if pending_before != pending_after {
            self.resolve_soon();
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

    /// Returns the changes of the last load, for the sections that have any.
    pub(super) fn changes(&self) -> BTreeMap<Arc<str>, Changes> {
        let mut changed_sections = BTreeMap::new();
        for name in [ALERTS, MAINTENANCE, DISCOVER, STATUS_PAGE, STATUS_PAGES] {
            let before = items(self.before_load.get(name));
            let after = items(self.current.get(name));
            let in_file = self.local.file.shared.items(name);

            let changes = Changes::between(before, after, in_file);
            if changes != Changes::default() {
                changed_sections.insert(name.into(), changes);
            }
        }
        changed_sections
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

    /// The sections and names of the items that lack a secret, and therefore yield to the API's.
    pub(super) fn items_lacking_secret(&self, stored: &ApiItems) -> Vec<(&str, &str)> {
        self.items_in_effect()
            .filter(|(section, _, item)| self.yields_to_api(section, item, stored))
            .map(|(section, _, item)| (&**section, &*item.name))
            .collect()
    }

    /// The secret files that this node has read for the items of other nodes' files.
    pub(super) fn secret_files(&self) -> impl Iterator<Item = &SecretFiles> {
        self.foreign_files.values()
    }

    /// Keeps the items from other nodes' files resolved, that is, parsed with this node's secrets
    /// filled in. A separate thread does the work, because reading a secret file may hang.
    fn poll_resolver(&mut self, now: Time) {
        self.collect_resolver_results();

        let is_running = self.resolver.is_some();
        if is_running || now < self.next_resolve_at {
            return;
        }
        self.next_resolve_at = now + RESOLVE_EVERY;

        let foreign = self.foreign_items();
        if foreign.is_empty() {
            // No item uses these results any more, so nothing has to be applied again.
            self.foreign_files.clear();
            self.foreign_results.clear();
        } else {
            self.start_resolver(foreign);
        }
    }

    /// Stores the results of the resolver thread if it has finished. After a panic of the thread,
    /// the previous results stay in place.
    fn collect_resolver_results(&mut self) {
        let finished = self.resolver.take_if(|thread| thread.is_finished());
        if let Some((results, files)) = finished.and_then(|thread| thread.join().ok()) {
            self.is_changed |= self.foreign_results != results;
            self.foreign_results = results;
            self.foreign_files = files;
        }
    }

    /// Starts a thread that fills this node's secrets into items from other nodes' files, and
    /// parses the items.
    fn start_resolver(&mut self, foreign: Vec<ForeignItem>) {
        let local = Arc::clone(&self.local);
        let known_files = self.foreign_files.clone();
        let thread = std::thread::Builder::new().name("sections".into());
        match thread.spawn(move || resolve_all(foreign, &local, known_files)) {
            Ok(thread) => self.resolver = Some(thread),
            Err(error) => {
                tracing::error!(event = "config_section_failed", %error, "cannot start a thread to apply the cluster's config")
            }
        }
    }

    /// Takes note of the lists that discovery fails to read, which count as unusable on this node.
    fn poll_unreadable_lists(&mut self, handle: &NodeHandle) {
        let applied = handle.applied();
        if self.unreadable_lists != *applied.unreadable() {
            self.unreadable_lists.clone_from(&applied.unreadable());
            self.is_changed = true;
        }
    }

    /// The items in effect and the pending pages that this node's file does not have.
    fn foreign_items(&self) -> Vec<ForeignItem> {
        self.items_in_effect()
            .chain(self.pending_pages())
            .filter(|(.., item)| !self.local.has(item))
            .map(|(name, section, item)| ForeignItem {
                section: Arc::clone(name),
                item: item.clone(),
                // Such an item may use the name of a secret that means something else in this
                // node's file.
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

    /// Decides which sinks, maintenance windows and discovery lists this node uses, and which it
    /// leaves to other nodes. `is_member` says whether this node belongs to a cluster.
    ///
    /// Returns `None` while some item is still being resolved (parsed with its secrets filled in).
    fn decide_item_use(&self, handle: &NodeHandle, is_member: bool) -> Option<Assignment> {
        let settings = handle.settings();
        let machine = Machine {
            node: Arc::clone(&handle.identity().name),
            is_member,
            daemons: settings.daemons.clone(),
        };
        let zone = &handle.identity().zone;

        // The items of files come first, because they take precedence over those from the API.
        let mut assignment = Assignment::default();
        let api_items = handle.items();
        for (section_name, section, item) in self.items_in_effect() {
            // Skip an item that lacks a secret if the API has an item of the same name.
            if self.yields_to_api(section_name, item, &api_items) {
                continue;
            }
            let in_effect = ItemInEffect {
                section_name,
                section,
                item,
                resolution: self.result_of(item)?,
            };
            self.assign_item(&mut assignment, &in_effect, &machine, zone);
        }
        assignment.add_api_items(&api_items);

        if settings.discovers_containers {
            let defaults = settings.defaults.clone().unwrap_or_else(Defaults::built_in);
            assignment.add_daemons(&machine, &defaults);
        }

        // Discovery reads these fields to learn that the config is applied, and which lists exist
        // in the whole cluster.
        assignment.lists.is_applied = true;
        assignment.lists.all = self.all_list_names();
        Some(assignment)
    }

    /// Returns the names of all discovery lists, or `None` if the file of some member is still
    /// unknown.
    fn all_list_names(&self) -> Option<Vec<Arc<str>>> {
        let section = self
            .current
            .get(DISCOVER)
            .filter(|section| section.is_complete)?;
        let names = section.items.iter().map(|item| Arc::clone(&item.name));
        Some(names.collect())
    }

    /// Adds one item of a file to `assignment`, and records whether this node can use it.
    fn assign_item(
        &self,
        assignment: &mut Assignment,
        in_effect: &ItemInEffect<'_>,
        machine: &Machine,
        zone: &Arc<str>,
    ) {
        let name = Arc::clone(&in_effect.item.name);
        let mut availability = Availability {
            nodes: in_effect.section.nodes_for(in_effect.item),
            error: in_effect.resolution.as_ref().err().cloned().map(Into::into),
            is_for_other_nodes: false,
        };

        // Despite an error, a sink may be usable in the version from this node's own file.
        let usable_version = self.version_to_use(in_effect, &availability.nodes).cloned();
        match usable_version {
            Some(Resolved::Sink(sink)) => assignment.alerting.sinks.push(*sink),
            Some(Resolved::Window(window)) => assignment.alerting.windows.push(*window),
            Some(Resolved::List(list)) => {
                let list_or_reason = list_for_node(*list, machine, zone);
                self.assign_list(assignment, &mut availability, &name, list_or_reason);
            }
            None if in_effect.is_sink() => assignment.sinks_elsewhere.push(Arc::clone(&name)),
            // `pages.rs` publishes the pages. Any other item without a usable version is left out.
            Some(Resolved::Page(_)) | None => {}
        }

        if availability.error.is_some() {
            assignment.ids_with_error.insert(in_effect.item.id());
        }
        let key = (Arc::clone(in_effect.section_name), name);
        assignment.items.insert(key, availability);
    }

    /// Adds a discovery list to the lists that this node reads, or records in `availability` why
    /// the list is meant for other nodes.
    fn assign_list(
        &self,
        assignment: &mut Assignment,
        availability: &mut Availability,
        name: &str,
        list_or_reason: Result<Discovery, String>,
    ) {
        match list_or_reason {
            Ok(list) => {
                // A list whose last read failed stays usable, so that discovery tries it again.
                let read_error = self.unreadable_lists.get(name);
                availability.error = read_error.cloned().map(Into::into);
                assignment.lists.usable.push(list);
            }
            Err(reason) => {
                availability.error = Some(reason.into());
                availability.is_for_other_nodes = true;
            }
        }
    }

    /// Returns the version of a config item that this node uses, normally the cluster's version.
    /// If that version has an error here, such as a missing secret, a sink may fall back to the
    /// version in this node's own file.
    fn version_to_use<'a>(
        &'a self,
        in_effect: &ItemInEffect<'a>,
        nodes_that_can_use_it: &[Arc<str>],
    ) -> Option<&'a Resolved> {
        if let Ok(cluster_version) = in_effect.resolution {
            return Some(cluster_version);
        }

        // Only sinks fall back: an alert to an outdated sink is better than no alert.
        if !in_effect.is_sink() {
            return None;
        }

        // Do not fall back to an outdated file while some node can deliver the alerts.
        let can_some_node_send = !nodes_that_can_use_it.is_empty();
        if in_effect.section.is_file_replaced && can_some_node_send {
            return None;
        }
        self.local.item(ALERTS, &in_effect.item.name)
    }
}

/// An item in effect, with the result of resolving it on this node.
struct ItemInEffect<'a> {
    section_name: &'a Arc<str>,
    section: &'a Section,
    item: &'a Item,
    resolution: &'a Result<Resolved, String>,
}

impl ItemInEffect<'_> {
    fn is_sink(&self) -> bool {
        **self.section_name == *ALERTS
    }
}

/// Returns a discovery list as this node reads it, or the reason why it is meant for other nodes.
fn list_for_node(list: Discovery, machine: &Machine, zone: &Arc<str>) -> Result<Discovery, String> {
    if let Some(zones) = list.zones()
        && !zones.contains(zone)
    {
        let zones = zones.join(" or ");
        return Err(format!(
            "the source has 'from', so only nodes with 'node.zone' {zones} read it"
        ));
    }
    // This fails if the list needs a container daemon that this machine lacks.
    list.on(machine)
}

/// What this node does with the items in effect.
#[derive(Default)]
struct Assignment {
    alerting: Alerting,
    sinks_elsewhere: Vec<Arc<str>>,
    lists: Lists,
    /// The ids of the items that have an error on this node. Peers learn that it cannot use them.
    ids_with_error: BTreeSet<u64>,
    /// Who can use each item of a file, by section and name.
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

    /// Adds the sinks and maintenance windows from the API, except for those whose names a file
    /// already uses.
    fn add_api_items(&mut self, from_api: &ApiItems) {
        for section in [ALERTS, MAINTENANCE] {
            for (name, item) in from_api.section(section) {
                let is_in_file = self.items.contains_key(&(section.into(), Arc::clone(name)));
                if is_in_file {
                    continue;
                }

                match item.resolved.clone().and_then(Result::ok) {
                    Some(Resolved::Sink(sink)) => self.alerting.sinks.push(*sink),
                    Some(Resolved::Window(mut window)) => {
                        window.by = Arc::clone(&item.by);
                        self.alerting.windows.push(*window);
                    }
                    // A sink that this node cannot resolve is left to other nodes.
                    None if section == ALERTS => self.sinks_elsewhere.push(Arc::clone(name)),
                    Some(Resolved::List(_) | Resolved::Page(_)) | None => {}
                }
            }
        }
    }
}

impl Driver {
    /// Replaces the items of this node's file, and publishes the running config.
    pub(super) fn store_file_sections(&mut self, local: LocalFile) {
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

    /// Puts changes of the sections into effect: publishes the config and the status pages, and
    /// passes sinks, windows and lists on to alerting and discovery. Runs in every turn.
    pub(super) fn apply_sections(&mut self) {
        self.publish_running_if_changed();

        self.sections.poll_resolver(self.handle.clock().now());
        self.sections.poll_unreadable_lists(&self.handle);
        let is_changed = std::mem::take(&mut self.sections.is_changed);

        if is_changed {
            self.sections.publish_pages(&self.handle);
        }
        // Try this even without a change, because an earlier turn may have had to put off
        // withdrawing the notices of a deleted page.
        self.withdraw_notices();
        if is_changed {
            self.apply_items_if_resolved();
        }
    }

    /// Decides which items this node uses, and passes them on to alerting and discovery. Does
    /// nothing while some are unresolved; their results will mark the sections as changed again.
    fn apply_items_if_resolved(&mut self) {
        let is_member = self.is_clustered();
        if let Some(assignment) = self.sections.decide_item_use(&self.handle, is_member) {
            self.apply_assignment(assignment);
        }
    }

    /// Publishes the running config if its sections or its targets have changed.
    ///
    /// Call this before polling the resolver and discovery. Their results set `is_changed` too,
    /// but do not affect the running config.
    fn publish_running_if_changed(&self) {
        // `targets_written` is a hash of the config text that defined the targets.
        let published_hash = self.handle.applied().running().targets_written;
        if self.sections.is_changed || published_hash != self.node.targets_written() {
            self.publish_running();
        }
    }

    /// Puts into effect the decision about which sinks, windows and discovery lists this node uses.
    fn apply_assignment(&mut self, assignment: Assignment) {
        let applied = self.handle.applied();
        for ((section, name), after) in &assignment.items {
            let before = applied.get(section, name);
            let source = self.handle.config_source();
            log_availability(source, section, name, before, after);
        }
        applied.publish_items(Arc::new(assignment.items));
        // Publishing the lists restarts discovery, so do it only if they have changed.
        if **applied.lists() != assignment.lists {
            applied.publish_lists(Arc::new(assignment.lists));
        }

        self.apply_alerting(assignment.alerting, assignment.sinks_elsewhere);

        // Record when each sink subscribed to a status page, to tell new notices from older ones.
        self.handle.note_subscriptions();

        // The node tells its peers which items it cannot use.
        self.feed(Input::Unusable(assignment.ids_with_error));
    }
}

/// Logs when an item becomes unusable on all nodes, and when its error on this node changes.
fn log_availability(
    source: &ConfigSource,
    section: &str,
    name: &str,
    before: Option<Availability>,
    after: &Availability,
) {
    let is_unusable = |availability: &Availability| availability.nodes.is_empty();
    let was_unusable = before.as_ref().is_some_and(is_unusable);
    if is_unusable(after) && !was_unusable {
        tracing::error!(
            event = "config_item_unusable",
            section,
            name,
            error = after.error.as_ref().map(health::Private::for_log),
            "no live node can use this config item"
        );
    }

    // An error is expected for an item that is meant for other nodes, so do not log that error.
    let previous_error = before.and_then(|before| before.error);
    if !after.is_for_other_nodes && previous_error != after.error {
        // Whoever reads the log may see what an admin sees, such as the path of the config file.
        let is_admin = true;
        match after.error.as_ref().map(health::Private::for_log) {
            Some(error) => tracing::warn!(
                event = "config_item_skipped",
                section,
                name,
                error,
                remedy = source.instructions(is_admin),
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
