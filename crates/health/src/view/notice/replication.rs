//! Writes changes of notices to the replicated store, and applies stored updates to the [`Ledger`].

use std::sync::Arc;

use super::{Change, Ledger, Update};
use crate::cluster::commits::Reply;
use crate::context::Context;
use crate::node::input::Answer;

/// The first wire protocol version in which nodes delete expired notices.
const WIRE_MIN: u8 = 4;

impl Ledger {
    pub(crate) fn write(&mut self, cx: &mut Context<'_>, change: Change) -> Reply {
        let writes = match self.apply(cx.now, cx.wall(), change) {
            Ok(writes) => writes.into_iter(),
            Err(refusal) => return Reply::Now(refusal),
        };
        let versions =
            Vec::from_iter(writes.map(|(key, value)| cx.cluster.write(cx.now, key, value)));
        Reply::WhenDurable(versions[0], Answer::Accepted)
    }

    pub(crate) fn update_stored(
        &mut self,
        cx: &Context<'_>,
        id: &Arc<str>,
        update: u64,
        key: &[u8],
    ) {
        let bytes = cx.cluster.store.get(key);
        let value = bytes.and_then(|bytes| Update::decode(update, bytes).ok());
        self.set(cx.now, id, update, value);
    }

    pub(crate) fn delete_expired(&mut self, cx: &mut Context<'_>) {
        if !self.is_empty() && cx.cluster.is_first_since(WIRE_MIN) {
            for (key, value) in self.expire(cx.now, cx.wall()) {
                cx.cluster.write(cx.now, key, value);
            }
        }
    }
}
