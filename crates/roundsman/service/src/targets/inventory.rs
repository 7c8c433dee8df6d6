//! What the list of targets needs to know about all of them, besides their counts.
//!
//! Finding it takes a pass over the rows. Requests therefore share the result, for a time that grows
//! with the number of targets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use agent::handle::NodeHandle;
use agent::handle::latency::recent;
use agent::handle::recent::Mark;
use base::{Duration, Time};
use health::{CheckResult, Placement, Row, State, View};

use super::alerts::is_flapping;

/// How long an inventory is reused, per target: 20 s at 100,000 targets.
const MAX_AGE_PER_TARGET: Duration = Duration::from_micros(200);
/// Up to this number of targets, every request makes its own inventory.
const ALWAYS_CURRENT: usize = 500;
/// The most targets whose kinds and labels are suggested. Decoding a million would take half a second.
const SAMPLE_MAX: usize = 10_000;
/// The most targets that are marked as failing. In a larger outage, the first page is soon full anyway.
const FAILING_MAX: usize = 1_000;
const LABEL_KEYS_MAX: usize = 20;
const LABEL_VALUES_MAX: usize = 25;

/// The result of one pass over all targets.
#[derive(Debug)]
pub struct Inventory {
    /// The names of the targets that have a warning.
    pub warned: BTreeSet<Box<str>>,
    /// The names of the targets that are still up although their last check failed.
    pub failing: BTreeSet<Box<str>>,
    /// The kinds and labels in use, as search terms.
    pub terms: Arc<[String]>,
    placement: Placement,
    at: Time,
}

/// Addresses without secrets, by slot.
pub type Addresses = Arc<[Box<str>]>;

#[derive(Debug, Default)]
pub struct InventoryCache {
    last: Arc<tokio::sync::Mutex<Option<Arc<Inventory>>>>,
    addresses: Mutex<Option<(Placement, Addresses)>>,
}

impl InventoryCache {
    /// A recent inventory. The more targets there are, the older it may be.
    pub async fn get(&self, handle: &Arc<NodeHandle>) -> Arc<Inventory> {
        let mut last = Arc::clone(&self.last).lock_owned().await;
        let view = handle.view_owned();
        let max_age = MAX_AGE_PER_TARGET * view.len().saturating_sub(ALWAYS_CURRENT) as u32;
        let is_recent =
            |inventory: &&Arc<Inventory>| handle.clock().now().since(inventory.at) < max_age;
        if let Some(inventory) = last.as_ref().filter(is_recent) {
            return Arc::clone(inventory);
        }
        let handle = Arc::clone(handle);
        // The task holds the lock, so that an abandoned request does not lead to a second pass.
        let task = tokio::task::spawn_blocking(move || {
            let inventory = Arc::new(Inventory::of(&handle, &view, last.as_deref()));
            Arc::clone(last.insert(inventory))
        });
        task.await.expect("an inventory does not panic")
    }

    /// Decodes all rows once after each change of the definitions, so that searches need not.
    pub fn addresses(&self, view: &View) -> Addresses {
        let mut cached = (self.addresses.lock()).unwrap_or_else(PoisonError::into_inner);
        if let Some((_, all)) = cached.as_ref().filter(|it| it.0.is_same(view.placement())) {
            return Arc::clone(all);
        }
        let mut all = Vec::new();
        for row in view.all_rows() {
            all.resize(row.slot.index(), Box::default());
            all.push(probes::safe_address(&row.definition().probe).into());
        }
        Arc::clone(&cached.insert((view.placement().clone(), all.into())).1)
    }
}

impl Inventory {
    fn of(handle: &NodeHandle, view: &View, last: Option<&Self>) -> Self {
        // The pass reads neither names nor definitions, which are elsewhere in memory.
        let flapping = view.all_rows().filter(|row| is_flapping(handle, row));
        let names = handle.warned_targets();
        let warned = names.iter().filter_map(|name| view.get(name));
        let warned = warned.chain(flapping).filter(|row| row.zone().is_none());

        let is_failing = |row: &&Row| match handle.statistics().last(row.slot) {
            Some(last) => matches!(last.result, CheckResult::Failed(_)),
            // The results that other nodes have reported are kept by name, so they cost more.
            None => {
                view.len() <= SAMPLE_MAX && recent(handle, row).marks().ends_with(&[Mark::Failed])
            }
        };
        let up = view.all_rows().filter(|row| row.state() == State::Up);
        let failing = up.filter(is_failing).filter(|row| row.zone().is_none());

        let unchanged = last.filter(|last| last.placement.is_same(view.placement()));
        Self {
            warned: warned.map(|row| row.name().into()).collect(),
            failing: failing
                .take(FAILING_MAX)
                .map(|row| row.name().into())
                .collect(),
            terms: unchanged.map_or_else(|| terms(view), |last| Arc::clone(&last.terms)),
            placement: view.placement().clone(),
            at: handle.clock().now(),
        }
    }
}

fn terms(view: &View) -> Arc<[String]> {
    let mut tags = BTreeSet::new();
    let mut labels = BTreeMap::<_, BTreeSet<_>>::new();
    for row in view.all_rows().step_by(view.len().div_ceil(SAMPLE_MAX) | 1) {
        tags.insert(row.probe_tag());
        for (key, value) in row.labels() {
            if labels.len() < LABEL_KEYS_MAX {
                labels.entry(key).or_default();
            }
            if let Some(values) = labels.get_mut(key).filter(|it| it.len() < LABEL_VALUES_MAX) {
                values.insert(value);
            }
        }
    }
    let kinds = BTreeSet::from_iter(tags.into_iter().map(probes::kind_of));
    let kinds = kinds.into_iter().map(|kind| term("kind:", kind));
    let labels = labels.iter().flat_map(|(key, values)| {
        let start = format!("{key}=");
        values.iter().map(move |value| term(&start, value))
    });
    labels.chain(kinds).collect()
}

/// A search term, with quotes around `value` if it needs them.
pub fn term(start: &str, value: &str) -> String {
    if value.is_empty() || value.contains(char::is_whitespace) {
        format!("{start}\"{value}\"")
    } else {
        format!("{start}{value}")
    }
}
