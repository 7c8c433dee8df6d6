//! Every bug that can be planted. The `explore` example shares this list.

use health::Defect as Node;
use sim::{Defect, EdgeDefect as Edge};

const NODE: [Node; 50] = [
    Node::NoCollapse,
    Node::VotesIgnored,
    Node::SilenceAgrees,
    Node::StreakInventsDown,
    Node::BurstAfterPause,
    Node::WatermarkIgnoresPending,
    Node::TakeoverWithoutPhase,
    Node::BootOverrules,
    Node::TokenSkipsGaps,
    Node::SeenBeforeShown,
    Node::AsksOnce,
    Node::KeepsTheDead,
    Node::MissedIsMissed,
    Node::TakeoverBeginsAnew,
    Node::WatermarkOfOthers,
    Node::WatermarkSkipsGaps,
    Node::WatermarkBeforeShown,
    Node::WatermarkHoldsAtOnce,
    Node::FormerAddress,
    Node::RestartResetsDeadline,
    Node::StampsAreTrusted,
    Node::MissIsForgotten,
    Node::SuccessHidesFailure,
    Node::DowntimeBlamesJobs,
    Node::OwnerForgetsWarnings,
    Node::WarningsNeverEnd,
    Node::TellsBeforeWriting,
    Node::OnlyTheHeardHearTheEnd,
    Node::EverybodySends,
    Node::NobodyStepsIn,
    Node::LateAnswersAreForgotten,
    Node::FailedBatchesStayWhole,
    Node::GroupsShareAMessage,
    Node::FailureNeverClears,
    Node::UnnotifiedCauseSuppresses,
    Node::CyclesSuppress,
    Node::WallClockDeletesSilences,
    Node::OtherZonesCheck,
    Node::OtherZonesVote,
    Node::QuorumIgnoresZones,
    Node::UncheckedKeepsState,
    Node::StaleZonesCount,
    Node::DownIfIgnored,
    Node::PartialIsSilent,
    Node::LostZoneIsSilent,
    Node::FirstZoneDecides,
    Node::OfflineSiteDecides,
    Node::MaskIsStored,
    Node::EveryNodeYields,
    Node::ChoosesBeforeSync,
];

const EDGE: [Edge; 21] = [
    Edge::DropLate,
    Edge::DropUplink,
    Edge::ConfirmEarly,
    Edge::LosePersist,
    Edge::Burst,
    Edge::ForgetCounters,
    Edge::ForgetTargets,
    Edge::InventFailure,
    Edge::SlowView,
    Edge::RepeatSeq,
    Edge::SkipEvent,
    Edge::LeakRoom,
    Edge::SkipSlot,
    Edge::NoRedial,
    Edge::NoRelay,
    Edge::NoPadding,
    Edge::NoRecovery,
    Edge::AlwaysProbe,
    Edge::DoubleFrames,
    Edge::NoRejection,
    Edge::LogTwice,
];

/// Every defect with its name.
pub(crate) fn all() -> impl Iterator<Item = (String, Defect)> {
    let node = NODE.map(|it| (format!("{it:?}"), Defect::Node(it)));
    let edge = EDGE.map(|it| (format!("{it:?}"), Defect::Edge(it)));
    node.into_iter().chain(edge)
}
