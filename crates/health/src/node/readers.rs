//! Builds the [`Fleet`] snapshot for the view, a few times a second while the cluster changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, NodeId, Time};

use super::{Defect, Node};
use crate::cluster::Cluster;
use crate::config_sync::ConfigSync;
use crate::fleet::{AcceptedWatermark, Basis, Fleet, Seat};

/// The least time between two snapshots, unless an answer waits for one.
const EVERY: Duration = Duration::from_millis(200);

/// Cached parts of the snapshot.
#[derive(Debug)]
pub(super) struct Readers {
    /// Something has changed since it was last shown.
    pub(super) is_old: bool,
    /// The members or their target counts have changed.
    pub(super) are_seats_old: bool,
    /// The earliest time for the next snapshot.
    due: Time,
    seats: Arc<[Seat]>,
    watermarks: BTreeMap<(u16, Duration, Basis), (NodeId, AcceptedWatermark)>,
    /// The store's change counter when it was last polled.
    growths: u64,
    /// The cached version vector, with the change counter that it was built at.
    shown: (u64, Arc<store::Vector>),
}

impl Default for Readers {
    fn default() -> Self {
        Self {
            is_old: true,
            are_seats_old: true,
            due: Time::ZERO,
            seats: Arc::default(),
            watermarks: BTreeMap::new(),
            growths: 0,
            shown: (u64::MAX, Arc::default()),
        }
    }
}

impl Readers {
    pub(super) fn deadline(&self) -> Option<Time> {
        self.is_old.then_some(self.due)
    }

    /// The writes that the next view reflects. Those not yet on disk are excluded.
    fn seen(&mut self, store: &store::Store, defect: Option<Defect>) -> Arc<store::Vector> {
        let vector = match defect {
            Some(Defect::SeenBeforeShown) => store.vector(),
            Some(Defect::TokenSkipsGaps) => {
                let mut vector = store.claimed();
                for (_, seen) in &mut vector.seen {
                    *seen = store::Seen::up_to(seen.last());
                }
                vector
            }
            _ if self.shown.0 == store.growths() => return Arc::clone(&self.shown.1),
            _ => store.claimed(),
        };
        self.shown = (store.growths(), Arc::new(vector));
        Arc::clone(&self.shown.1)
    }

    /// Takes in the watermarks accepted since the last call.
    fn take_watermarks(&mut self, cluster: &mut Cluster, config: &ConfigSync) {
        let mut news = Vec::new();
        if std::mem::take(&mut self.are_seats_old) {
            self.seats = cluster
                .seats(&Vec::from_iter(config.section_manifests()))
                .into();
            self.watermarks.clear();
            let held = cluster.watermarks.held();
            news.extend(held.map(|(place, held)| (*place, held.clone())));
        }
        let fresh = cluster.watermarks.fresh();
        news.extend(fresh.map(|(place, held)| (place, held.clone())));
        for ((owner, interval, basis), held) in news {
            let name = cluster.name_of(owner);
            let place = cluster.assignments.place(&name);
            let watermark = AcceptedWatermark {
                at: held.at,
                epoch: held.epoch,
                except: held.except,
            };
            // Two node ids may share a name; the newer watermark wins. Those of one id are already
            // in order, although jitter can make an update within a round look older.
            let known = self.watermarks.get(&(place, interval, basis));
            if known.is_none_or(|(id, known)| *id == owner || known.at <= watermark.at) {
                self.watermarks
                    .insert((place, interval, basis), (owner, watermark));
            }
        }
    }
}

impl Node {
    /// Puts the cluster as it is now into the next view, if it has changed.
    pub(super) fn show_the_cluster(&mut self) {
        let (now, readers) = (self.now, &mut self.readers);
        // A superseded write changes no row, but a reader may be waiting for its version.
        let growths = self.cluster.store.growths();
        readers.is_old |= std::mem::replace(&mut readers.growths, growths) != growths;
        if !readers.is_old || now < readers.due && !self.staging.open.is_awaited() {
            return;
        }
        (readers.is_old, readers.due) = (false, now + EVERY);
        readers.take_watermarks(&mut self.cluster, &self.config_sync);
        let accepted = readers.watermarks.iter();
        let fleet = Fleet {
            me: Arc::clone(&self.cluster.name),
            is_alone: self.config.cluster.is_alone,
            members: Arc::clone(&readers.seats),
            is_ready: self.cluster.is_ready(),
            accusations: self.cluster.accusations.iter().cloned().collect(),
            own_addresses: self.cluster.own_addresses.clone(),
            names: Arc::clone(self.cluster.assignments.names()),
            watermarks: accepted.map(|(of, (_, p))| (*of, p.clone())).collect(),
            spacing: self.cluster.spacing(),
            seen: readers.seen(&self.cluster.store, Defect::of(self.config.defect)),
            version: self.cluster.store.version().unwrap_or_default(),
            own: self.version,
        };
        self.staging.open.fleet = Some(Arc::new(fleet));
    }
}
