//! The interface between the simulation and the state machine that it drives.

use std::fmt::Debug;
use std::net::SocketAddr;

use base::{Time, Way};

use crate::{Fault, Host, Write};

/// A pure state machine that runs on a simulated host.
pub trait Node {
    /// A request from the test to the node.
    type Call: Clone + Debug;
    /// A report from the node to the code that checks invariants.
    type Observation: Debug;
    /// Handles a message from another host.
    fn received(&mut self, now: Time, from: SocketAddr, way: Way, bytes: Vec<u8>);
    fn call(&mut self, now: Time, call: Self::Call);
    /// Reports that every transaction up to this one is on disk. Never called unless the node
    /// writes.
    fn persisted(&mut self, _now: Time, _transaction: u64) {}
    /// Reports that the host's address has changed.
    fn moved(&mut self, _now: Time, _to: SocketAddr) {}
    /// Reports that the deadline has been reached.
    fn tick(&mut self, now: Time);
    /// Returns when [`Self::tick`] is due.
    fn deadline(&self) -> Option<Time>;
    fn poll(&mut self) -> Option<Effect<Self::Observation>>;
}

/// An action that a node requests from the simulation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect<O> {
    Send(SocketAddr, Way, Vec<u8>),
    /// Write the transaction with this number.
    Persist(u64, Vec<Write>),
    /// Report something to the code that checks invariants.
    Report(O),
}

/// The environment of a starting process.
#[derive(Clone, Debug)]
pub struct Boot {
    pub host: Host,
    /// The number of earlier lives of this host's process, that is, how many times it was started before.
    pub life: u64,
    /// The host's monotonic clock, which starts at boot.
    pub now: Time,
    /// The host's wall clock in milliseconds. Hosts differ by up to a minute.
    pub wall_ms: u64,
    /// How far the wall clock is ahead of the true time, in milliseconds.
    pub skew_ms: u64,
    /// How much faster the host's clock runs than the true time, in parts per million.
    pub drift: i64,
    pub address: SocketAddr,
    /// A random seed that differs for each boot.
    pub seed: u64,
    pub disk: Vec<(Vec<u8>, Vec<u8>)>,
}

/// The event that caused a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Happened<C> {
    Booted,
    Crashed,
    /// A message of this length arrived.
    Received(SocketAddr, Way, usize),
    /// The node's deadline was reached.
    Ticked,
    /// The node received a request from the test.
    Called(C),
    /// The disk wrote up to this transaction.
    Persisted(u64),
    /// The host got another address.
    Moved,
    /// A fault occurred that has no variant of its own here.
    Faulted(Fault),
}

#[derive(Clone, Debug)]
pub struct Step<N: Node> {
    pub at: Time,
    /// The affected host, or `None` if the step concerns several.
    pub host: Option<Host>,
    /// The event that caused the step.
    pub what: Happened<N::Call>,
    /// The node's reports during this step.
    pub observed: Vec<N::Observation>,
}
