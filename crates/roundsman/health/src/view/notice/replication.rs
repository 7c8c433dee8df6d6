//! Writes changes of notices to the replicated store, and applies stored updates to the [`Notices`].

use std::sync::Arc;

use super::{Change, Notices, Update};
use crate::cluster::{Answer, Cluster, Reply};
use base::{Time, Wall};
use store::Store;

impl Notices {
    pub(crate) fn write(
        &mut self,
        cluster: &mut Cluster,
        (now, wall): (Time, Wall),
        change: Change,
    ) -> Reply {
        let writes = match self.apply(now, wall, change) {
            Ok(writes) => writes.into_iter(),
            Err(refusal) => return Reply::Now(refusal),
        };
        let versions = Vec::from_iter(writes.map(|(key, value)| cluster.write(now, key, value)));
        Reply::WhenDurable(versions[0], Answer::Accepted)
    }

    pub(crate) fn update_stored(
        &mut self,
        store: &Store,
        now: Time,
        id: &Arc<str>,
        update: u64,
        key: &[u8],
    ) {
        let bytes = store.get(key);
        let value = bytes.and_then(|bytes| Update::decode(update, bytes).ok());
        self.set(now, id, update, value);
    }

    pub(crate) fn delete_expired(&mut self, cluster: &mut Cluster, (now, wall): (Time, Wall)) {
        if !self.is_empty() && cluster.is_first() {
            for (key, value) in self.expire(now, wall) {
                cluster.write(now, key, value);
            }
        }
    }
}
