//! Whoever is to be told of an outage is told of it, and of its end, whatever fails on the way;
//! `ROUNDSMAN_SEEDS` raises the number of courses.

use health::Defect;
use sim::fleet::Kind;
use sim::fleet::telling::{Telling, Told};

/// How many seeds of each kind the landing tests take.
const LANDING: u64 = 5;

fn is_told(kind: Kind) {
    for seed in world::seeds(LANDING) {
        let broken = Telling::draw(kind, seed).run();
        assert_eq!(broken, None, "{kind:?}, seed {seed}");
    }
}

/// A node that breaks one rule on purpose breaks this promise on one of the first seeds.
fn is_caught(defect: Defect, kind: Kind, told: Told) {
    let caught = (0..400).find(|seed| {
        let broken = Telling::draw(kind, *seed).with(defect).run();
        broken.is_some_and(|(promise, _)| promise == told)
    });
    assert!(caught.is_some(), "{defect:?} survived");
}

#[test]
fn pain_2_while_all_is_well_each_outage_is_told_by_one_node_once() {
    is_told(Kind::Still);
}

#[test]
fn crashes_and_pauses_leave_no_sink_with_an_untrue_word() {
    is_told(Kind::Crashes);
}

#[test]
fn cuts_leave_no_sink_with_an_untrue_word() {
    is_told(Kind::Cuts);
}

#[test]
fn deleted_and_redefined_targets_leave_no_sink_with_an_untrue_word() {
    is_told(Kind::Writes);
}

#[test]
#[ignore = "over 5 s of CPU time; part of the campaign"]
fn who_tells_before_it_is_written_down_leaves_an_end_untold() {
    is_caught(
        Defect::TellsBeforeWriting,
        Kind::Crashes,
        Told::LastWordIsTrue,
    );
}

#[test]
fn ends_of_what_may_have_been_heard_must_be_told() {
    is_caught(
        Defect::OnlyTheHeardHearTheEnd,
        Kind::Crashes,
        Told::LastWordIsTrue,
    );
}

#[test]
fn senders_without_an_order_tell_twice() {
    is_caught(Defect::EverybodySends, Kind::Still, Told::OnceUnlessAFault);
}

#[test]
#[ignore = "over 5 s of CPU time; part of the campaign"]
fn who_reaches_no_sink_must_leave_it_to_others() {
    is_caught(Defect::NobodyStepsIn, Kind::Crashes, Told::LastWordIsTrue);
}

#[test]
fn late_answers_must_count() {
    is_caught(
        Defect::LateAnswersAreForgotten,
        Kind::Crashes,
        Told::LastWordIsTrue,
    );
}

#[test]
fn hazards_lose_no_alert_recovery_or_silence() {
    let mut violations = Vec::new();
    for kind in [Kind::Still, Kind::Crashes, Kind::Cuts] {
        for seed in world::seeds(4) {
            let violation = Telling::draw_with_hazards(kind, seed).run();
            violations.extend(violation.map(|violation| (kind, seed, violation)));
        }
    }
    assert_eq!(violations, []);
}

#[test]
fn hazards_expose_planted_defects() {
    // Each search starts at a seed that is known to expose the defect.
    let defects = [
        (
            Defect::FailedBatchesStayWhole,
            38,
            Kind::Still,
            Told::NoAlertIsBlocked,
        ),
        (
            Defect::GroupsShareAMessage,
            0,
            Kind::Still,
            Told::EveryKeyRecovers,
        ),
        (
            Defect::UnnotifiedCauseSuppresses,
            7,
            Kind::Still,
            Told::CauseIsNotified,
        ),
        (
            Defect::CyclesSuppress,
            39,
            Kind::Still,
            Told::CauseIsNotified,
        ),
        (
            Defect::WallClockDeletesSilences,
            10,
            Kind::Still,
            Told::SilencesSurvive,
        ),
        (
            Defect::FailureNeverClears,
            2,
            Kind::Crashes,
            Told::FailuresClear,
        ),
    ];
    for (defect, first, kind, invariant) in defects {
        let caught = (first..first + 200).find(|&seed| {
            let scenario = Telling::draw_with_hazards(kind, seed);
            let violation = scenario.clone().with(defect).run();
            violation.is_some_and(|(violated, _)| violated == invariant) && scenario.run().is_none()
        });
        assert!(caught.is_some(), "{defect:?} survived");
    }
}
