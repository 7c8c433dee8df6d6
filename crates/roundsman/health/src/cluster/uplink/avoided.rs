//! The sinks that fail the [tests of the network](crate::cluster::uplink), and so get no requests from this node.
//!
//! A request to an unreachable sink could hang until the uplink returns, and then deliver outdated alerts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::Server;
use model::alerting::Sink;

/// The servers to which notifications must not be sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Avoided {
    /// Servers that cannot be reached now, with their errors.
    pub(crate) unreachable: BTreeMap<Server, Arc<str>>,
    /// Servers behind a link that loses most packets. They get no alerts about the gaps that it causes.
    pub(crate) lossy: BTreeSet<Server>,
}

impl Avoided {
    /// Why a sink cannot be reached, if none of its servers can.
    pub(crate) fn error(&self, sink: &Sink) -> Option<Arc<str>> {
        let errors = sink.servers.iter().map(|it| self.unreachable.get(it));
        errors.collect::<Option<Vec<_>>>()?.pop().cloned()
    }

    pub(crate) fn is_lossy(&self, sink: &Sink) -> bool {
        sink.servers.iter().any(|it| self.lossy.contains(it))
    }
}
