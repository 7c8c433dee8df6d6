//! Keeps the discovered targets in sync with their lists.
//!
//! Of the nodes that can read a list, the first in the rendezvous order of its name fetches it and
//! writes its targets to the store, labeled `discovered_by`. Losing that node removes no targets,
//! and neither does an unreadable list. The containers of a daemon are the exception: every node lists
//! its own (`discover/per_node.rs`).

mod per_node;
mod write;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;

use base::{Duration, Time, Wall};
use config::replicated::DISCOVER;
use config_reader::expand::process_env;
use discovery::config::Discovery;
use discovery::{Defined, Departures, Fetcher, Listing, Update};
use health::MemberState;
use health::owners::{Member, Standing, order};
use tokio::task::JoinSet;

use crate::handle::NodeHandle;
use crate::telemetry::meters::DiscoveryMeters;
use write::write;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The delay before the targets of removed lists are deleted, so that other nodes have time to stop
/// writing them.
const SWEEP_AFTER: Duration = Duration::from_secs(20);
/// A read that takes this long counts as failing until it returns. Sources time out earlier, but a
/// file system may hang.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Containers are listed every few seconds, and defining their targets costs more than listing them. Unless one
/// has changed or is leaving, they are defined only this often.
const CONTAINERS_REWRITE: Duration = Duration::from_mins(1);
/// The maximum number of invalid targets to log for one change of a list.
const LOGGED_ERRORS_MAX: usize = 100;

/// Starts the discovery thread, which runs until the process exits.
pub fn start(handle: &Arc<NodeHandle>) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let handle = Arc::clone(handle);
    let thread = std::thread::Builder::new().name("discover".into());
    thread.spawn(move || runtime.block_on(follow_all(&handle)))?;
    Ok(())
}

async fn follow_all(handle: &Arc<NodeHandle>) {
    loop {
        let settings = handle.settings_owned();
        let lists = handle.applied().lists_owned();
        let mut tasks = JoinSet::new();
        for discovery in &lists.usable {
            tasks.spawn(Follower::new(handle, discovery).follow());
        }
        if let Some(lists) = lists.all.clone() {
            tasks.spawn(sweep(Arc::clone(handle), lists));
        }
        tasks.spawn(per_node::sweep(Arc::clone(handle)));

        while Arc::ptr_eq(&settings, &handle.settings())
            && Arc::ptr_eq(&lists, &handle.applied().lists())
        {
            tokio::time::sleep(Duration::from_millis(250)).await;
        }

        // The config changed. The new tasks repeat any write that is canceled here.
        tasks.shutdown().await;
        handle.meters().lists().clear();

        let lists = handle.applied().lists_owned();
        let is_usable = |name: &Arc<str>| lists.usable.iter().any(|list| list.name == *name);
        handle
            .applied()
            .unreadable()
            .retain(|name, _| is_usable(name));
        handle
            .applied()
            .list_errors()
            .retain(|name, _| is_usable(name));
    }
}

/// Whether this node fetches the list.
fn is_owner(handle: &NodeHandle, list: &str) -> bool {
    if !handle.is_ready() {
        return false;
    }
    let view = handle.view();
    let Some(cluster_view) = view.cluster_view() else {
        return true;
    };

    let members = cluster_view.members.iter();
    // Any node can delete the targets of a list that was removed.
    let item = handle.applied().get(DISCOVER, list);
    let can_read = |name| item.as_ref().is_none_or(|item| item.nodes.contains(name));
    let eligible =
        members.filter(|member| member.state == MemberState::Alive && can_read(&member.name));
    let members: Vec<Member> = eligible
        .map(|member| Member {
            name: Arc::clone(&member.name),
            zone: Arc::clone(&member.zone),
            weight: u32::from(member.weight),
            standing: if member.is_draining {
                Standing::Draining
            } else {
                Standing::Usable
            },
        })
        .collect();

    let first = order(&format!("discover/{list}"), &members)
        .into_iter()
        .next();
    cluster_view.is_ready && first.is_some_and(|first| first.name == cluster_view.me)
}

/// Fetches one list and writes its targets until the config changes.
struct Follower {
    handle: Arc<NodeHandle>,
    discovery: Discovery,
    fetcher: Fetcher,
    /// The latest list, which may be partial.
    listing: Option<Listing>,
    /// The size of the last list that could be read.
    entries: usize,
    /// When to write the targets even if the list is unchanged, to undo changes made by others.
    next_write: Time,
    departures: Departures,
    /// Since when the list cannot be read.
    failing_since: Option<Wall>,
    /// The errors that were logged last.
    fetch_error: Option<String>,
    target_errors: BTreeSet<String>,
    /// Why the latest list is not in effect.
    apply_error: Option<String>,
}

impl Follower {
    fn new(handle: &Arc<NodeHandle>, discovery: &Discovery) -> Self {
        Self {
            handle: Arc::clone(handle),
            discovery: discovery.clone(),
            fetcher: discovery.fetcher(),
            listing: None,
            entries: 0,
            next_write: Time::ZERO,
            departures: Departures::default(),
            failing_since: None,
            fetch_error: None,
            target_errors: BTreeSet::new(),
            apply_error: None,
        }
    }

    async fn follow(mut self) {
        loop {
            let name = &self.discovery.name;
            let is_ready = self.handle.is_ready();
            let is_owner = if self.discovery.is_per_node() {
                per_node::is_ready(&self.handle)
            } else {
                is_owner(&self.handle, name)
            };

            // A node that has passed the list on keeps trying, so that it can take it back.
            let is_retrying = self.handle.applied().unreadable().contains_key(name);
            if is_owner || is_retrying {
                self.poll(is_owner).await;
            } else {
                // Another node may write different targets, so start over if the list returns.
                (self.listing, self.entries) = (None, 0);
                self.fetcher = self.discovery.fetcher();
                self.handle.meters().lists().remove(&self.discovery.name);
                self.apply_error = None;
                if is_ready {
                    self.set_error(None);
                }
            }

            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn poll(&mut self, is_owner: bool) {
        let now = self.handle.clock().now();
        let update = self.fetch(now).await;
        let since = self
            .failing_since
            .unwrap_or_else(|| self.handle.clock().wall());
        self.failing_since = update.error.as_ref().map(|_| since);
        self.log_fetch_error(update.error);

        if let Some(listing) = update.listing {
            if !listing.is_partial || listing.entries() > 0 {
                self.entries = listing.entries();
            }
            if self.listing.as_ref() != Some(&listing) {
                self.next_write = now;
            }
            self.listing = Some(listing);
        }

        let is_responsible = self.report(is_owner);
        if is_responsible && now >= self.next_write {
            self.apply(now, is_owner).await;
        }

        let error = self
            .fetch_error
            .as_ref()
            .filter(|_| !self.do_targets_alert());
        let error = error.or(self.apply_error.as_ref());
        self.set_error(error.filter(|_| is_responsible).cloned());
    }

    /// Whether the alert of the list's own targets reports its failure, so that a warning would repeat it.
    fn do_targets_alert(&self) -> bool {
        let since = self.failing_since.filter(|_| self.discovery.is_per_node());
        since.is_some_and(|since| per_node::lack_results(&self.handle, &self.discovery, since))
    }

    fn define(&mut self, now: Time) -> Option<Defined> {
        let listing = self.listing.as_ref()?;
        if !self.discovery.is_per_node() {
            return Some(self.discovery.define_all(listing, &process_env));
        }
        // An outdated list would remove the targets of a daemon that does not respond.
        if self.fetch_error.is_some() {
            return None;
        }
        let stored = per_node::stored_targets(&self.handle, &self.discovery);
        let departures = &mut self.departures;
        Some(
            self.discovery
                .define_containers(listing, &stored, departures, now, &process_env),
        )
    }

    async fn fetch(&mut self, now: Time) -> Update {
        let mut read = pin!(self.fetcher.poll(now, now >= self.next_write));
        if let Ok(update) = tokio::time::timeout(READ_TIMEOUT, &mut read).await {
            return update;
        }
        let name = Arc::clone(&self.discovery.name);
        let error = "the read does not return";
        self.handle
            .applied()
            .list_errors()
            .insert(name, Some(error.to_owned()));
        read.await
    }

    fn set_error(&self, error: Option<String>) {
        let name = Arc::clone(&self.discovery.name);
        self.handle.applied().list_errors().insert(name, error);
    }

    async fn apply(&mut self, now: Time, is_owner: bool) {
        // Even without a listing, a changed allow-list must reach the targets found earlier.
        let defined = is_owner.then(|| self.define(now)).flatten();
        let mut defined = defined.unwrap_or_default();
        self.log_target_errors(std::mem::take(&mut defined.errors));
        // Publishes the number of errors together with the targets.
        self.report(is_owner);
        // Single invalid entries raise no warning, which would hide the failure of a whole list.
        let invalid = self
            .target_errors
            .first()
            .filter(|_| defined.targets.is_empty());
        let invalid = invalid.map(|first| format!("no entry is valid: {first}"));
        let written = write(&self.handle, &self.discovery, defined).await;
        if written.is_ok() {
            self.next_write = now + self.time_between_writes();
        }
        self.apply_error = written.err().or(invalid);
    }

    /// How soon an unchanged list is written again.
    fn time_between_writes(&self) -> Duration {
        let refresh = self.discovery.refresh;
        if self.discovery.is_per_node() && self.departures.is_empty() {
            return refresh.max(CONTAINERS_REWRITE);
        }
        refresh
    }

    /// Publishes whether this node can read the list. Returns whether it is responsible for the
    /// list: it follows it, or no node can.
    fn report(&self, is_owner: bool) -> bool {
        let name = Arc::clone(&self.discovery.name);
        let applied = self.handle.applied();
        let listing = self.listing.as_ref();
        let has_nothing =
            listing.is_none_or(|listing| listing.is_partial && listing.entries() == 0);
        let can_pass_on = has_nothing && !self.discovery.is_per_node();
        let error = self.fetch_error.clone().filter(|_| can_pass_on);
        let is_unserved = error.is_some()
            && applied
                .get(DISCOVER, &name)
                .is_some_and(|item| item.nodes.is_empty());
        match error {
            Some(error) => applied.unreadable().insert(Arc::clone(&name), error),
            None => applied.unreadable().remove(&name),
        };

        let listed = DiscoveryMeters {
            is_readable: self.fetch_error.is_none(),
            targets: self.entries,
            invalid: self.target_errors.len(),
        };
        if is_owner || is_unserved {
            self.handle.meters().lists().insert(name, listed);
        } else {
            self.handle.meters().lists().remove(&name);
        }
        is_owner || is_unserved
    }

    /// Logs the new errors, so that old ones cannot hide them.
    fn log_target_errors(&mut self, errors: Vec<String>) {
        let errors = BTreeSet::from_iter(errors);
        for why in errors
            .difference(&self.target_errors)
            .take(LOGGED_ERRORS_MAX)
        {
            let list = &*self.discovery.name;
            let count = errors.len();
            tracing::warn!(
                event = "discovered_target_invalid",
                list,
                count,
                why,
                "skipping an invalid discovered target"
            );
        }
        self.target_errors = errors;
    }

    /// Logs a fetch error once, and its recovery.
    fn log_fetch_error(&mut self, error: Option<String>) {
        let list = &*self.discovery.name;
        if error == self.fetch_error {
            return;
        }
        match &error {
            Some(why) => tracing::warn!(
                event = "discovery_failed",
                list,
                why,
                "target list can't be read; keeping its previous targets"
            ),
            None => tracing::info!(
                event = "discovery_recovered",
                list,
                "target list is readable again"
            ),
        }
        self.fetch_error = error;
    }
}

/// Deletes the targets of lists that were removed from the config.
async fn sweep(handle: Arc<NodeHandle>, lists: Vec<Arc<str>>) {
    loop {
        tokio::time::sleep(SWEEP_AFTER).await;
        let is_known = |name: &str| lists.iter().any(|list| **list == *name);
        write::sweep(&handle, |name| !is_known(name) && is_owner(&handle, name)).await;
        tokio::time::sleep(Duration::from_mins(10)).await;
    }
}
