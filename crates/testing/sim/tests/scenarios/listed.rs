//! The lists of known failures and of scenarios that once failed.

use sim::scenario::parse_all;
use sim::{Defect, Harm, Invariant, Scenario, known};

use crate::script::{KNOWN, parse, simulate};

const DEFECT: Option<Defect> = Some(Defect::Node(health::Defect::TimeoutNeedsNoWitness));
/// [`DEFECT`] makes this loss of the uplink a false outage.
const FALSE_PAGE: &str = "end 120s
    site home
    node n1 site=home
    target web
    sink hook
    sink mail site=home
    20s..60s offline home";

#[test]
fn every_known_failure_still_fails_and_is_minor_or_rare() {
    let objections = KNOWN
        .iter()
        .filter_map(|it| Some(format!("{}: {}", it.scenario.name, it.objection(None)?)));
    assert_eq!(Vec::from_iter(objections), [""; 0]);
}

#[test]
fn an_entry_explains_only_its_own_invariants_in_its_own_scenario() {
    let run = sim::run(&parse(FALSE_PAGE), DEFECT);
    let new = |scenario: &Scenario, violations| {
        let list = known::parse(&known::entry(scenario, violations));
        known::unexplained(&list, &run).count()
    };
    let (same, all) = (parse(FALSE_PAGE), &run.violations[..]);
    assert_eq!(all[0].invariant.harm(), Harm::Serious);
    assert_eq!(new(&same, all), 0);
    assert!((1..all.len()).contains(&new(&same, &all[..1])));
    assert_eq!(new(&Scenario { seed: 1, ..same }, all), all.len());
}

#[test]
fn a_serious_failure_with_few_necessary_faults_cannot_be_listed() {
    let objection = |name: &str, text: &str| {
        let list = known::parse(&format!("scenario {name}\n{text}"));
        list[0].objection(DEFECT).unwrap_or_default()
    };
    let padded = format!("{FALSE_PAGE}\n90s kill n1\n100s kill n1");
    assert!(objection("no-false-page/a", &padded).contains("needs 1 independent"));
    assert!(objection("no-silence/a", &padded).contains("holds now"));
}

/// Here, T is 70 s and B is 73 s.
#[test]
fn a_late_alert_is_minor_after_t_and_serious_after_b() {
    let violated = |steps: &str, seconds: f64| {
        let run = simulate(&format!(
            "end 200s\nnode n count=3\ntarget web\nsink hook\n50s.. refuse web\n{steps}"
        ));
        let mut found = crate::script::violated(&run, |record| {
            record
                .notifications
                .retain(|it| &*it.alerts[0].name == "web");
            record.notifications.truncate(1);
            record.notifications[0].at = base::Time(((50.0 + seconds) * 1e6) as u64);
        });
        found.retain(|it| [Invariant::NoSilence, Invariant::TimelyAlert].contains(it));
        found
    };
    let (once, twice) = ("80s..85s kill n2", "80s..85s kill n2\n95s..99s kill n3");
    assert_eq!(violated(once, 69.0), []);
    assert_eq!(violated(once, 72.0), [Invariant::TimelyAlert]);
    assert_eq!(violated(twice, 72.0), []);
    assert_eq!(violated(twice, 74.0), [Invariant::NoSilence]);
}

#[test]
fn scenarios_that_once_failed_still_pass() {
    let scenarios = parse_all(include_str!("../data/regressions.txt")).expect("a valid list");
    assert!(!scenarios.is_empty());
    let violations = scenarios.iter().flat_map(|scenario| {
        let run = sim::run(scenario, None);
        let violations = known::unexplained(&KNOWN, &run);
        Vec::from_iter(violations.map(|it| format!("{}: {it}", scenario.name)))
    });
    assert_eq!(Vec::from_iter(violations), [""; 0]);
}
