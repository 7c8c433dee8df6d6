//! Limits how often views are published, and how often their [`ClusterView`] is rebuilt, because
//! building either for every change would cost too much.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, NodeId, Time, Version};

use crate::cluster::{AcceptedWatermark, Basis, ClusterView, MemberView};
use crate::config::ConfigSync;
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::Rows;
use crate::view::Staging;

/// The minimum time between two rebuilds of the [`ClusterView`], unless an API response is waiting.
const REBUILD_EVERY: Duration = Duration::from_millis(200);
/// The minimum time between two views is this duration times the number of targets, because publishing a view
/// takes longer with more targets.
const VIEW_PER_ROW: Duration = Duration::from_nanos(200);

#[derive(Debug)]
pub(crate) struct Snapshot {
    view_every: Duration,
    /// The earliest time at which the next view is published.
    view_at: Time,
    needs_rebuild: bool,
    /// Whether `members` and `watermarks` must be built again from scratch.
    are_members_old: bool,
    /// The earliest time at which the [`ClusterView`] is rebuilt again.
    rebuild_at: Time,
    members: Arc<[MemberView]>,
    /// The newest watermark for each (index of the owner's name, interval, basis), with the ID of
    /// the node that sent it.
    watermarks: BTreeMap<(u16, Duration, Basis), (NodeId, AcceptedWatermark)>,
    /// `Store::growths` at the last `rebuild_if_due`. It rises whenever more writes are on disk.
    growths: u64,
    /// The cached result of `visible_writes`.
    cached_writes: Arc<store::Vector>,
    /// The value of `Store::growths` at the time that `cached_writes` was built.
    growths_when_cached: u64,
}

/// The wrong result of `visible_writes`, if a test has injected a bug into it.
fn vector_of_injected_bug(store: &store::Store, defect: Option<Defect>) -> Option<store::Vector> {
    match defect? {
        Defect::SeenBeforeShown => Some(store.vector()),
        Defect::TokenSkipsGaps => {
            let mut vector = store.claimed();
            for (_, seen) in &mut vector.seen {
                *seen = store::Seen::up_to(seen.last());
            }
            Some(vector)
        }
        _ => None,
    }
}

impl Snapshot {
    pub(crate) fn new(view_every: Duration) -> Self {
        Self {
            view_every,
            view_at: Time::ZERO,
            needs_rebuild: true,
            are_members_old: true,
            rebuild_at: Time::ZERO,
            members: Arc::default(),
            watermarks: BTreeMap::new(),
            growths: 0,
            cached_writes: Arc::default(),
            growths_when_cached: u64::MAX,
        }
    }

    pub(crate) fn view_deadline(&self, staging: &Staging) -> Option<Time> {
        staging.is_ready().then_some(self.view_at)
    }

    /// The timer is ignored while an API response is waiting.
    pub(crate) fn is_view_due(&self, now: Time, staging: &Staging) -> bool {
        staging.is_ready() && (now >= self.view_at || staging.is_awaited())
    }

    /// Sets the earliest time of the next view. Call this when a view is published.
    pub(crate) fn restart_view_timer(&mut self, now: Time, rows: &Rows) {
        let rows = u32::try_from(rows.capacity()).unwrap_or(u32::MAX);
        self.view_at = now + self.view_every.max(VIEW_PER_ROW * rows);
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.needs_rebuild.then_some(self.rebuild_at)
    }

    /// Returns which of the store's writes the next view includes: those that are on disk.
    fn visible_writes(
        &mut self,
        store: &store::Store,
        defect: Option<Defect>,
    ) -> Arc<store::Vector> {
        if let Some(wrong_vector) = vector_of_injected_bug(store, defect) {
            return Arc::new(wrong_vector);
        }

        if self.growths_when_cached != store.growths() {
            self.growths_when_cached = store.growths();
            self.cached_writes = Arc::new(store.claimed());
        }
        Arc::clone(&self.cached_writes)
    }

    fn refresh_members_and_watermarks(&mut self, cx: &mut Context<'_>, config: &ConfigSync) {
        let cluster = &*cx.cluster;
        let freshness = &mut *cx.freshness;

        let mut updates = Vec::new();
        let have_members_changed = std::mem::take(&mut self.are_members_old);
        if have_members_changed {
            self.members = cluster
                .member_views(|id| config.is_file_in_effect(id))
                .into();
            self.watermarks.clear();
            let all = freshness.watermarks.held();
            updates.extend(all.map(|(key, watermark)| (*key, watermark.clone())));
        }
        let new_since_last_call = freshness.watermarks.fresh();
        updates.extend(new_since_last_call.map(|(key, watermark)| (key, watermark.clone())));

        for ((owner, interval, basis), update) in updates {
            // A view identifies an owner by the index of its name, and not by its node ID.
            let name = cluster.members().name_of(owner);
            let name_index = freshness.assignments.index_of_name(&name);
            let watermark = AcceptedWatermark {
                at: update.at,
                epoch: update.epoch,
                except: update.except,
            };
            self.cache_watermark(name_index, interval, basis, owner, watermark);
        }
    }

    /// A node that returns with a new ID has watermarks from two IDs under one name, and the later
    /// watermark wins. The watermarks of a single ID arrive in order, so their times are not
    /// compared.
    fn cache_watermark(
        &mut self,
        name_index: u16,
        interval: Duration,
        basis: Basis,
        owner: NodeId,
        watermark: AcceptedWatermark,
    ) {
        let key = (name_index, interval, basis);
        let previous = self.watermarks.get(&key);
        let is_outdated = previous.is_some_and(|(cached_owner, cached)| {
            *cached_owner != owner && cached.at > watermark.at
        });
        if !is_outdated {
            self.watermarks.insert(key, (owner, watermark));
        }
    }

    pub(crate) const fn invalidate(&mut self) {
        self.needs_rebuild = true;
    }

    /// Requests a new member list, because the members or their target counts have changed.
    pub(crate) const fn invalidate_members(&mut self) {
        self.are_members_old = true;
    }

    /// Builds a new [`ClusterView`], if one is due. `own` is the version of this node's own latest event.
    pub(crate) fn rebuild_if_due(
        &mut self,
        cx: &mut Context<'_>,
        config: &ConfigSync,
        own: Version,
    ) -> Option<Arc<ClusterView>> {
        let now = cx.now;

        // Rebuild whenever more of the store's writes have reached the disk. A client may be
        // waiting for a view that includes its write, even if the write has changed nothing.
        let growths = cx.cluster.store.growths();
        if growths != self.growths {
            self.growths = growths;
            self.needs_rebuild = true;
        }

        // Rebuilds are rate-limited, unless an API response waits for the open batch of changes.
        let is_due = self.needs_rebuild && (now >= self.rebuild_at || cx.staging.open.is_awaited());
        if !is_due {
            return None;
        }
        self.needs_rebuild = false;
        self.rebuild_at = now + REBUILD_EVERY;

        self.refresh_members_and_watermarks(cx, config);
        let watermarks = self
            .watermarks
            .iter()
            .map(|(key, (_owner, watermark))| (*key, watermark.clone()))
            .collect();
        let cluster_view = ClusterView {
            me: Arc::clone(&cx.members().name),
            is_alone: cx.is_alone,
            members: Arc::clone(&self.members),
            is_ready: cx.members().is_ready(),
            accusations: cx.members().accusations.iter().cloned().collect(),
            own_addresses: cx.cluster.search.own_addresses.clone(),
            names: Arc::clone(cx.freshness.assignments.names()),
            watermarks,
            spacing: cx.freshness.spacing(cx.cluster),
            seen: self.visible_writes(&cx.cluster.store, Defect::of(cx.defect)),
            version: cx.cluster.store.version().unwrap_or_default(),
            own,
        };
        Some(Arc::new(cluster_view))
    }
}
