//! Several processes share queues, shards or jobs: evenly, with the fewest moves, and no resource is ever used by two at once.
//!
//! ```
//! use rebalanser::Group;
//!
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let group = Group::in_memory("orders");
//! group.add(["queue-1", "queue-2", "queue-3"]).await?;
//! let member = group.join(|work| async move {
//!     println!("consuming {} with token {}", work.resource(), work.token());
//!     work.stopped().await;
//! })?;
//! member.joined().await?;
//! member.leave().await;
//! # Ok(()) }
//! ```
//!
//! [`Group::in_memory`] is for tests and first steps; [`Group::new`] takes a [`registry::Registry`] that several processes reach.
//! The function is called for each resource that this member gets, and each call works on one resource until it is told to
//! stop. Whoever wants to prepare for resources, or to see each step, takes the [`Events`] instead.
//!
//! # Between processes
//!
//! | feature | address for [`registry::open`] | |
//! |---|---|---|
//! | `log` | `log://HOST:7440,…` | kept by `rebalanser serve`, or inside your own processes by `registry::log::Member` |
//! | `etcd` | `etcd://HOST:2379,…` | building it takes `protoc` |
//! | `zookeeper` | `zookeeper://HOST:2181,…` | 3.6 or newer |
//!
//! None is on by default.
//!
//! ```no_run
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let registry = rebalanser::registry::open("etcd://a:2379,b:2379,c:2379")?;
//! let member = rebalanser::Group::new(registry, "orders").join(|work| async move {
//!     work.stopped().await;
//! })?;
//! member.ended().await;
//! # Ok(()) }
//! ```
//!
//! # Guarantees
//!
//! 1. **No two members work on one resource at once**, from the call of your function until it returns, as long as process
//!    pauses and the time to stop stay within [`Config::stop_budget`]. With [`Silence::Wait`] this always holds.
//! 2. **Tokens always rise.** A resource that refuses tokens below the largest it has seen is safe from a process that was
//!    paused for an hour and then resumes. See [`Work::token`].
//! 3. **Every resource is served, evenly**, once the registry responds. After a crash this takes [`Config::ttl`], 1.5 s and
//!    about ten round trips to the registry, plus two per 60 resources. Work that keeps failing on one member moves to another ([`Work::mark_failed`]).
//!
//! A garbage collector, a suspend or the migration of a virtual machine can pause a process beyond the budget. No library can
//! keep the first guarantee then, because the process does not know that it was paused; tokens cover that case.
//!
//! [`Member::statistics`] provides what health checks and metrics need.
//!
//! # When not to use it
//!
//! For work that may well be done twice, a queue with redelivery is simpler. For thousands of changes of owner a second, take
//! a partitioned log. The registry must be reachable: when it is gone for longer than the time to live, work stops.

mod clock;
mod driver;
mod events;
mod group;
mod journal;
mod lease;
mod operator;
pub mod protocol;
mod statistics;
mod work;

pub use events::{Event, Events};
pub use group::{Group, Member};
pub use protocol::{Config, ConfigError, Ending, Silence, Strategy};
pub use registry;
pub use statistics::{Monitor, Statistics};
pub use work::{Preparation, Work};
