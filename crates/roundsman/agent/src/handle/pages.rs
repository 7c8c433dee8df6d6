//! The status pages that this node serves, and the names and hosts that are reserved for pages.

use std::sync::Arc;

use arc_swap::ArcSwap;
use config::status_page::StatusPage;

use super::{Loaded, NodeHandle};

/// The latest version of the cluster's status pages.
#[derive(Debug, Default)]
pub(super) struct StatusPages {
    default: ArcSwap<StatusPage>,
    named: ArcSwap<Vec<Arc<StatusPage>>>,
    reserved: ArcSwap<Vec<Arc<StatusPage>>>,
}

impl NodeHandle {
    /// Returns the default page, followed by the named ones.
    pub fn pages(&self) -> Vec<Arc<StatusPage>> {
        let default = self.status_page_owned();
        let named = self.named_pages();
        [default].into_iter().chain(named.iter().cloned()).collect()
    }

    /// Returns the default page, which is the cluster's `status_page` section.
    pub fn status_page(&self) -> Loaded<StatusPage> {
        self.status_pages.default.load()
    }

    /// Like [`Self::status_page`], for a value that is kept.
    pub fn status_page_owned(&self) -> Arc<StatusPage> {
        self.status_pages.default.load_full()
    }

    pub fn publish_status_page(&self, default: Arc<StatusPage>) {
        self.status_pages.default.store(default);
    }

    /// Returns the cluster's `status_pages`. Of two with the same address, the first is served.
    pub fn named_pages(&self) -> Loaded<Vec<Arc<StatusPage>>> {
        self.status_pages.named.load()
    }

    pub fn publish_named_pages(&self, named: Arc<Vec<Arc<StatusPage>>>) {
        self.status_pages.named.store(named);
    }

    /// Returns a stand-in for every known version of a page with a name or a host, so that none of
    /// their hosts leads to the web UI.
    pub fn reserved_pages(&self) -> Loaded<Vec<Arc<StatusPage>>> {
        self.status_pages.reserved.load()
    }

    /// Replaces the stand-ins.
    pub fn publish_reserved_pages(&self, reserved: Arc<Vec<Arc<StatusPage>>>) {
        self.status_pages.reserved.store(reserved);
    }
}
