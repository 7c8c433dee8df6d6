//! Every outage rings the pager, and one cause seldom rings it twice.

use std::collections::BTreeSet;
use std::ops::Range;

use base::{Duration, Rng};
use sim::{Invariant, Notification, Record, Run};

use crate::script::{holds, received, violated};

/// One node, and a cluster in which owners, standbys and senders differ.
const CLUSTERS: [&str; 2] = ["node n1", "node n count=3"];

/// The machine's ping rings first. The shop on it goes down later, joins, and stays down after the boot.
const SHOP_STAYS_DOWN: &str = "target machine subnet=rack interval=5s
    target shop subnet=rack interval=30s
    100s..300s drop *
    300s..600s refuse shop";

/// Runs a scenario with a pager, in which all invariants must hold.
#[track_caller]
fn run(seconds: u64, parts: &[&str]) -> Run {
    let parts = parts.join("\n");

    holds(&format!(
        "seed 1\ndetail api\nend {seconds}s\nsink pager keyed=true\n{parts}"
    ))
}

fn about_outages(record: &Record) -> impl Iterator<Item = &Notification> {
    let requests = record.notifications.iter();

    requests.filter(|request| request.alerts[0].alertname == "TargetDown")
}

/// The first message of each key.
fn rings(record: &Record) -> Vec<&Notification> {
    let mut seen = BTreeSet::new();
    let rings = about_outages(record).filter(|request| seen.insert(request.group));

    rings.collect()
}

/// Asserts, for each ring, the targets that it names and the seconds within which it arrives.
#[track_caller]
fn assert_rings(run: &Run, expected: &[(&str, Range<u64>)]) {
    let describe = |ring: &Notification| {
        let names = Vec::from_iter(ring.alerts.iter().map(|alert| &*alert.name));
        (names.join(","), ring.at.0 / 1_000_000)
    };
    let found = Vec::from_iter(rings(&run.record).into_iter().map(describe));

    let mut pairs = found.iter().zip(expected);
    let agree = pairs.all(|((names, at), expected)| names == expected.0 && expected.1.contains(at));
    assert!(
        found.len() == expected.len() && agree,
        "{found:?}, expected {expected:?}\n{}",
        run.env.scenario
    );
}

/// Asserts that each key was closed exactly once, and not before `second`.
#[track_caller]
fn assert_closed_after(run: &Run, second: u64) {
    for ring in rings(&run.record) {
        let of_key = about_outages(&run.record).filter(|request| request.group == ring.group);
        let closes = of_key.filter(|request| request.closes_group);
        let seconds = Vec::from_iter(closes.map(|request| request.at.0 / 1_000_000));

        assert!(matches!(seconds[..], [at] if at >= second), "{seconds:?}");
    }
}

/// Rewrites a record as if the alerts of its last ring had been added to the key before.
fn swallow_last_ring(record: &mut Record) {
    let keys = Vec::from_iter(rings(record).iter().map(|ring| ring.group));
    let [.., earlier, last] = keys[..] else {
        panic!("expected two rings");
    };

    for request in &mut record.notifications {
        if request.group == last {
            request.group = earlier;
            for alert in &mut request.alerts {
                alert.group = earlier;
            }
        }
    }
}

#[track_caller]
fn assert_last_ring_is_required(run: &Run) {
    let found = violated(run, swallow_last_ring);

    assert!(found.contains(&Invariant::OutageRings), "{found:?}");
}

#[test]
fn a_file_server_that_dies_after_the_printer_was_switched_off_rings() {
    let text = "target printer subnet=lan interval=30s timeout=2s
        target files subnet=lan interval=30s timeout=2s
        target router subnet=lan interval=30s timeout=2s
        100s.. drop printer";

    for nodes in CLUSTERS {
        for dies in [165, 175, 190] {
            let run = run(500, &[nodes, text, &format!("{dies}s.. drop files")]);

            assert_rings(&run, &[("printer", 160..210), ("files", dies..dies + 156)]);
            assert_last_ring_is_required(&run);
        }
    }
}

#[test]
fn a_shop_that_stays_down_after_its_machine_has_returned_rings() {
    for nodes in CLUSTERS {
        let run = run(720, &[nodes, SHOP_STAYS_DOWN]);

        assert_rings(&run, &[("machine", 110..135), ("shop", 345..375)]);
        assert_closed_after(&run, 600);
        assert_last_ring_is_required(&run);
    }
}

#[test]
fn an_acknowledged_shop_does_not_ring_after_its_machine_has_returned() {
    for nodes in CLUSTERS {
        let run = run(720, &[nodes, SHOP_STAYS_DOWN, "280s acknowledge shop"]);

        assert_rings(&run, &[("machine", 110..135)]);
        assert_closed_after(&run, 600);
    }
}

#[test]
fn the_shop_rings_although_the_sender_is_killed_while_it_waits_for_the_boot() {
    for at in [312, 330, 350] {
        let restart = format!("{at}s..{}s kill n1", at + 5);
        let alone = run(720, &["node n1", SHOP_STAYS_DOWN, &restart]);
        assert_rings(&alone, &[("machine", 110..135), ("shop", 345..464)]);

        for sender in ["n1", "n2", "n3"] {
            let loss = format!("{at}s.. kill {sender}");
            let cluster = run(720, &["node n count=3", SHOP_STAYS_DOWN, &loss]);
            assert_rings(&cluster, &[("machine", 110..135), ("shop", 345..464)]);
            assert_closed_after(&cluster, 600);
        }
    }
}

#[test]
fn an_outage_after_a_gap_rings_even_if_the_gap_was_acknowledged() {
    let text = "site home
        target shop by_name=true interval=10s
        0s..300s no-dns home
        250s..600s refuse shop";

    for nodes in CLUSTERS {
        for operator in ["", "200s acknowledge shop"] {
            let run = run(700, &[&format!("{nodes} site=home"), text, operator]);

            assert_eq!(run.record.writes.len(), usize::from(!operator.is_empty()));
            assert_rings(&run, &[("shop", 0..122), ("shop", 300..394)]);
            assert_closed_after(&run, 600);
            assert_last_ring_is_required(&run);
        }
    }
}

#[test]
fn a_lasting_outage_after_a_rough_deploy_rings_after_two_minutes() {
    let text = "target shop interval=1s timeout=1s
        20s..200s error shop
        206s..213s error shop
        219s..226s error shop
        237s.. drop shop";

    for nodes in CLUSTERS {
        for operator in ["", "225s acknowledge shop"] {
            let run = run(500, &[nodes, text, operator]);

            let seconds = [20..26, 206..213, 219..226, 357..372];
            assert_rings(&run, &seconds.map(|within| ("shop", within)));
            assert_last_ring_is_required(&run);
        }
    }
}

#[test]
fn an_outage_shares_a_ring_for_at_most_twenty_minutes() {
    let text = "target printer subnet=lan interval=5s
        target files subnet=lan interval=60s
        100s.. drop *";

    for nodes in CLUSTERS {
        let run = run(1_800, &[nodes, text]);

        assert_rings(&run, &[("printer", 110..135), ("files", 1_355..1_390)]);
        assert_last_ring_is_required(&run);
    }
}

#[test]
fn two_sites_with_the_same_private_subnet_ring_separately() {
    let text = "site home
        site office
        node n1 site=home zone=home
        node n2 site=office zone=office
        target nas site=home from=home subnet=lan interval=5s
        target files site=office from=office subnet=lan interval=60s
        100s.. refuse *";
    let run = run(600, &[text]);

    assert_rings(&run, &[("nas", 110..135), ("files", 220..344)]);
    assert_last_ring_is_required(&run);
}

#[test]
fn each_key_has_one_recovery_after_the_sender_was_killed() {
    for is_keyed in [true, false] {
        for kill in [
            "220s kill a*",
            "220s.. kill a1",
            "220s.. kill a2",
            "220s.. kill a3",
        ] {
            let run = holds(&format!(
                "detail api\nend 320s\nnode a count=3 zone=cloud\nnode b zone=office\n\
                 target db from=office team=pay\nsink hook team=pay keyed={is_keyed}\n\
                 30s..150s kill b\n100s..260s refuse db\n{kill}"
            ));

            let alerts = received(&run.record, "db");
            let (problems, recoveries): (Vec<_>, Vec<_>) =
                alerts.partition(|alert| alert.end.is_none());
            let opened = BTreeSet::from_iter(problems.iter().map(|alert| alert.group));
            let closed = BTreeSet::from_iter(recoveries.iter().map(|alert| alert.group));

            assert_eq!(opened.len(), 2, "{kill}");
            assert_eq!(closed, opened, "{kill}");
            assert_eq!(recoveries.len(), 2, "{kill}");
        }
    }
}

#[test]
fn a_first_message_that_the_sink_has_split_is_one_ring() {
    let text = "target web
        target db
        50s.. refuse *
        40s..100s reject-problems pager targets=db";

    for nodes in CLUSTERS {
        let run = run(600, &[nodes, text]);

        assert_rings(&run, &[("web", 54..75)]);
        assert_eq!(about_outages(&run.record).count(), 2);
    }
}

#[test]
fn a_key_that_is_closed_twice_or_early_is_a_violation() {
    let text = "node n1\ntarget web count=2\n50s..100s refuse web1\n50s..200s refuse web2";
    let run = run(300, &[text]);

    let found = violated(&run, |record| record.notifications[1].closes_group = true);
    assert_eq!(
        found,
        [Invariant::RecoveryHasEvidence, Invariant::NoDuplicate]
    );
}

/// Forty machines with mixed intervals lose power at once, and boot within 90 s of its return.
fn rack(seed: u64) -> String {
    let mut rng = Rng::new(seed);
    let nodes = CLUSTERS[usize::from(seed.is_multiple_of(4))];
    let fails = 70 + rng.below(60);
    let power = fails + 200 + rng.below(100);
    let mut text = format!("seed {seed}\ndetail api\nend 750s\nsink pager keyed=true\n{nodes}\n");

    for nth in 0..40 {
        let interval = [10, 10, 30, 60][rng.below(4) as usize];
        let booted = Duration::from_secs(power) + Duration::from_millis(rng.below(90_000));
        text += &format!("target host{nth} subnet=rack interval={interval}s\n");
        text += &format!("{fails}s..{}s drop host{nth}\n", booted.as_secs_f64());
    }

    text
}

#[test]
fn a_rack_that_fails_at_once_and_boots_over_90_seconds_usually_rings_once_and_at_most_twice() {
    let count_rings = |seed| rings(&holds(&rack(seed)).record).len();
    let counts = Vec::from_iter((0..40).map(count_rings));
    let single = counts.iter().filter(|count| **count == 1).count();

    assert!(
        counts.iter().all(|count| (1..=2).contains(count)),
        "{counts:?}"
    );
    assert!(single * 10 >= counts.len() * 9, "{counts:?}");
}

/// The timeouts of `d2` make the node probe `d3`, which passes until long after `d2` has gone down.
#[test]
fn a_pass_counts_even_if_another_witness_has_responded_first() {
    let run = crate::script::simulate(
        "seed 0\nend 300s\nsite office\nnode n1\nnode n2 site=office zone=office\nnode n3
         target a count=1 interval=30s
         target b count=1 from=office interval=30s site=office
         target c count=2 interval=30s
         target d count=3 fall=1 from=office interval=30s site=office timeout=5s
         sink pager after=60s keyed=true
         103.032s.. drop b1\n121.748s.. drop d1\n127.257s.. drop d2\n164.395s.. hang d3",
    );

    let key_of = |name: &str| {
        let mut requests = about_outages(&run.record);
        let first = requests.find(|request| request.alerts.iter().any(|it| &*it.name == name));
        first.expect("the target is notified").group
    };
    assert_ne!(key_of("d2"), key_of("d3"));
}
