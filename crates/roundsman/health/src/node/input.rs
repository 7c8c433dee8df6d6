//! The inputs and outputs of a node: two closed enums of plain, comparable data.
//!
//! A recorded list of `(Time, Input)` is enough to replay a node. Views, events and responses that depend on
//! a disk write are emitted only after [`Input::Persisted`] has confirmed that write.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use base::{Duration, Slot, Version, Wall, Way};
use model::outcome::Probed;
use model::section::Section;
use model::{
    Check, CheckResult, Connection, Definition, Dial, Event, File, Outcome, Source, Subnet,
};

use crate::alerts::{self, AlertStatus, Fault, Message, Plan, Silence, Warning};
use crate::cluster::{Answer, Batch, LogEvent, Record, Request, Write};
use crate::config::{ApiItem, ItemId};
use crate::explain::{Missing, OwnerStats, RecentResults, StatsQuery};
use crate::heartbeats::Signal;
use crate::incidents::journal::RecordId;
use crate::targets::{Pause, Selector};
use crate::view::{Diff, View};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The records on the disk at boot; empty on a new disk. Sent once, before any other input. `WallClock`
    /// and `Load` must follow at once, even if there is no config file.
    Restored(Vec<Record>),
    /// The machine's wall clock. Sent at boot and then every second.
    WallClock(Wall),
    Load(File),
    /// The IDs of the config items, such as sinks, that this node cannot use for lack of a secret or file.
    Unusable(BTreeSet<u64>),
    Put(Request, Arc<Definition>),
    /// Delete a target that was created through the API.
    Delete(Request, Arc<str>),
    /// Store a config item that was created through the API, such as a sink; `None` deletes it.
    Item(Request, ItemId, Option<Arc<ApiItem>>),
    Pause(Request, Vec<Selector>, Box<Pause>),
    Resume(Request, Vec<Selector>),
    Probed(Probed),
    /// A decrypted packet from another node. For a stream, the address is the peer's cluster
    /// address, not the connection's source port.
    Received(SocketAddr, Way, Vec<u8>),
    /// The current addresses of the join list (the configured peers), after name resolution.
    Join(Vec<SocketAddr>),
    /// The configured peers' addresses after a new name resolution. `None` if a name did not resolve, or if
    /// none of the addresses is this node's own.
    Listed(Option<Vec<SocketAddr>>),
    /// This node's advertised address has changed.
    Moved(SocketAddr),
    /// Hand all targets over to other nodes, and keep checking them until those nodes have taken over.
    /// This first waits up to 5 s until the peers know the results of this node's deliveries.
    Drain(Request),
    /// Start no further notification, because the process is stopping. [`Input::Leave`] and [`Input::Stop`]
    /// imply this.
    StopAlerts,
    /// Drain, then leave the cluster; [`Output::Left`] follows within this time.
    Leave(Duration),
    /// An operator removes a dead member permanently.
    Forget(Request, Arc<str>),
    /// Request a target's statistics from its owner. [`Output::StatsResponse`] follows within half a second.
    StatsRequest(Request, Arc<str>),
    /// The response to [`Output::RecentResultsWanted`]. The driver must send it at once.
    RecentResults(StatsQuery, Box<RecentResults>),
    /// Send a message of the uptime history protocol to the node with this name.
    Post(Arc<str>, Vec<u8>),
    ChangeNotice(Request, crate::view::notice::Change),
    /// The alerting config; sent after the first load, and when it changes.
    Alerting(Arc<Plan>),
    /// The result of delivering the [`Output::Alert`] with this number.
    Alerted(u64, alerts::Answer),
    /// The servers that the setting `node.uplink` lists for uplink tests, as `HOST:PORT`.
    Uplink(Vec<Arc<str>>),
    /// This machine's addresses and subnets. The first that contains an address decides its path.
    Subnets(Vec<Subnet>),
    /// The result of an [`Output::Connect`], with the address that was used.
    Connected(Box<Dial>, (Option<IpAddr>, Connection)),
    /// Add silences, or replace those with the same IDs. An end time in the past ends a silence.
    Silence(Request, Vec<Silence>),
    /// The job of a `push` target sent a heartbeat, a start or a log message.
    Heartbeat(Request, Arc<str>, Box<Signal>),
    /// The API has refused connections, so heartbeats of `push` targets may have been lost.
    RequestsRefused,
    /// The current state of a fault of this node: a description without secrets, or `None` if the fault is
    /// known to be absent.
    Fault(Fault, Option<Arc<str>>),
    /// Delete the incidents that ended before this time from the journal. The first node does that in batches.
    /// A restart drops the request, and repeating it is harmless.
    Expire(Wall),
    /// This batch of writes and all earlier batches are on disk.
    Persisted(Batch),
    /// The time returned by `Node::deadline` has come.
    Tick,
    /// The process is about to end: start no more checks, and flush pending writes.
    Stop,
}

impl Input {
    /// Shortens the text whose length a target, a sink or the system decides. Whatever a node stores or
    /// sends is built from its inputs, so no such text can make an entry too large for the store.
    pub(crate) fn bound_text(&mut self) {
        let texts = match self {
            Self::Probed(probed) => [
                probed.detail.as_mut(),
                probed.excerpt.as_mut(),
                probed.asset_name.as_mut(),
            ],
            Self::Alerted(_, answer) => [answer.error_mut(), None, None],
            Self::Fault(_, description) => [description.as_mut(), None, None],
            _ => return,
        };
        texts.into_iter().flatten().for_each(model::text::bound);
    }

    /// Whether an operator or a client waits for a response.
    pub(crate) const fn is_request(&self) -> bool {
        matches!(
            self,
            Self::Load(..)
                | Self::Put(..)
                | Self::Delete(..)
                | Self::Item(..)
                | Self::Pause(..)
                | Self::Resume(..)
                | Self::Drain(..)
                | Self::Forget(..)
                | Self::StatsRequest(..)
                | Self::ChangeNotice(..)
                | Self::Silence(..)
                | Self::Heartbeat(..)
        )
    }
}

/// An action that the node's driver must take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Start this probe now.
    Probe(Check),
    /// The stored events, oldest first, and the version after which the list is complete. Emitted once, in
    /// response to [`Input::Restored`].
    RestoredEvents(Version, Vec<Event>),
    /// How the slot's latest probe outcome was counted: as passed, failed or inconclusive.
    Judged(Slot, CheckResult),
    /// Prepare the probe of this slot's target.
    Define(Slot, Arc<Definition>, Source),
    Undefine(Slot),
    /// Commit these writes, and then send [`Input::Persisted`].
    Persist {
        batch: Batch,
        writes: Vec<Write>,
    },
    /// The response to an API request. Any change that the request made is on disk.
    Answer(Request, Answer),
    /// Supply the recent outcomes of this slot's target with [`Input::RecentResults`].
    RecentResultsWanted(StatsQuery, Slot),
    /// The owner's statistics of a target, or why they are unavailable.
    StatsResponse(Request, Result<Box<OwnerStats>, Missing>),
    /// A message of the uptime history protocol arrived from the node with this name.
    Posted(Arc<str>, Vec<u8>),
    /// A config file has taken effect, with these changes. Emitted once per [`Input::Load`], in order.
    Loaded(Box<Diff>),
    /// Read the config file again, and load it.
    ReadFile,
    /// A cluster-wide config section has changed; `None` if it was removed.
    Section(Arc<str>, Option<Arc<Section>>),
    /// The current value of a config item that was created through the API; `None` if it was deleted.
    Item(ItemId, Option<Arc<ApiItem>>),
    /// A record of the journal, as a buffer and its offset in it; `None` if the record was deleted.
    /// Pass it to `Journal::set`.
    Journal(RecordId, Option<(Arc<[u8]>, usize)>),
    /// A target changed its state, and the change is on disk.
    Event(Event),
    /// A target that is checked from each zone changed its state in one zone. This belongs in the uptime
    /// history, but not in the event log.
    ZoneEvent(Event),
    /// The combined result of a target that is checked from each zone. Treat it like a check result.
    Overall(Slot, CheckResult),
    View(Arc<View>),
    /// Send this packet to another node. Failure to open a stream is not an error.
    Send(SocketAddr, Way, Vec<u8>),
    Log(Box<LogEvent>),
    /// Notify a sink, and return the result with [`Input::Alerted`].
    Alert(Box<Message>),
    /// Open and close a connection, and always return [`Input::Connected`].
    Connect(Box<Dial>),
    /// The name of each network path of this node, and whether it is lost.
    Paths(Vec<(Arc<str>, bool)>),
    /// The node has checked a `push` target itself. Record the outcome like that of a probe, and
    /// return it at once with [`Input::Probed`].
    Heartbeat(Check, Box<Outcome>),
    /// A target's current warnings, whichever node found them; empty if there are none.
    Warned(Arc<str>, Arc<[Warning]>),
    /// The silences, maintenance windows and delivery status of the sinks.
    AlertStatus(Arc<AlertStatus>),
    /// The cluster refuses this node, because another live node has the same name. This process must end.
    Refused {
        /// The name that both nodes use.
        name: Arc<str>,
        /// The address of the other node.
        at: SocketAddr,
    },
    /// The node has left the cluster, and the process may exit.
    Left,
}
