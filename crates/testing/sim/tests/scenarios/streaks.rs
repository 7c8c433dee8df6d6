//! Tests that once a passed check has ended a streak of failures, no restart or handover resumes that streak.

use sim::Cluster;

use crate::script::{parse, received};

/// Asserts that no alert about a `web` target is sent. No target fails three checks in a row in these
/// scenarios, so an alert means that an ended streak was continued.
#[track_caller]
fn assert_no_outage(text: &str) {
    let record = Cluster::new(&parse(&format!("sink hook\n{text}"))).run();
    let names = received(&record, "web").map(|it| &*it.name);
    assert_eq!(Vec::from_iter(names), [""; 0]);
}

#[test]
fn a_restarted_standby_ignores_its_saved_streak_if_a_check_passed_in_the_meantime() {
    assert_no_outage(
        "end 430s
        node n count=3
        target web count=200 interval=60s timeout=10s
        130s..250s drop web*
        320s..370s refuse web*
        280s..286s kill n1
        315s.. kill n2",
    );
}

#[test]
fn an_old_streak_does_not_count_as_recent_after_being_resent_to_a_restarted_standby() {
    assert_no_outage(
        "end 1600s
        node n count=3
        target web count=900 interval=300s
        310s..910s refuse web*
        1210s..1510s refuse web*
        950s..951s kill n1
        1100s..1108s kill n1
        1200s.. kill n2",
    );
}

#[test]
fn an_owner_does_not_use_its_saved_streak_after_a_pass_on_another_node() {
    assert_no_outage(
        "end 430s
        node n count=3
        target web count=200 interval=60s timeout=10s
        130s..250s refuse web*
        310s..370s refuse web*
        280s..283s kill n1
        300s..301s stop n2",
    );
}

#[test]
fn a_check_that_passes_during_a_handover_ends_the_streak_on_the_new_owner() {
    assert_no_outage(
        "end 430s
        node n count=2
        target web count=200 interval=60s
        130s..250s drop web*
        310s..370s refuse web*
        280s..288s kill n1
        305s.. kill n2",
    );
}
