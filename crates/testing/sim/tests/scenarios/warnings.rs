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
