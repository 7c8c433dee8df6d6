//! Bugs that tests inject to prove that an invariant checker detects them.

/// A bug that can be injected into a node.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Defect {
    /// Concurrent writes of a status are never merged.
    NoCollapse,
    /// `down` is written without requesting votes.
    VotesIgnored,
    /// A missing vote counts as a confirmation.
    SilenceAgrees,
    /// A new owner treats an inherited streak as a verdict.
    StreakInventsDown,
    /// Checks that were missed during a stall are all made afterwards.
    BurstAfterPause,
    /// A pending verdict does not hold the watermark back.
    WatermarkIgnoresPending,
    /// A new owner starts its own schedule instead of continuing the previous one.
    TakeoverWithoutPhase,
    /// Every boot writes a new revision, whichever one the cluster has.
    BootOverrules,
    /// A write counts as seen once a later write of its origin has arrived.
    TokenSkipsGaps,
    /// A write counts as seen before it is on disk and in the view.
    SeenBeforeShown,
    /// An owner that could not confirm an outage does not request votes again.
    RequestsVotesOnce,
    /// The targets of dead nodes are not taken over.
    KeepsDeadOwners,
    /// Checks that were due between a death and the takeover are not made up for.
    NoCatchUp,
    /// A new owner resets the status.
    TakeoverResetsState,
    /// A watermark covers all targets that the receiver assigns to its owner, whatever the
    /// checksum.
    WatermarkOfOthers,
    /// A watermark counts once its owner's last write has arrived, even if earlier ones are
    /// missing.
    WatermarkSkipsGaps,
    /// A watermark counts once its owner's writes have arrived, before they are on disk and shown.
    WatermarkBeforeShown,
    /// A new owner's watermark covers a target at once, whatever status other nodes have written.
    WatermarkHoldsAtOnce,
    /// Packets for a node that has moved go to its first address.
    FormerAddress,
    /// The age of a heartbeat counts from when a process first reads it.
    RestartResetsDeadline,
    /// The age of a heartbeat is computed from the receiver's wall clock.
    StampsAreTrusted,
    /// A missed deadline is recomputed from the current definition and clock.
    MissIsForgotten,
    /// A successful run overwrites a failed one that has not been shown.
    SuccessHidesFailure,
    /// A heartbeat that could not be received counts as missed.
    DowntimeBlamesJobs,
    /// A new owner ignores the stored warnings.
    OwnerForgetsWarnings,
    /// The last warning of a target is never deleted.
    WarningsNeverEnd,
    /// A message is sent before its delivery record is written.
    NotifiesBeforeWriting,
    /// A recovery is sent only if the sink has acknowledged the alert.
    RecoveryNeedsDelivery,
    /// Every node sends to every sink.
    AllNodesSend,
    /// No other node takes over when the sender cannot reach a sink.
    NoSenderTakesOver,
    /// A response that arrives after the timeout is ignored.
    LateResponsesIgnored,
    /// A message that keeps failing is never split.
    FailedBatchesStayWhole,
    /// A message to a keyed sink combines several groups.
    GroupsShareAMessage,
    /// A sink's failure records are never deleted.
    FailureNeverClears,
    /// Any dependency that is down suppresses alerts, whether or not the sink is notified of it.
    UnnotifiedCauseSuppresses,
    /// The members of a dependency cycle suppress each other.
    CyclesSuppress,
    /// Silences are deleted by one node's wall clock.
    WallClockDeletesSilences,
    /// Any node owns a restricted target.
    OtherZonesCheck,
    /// Nodes of other zones vote on a restricted target.
    OtherZonesVote,
    /// A restricted target needs a quorum of the whole cluster.
    QuorumIgnoresZones,
    /// A target without a live eligible node keeps its last state.
    UncheckedKeepsState,
    /// A zone without fresh data counts with its last state.
    StaleZonesCount,
    /// One zone makes a target down, regardless of `down_if`.
    DownIfIgnored,
    /// A failure below `down_if` raises no warning.
    PartialIsSilent,
    /// The loss of a zone raises no alert of its own.
    LostZoneIsSilent,
    /// An overall outage is written before the other zones have reported.
    FirstZoneDecides,
    /// A timeout counts although nothing proves that the uplink works.
    TimeoutNeedsNoWitness,
    /// A target that no node can check raises no alert.
    GapsAreSilent,
    /// An incident begins and ends without a result that confirms it.
    IncidentsNeedNoEvidence,
    /// The record of an alert stays although the sink has certainly not received it.
    UnsentAlertsRecover,
    /// The other zones store the `unknown` status of a target whose zones have no live node.
    MaskIsStored,
    /// A target that every node has yielded has no owner until a yield expires.
    EveryNodeYields,
    /// A new node chooses a config without waiting until its first sync is on disk and applied.
    ChoosesBeforeSync,
}

impl Defect {
    /// Whether this defect is the injected one. Always false in the product, because only tests
    /// enable the feature `defects`.
    pub(crate) fn is_in(self, injected: Option<Self>) -> bool {
        cfg!(any(test, feature = "defects")) && injected == Some(self)
    }

    /// The injected defect, for matching against several; always `None` in the product.
    pub(crate) fn of(injected: Option<Self>) -> Option<Self> {
        injected.filter(|_| cfg!(any(test, feature = "defects")))
    }
}

/// Whether this build supports injected defects.
#[doc(hidden)]
pub const HAS_DEFECTS: bool = cfg!(feature = "defects");
