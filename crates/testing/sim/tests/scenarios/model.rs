//! Tests of the simulator itself: simulated operations take as long as on real nodes, and the invariant
//! checkers do not depend on the node's code.

use base::{Duration, Time};
use sim::{Cluster, Record, State};

use crate::script::parse;

fn record(text: &str) -> Record {
    Cluster::new(&parse(&format!("detail api\n{text}"))).run()
}

#[test]
fn a_transfer_takes_as_long_as_the_bandwidth_requires() {
    let arrival = |kbits: u64| {
        let sites = format!("site a kbits={kbits}\nsite b\nnode n1 site=a\nnode n2 site=b");
        let record = record(&format!(
            "end 60s\n{sites}\ntarget t count=100 path=1000 interval=60s\n0s..10s kill n2"
        ));
        record.nodes[1]
            .shows(99, |_| true)
            .first()
            .unwrap_or(sim::NEVER)
            .since(Time(10_000_000))
    };
    // n2 must receive 100 definitions of about 1,000 bytes each, which is 800 kbit.
    assert!(arrival(10_000) < Duration::from_secs(3));
    assert!(arrival(100) > Duration::from_secs(8));
}

#[test]
fn a_slow_disk_delays_the_event_that_reports_a_new_state() {
    let shown = |disk: &str| {
        let record = record(&format!("end 10s\nnode n1 disk={disk}\ntarget t"));
        record.nodes[0]
            .events
            .iter()
            .find(|it| it.to == Some(State::Up))
            .expect("it is up")
            .at
    };
    assert!(shown("0.001s") + Duration::from_millis(200) < shown("1s"));
}

/// On real nodes, the longest turn takes 10 µs per target (see `docs/internals/simulator.md`).
#[test]
fn the_longest_event_loop_turn_is_within_a_factor_of_two_of_real_nodes() {
    for targets in [2_000, 8_000] {
        let record = record(&format!(
            "end 30s\nnode n1\ntarget t count={targets} interval=3600s"
        ));
        let longest = record.nodes[0].longest_turn;
        let measured = Duration::from_micros(10 * targets);
        assert!(
            (measured / 2..measured * 2).contains(&longest),
            "{longest:?}, measured {measured:?}"
        );
    }
}

#[test]
fn the_checkers_import_nothing_from_the_node_or_the_cluster() {
    let source = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let folders = ["checkers", "checkers/truth", "scenario"];
    let entries = folders
        .into_iter()
        .flat_map(|it| std::fs::read_dir(source.join(it)).expect("a folder"));
    let paths = entries.map(|it| it.expect("an entry").path());
    let files = paths.filter(|it| !folders.iter().any(|folder| it.ends_with(folder)));
    let others = [
        "checkers.rs",
        "environment.rs",
        "record.rs",
        "scenario.rs",
        "spans.rs",
    ];
    for file in files.chain(others.map(|it| source.join(it))) {
        let text = std::fs::read_to_string(&file).expect("a source file");
        for import in [
            "health::",
            "use links",
            "crate::cluster",
            "crate::Cluster",
            "crate::definition",
        ] {
            assert!(!text.contains(import), "{} uses {import}", file.display());
        }
    }
}

#[test]
fn a_malformed_line_is_named_in_the_error() {
    for (line, why) in [
        ("node n1 sight=home", "unknown field `sight`"),
        ("3s explode n1", "unknown variant `explode`"),
        ("3 kill n1", "expected struct Duration"),
    ] {
        let error = line.parse::<sim::Scenario>().expect_err(line).to_string();
        assert!(error.contains(line) && error.contains(why), "{error}");
    }
}

#[test]
fn minimizing_keeps_only_what_the_failure_needs() {
    let scenario = parse(
        "seed 3\nend 200s\nnode n count=4 slowness=2\ntarget t count=9 fall=1\nsink hook\n5s kill n2\n20s.. refuse t2 by=n1",
    );
    let fails = |it: &sim::Scenario| {
        it.end.as_secs() > 40
            && it.targets.iter().any(|it| it.count > 1)
            && it.steps.iter().any(|it| it.at.as_secs() == 20)
    };
    assert_eq!(
        sim::minimize(&scenario, fails),
        parse("end 50s\nnode n count=1\ntarget t count=2\n20s.. refuse t2")
    );
}
