//! The rules for zones hold in every incident, and each invariant detects a planted defect.

use health::Defect;
use sim::Mood;
use sim::fleet::sites::{Cut, Incident, Invariant, Kill, Machine, Outage, Scenario, run};

use base::{Duration, Time};
use world::{DiskAfter, Host};

fn span(from: u64, until: u64) -> (Time, Time) {
    let at = |second| Time::ZERO + Duration::from_secs(second);
    (at(from), at(until))
}

/// A target of the drawn scenarios, with the seconds of its outage and the zones that it affects.
type Script = (&'static str, (u64, u64), &'static [&'static str]);
const HEALTHY: (u64, u64) = (900, 901);

/// A small scenario, because a drawn one takes seconds. A zone in capitals has an older node.
fn scripted(zones: &str, targets: &[Script], end: u64) -> Scenario {
    let mut scenario = Scenario::draw(Incident::None, 0);
    let machine = |zone: &str| Machine {
        zone: zone.to_lowercase().into(),
        is_older: zone != zone.to_lowercase(),
    };
    scenario.machines = zones.split(' ').map(machine).collect();
    scenario.end = span(0, end).1;
    scenario.targets.retain_mut(|target| {
        let script = targets.iter().find(|it| it.0 == &*target.definition.name);
        target.outage = script.map(|&(_, (from, until), zones)| Outage {
            span: span(from, until),
            zones: zones.iter().map(|&zone| zone.into()).collect(),
            mood: Mood::Refusing,
        });
        script.is_some()
    });
    scenario
}

fn cut(hosts: &[u32], span: (Time, Time), has_uplink: bool) -> Cut {
    let hosts = hosts.iter().copied().map(Host).collect();
    Cut {
        hosts,
        span,
        has_uplink,
    }
}

fn assert_holds(scenario: &Scenario) {
    let violations = run(scenario, false).violations;
    let trace = || run(scenario, true).trace.join("\n");
    assert!(
        violations.is_empty(),
        "{scenario:?}\n{}\n{violations:#?}",
        trace()
    );
}

/// Each defect, with the second by which it must have violated the invariants.
fn assert_detects(scenario: &Scenario, defects: &[(Defect, u64, &[Invariant])]) {
    assert_holds(scenario);
    let mut missed = Vec::new();
    for &(defect, end, invariants) in defects {
        let planted = Scenario {
            defect: Some(defect),
            end: span(0, end).1,
            ..scenario.clone()
        };
        let violations = run(&planted, false).violations;
        let is_violated = |it: &Invariant| violations.iter().any(|found| found.promise == *it);
        if !invariants.iter().all(is_violated) {
            missed.push((defect, violations));
        }
    }
    assert_eq!(missed, []);
}

#[test]
fn drawn_incidents_violate_no_invariant() {
    for seed in world::fewer_seeds(1, 4) {
        let incident = Incident::ALL[usize::try_from((seed + 2) % 8).expect("below 8")];
        assert_holds(&Scenario::draw(incident, seed));
    }
}

#[test]
fn checks_and_votes_stay_inside_the_zones() {
    let targets: [Script; 2] = [
        ("private-eu", (5, 900), &[]),
        ("majority", (5, 900), &["eu"]),
    ];
    let scenario = scripted("ap eu eu us EU", &targets, 100);
    assert_detects(
        &scenario,
        &[
            (Defect::OtherZonesCheck, 20, &[Invariant::CheckedInside]),
            (
                Defect::OtherZonesVote,
                30,
                &[Invariant::VotedInside, Invariant::OlderNodeAbstains],
            ),
            (Defect::DownIfIgnored, 70, &[Invariant::OverallFollowsRule]),
            (Defect::PartialIsSilent, 100, &[Invariant::PartialIsWarning]),
            (Defect::EverybodySends, 30, &[Invariant::NotifiedOnce]),
            (Defect::NobodyStepsIn, 100, &[Invariant::OutageNotified]),
        ],
    );
}

#[test]
fn one_notification_names_all_zones() {
    let scenario = scripted("ap eu us", &[("any", (96, 900), &["ap", "eu"])], 120);
    assert_detects(
        &scenario,
        &[(Defect::FirstZoneDecides, 120, &[Invariant::ZonesNamed])],
    );
}

#[test]
fn a_disconnected_site_works_alone_and_merges() {
    let targets: [Script; 3] = [
        ("private-ap", (20, 90), &[]),
        ("any", (1, 900), &["ap"]),
        ("majority", (30, 900), &["ap"]),
    ];
    let mut scenario = scripted("ap eu us", &targets, 180);
    scenario.cuts.push(cut(&[0], span(15, 110), true));
    assert_detects(
        &scenario,
        &[
            (
                Defect::QuorumIgnoresZones,
                84,
                &[Invariant::SoleNodeDecides],
            ),
            (
                Defect::UncheckedKeepsState,
                84,
                &[Invariant::UnknownWithReason],
            ),
            (
                Defect::StaleZonesCount,
                84,
                &[Invariant::OverallFollowsRule],
            ),
            (Defect::LostZoneIsSilent, 90, &[Invariant::ZoneNotified]),
            (Defect::MaskIsStored, 180, &[Invariant::HistoryMerges]),
        ],
    );
}

#[test]
fn a_zone_fails_over_and_decides_without_the_rest_of_the_cluster() {
    let targets: [Script; 2] = [("private-eu", (30, 900), &[]), ("any", HEALTHY, &[])];
    let mut scenario = scripted("eu eu eu ap us", &targets, 84);
    scenario.cuts.push(cut(&[0, 1], span(15, 900), true));
    assert_detects(
        &scenario,
        &[
            (Defect::QuorumIgnoresZones, 84, &[Invariant::QuorumInside]),
            (Defect::KeepsTheDead, 84, &[Invariant::FailoverInside]),
        ],
    );
}

#[test]
fn a_site_that_was_offline_reports_no_outage_of_public_targets() {
    let targets =
        ["private-eu", "public", "pair", "any", "all"].map(|name| (name, HEALTHY, &[][..]));
    let mut scenario = scripted("ap eu eu us", &targets, 100);
    scenario.cuts.push(cut(&[1, 2], span(15, 75), false));
    assert_detects(
        &scenario,
        &[(
            Defect::OfflineSiteDecides,
            100,
            &[Invariant::NoFalseNotification],
        )],
    );
}

#[test]
fn sites_behind_nat_and_without_udp_follow_the_same_rules() {
    let targets: [Script; 2] = [
        ("private-ap", (20, 900), &[]),
        ("majority", (20, 900), &["us"]),
    ];
    let mut scenario = scripted("ap eu us", &targets, 150);
    (scenario.behind_nat, scenario.without_udp) = (Some("ap".into()), Some("us".into()));
    scenario.loss = 20;
    scenario.cuts.push(cut(&[0], span(10, 50), false));
    assert_holds(&scenario);
}

#[test]
fn the_loss_of_the_largest_site_is_notified() {
    let mut scenario = scripted("eu eu eu ap us", &[("private-eu", HEALTHY, &[])], 84);
    let (span, disk) = (span(10, 900), DiskAfter::Kept);
    scenario
        .kills
        .extend([0, 1, 2].map(Host).map(|host| Kill { host, span, disk }));
    assert_holds(&scenario);
}
/// Each of these sent a false or a second notification when a site returned.
#[test]
#[ignore = "8 s of CPU time"]
fn returning_sites_violate_no_invariant() {
    for (incident, seed) in [
        (Incident::Disconnected, 5),
        (Incident::Disconnected, 6),
        (Incident::Offline, 0),
        (Incident::Offline, 1),
    ] {
        assert_holds(&Scenario::draw(incident, seed));
    }
}
