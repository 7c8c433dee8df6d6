//! The [`Defect`]s that tests can inject.

/// A deliberate bug that a test injects into a node, to prove that an invariant checker detects it.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Defect {
    /// Concurrent writes of a status are never merged.
    NoCollapse,
    /// `down` is written without requesting votes.
    VotesIgnored,
    /// A missing vote counts as a confirmation.
    SilenceAgrees,
    /// A new owner marks a target as down from the previous owner's unfinished streak of failures.
    StreakInventsDown,
    /// Checks that were missed during a stall all run in a burst afterwards.
    BurstAfterPause,
    /// A pending verdict does not hold the watermark back.
    WatermarkIgnoresPending,
    /// A new owner starts its own check schedule instead of keeping the phase of the previous owner's checks.
    TakeoverWithoutPhase,
    /// Every boot publishes the node's config as a new revision, whatever revision the cluster has.
    BootOverrules,
    /// A write that is still missing counts as applied once a later write by the same process has arrived.
    TokenSkipsGaps,
    /// A write counts as applied before it is on disk and in the view.
    SeenBeforeShown,
    /// An owner that could not confirm an outage does not request votes again.
    RequestsVotesOnce,
    /// The targets of dead nodes are not taken over.
    KeepsDeadOwners,
    /// Checks that were due between an owner's death and the takeover are skipped.
    NoCatchUp,
    /// A new owner resets the status.
    TakeoverResetsState,
    /// A watermark is accepted even if the receiver and the owner disagree on which targets the owner has.
    WatermarkOfOthers,
    /// A watermark is accepted once its owner's last write has arrived, even if earlier writes are missing.
    WatermarkSkipsGaps,
    /// A watermark is accepted once its owner's writes have arrived, before they are on disk and in the view.
    WatermarkBeforeShown,
    /// A new owner's watermark covers a target at once, even if another node wrote the stored status.
    WatermarkHoldsAtOnce,
    /// Packets for a node that has moved go to its first address.
    FormerAddress,
    /// The age of a heartbeat counts from when a process first reads it.
    RestartResetsDeadline,
    /// A heartbeat's age is always computed from its wall-clock timestamp, even if this node saw it arrive.
    StampsAreTrusted,
    /// A missed heartbeat is not remembered, but recomputed from the current definition and clock.
    MissIsForgotten,
    /// A job's successful run overwrites a failed run before the failure has shown in the target's status.
    SuccessHidesFailure,
    /// A heartbeat counts as missed although no node was able to receive it.
    DowntimeBlamesJobs,
    /// A new owner ignores the stored warnings.
    OwnerForgetsWarnings,
    /// The last warning of a target is never deleted.
    WarningsNeverEnd,
    /// A message is sent before its delivery record is written.
    NotifiesBeforeWriting,
    /// A recovery notification is sent only if the sink has acknowledged the alert about the outage.
    RecoveryNeedsDelivery,
    /// Every node sends to every sink.
    AllNodesSend,
    /// No other node takes over when the sender cannot reach a sink.
    NoSenderTakesOver,
    /// A sink's response that arrives after the timeout is ignored.
    LateResponsesIgnored,
    /// A notification with several alerts is never split, even if its delivery keeps failing.
    FailedBatchesStayWhole,
    /// Alerts with different incident keys are sent in one message, although the sink needs one per key.
    GroupsShareAMessage,
    /// A sink's failure records are never deleted.
    FailureNeverClears,
    /// A dependency that is down suppresses its dependents' alerts, even at sinks that get no alert about it.
    UnnotifiedCauseSuppresses,
    /// The targets in a dependency cycle suppress each other's alerts.
    CyclesSuppress,
    /// A silence is deleted as soon as a single node's wall clock says that it is old.
    WallClockDeletesSilences,
    /// A target that is restricted to some zones may be owned by a node of any zone.
    OtherZonesCheck,
    /// Nodes of any zone vote on a target that is restricted to some zones.
    OtherZonesVote,
    /// A target that is restricted to some zones needs a quorum of the whole cluster.
    QuorumIgnoresZones,
    /// A target without a live eligible node keeps its last state.
    UncheckedKeepsState,
    /// A zone without recent results still counts towards a target's overall state.
    StaleZonesCount,
    /// A target is marked as down when it is down in a single zone, regardless of its `down_if` setting.
    DownIfIgnored,
    /// A target that is down in fewer zones than `down_if` requires raises no warning.
    PartialIsSilent,
    /// No alert is sent for a zone that has lost all its nodes.
    LostZoneIsSilent,
    /// A target that is checked from each zone is marked as down before all zones have reported.
    FirstZoneDecides,
    /// A timeout counts although nothing proves that the uplink works.
    TimeoutNeedsNoWitness,
    /// A target that no node can check raises no alert.
    GapsAreSilent,
    /// An incident begins and ends without a result that confirms it.
    IncidentsNeedNoEvidence,
    /// An alert stays recorded as sent, although the sink has certainly not received it.
    UnsentAlertsRecover,
    /// When a target's zones have no live node, other nodes overwrite its status instead of masking it.
    MaskIsStored,
    /// A target that every node has yielded has no owner until a yield expires.
    EveryNodeYields,
    /// A new node chooses a config without waiting until its first sync is on disk and applied.
    ChoosesBeforeSync,
    /// An outage joins the group of a related one, whenever the two began.
    JoinsWithoutTest,
    /// An outage that has joined a group never gets a key of its own.
    SharingNeverEnds,
    /// A target is still retried when it is down.
    RetriesNeverStop,
    /// A new owner continues a streak only with the next scheduled check.
    TakeoverEndsRetries,
}

impl Defect {
    /// Always false in the product, because only tests enable the feature `defects`.
    pub(crate) fn is_in(self, injected: Option<Self>) -> bool {
        cfg!(any(test, feature = "defects")) && injected == Some(self)
    }

    /// The injected defect, for matching against several; always `None` in the product.
    pub(crate) fn of(injected: Option<Self>) -> Option<Self> {
        injected.filter(|_| cfg!(any(test, feature = "defects")))
    }
}

#[doc(hidden)]
pub const HAS_DEFECTS: bool = cfg!(feature = "defects");
