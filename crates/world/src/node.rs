//! The contract between the world and the pure core that it drives.

use std::fmt::Debug;
use std::net::SocketAddr;

use base::{Time, Way};

use crate::{Fault, Host, Write};

/// A pure core as the world drives it.
pub trait Node {
    /// What the world's users may ask of it.
    type Call: Clone + Debug;
    /// What it reports to the code that checks promises.
    type Observation: Debug;
    /// Bytes came from another host.
    fn received(&mut self, now: Time, from: SocketAddr, way: Way, bytes: Vec<u8>);
    /// Somebody asks something of it.
    fn call(&mut self, now: Time, call: Self::Call);
    /// Every transaction up to this one is on disk. A node that writes nothing never hears it.
    fn persisted(&mut self, _now: Time, _transaction: u64) {}
    /// The host has another address from now on.
    fn moved(&mut self, _now: Time, _to: SocketAddr) {}
    /// The deadline has come.
    fn tick(&mut self, now: Time);
    /// When [`Self::tick`] is due.
    fn deadline(&self) -> Option<Time>;
    /// What is to be done next.
    fn poll(&mut self) -> Option<Effect<Self::Observation>>;
}

/// What a node wants done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect<O> {
    /// Send bytes.
    Send(SocketAddr, Way, Vec<u8>),
    /// Write the transaction with this number.
    Persist(u64, Vec<Write>),
    /// Report something to the code that checks promises.
    Report(O),
}

/// What a process is started with.
#[derive(Clone, Debug)]
pub struct Boot {
    /// Where.
    pub host: Host,
    /// How often it has been started before.
    pub life: u64,
    /// Its clock: just above zero.
    pub now: Time,
    /// What its wall clock says, in milliseconds; off by up to a minute from host to host.
    pub wall_ms: u64,
    /// How much of that its wall clock is ahead of the true time, in milliseconds.
    pub skew_ms: u64,
    /// How much faster its clock runs than the true time, in millionths.
    pub drift: i64,
    /// Where it can be reached.
    pub address: SocketAddr,
    /// Differs from boot to boot.
    pub seed: u64,
    /// What its disk holds.
    pub disk: Vec<(Vec<u8>, Vec<u8>)>,
}

/// What a step was.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Happened<C> {
    /// The process started.
    Booted,
    /// The process died.
    Crashed,
    /// Bytes came, so many.
    Received(SocketAddr, Way, usize),
    /// The deadline came.
    Ticked,
    /// Somebody asked something.
    Called(C),
    /// The disk wrote up to this transaction.
    Persisted(u64),
    /// The host got another address.
    Moved,
    /// Something else went wrong, or ended.
    Faulted(Fault),
}

/// One step of the world.
#[derive(Clone, Debug)]
pub struct Step<N: Node> {
    /// When, on the world's own clock.
    pub at: Time,
    /// Where; `None` for what concerns many.
    pub host: Option<Host>,
    /// What.
    pub what: Happened<N::Call>,
    /// What the node reported in this step.
    pub observed: Vec<N::Observation>,
}
