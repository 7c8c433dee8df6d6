//! Rules that tests break on purpose, to see that a promise notices.

/// Rules that tests break to see that somebody notices.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Defect {
    /// Siblings of a status are never made one.
    NoCollapse,
    /// `down` is written without asking.
    VotesIgnored,
    /// Who says nothing agrees.
    SilenceAgrees,
    /// A new owner takes the counters' streak for a verdict.
    StreakInventsDown,
    /// Beats that were missed in a pause are made up for.
    BurstAfterPause,
    /// A pending verdict does not hold the watermark back.
    WatermarkIgnoresPending,
    /// A new owner starts a beat of its own.
    TakeoverWithoutPhase,
    /// A boot makes a new revision whatever the cluster has.
    BootOverrules,
    /// Whoever has seen a later write of an origin is taken to have seen all before it.
    TokenSkipsGaps,
    /// What has come counts as seen before the disk has it and readers are shown it.
    SeenBeforeShown,
    /// Whoever could not confirm an outage does not ask again.
    AsksOnce,
    /// Targets of the dead are left alone.
    KeepsTheDead,
    /// What fell between a death and its takeover is not made up for.
    MissedIsMissed,
    /// A new owner begins the status anew.
    TakeoverBeginsAnew,
    /// A watermark holds of whatever targets are believed to be the owner's.
    WatermarkOfOthers,
    /// A watermark counts once the last write of its owner is there, without those before it.
    WatermarkSkipsGaps,
    /// A watermark counts once what its owner had written is there, on disk and shown or not.
    WatermarkBeforeShown,
    /// A new owner's watermark holds of a target at once, whatever others have written of it.
    WatermarkHoldsAtOnce,
    /// Whoever has moved is spoken to where it was first.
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
    /// A sink is told before it is written down that it may hear.
    TellsBeforeWriting,
    /// An end is told only where an answer came to the beginning.
    OnlyTheHeardHearTheEnd,
    /// Every node sends to every sink.
    EverybodySends,
    /// Who can't reach a sink goes on trying alone.
    NobodyStepsIn,
    /// What is answered late changes nothing.
    LateAnswersAreForgotten,
    /// A message that keeps failing is never split.
    FailedBatchesStayWhole,
    /// A message to a keyed sink combines several groups.
    GroupsShareAMessage,
    /// A sink's failure records are never deleted.
    FailureNeverClears,
    /// Any dependency that is down suppresses, whether or not the sink is notified of it.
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
    /// One zone makes a target down, whatever `down_if` says.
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
    /// The other zones write statuses for a target whose zones have no live node.
    MaskIsStored,
    /// A target that every node has yielded has no owner until a yield expires.
    EveryNodeYields,
    /// A new node chooses a config without waiting until its first sync is on disk and applied.
    ChoosesBeforeSync,
}

impl Defect {
    /// Whether this is what was put in. Never in the product: only tests build with the feature `defects`.
    pub(crate) fn is_in(self, planted: Option<Self>) -> bool {
        cfg!(any(test, feature = "defects")) && planted == Some(self)
    }

    /// What was put in, for who looks at several; nothing in the product.
    pub(crate) fn of(planted: Option<Self>) -> Option<Self> {
        planted.filter(|_| cfg!(any(test, feature = "defects")))
    }
}

/// Whether this build can break a rule on purpose.
#[doc(hidden)]
pub const HAS_DEFECTS: bool = cfg!(feature = "defects");
