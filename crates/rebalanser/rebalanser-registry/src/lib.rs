//! A linearizable key-value store with conditional writes and resumable watches.
//!
//! A [`Registry`] has one kind of write: apply these changes if these keys are unchanged. Watches
//! deliver every change in order, and errors distinguish a rejected request from one with an
//! unknown outcome. [`State::apply`] defines the semantics. [`Memory`] implements them within one
//! process, and the other backends implement them on PostgreSQL, etcd, ZooKeeper and an embedded
//! Raft log.
//!
//! ```
//! use registry::{Change, Compare, Memory, Op, Registry, Reply};
//!
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), registry::Error> {
//! let registry = Memory::new();
//! let take = Op::Write {
//!     compares: vec![Compare::Absent("locks/printer".into())],
//!     changes: vec![Change::Put("locks/printer".into(), b"alice"[..].into())],
//! };
//! assert!(matches!(registry.submit(take.clone()).await?, Reply::Written(_)));
//! assert!(matches!(registry.submit(take).await?, Reply::Refused { .. }));
//! # Ok(()) }
//! ```
//!
//! To add a backend, implement [`Registry`] and [`WatchSource`], and test it with the module `conformance`, which
//! the feature of that name enables.
//!
//! This crate does not depend on rebalanser's groups, members or resources.

#![warn(missing_docs)]

#[cfg(feature = "conformance")]
pub mod conformance;
mod error;
#[cfg(feature = "etcd")]
mod etcd;
#[cfg(any(
    feature = "etcd",
    feature = "log",
    feature = "postgres",
    feature = "zookeeper"
))]
mod feed;
mod history;
mod identity;
#[cfg(feature = "log")]
pub mod log;
mod lookup;
mod memory;
#[cfg(any(
    feature = "etcd",
    feature = "log",
    feature = "postgres",
    feature = "zookeeper"
))]
#[expect(
    clippy::allow_attributes,
    reason = "which items are unused depends on the features"
)]
#[allow(dead_code, reason = "each backend uses a part")]
mod net;
mod op;
#[cfg(any(feature = "etcd", feature = "log", feature = "zookeeper"))]
#[expect(
    clippy::allow_attributes,
    reason = "which items are unused depends on the features"
)]
#[allow(dead_code, reason = "each backend uses a part")]
mod pinning;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
mod pool;
#[cfg(feature = "postgres")]
mod postgres;
mod replica;
mod state;
mod tls;
mod url;
mod watch;
#[cfg(feature = "zookeeper")]
mod zookeeper;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

pub use error::{Error, Refusal};
#[cfg(feature = "etcd")]
pub use etcd::Etcd;
pub use history::History;
pub use identity::Identity;
pub use lookup::lookup_host;
pub use memory::Memory;
pub use op::{Change, Compare, Entry, Event, Key, Op, Reply, Revision, Value};
pub use state::State;
pub use tls::Tls;
#[cfg(feature = "log")]
pub use url::open_log;
pub use url::{UrlError, open, open_with, password_variable, without_login};
pub use watch::{Notice, Source as WatchSource, Watch};
#[cfg(feature = "zookeeper")]
pub use zookeeper::ZooKeeper;

/// The future returned by a registry request.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// A key-value store with totally ordered writes, shared by several processes. All backends have
/// the same semantics.
///
/// Every request completes within a timeout that the backend sets. If its future is dropped, the
/// outcome is unknown, as with [`Error::Unknown`].
pub trait Registry: Send + Sync + 'static {
    /// Executes `op`. Reads are linearizable: they reflect every write that was acknowledged before
    /// them.
    fn submit(&self, op: Op) -> Answer<'_, Reply>;

    /// Watches the keys that start with `prefix`, for events after the revision `after`.
    ///
    /// To miss no event, take `after` from a read of the same prefix. After a lost connection, the
    /// watch reconnects and resumes where it stopped.
    fn watch(&self, prefix: Key, after: Revision) -> Watch;

    /// Returns how long the registry may be unavailable during a leader election, with default
    /// server settings.
    fn failover(&self) -> Duration {
        Duration::ZERO
    }

    /// Declares that the caller relies on each of its acknowledged writes for up to `ttl`, as on a lease.
    ///
    /// A backend that can lose acknowledged writes in a failover refuses all reads and writes afterwards,
    /// until the longest of these leases has expired. Other backends do nothing. A wrapper must forward this call.
    fn register_lease(&self, ttl: Duration) {
        let _ = ttl;
    }

    /// Like [`register_lease`](Self::register_lease), for the keys that start with `prefix`, so that other
    /// groups need not wait for this lease. By default, it applies to all keys.
    fn register_lease_on(&self, prefix: &str, ttl: Duration) {
        let _ = prefix;
        self.register_lease(ttl);
    }

    /// Returns the registry's identity, which changes when the registry is wiped.
    ///
    /// The identity is a random value in a dedicated key, created on first use. After a restore
    /// from a backup, only etcd has a new identity; other backends keep theirs, and their revisions
    /// decrease.
    fn identity(&self) -> Answer<'_, Identity> {
        Box::pin(identity::stored(self))
    }

    /// Returns problems that an operator should fix before they stop work, such as an etcd that is
    /// never compacted.
    ///
    /// Each is one sentence that names the remedy. Members call this about once a minute.
    fn warnings(&self) -> Answer<'_, Vec<String>> {
        Box::pin(async { Ok(Vec::new()) })
    }
}

impl<R: Registry + ?Sized> Registry for Arc<R> {
    fn submit(&self, op: Op) -> Answer<'_, Reply> {
        (**self).submit(op)
    }

    fn watch(&self, prefix: Key, after: Revision) -> Watch {
        (**self).watch(prefix, after)
    }

    fn failover(&self) -> Duration {
        (**self).failover()
    }

    fn register_lease(&self, ttl: Duration) {
        (**self).register_lease(ttl);
    }

    fn register_lease_on(&self, prefix: &str, ttl: Duration) {
        (**self).register_lease_on(prefix, ttl);
    }

    fn identity(&self) -> Answer<'_, Identity> {
        (**self).identity()
    }

    fn warnings(&self) -> Answer<'_, Vec<String>> {
        (**self).warnings()
    }
}
