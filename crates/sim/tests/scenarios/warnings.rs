//! Warnings are collected, and one that comes and goes stays open.

use std::collections::BTreeSet;

use sim::Invariant;

use crate::script::{alerts, holds, violated};

#[test]
fn one_certificate_on_many_targets_is_one_warning_and_one_recovery() {
    for nodes in ["node n1", "node n count=3"] {
        let run = holds(&format!(
            "detail api\nend 900s\n{nodes}\ntarget web count=20 warn=true interval=120s\n\
             sink pager keyed=true\n130s..500s expiring web*"
        ));
        let requests = run.record.notifications.iter();
        let keys = BTreeSet::from_iter(requests.map(|request| request.group));

        assert_eq!(alerts(&run, "web").len(), 40);
        assert_eq!(run.record.notifications.len(), 2, "{nodes}");
        assert_eq!(keys.len(), 1);
    }
}

#[test]
fn a_warning_that_returns_ends_after_twenty_clean_checks() {
    for nodes in ["node n1", "node n count=3"] {
        let run = holds(&format!(
            "detail api\nend 900s\n{nodes}\ntarget web warn=true interval=10s\nsink hook\n\
             50s..120s slow web\n200s..270s slow web\n350s..420s slow web"
        ));
        let found = alerts(&run, "web");
        assert!(
            matches!(
                found[..],
                [(_, true), (_, false), (_, true), (610..640, false)]
            ),
            "{found:?}"
        );

        let late = violated(&run, |record| {
            record.notifications[3].at = base::Time(730_000_000);
        });
        assert!(late.contains(&Invariant::RecoveryIsSent), "{late:?}");
    }
}

#[test]
fn a_partial_outage_that_returns_ends_after_twenty_clean_intervals() {
    let run = holds(
        "detail api\nend 1500s\nnode a zone=a\nnode b zone=b\nsink hook\n\
         target web each=all interval=10s\n\
         50s..120s refuse web by=a\n200s..270s refuse web by=a\n350s..420s refuse web by=a\n\
         1000s..1100s refuse web by=a",
    );

    // The third failure causes no message, and the fourth is too late to be a return.
    let found = alerts(&run, "web");
    assert!(
        matches!(
            found[..],
            [
                (..120, true),
                (120..150, false),
                (200..270, true),
                (620..650, false),
                (1000..1100, true),
                (1100..1130, false)
            ]
        ),
        "{found:?}"
    );

    let keys = run.record.notifications.iter().map(|request| request.group);
    assert_eq!(BTreeSet::from_iter(keys).len(), 3);
}

#[test]
fn a_partial_outage_that_is_held_open_does_not_end_during_a_later_failure() {
    for failure in ["340s..800s refuse web", "455s..800s refuse web by=a"] {
        let run = holds(&format!(
            "detail api\nend 1200s\nnode a zone=a\nnode b zone=b\nsink hook\n\
             target web each=all interval=10s\n\
             50s..120s refuse web by=a\n200s..270s refuse web by=a\n{failure}"
        ));

        let found = alerts(&run, "web");
        let is_false_recovery =
            |&(at, is_problem): &(u64, bool)| !is_problem && (200..800).contains(&at);
        assert!(!found.iter().any(is_false_recovery), "{failure}: {found:?}");
        assert!(
            matches!(found[..], [.., (1000..1040, false)]),
            "{failure}: {found:?}"
        );
    }
}
