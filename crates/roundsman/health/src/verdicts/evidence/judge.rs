//! Decides how a check's result counts, from the state of its [`Path`](crate::cluster::uplink::Path).

use std::sync::Arc;

use model::{CheckResult, InconclusiveReason, Reason};

use crate::cluster::uplink::Proof;

/// Why a check says nothing about its target, whatever a test of its path would show.
#[derive(Debug)]
pub(super) struct InconclusiveCause {
    pub(super) reason: InconclusiveReason,
    pub(super) detail: Arc<str>,
}

#[derive(Debug)]
pub(super) struct Facts {
    pub(super) result: CheckResult,
    /// Whether the path works, is being tested or is lost. It is `Given` for a result that this
    /// node's network cannot have caused.
    pub(super) path: Proof,
    /// Whether the failure is too consequential to count while its path is being tested.
    pub(super) needs_proof: bool,
    pub(super) inconclusive_cause: Option<InconclusiveCause>,
    /// The user wants a failure even if this node may be to blame (`ignore_uplink`).
    pub(super) ignores_uplink: bool,
}

impl Facts {
    /// The facts about a failure that was judged [`Judgement::AwaitTest`] before.
    pub(super) const fn after_waiting(result: CheckResult, path: Proof) -> Self {
        Self {
            result,
            path,
            needs_proof: true,
            inconclusive_cause: None,
            ignores_uplink: false,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Judgement {
    /// This result stands, with the probe's detail.
    Counts(CheckResult),
    /// The check says nothing about the target. The detail replaces the probe's.
    Inconclusive(InconclusiveReason, Option<Arc<str>>),
    /// Judge the failure again when a test of its path has finished.
    AwaitTest,
    /// The path may have been lost when the check started, so discard the result and check again.
    Repeat,
}

pub(super) fn judge(facts: Facts) -> Judgement {
    if facts.ignores_uplink {
        match facts.result {
            CheckResult::Failed(_) => return Judgement::Counts(facts.result),
            CheckResult::Inconclusive(InconclusiveReason::NameServer) => {
                return Judgement::Counts(CheckResult::Failed(Reason::NameServer));
            }
            CheckResult::Passed | CheckResult::Inconclusive(_) => {}
        }
    }

    if let Some(cause) = facts.inconclusive_cause {
        return Judgement::Inconclusive(cause.reason, Some(cause.detail));
    }

    match facts.path {
        Proof::Pending if facts.needs_proof => Judgement::AwaitTest,
        Proof::Pending | Proof::Given => Judgement::Counts(facts.result),
        Proof::Outdated => Judgement::Repeat,
        Proof::Missing => Judgement::Inconclusive(InconclusiveReason::NothingAnswers, None),
    }
}

#[cfg(test)]
mod tests {
    use CheckResult::{Failed, Passed};
    use InconclusiveReason::{NameServer, NothingAnswers, Unable};
    use Judgement::{AwaitTest, Counts, Inconclusive, Repeat};
    use Proof::{Given, Missing, Outdated, Pending};

    use super::*;

    #[test]
    fn a_result_counts_by_the_state_of_its_path_unless_a_cause_or_the_user_overrides_that() {
        let failed = Failed(Reason::Refused);
        let no_dns = CheckResult::Inconclusive(NameServer);
        let unable = || Inconclusive(Unable, Some("why".into()));
        for (result, path, flags, expected) in [
            (Passed, Given, "", Counts(Passed)),
            (failed, Given, "proof", Counts(failed)),
            (failed, Pending, "", Counts(failed)),
            (failed, Pending, "proof", AwaitTest),
            (failed, Outdated, "", Repeat),
            (failed, Missing, "", Inconclusive(NothingAnswers, None)),
            (failed, Pending, "proof cause", unable()),
            (failed, Pending, "proof ignore", Counts(failed)),
            (failed, Missing, "cause ignore", Counts(failed)),
            (Passed, Given, "cause ignore", unable()),
            (no_dns, Given, "", Counts(no_dns)),
            (no_dns, Given, "ignore", Counts(Failed(Reason::NameServer))),
        ] {
            let cause = InconclusiveCause {
                reason: Unable,
                detail: "why".into(),
            };
            let facts = Facts {
                result,
                path,
                needs_proof: flags.contains("proof"),
                inconclusive_cause: flags.contains("cause").then_some(cause),
                ignores_uplink: flags.contains("ignore"),
            };
            assert_eq!(judge(facts), expected, "{result:?} {path:?} {flags}");
        }
    }
}
