//! Every promise of rebalanser bites: a member that breaks one rule on purpose is caught, by the promise named.
//!
//! The first nine are defects that earlier programs of this kind had.

use base::{Duration, Time};
use rebalanser::protocol::Defect;
use sim_protocols::groups::{Course, Deed, Kind, Promise, run};
use world::{DiskAfter, Fault, Host, Link};

/// How many seeds a planted defect may survive.
const SEEDS: u64 = 2_000;

fn is_caught(defect: Defect, kind: Kind, promise: Promise) {
    is_caught_on(defect, |seed| Course::of(kind, seed), promise);
}

/// Runs a planted defect until one of these courses breaks this promise, which holds without the defect.
fn is_caught_on(defect: Defect, course: impl Fn(u64) -> Course, promise: Promise) {
    for seed in 0..SEEDS {
        let broken = run(&course(seed).with(Some(defect)), 0).broken;
        if broken.is_some_and(|broken| broken.promise == promise) {
            assert_eq!(run(&course(seed), 0).broken, None, "seed {seed}, unbroken");
            return;
        }
    }
    panic!("{defect:?} survived {SEEDS} seeds without breaking {promise:?}");
}

#[test]
fn work_that_ends_only_with_the_lease_overlaps() {
    is_caught(Defect::NoMargin, Kind::Margin, Promise::NoOverlap);
}

#[test]
fn who_says_farewell_before_it_stops_overlaps() {
    is_caught(Defect::FarewellFirst, Kind::Calm, Promise::NoOverlap);
}

#[test]
fn a_lock_that_goes_with_its_resource_lets_in_a_second_user() {
    is_caught(
        Defect::LockGoesWithResource,
        Kind::Waits,
        Promise::NoOverlap,
    );
}

#[test]
fn deleting_a_lock_without_raising_the_floor_lowers_a_token() {
    is_caught(Defect::FloorStays, Kind::Calm, Promise::TokensRise);
}

#[test]
fn a_namesake_that_replaces_a_paused_member_overlaps() {
    is_caught(Defect::NamesakeTakesOver, Kind::Waits, Promise::NoOverlap);
}

#[test]
fn having_stopped_for_any_round_does_not_do_for_this_one() {
    is_caught(Defect::StoppedWithoutRound, Kind::Calm, Promise::Barrier);
}

#[test]
fn work_that_ended_by_itself_and_stays_ended_is_missed() {
    is_caught(Defect::EndedStaysEnded, Kind::Calm, Promise::Served);
}

#[test]
fn who_sends_no_beats_while_it_stops_is_taken_for_dead() {
    let slow = |seed| {
        let mut course = Course::quiet(seed, 3, 6);
        course.manners.stops_within = Duration::from_millis(1_900);
        let joins = |at: u64| {
            (
                Time(at * 1_000_000),
                Deed::Leave(Host(2), Duration::from_secs(1)),
            )
        };
        course.deeds = [3, 7, 11].map(joins).to_vec();
        course
    };
    is_caught_on(Defect::StopHoldsBeats, slow, Promise::Stays);
}

#[test]
fn what_is_another_s_by_now_is_not_started() {
    is_caught(Defect::NoSecondLook, Kind::Waits, Promise::Planned);
}

/// Messages take up to a fifth of a second, so members act on plans that are no longer true: resources go and come back,
/// members leave and come back, all at the same time. Nobody is out of reach.
fn hurried(seed: u64) -> Course {
    let mut course = Course::quiet(seed, 4, 6);
    let mut slow = Link::lan();
    slow.delay.1 = Duration::from_millis(200);
    course.deeds = vec![(Time(500_000), Deed::Fault(Fault::Weather(slow)))];
    for (second, member) in (2..16).step_by(2).zip((2..6).cycle()) {
        let at = Time(second * 1_000_000);
        let soon = Duration::from_millis(100);
        let renewed = (0..3).map(|resource| (at, Deed::Renew(resource, soon)));
        course.deeds.extend(renewed);
        course.deeds.push((at, Deed::Leave(Host(member), soon)));
    }
    let calm = Deed::Fault(Fault::Weather(Link::lan()));
    course.deeds.push((course.plan.calm_from, calm));
    course
}

/// A resource that vanishes, or goes to another, while it is being taken concerns nothing else.
#[test]
fn who_begins_anew_because_one_resource_could_not_be_taken_stops_all_its_work() {
    is_caught_on(Defect::RefusalEndsLife, hurried, Promise::Stays);
}

#[test]
fn who_takes_a_lock_whose_holder_lives_overlaps() {
    is_caught(Defect::TakesFromLiving, Kind::Margin, Promise::NoOverlap);
}

#[test]
fn who_writes_without_comparing_its_own_beat_leaves_resources_to_nobody() {
    is_caught(Defect::WritesUnguarded, Kind::Margin, Promise::Served);
}

#[test]
fn who_joins_again_because_the_answer_was_lost_is_there_twice() {
    is_caught(Defect::JoinsAgain, Kind::Margin, Promise::OneLife);
}

#[test]
fn a_lock_that_is_given_up_before_work_has_ended_lets_in_a_second_user() {
    is_caught(Defect::ReleasesEarly, Kind::Margin, Promise::NoOverlap);
}

#[test]
fn who_evicts_whatever_the_beat_says_by_then_lets_in_a_second_user() {
    is_caught(Defect::EvictsUnseen, Kind::Margin, Promise::NoOverlap);
}

#[test]
fn starting_again_under_the_same_token_is_noticed() {
    is_caught(Defect::TokenTwice, Kind::Margin, Promise::TokensRise);
}

/// A member starts again, and the server that it asks stands still when it has been read and the next write is on its way. Long
/// after that life has been taken for dead, the server wakes.
fn late_join(seed: u64) -> Course {
    let mut course = Course::quiet(seed, 3, 3);
    course.kind = Kind::Margin;
    course.named = false;
    let (member, server) = (Host(3), Host(1));
    let fault = |micros: u64, fault| (Time(micros), Deed::Fault(fault));
    let millis = Duration::from_millis;
    course.deeds = vec![
        fault(
            2_000_000,
            Fault::Crash(member, millis(100), DiskAfter::Kept),
        ),
        fault(2_100_000 + seed * 10, Fault::Pause(server, millis(6_500))),
        fault(3_500_000, Fault::Partition(vec![member], millis(4_000))),
    ];
    course
}

#[test]
fn a_life_whose_first_write_joins_comes_back_when_it_is_over() {
    is_caught_on(Defect::JoinsAtOnce, late_join, Promise::OneLife);
}
