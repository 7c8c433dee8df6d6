//! Every promise bites: a node that breaks one rule on purpose is caught, by the promise named.

use base::{Duration, Time};
use health::Defect;
use sim::fleet::{Course, Kind, Promise, Wrong, first_wrong, provoked, run, tell};
use world::{Fault, Link};

/// How many seeds a planted defect may survive.
const SEEDS: u64 = 60;

/// Runs a planted defect on the seeds of a kind until one breaks this promise first. The first step in which
/// its logs differ from those of a sound run must be told in these words.
fn is_caught(defect: Defect, kind: Kind, promise: Promise, step: &[&str]) {
    is_caught_on(defect, |seed| Course::draw(kind, seed), promise, step);
}

/// The same on courses that are made otherwise.
fn is_caught_on(defect: Defect, course: impl Fn(u64) -> Course, promise: Promise, step: &[&str]) {
    for seed in 0..SEEDS {
        let mut course = course(seed);
        assert_eq!(run(&course, 0).broken, None, "seed {seed}, unbroken");
        course.defect = Some(defect);
        let broken = run(&course, 0).broken;
        if broken.is_some_and(|broken| broken.promise == promise) {
            return told(&course, step);
        }
    }
    panic!("{defect:?} survived {SEEDS} seeds without breaking {promise:?}");
}

/// The logs of this run name its first wrong step in one of these words.
fn told(broken: &Course, steps: &[&str]) {
    let sound = Course {
        defect: None,
        ..broken.clone()
    };
    let ((report, lines), (_, others)) = (tell(broken), tell(&sound));
    let wrong = first_wrong(&lines, &others).expect("the runs differ");
    let (Wrong::Did(line) | Wrong::Omitted(line)) = &wrong;
    assert!(steps.contains(&line.message), "{wrong:?}");
    let breach = report.broken.expect("it was caught");
    assert!(line.at <= breach.at, "{wrong:?} after {breach}");
}

#[test]
fn siblings_that_nobody_collapses_are_not_equal_answers() {
    is_caught(
        Defect::NoCollapse,
        Kind::Cuts,
        Promise::Equal,
        &["made one of several statuses", "transition"],
    );
}

#[test]
fn down_without_asking_is_a_false_alarm() {
    is_caught(
        Defect::VotesIgnored,
        Kind::Cuts,
        Promise::NoFalseAlarm,
        &["asks others what they see", "transition"],
    );
}

#[test]
fn silence_taken_for_consent_is_a_false_alarm() {
    is_caught(
        Defect::SilenceAgrees,
        Kind::Cuts,
        Promise::NoFalseAlarm,
        &["ruled", "transition"],
    );
}

#[test]
fn a_streak_taken_for_a_verdict_is_a_false_alarm() {
    is_caught(
        Defect::StreakInventsDown,
        Kind::Still,
        Promise::NoFalseAlarm,
        &["ruled", "transition"],
    );
}

#[test]
fn making_up_for_a_pause_is_a_burst() {
    is_caught(
        Defect::BurstAfterPause,
        Kind::Crashes,
        Promise::NoBurst,
        &["checks"],
    );
}

#[test]
fn a_watermark_over_a_pending_verdict_is_a_dishonest_age() {
    is_caught(
        Defect::WatermarkIgnoresPending,
        Kind::Still,
        Promise::HonestAge,
        &["promises"],
    );
}

#[test]
fn a_takeover_in_a_beat_of_its_own_is_a_burst() {
    is_caught(
        Defect::TakeoverWithoutPhase,
        Kind::Crashes,
        Promise::NoBurst,
        &["checks"],
    );
}

/// Nothing but servers and links go wrong, and no link is good from the first trouble to the last.
fn on_bad_links(seed: u64) -> Course {
    let mut course = Course::draw(Kind::Still, seed);
    let bad = Link {
        delay: (Duration::from_millis(1), Duration::from_millis(80)),
        late: 100,
        late_by: Duration::from_millis(700),
        ..Link::lossy(100)
    };
    let begins = Time(5_000_000);
    course.plan.faults.insert(0, (begins, Fault::Weather(bad)));
    course
}

#[test]
fn a_watermark_over_a_pending_verdict_is_a_dishonest_age_on_bad_links_too() {
    is_caught_on(
        Defect::WatermarkIgnoresPending,
        on_bad_links,
        Promise::HonestAge,
        &["promises"],
    );
}

#[test]
fn whoever_is_spoken_to_where_it_was_before_misses_an_outage() {
    is_caught(
        Defect::FormerAddress,
        Kind::Moves,
        Promise::NoMissedOutage,
        &["notice"],
    );
    // Where nobody moves it does what the others do.
    for seed in 0..5 {
        let mut course = Course::draw(Kind::Crashes, seed);
        let sound = run(&course, 1);
        course.defect = Some(Defect::FormerAddress);
        assert_eq!(run(&course, 1), sound, "seed {seed}");
    }
}

#[test]
#[ignore = "over 5 s of CPU time; part of the campaign"]
fn an_old_file_that_overrules_at_boot_brings_back_what_was_replaced() {
    is_caught(
        Defect::BootOverrules,
        Kind::Writes,
        Promise::Equal,
        &["notice"],
    );
}

#[test]
fn a_later_write_taken_for_all_before_it_is_an_older_answer() {
    is_caught(
        Defect::TokenSkipsGaps,
        Kind::Reads,
        Promise::ReadYourWrites,
        &["shows a reader its put"],
    );
}

#[test]
#[ignore = "over 5 s of CPU time; part of the campaign"]
fn what_has_come_but_is_not_shown_yet_is_an_older_answer() {
    is_caught(
        Defect::SeenBeforeShown,
        Kind::Reads,
        Promise::ReadYourWrites,
        &["shows a reader its put"],
    );
}

#[test]
#[ignore = "over 5 s of CPU time; part of the campaign"]
fn who_does_not_ask_again_misses_an_outage() {
    is_caught(
        Defect::AsksOnce,
        Kind::Still,
        Promise::NoMissedOutage,
        &["asks others what they see"],
    );
}

#[test]
fn outages_of_targets_of_the_dead_that_nobody_takes_over_are_missed() {
    is_caught(
        Defect::KeepsTheDead,
        Kind::Crashes,
        Promise::NoMissedOutage,
        &["checks", "promises"],
    );
}

#[test]
fn a_takeover_that_begins_the_status_anew_invents_one() {
    is_caught(
        Defect::TakeoverBeginsAnew,
        Kind::Crashes,
        Promise::PlainOrder,
        &["transition", "promises"],
    );
}

#[test]
fn a_watermark_of_other_targets_than_are_believed_to_be_the_owners_is_a_dishonest_age() {
    is_caught_on(
        Defect::WatermarkOfOthers,
        provoked::redefined,
        Promise::HonestAge,
        &["a promise is broken"],
    );
}

#[test]
fn a_watermark_that_skips_a_write_of_its_owner_is_a_dishonest_age() {
    is_caught_on(
        Defect::WatermarkSkipsGaps,
        provoked::short_cuts,
        Promise::HonestAge,
        // What is fresh again goes to readers at once, and takes along what waits to be shown.
        &["stale", "fresh again", "transition", "a promise is broken"],
    );
}

#[test]
fn a_watermark_before_what_it_covers_is_shown_is_a_dishonest_age() {
    is_caught_on(
        Defect::WatermarkBeforeShown,
        provoked::handovers,
        Promise::HonestAge,
        &["a promise is broken"],
    );
}

#[test]
fn a_watermark_of_a_new_owner_that_holds_at_once_is_a_dishonest_age() {
    is_caught_on(
        Defect::WatermarkHoldsAtOnce,
        provoked::deaf_owners,
        Promise::HonestAge,
        &["promises"],
    );
}
