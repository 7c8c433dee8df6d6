//! The actions that a scenario's steps can perform.

use serde::{Deserialize, Serialize};

/// What a step does. Names in backticks, such as `by` and `delay`, are fields of [`super::Step`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// A site has no power: its nodes, targets, jobs and sinks all stop.
    Blackout,
    /// A site has no uplink, and so reaches no outside node, target, sink or name server.
    Offline,
    /// A site's uplink loses `permille` of all packets.
    Congest,
    /// A site reaches no outside target that has `ipv6=true`.
    NoIpv6,
    /// A site reaches no outside target that has `vpn=true`.
    NoVpn,
    /// A site's proxy, which serves the outside targets that have `proxy=true`, refuses connections.
    NoProxy,
    /// A site's name server does not respond.
    NoDns,
    /// A site's router lets through only what the step's `access` allows.
    Filter,
    /// A site's router loses its NAT table, so connections die silently.
    Flush,

    /// A node is killed, and restarts at the end of the step. A step that begins at 0 s makes the node join
    /// late.
    #[default]
    Kill,
    /// Like [`Self::Kill`], but the node restarts with an empty disk.
    Wipe,
    /// Like [`Self::Kill`], but the node restarts from its last [`Self::Backup`].
    Restore,
    /// A node gets SIGTERM, and restarts after it has exited and the step has ended.
    Stop,
    /// A node's process is suspended.
    Stall,
    /// A node waits up to 80 ms for the CPU after every input.
    Starve,
    /// A node's commits take `delay` longer.
    SlowDisk,
    /// A node's disk accepts no writes.
    FullDisk,
    /// Half of a node's probes fail because no file descriptor is available.
    NoDescriptors,
    /// A node's API is overloaded, and refuses connections.
    Overload,
    /// A node's wall clock is `delay` ahead.
    Ahead,
    /// A node's wall clock is `delay` behind.
    Behind,
    /// No traffic passes between the nodes in `on` and all other nodes. Targets and sinks are not affected.
    Partition,
    /// No traffic passes from the nodes in `on` to the nodes in `by`. The other direction works.
    Cut,
    /// `permille` of the packets from the nodes in `on` to the nodes in `by` are lost.
    Lose,
    /// `permille` of the packets from the nodes in `on` to the nodes in `by` arrive up to `delay` later.
    Delay,
    /// `permille` of the datagrams from the nodes in `on` to the nodes in `by` arrive twice.
    Duplicate,

    /// A node that starts during the step has no `cluster` section.
    Standalone,
    /// A node gets a new address at its next start. If `by` names a stopped node, the two swap addresses.
    Move,
    /// A node gets a new name at its next start.
    Rename,
    /// A backup of a node's disk is saved, for a later `Restore`.
    Backup,
    /// A node's config file is replaced by one that defines the step's `targets`, in the version `edition`.
    Deploy,
    /// Like [`Self::Deploy`], followed by `roundsman reload`.
    Reload,
    /// `roundsman drain` is run for a node.
    Drain,
    /// `roundsman forget` is run for the nodes in `on`, through the API of the nodes in `by`.
    Forget,
    /// Every second, the nodes in `on` send each other a short datagram, a long one and a stream message.
    Ping,
    /// A node cannot read a discovery list.
    BadList,
    /// A node cannot read a secret file.
    LostSecret,
    BadReload,

    /// A target refuses connections from the nodes in `by`.
    Refuse,
    /// A target does not respond to the nodes in `by`. A job does not run.
    Drop,
    /// A target accepts connections from the nodes in `by`, but sends no response.
    Hang,
    /// A target responds to the nodes in `by` with status 503. A job reports failures.
    Error,
    /// A target responds slower than its warning threshold.
    Slow,
    /// A target's certificate or domain expires in ten days.
    Expiring,
    /// A domain's registry fails for the nodes in `by`. A process that has a record keeps using it.
    RegistryDown,
    /// Like [`Self::RegistryDown`], but requests for other domains come first.
    RegistryBusy,
    /// A domain's registry has renewed it, but its registrar does not respond.
    RegistrarDown,
    /// A job reports a success to a node in `by`.
    Succeed,
    /// A job reports a failure to a node in `by`.
    Fail,

    /// Targets are created or replaced through the API of a node in `by`, as discovery does. The step's
    /// `edition` field selects which version of each target's definition is written.
    Put,
    /// Targets are deleted through the API of a node in `by`.
    Delete,
    /// Targets are paused until the end of the step, through the API of a node in `by`.
    Pause,
    /// Targets are silenced until the end of the step, through the API of a node in `by`.
    Silence,
    /// The outages and gaps of targets are acknowledged through the API of a node in `by`.
    Acknowledge,

    /// A sink refuses connections from the nodes in `by`.
    SinkDown,
    /// A sink accepts connections, but reads nothing.
    SinkHang,
    /// A sink processes requests, but its responses are lost.
    LoseResponses,
    /// A sink processes requests at once, and responds after 8 s.
    RespondLate,
    /// A sink responds with status 429.
    Throttle,
    /// A sink rejects problem notifications about `targets`. If `delay` is set, the sink responds with status
    /// 500 after that time. Otherwise it responds with status 400 at once.
    RejectProblems,
    /// Like [`Self::RejectProblems`], for the recoveries of `targets`.
    RejectRecoveries,

    /// A sink with `api=true` is created or replaced through the API of a node in `by`. This version of the
    /// sink receives no alerts about `targets`.
    PutSink,
    /// A one-time maintenance window for `targets` is created or replaced through the API of a node in `by`.
    /// It opens after `delay`, and closes at the end of the step.
    PutWindow,
    /// An item that does not affect alerts, such as a token, is created or replaced through the API of a node
    /// in `by`.
    PutItem,
    /// A sink is deleted through the API of a node in `by`.
    DeleteSink,
    /// A maintenance window is deleted through the API of a node in `by`.
    DeleteWindow,
    /// An item of [`Self::PutItem`] is deleted through the API of a node in `by`.
    DeleteItem,
}

/// The kind of a config item that operators write through the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ItemKind {
    Sink,
    /// A one-time maintenance window.
    Window,
    /// An item that nodes only store, such as a token or the settings of the status page.
    Opaque,
}

/// The kind of thing that a step happens to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    Site,
    Node,
    Target,
    Sink,
    /// A config item of the API.
    Item,
}

impl Action {
    /// Returns the kind of thing that this action applies to. The comparisons rely on the order of the
    /// variants: first the actions on sites, then those on nodes, targets, sinks and items.
    #[must_use]
    pub fn subject(self) -> Subject {
        match self {
            _ if self < Self::Kill => Subject::Site,
            _ if self < Self::Refuse => Subject::Node,
            _ if self < Self::SinkDown => Subject::Target,
            _ if self < Self::PutSink => Subject::Sink,
            _ => Subject::Item,
        }
    }

    /// The kind of item that the action writes or deletes.
    #[must_use]
    pub const fn item_kind(self) -> Option<ItemKind> {
        match self {
            Self::PutSink | Self::DeleteSink => Some(ItemKind::Sink),
            Self::PutWindow | Self::DeleteWindow => Some(ItemKind::Window),
            Self::PutItem | Self::DeleteItem => Some(ItemKind::Opaque),
            _ => None,
        }
    }

    #[must_use]
    pub const fn deletes_item(self) -> bool {
        matches!(
            self,
            Self::DeleteSink | Self::DeleteWindow | Self::DeleteItem
        )
    }

    /// Whether the action is a fault of the machines or the network that the nodes run on.
    #[must_use]
    pub fn is_infrastructure_fault(self) -> bool {
        self < Self::Standalone
    }

    /// Whether the node's process is down for the duration of the step.
    #[must_use]
    pub const fn stops_process(self) -> bool {
        matches!(self, Self::Kill | Self::Wipe | Self::Restore | Self::Stop)
    }
}
