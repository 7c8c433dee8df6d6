//! What a node takes in and gives out: two closed enums of plain, comparable data.
//!
//! A recorded list of `(Time, Input)` is the replay. Outputs that must follow a disk write are
//! emitted only once [`Input::Persisted`] has said that the write is down: views, events and
//! answers never run ahead of the disk.

mod disk;

pub use disk::{Key, Record, Write};

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use base::{Duration, NodeId, Slot, Ticket, Time, Version, Wall, Way};

use crate::account::{Account, Findings, Missing};
use crate::alerts::{self, AlertStatus, Fault, Message, Plan, Silence, Warning};
use crate::cluster::Notice;
use crate::definition::Definition;
use crate::definition::Source;
use crate::file::File;
use crate::heartbeat::Heartbeat;
pub use crate::outcome::Probed;
use crate::outcome::{Finding, Outcome};
use crate::pause::{Pause, Selector};
use crate::section::{Changes, Section};
pub use crate::status::Event;
use crate::uplink::Connection;
use crate::view::View;

/// What happens to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// What the disk held at boot; given once, before anything else. Empty on a new disk.
    /// The wall clock and the load of the config file follow at once, even if there is no file.
    Restored(Vec<Record>),
    /// What the machine's wall clock says now. Given at boot and then every second.
    WallClock(Wall),
    /// The config file was read.
    Load(File),
    /// The ids of all section items that this node cannot use, for lack of a secret or a file.
    Unusable(BTreeSet<u64>),
    /// Define a target through the API.
    Put(Request, Arc<Definition>),
    /// Take a target made through the API away.
    Delete(Request, Arc<str>),
    /// Pause the selected targets.
    Pause(Request, Vec<Selector>, Box<Pause>),
    /// End the pauses of the selected targets.
    Resume(Request, Vec<Selector>),
    /// A probe came back.
    Probed(Probed),
    /// A decrypted packet from another node. For a stream, the address is the peer's cluster
    /// address, not the connection's source port.
    Received(SocketAddr, Way, Vec<u8>),
    /// All addresses that the join list resolves to now.
    Join(Vec<SocketAddr>),
    /// The same after every entry was resolved again, if the result includes this node; `None`
    /// after any other result.
    Listed(Option<Vec<SocketAddr>>),
    /// This node's advertised address has changed.
    Moved(SocketAddr),
    /// Give all targets to others, and go on checking until they have them.
    Drain(Request),
    /// Drain, then leave the cluster; [`Output::Left`] follows within this time.
    Leave(Duration),
    /// An operator takes a dead member out for good.
    Forget(Request, Arc<str>),
    /// A reader wants the owner's account of this target: [`Output::Told`] follows within half a
    /// second.
    Inquire(Request, Arc<str>),
    /// The recent outcomes requested by [`Output::Inquired`]; given at once.
    Tell(Inquiry, Box<Findings>),
    /// Send a history message to the node with this name.
    Post(Arc<str>, Vec<u8>),
    /// Post or delete an incident notice.
    Announce(Request, crate::announcement::Change),
    /// What the config says of alerts; given after the first load, and when it changes.
    Alerting(Arc<Plan>),
    /// What became of the message with this number.
    Alerted(u64, alerts::Answer),
    /// The servers of `node.uplink`, as `HOST:PORT`.
    Uplink(Vec<Arc<str>>),
    /// The result of an [`Output::Connect`].
    Connected(Arc<str>, Connection),
    /// Silence alerts; a silence with the same id is replaced, and ended if it is over.
    Silence(Request, Box<Silence>),
    /// A `push` target sent a heartbeat.
    Heartbeat(Request, Arc<str>, Box<Heartbeat>),
    /// The API has refused connections, which may have carried heartbeats.
    RequestsRefused,
    /// The current condition of a part of this node: what is wrong, without secrets, or `None` if
    /// the part is known to work.
    Fault(Fault, Option<Arc<str>>),
    /// This batch, and with it all earlier ones, is on disk.
    Persisted(Batch),
    /// The deadline has come.
    Tick,
    /// The process is about to end: start nothing more, and write what still waits.
    Stop,
}

/// What a node wants done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Start this probe now.
    Probe(Check),
    /// What the disk still knows of the past, oldest first; complete after this version. Given
    /// once, in answer to [`Input::Restored`].
    Past(Version, Vec<Event>),
    /// How the outcome that was just given was counted.
    Judged(Slot, Finding),
    /// From now on this slot means this target.
    Define(Slot, Arc<Definition>, Source),
    /// This slot means nothing any more.
    Undefine(Slot),
    /// Write this down at once, then say [`Input::Persisted`].
    Persist {
        /// Counts the batches.
        batch: Batch,
        /// In this order.
        writes: Vec<Write>,
    },
    /// A request through the API is done, and on disk where it changed anything.
    Answer(Request, Answer),
    /// Supply the recent outcomes of this slot's target with [`Input::Tell`].
    Inquired(Inquiry, Slot),
    /// What the owner of a target knows of it, or why that can't be said.
    Told(Request, Result<Box<Account>, Missing>),
    /// A history message arrived from the node with this name.
    Posted(Arc<str>, Vec<u8>),
    /// A load is in effect, and what it changed. Each [`Input::Load`] gets one, in order.
    Loaded(Box<Diff>),
    /// Read the config file once more: what it says is to take effect.
    ReadFile,
    /// A cluster-wide section has changed; `None` if the cluster has it no longer.
    Section(Arc<str>, Option<Arc<Section>>),
    /// A target changed its state, and the disk knows.
    Event(Event),
    /// A per-zone check changed its state. It belongs in the history, but not in the event log.
    ZoneEvent(Event),
    /// This node has evaluated the overall state of a target with `each`, in place of a check.
    Overall(Slot, Finding),
    /// What readers see from now on.
    View(Arc<View>),
    /// Send this to another node. A stream that can't be opened is no error.
    Send(SocketAddr, Way, Vec<u8>),
    /// Log this.
    Notice(Box<Notice>),
    /// Tell a sink this, and say what became of it: [`Input::Alerted`].
    Alert(Box<Message>),
    /// Test the connection to this `HOST:PORT`, and always return [`Input::Connected`].
    Connect(Arc<str>),
    /// The node has checked a `push` target itself. Record the outcome like that of a probe, and
    /// return it at once with [`Input::Probed`].
    Heartbeat(Check, Box<Outcome>),
    /// A target's current warnings, whichever node found them; empty if there are none.
    Warned(Arc<str>, Arc<[Warning]>),
    /// What holds alerts back, and how it stands with each sink.
    AlertStatus(Arc<AlertStatus>),
    /// Another live node has this node's name; this process must end.
    Refused {
        /// The name.
        name: Arc<str>,
        /// Where the other one is.
        at: SocketAddr,
    },
    /// The leave is complete and the process may exit.
    Left,
}

/// Names a request through the API until it is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Request(pub u64);

/// A question about a target: who wants to know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Inquiry {
    pub(crate) slot: Slot,
    pub(crate) asker: Asker,
}

/// Who wants to know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Asker {
    /// A reader of this node.
    Here(Request),
    /// Another node, by a number of its own.
    There(NodeId, u64),
}

/// What became of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The target is new.
    Created(Version),
    /// The target was there, and is now as asked.
    Replaced(Version),
    /// The target is gone.
    Deleted(Version),
    /// There is no target of this name.
    NotFound,
    /// The target comes from the config file, which wins: the API can neither change it nor take it away.
    FromFile,
    /// A limit on targets or announcements is reached.
    Full,
    /// It will be done.
    Accepted,
    /// The node is alone: there is nobody to give anything to, and nobody to forget.
    NoCluster,
}

/// A probe to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Check {
    /// Which target.
    pub slot: Slot,
    /// Comes back with the outcome.
    pub ticket: Ticket,
    /// When it was due; what passed since then is lag.
    pub due: Time,
}

/// Counts batches of writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Batch(pub u64);

/// What a reload changed; names in the order of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diff {
    /// New targets.
    pub added: Vec<Arc<str>>,
    /// Targets with another definition.
    pub changed: Vec<Arc<str>>,
    /// Targets that are gone.
    pub removed: Vec<Arc<str>>,
    /// How many stayed as they were, with their counters.
    pub unchanged: usize,
    /// Changes of the other sections, which the agent derives from [`Output::Section`].
    pub sections: BTreeMap<Arc<str>, Changes>,
}
