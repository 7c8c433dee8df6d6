//! A registry: keys with values, in one order that everybody agrees on.
//!
//! A [`Registry`] takes one kind of write, "if these keys stand as I last saw them, change those", tells
//! whoever watches what was written, and says plainly when it does not know whether a write happened.
//! [`State::apply`] is all of its meaning; [`Memory`] keeps a state in this process, the other backends
//! behave alike on etcd, on ZooKeeper and on an ordered log of their own.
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
//! It knows nothing of groups, members or resources.

#[cfg(feature = "conformance")]
pub mod conformance;
mod error;
#[cfg(feature = "etcd")]
mod etcd;
#[cfg(any(feature = "etcd", feature = "log", feature = "zookeeper"))]
mod feed;
mod history;
mod identity;
#[cfg(feature = "log")]
pub mod log;
mod memory;
#[cfg(any(feature = "etcd", feature = "log", feature = "zookeeper"))]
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
pub use memory::Memory;
pub use op::{Change, Compare, Entry, Event, Key, Op, Reply, Revision, Value};
pub use state::State;
pub use tls::Tls;
#[cfg(feature = "log")]
pub use url::open_log;
pub use url::{UrlError, open, open_with, without_login};
pub use watch::{Notice, Source as WatchSource, Watch};
#[cfg(feature = "zookeeper")]
pub use zookeeper::ZooKeeper;

/// What a request to a registry ends in.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// An ordered set of keys that several processes share; all backends behave alike.
///
/// Every request ends within a time that the backend bounds. Dropping its future leaves the outcome
/// unknown, as [`Error::Unknown`] does.
pub trait Registry: Send + Sync + 'static {
    /// Carries out `op`. Reads are as strict as writes: they show every write that was answered before.
    fn submit(&self, op: Op) -> Answer<'_, Reply>;

    /// Tells every event whose key begins with `prefix` and whose revision is above `after`.
    ///
    /// Take `after` from a read of the same prefix, and nothing is missed. A lost connection is
    /// mended, and telling goes on where it stopped.
    fn watch(&self, prefix: Key, after: Revision) -> Watch;

    /// How long it may answer nothing while it replaces a failed server, with its usual settings.
    fn failover(&self) -> Duration {
        Duration::ZERO
    }

    /// Which registry this is: another one than before if it was wiped meanwhile.
    ///
    /// It is a random value in a key of its own, written by whoever asks first. A registry that was restored from a
    /// backup has a new identity on etcd only; elsewhere its revisions have gone back.
    fn identity(&self) -> Answer<'_, Identity> {
        Box::pin(identity::stored(self))
    }

    /// Problems that an operator should fix before they stop work, such as an etcd that is never compacted.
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

    fn identity(&self) -> Answer<'_, Identity> {
        (**self).identity()
    }

    fn warnings(&self) -> Answer<'_, Vec<String>> {
        (**self).warnings()
    }
}
