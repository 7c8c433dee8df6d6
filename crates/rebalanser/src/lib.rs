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
//! # What is promised
//!
//! 1. **No two work on one resource at once**, counted from the call of your function until it has returned, as long as pauses
//!    of the process and the time that stopping takes stay within [`Config::stop_budget`]; with [`Silence::Wait`] always.
//! 2. **Tokens rise in every case.** A resource that refuses tokens below the largest it has seen is safe from a process that
//!    stood still for an hour and goes on where it was. [`Work::token`] says how.
//! 3. **Every resource is used, evenly**, once the registry answers: after a crash within [`Config::ttl`] and two seconds.
//!
//! Pauses beyond the budget are a garbage collector, a suspended machine, a virtual machine on the move. No library can keep
//! the first promise through them, since the process does not know that it stood still; that is what tokens are for.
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
