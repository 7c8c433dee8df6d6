//! Distributes queues, shards or jobs evenly among a group of processes, with one owner per
//! resource and as few moves as possible.
//!
//! ```
//! use rebalanser::{Ending, Group, Work};
//! use tokio::signal::unix::{SignalKind, signal};
//!
//! async fn consume(work: Work) -> std::io::Result<()> {
//!     println!("consuming {} with token {}", work.resource(), work.token());
//!     work.stopped().await;
//!     Ok(())
//! }
//!
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut terminate = signal(SignalKind::terminate())?;
//! let group = Group::in_memory("orders");
//! group.add(["queue-1", "queue-2", "queue-3"]).await?;
//! let member = group.try_join(consume)?;
//!
//! let ending = tokio::select! {
//!     ending = member.ended() => ending,
//!     _ = terminate.recv() => member.leave().await,
//! #   _ = member.joined() => member.leave().await,
//! };
//! if ending != Ending::Left {
//!     return Err(ending.to_string().into());
//! }
//! # Ok(()) }
//! ```
//!
//! Use [`Group::in_memory`] for tests and experiments. To share resources between processes, pass a
//! [`registry::Registry`] to [`Group::new`]. Your function is called once for each resource that is
//! assigned to this member, and runs until it is asked to stop. To prepare for resources in advance
//! or handle each step yourself, use [`Events`] instead.
//!
//! # Registries
//!
//! | Feature | URL for [`registry::open`] | Notes |
//! |---|---|---|
//! | `postgres` | `postgres://USER@HOST,…/DATABASE` | Requires no extension; work pauses during a failover |
//! | `log` | `log://HOST:7440,…` | Served by `rebalanser serve`, or embedded with `registry::log::Member` |
//! | `etcd` | `etcd://HOST:2379,…` | Requires `protoc` at build time |
//! | `zookeeper` | `zookeeper://HOST:2181,…` | Requires ZooKeeper 3.6 or later |
//!
//! No feature is enabled by default.
//!
//! ```no_run
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let registry = rebalanser::registry::open("postgres://app@db/app")?;
//! let queues = rebalanser::ResourceList::new(["q1", "q2", "q3"])?;
//! let group = rebalanser::Group::new(registry, "orders").with_resources(queues);
//! # async fn consume(_: rebalanser::Work) -> std::io::Result<()> { Ok(()) }
//! let member = group.try_join(consume)?;
//! # Ok(()) }
//! ```
//!
//! # Guarantees
//!
//! 1. **No two members work on one resource at once**, from the call of your function until it
//!    returns, as long as process pauses and the time to stop stay within [`Config::stop_budget`].
//!    With [`Silence::Wait`] this always holds.
//! 2. **Fencing tokens always increase.** A resource that rejects tokens below the largest it has
//!    seen is safe from a process that resumes after a pause of any length. See [`Work::token`].
//! 3. **Every resource is served, and the load is even**, once the registry responds. After a crash
//!    this takes [`Config::ttl`], 1.5 s and about ten round trips to the registry, plus two per 60
//!    resources. Work that keeps failing or hanging on one member moves to another ([`Group::try_join`],
//!    [`Group::with_progress_deadline`]).
//!
//! A garbage collector, a suspend or the migration of a virtual machine can pause a process beyond
//! the stop budget. No library can keep the first guarantee then, because the process cannot detect
//! the pause in time; tokens cover that case.
//!
//! [`Member::statistics`] provides data for health checks and metrics.
//!
//! # When not to use it
//!
//! - If work may safely be done twice, a queue with redelivery is simpler.
//! - For thousands of ownership changes per second, use a partitioned log.
//! - If the registry is unreachable for longer than the TTL, all work stops.

#![warn(missing_docs)]

mod backup;
mod catalog;
mod clock;
mod conditional;
mod driver;
mod events;
mod group;
mod lease;
mod logging;
mod operator;
pub mod protocol;
mod statistics;
mod work;

pub use backup::{Backup, InvalidBackup, Restored};
pub use catalog::{Deletion, GroupSummary, groups};
pub use events::{Event, Events};
pub use group::{Group, Member};
pub use operator::Forgotten;
pub use protocol::{Config, ConfigError, Ending, ResourceList, Silence, Strategy};
pub use registry;
pub use statistics::{Monitor, Statistics};
pub use work::{Preparation, Work};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
