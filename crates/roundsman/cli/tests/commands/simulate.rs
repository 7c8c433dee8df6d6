//! `simulate` over the real binary: small clusters, so that a run takes a moment.

use serde_json::{Value, json};

use crate::support::process::{Exit, roundsman};

/// Four nodes, eight targets every second, two minutes.
const SMALL: [&str; 5] = [
    "--nodes=4",
    "--targets=8",
    "--for=2m",
    "--interval=1s",
    "--outages=4",
];

/// A small run. These arguments override the defaults of the same name.
fn simulate(flags: &[&str]) -> Exit {
    let name = |flag: &str| flag.split('=').next().map(str::to_owned);
    let given: Vec<_> = flags.iter().map(|flag| name(flag)).collect();
    let small = SMALL
        .into_iter()
        .filter(|flag| !given.contains(&name(flag)));
    let all: Vec<&str> = ["simulate"]
        .into_iter()
        .chain(small)
        .chain(flags.iter().copied())
        .collect();
    roundsman(&all)
}

#[test]
fn the_output_is_deterministic_and_depends_on_the_seed() {
    for form in [&[][..], &["--json"]] {
        let flags = |seed| {
            [
                &["--kill", "2@40s", "--loss", "1", "--seed", seed][..],
                form,
            ]
            .concat()
        };
        let (once, again) = (simulate(&flags("3")), simulate(&flags("3")));
        assert_eq!(once.code, 0, "{once:?}");
        assert_eq!((&once.out, once.err.as_str()), (&again.out, ""));
        assert_ne!(once.out, simulate(&flags("4")).out);
    }
}

/// The first command that a new user runs.
#[test]
#[ignore = "20 s of CPU time; `sim` has a smaller version"]
fn the_simulation_in_the_readme_holds_every_invariant() {
    let readme = include_str!("../../../../../README.md");
    let mut printed = readme
        .lines()
        .filter_map(|line| line.split_once(" simulate "));
    let (_, flags) = printed.next().expect("it prints the command");
    let flags: Vec<&str> = flags.split_whitespace().collect();
    let exit = roundsman(&[&["simulate"], &flags[..]].concat());
    assert_eq!((exit.code, exit.err.as_str()), (0, ""), "{exit:?}");
}

#[test]
fn the_text_report_states_bounds_and_fits_into_80_columns() {
    let exit = simulate(&["--kill", "2@30s-50s", "--partition", "1,2/3-4@70s-90s"]);
    assert_eq!(exit.code, 0, "{exit:?}");
    for line in exit.out.lines() {
        assert!(line.chars().count() <= 80, "{line}");
    }
    for part in [
        "4 nodes, 8 targets for 2m, seed 1.",
        "BOUND",
        "outage visible on all nodes",
        "gap between two checks",
        "False alarms: 0. Outages missed: 0.",
        "30s  n2 was killed and restarted at 50s.",
        "The next check of its",
        "1m10s  n1,n2 / n3,n4 were partitioned until 1m30s.",
        "Target states converged: after",
        "All invariants held.",
    ] {
        let text = exit.out.split_whitespace().collect::<Vec<_>>().join(" ");
        let part = part.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(text.contains(&part), "{part}: {}", exit.out);
    }
    let second = |name: &str| {
        let line = exit.out.lines().find(|line| line.starts_with(name));
        line.expect(name).split_whitespace().count()
    };
    assert!(second("outage visible") > 9, "{}", exit.out);
}

#[test]
fn the_json_report_has_the_effects_of_kills_and_partitions() {
    let exit = simulate(&[
        "--kill",
        "n2@30s-50s",
        "--partition",
        "1,2@70s-90s",
        "--json",
    ]);
    assert_eq!((exit.code, exit.out.lines().count()), (0, 1), "{exit:?}");
    let document = exit.json();
    assert_eq!(
        (&document["kept"], &document["broken"]),
        (&json!(true), &json!([]))
    );
    assert_eq!(document["outages"]["missed"], 0);
    assert_eq!(document["false_alarms"], 0);
    let bound = 3_000 + 2 * 1_000 + 2_000;
    assert_eq!(document["bounds"]["outage_ms"], bound);
    let kill = &document["kills"][0];
    assert_eq!(
        (&kill["node"], &kill["returned_ms"]),
        (&json!("n2"), &json!(50_000))
    );
    let number = |value: &Value| {
        value
            .as_u64()
            .unwrap_or_else(|| panic!("{value}: {document}"))
    };
    assert!(number(&kill["held_for_dead_after_ms"]) < 20_000, "{kill}");
    assert_eq!(kill["taken_over"]["count"], kill["targets"]);
    assert!(number(&kill["taken_over"]["max_ms"]) <= number(&document["bounds"]["gap_ms"]));
    let partition = &document["partitions"][0];
    assert_eq!(partition["sides"], json!([["n1", "n2"], ["n3", "n4"]]));
    assert!(number(&partition["equal_after_ms"]) <= 5_000, "{partition}");
    let nodes = document["nodes"].as_array().expect("a list");
    assert_eq!(nodes.len(), 4);
    assert_eq!(nodes[1]["ran_ms"], 100_000);
    assert!(
        nodes
            .iter()
            .all(|node| number(&node["sent_bytes_per_second"]) > 0)
    );
    let checks = &document["checks"];
    assert_eq!(
        (&checks["due"], &checks["due_each"]),
        (&json!(960), &json!(120))
    );
}

#[test]
fn a_retry_interval_shortens_the_bounds_and_is_reported() {
    let flags = ["--for=10m", "--interval=60s", "--retry-interval=5s"];
    let document = simulate(&[&flags[..], &["--json"]].concat()).json();
    assert_eq!(document["kept"], true, "{document}");
    assert_eq!(document["fleet"]["retry_interval_ms"], 5_000);
    assert_eq!(document["bounds"]["outage_ms"], 80_000);
    assert_eq!(document["bounds"]["retries_per_outage"], 3);

    let report = simulate(&flags).out.replace('\n', " ");
    assert!(report.contains("retry interval 5s, timeout 2s"), "{report}");
}

#[test]
fn the_document_has_the_same_keys_whatever_happens() {
    let keys = |flags: &[&str]| {
        let document = simulate(&[flags, &["--json"]].concat()).json();
        let object = document.as_object().expect("an object").clone();
        object.keys().cloned().collect::<Vec<_>>()
    };
    let full = keys(&["--kill", "1@40s"]);
    assert_eq!(keys(&["--targets=0", "--outages=0"]), full);
    assert!(full.contains(&"command".to_owned()), "{full:?}");
}

#[test]
fn a_violation_is_exit_1_and_the_printed_command_reproduces_it() {
    let flags = [
        "--partition",
        "1,2/3,4@15s-105s",
        "--mutation",
        "votes-ignored",
        "--seed",
        "2",
    ];
    let exit = simulate(&flags);
    assert_eq!(exit.code, 1, "{exit:?}");
    assert!(exit.out.contains("INVARIANT VIOLATED at "), "{}", exit.out);
    assert!(exit.out.contains("no false alarm: t"), "{}", exit.out);
    assert!(exit.out.contains("Seed 2. To reproduce:"), "{}", exit.out);
    let command = exit.out.lines().last().expect("a command");
    let again: Vec<&str> = command.split(' ').skip(1).collect();
    assert_eq!(roundsman(&again).out, exit.out);
    let document = simulate(&[&flags[..], &["--json"]].concat());
    assert_eq!(document.code, 1);
    let document = document.json();
    assert_eq!(document["kept"], false);
    let broken = &document["broken"][0];
    assert_eq!(broken["promise"], "no_false_alarm");
    assert!(
        broken["target"].is_string() && broken["node"].is_string(),
        "{broken}"
    );
    assert_eq!(document["command"], command);
}

#[test]
fn the_mutation_flag_is_hidden() {
    for text in [
        roundsman(&["simulate", "--help"]).out,
        roundsman(&["man"]).out,
    ] {
        assert!(text.contains("partition"), "{text}");
        assert!(!text.contains("mutation"), "{text}");
    }
}

#[test]
fn invalid_arguments_are_exit_2_with_one_line() {
    for (flags, error) in [
        (
            &["--nodes", "0"][..],
            "--nodes 0: must be between 1 and 200",
        ),
        (&["--kill", "9@60s"], "--kill 9@60s: unknown node '9'"),
        (&["--kill", "1@5m"], "the simulation ends at 2m"),
        (&["--partition", "1,2@60s"], "--partition 1,2@60s: expected"),
        (&["--loss", "200"], "--loss 200: "),
        (
            &["--timeout", "3s"],
            "timeout 3s is longer than interval 1s",
        ),
    ] {
        let exit = simulate(flags);
        assert_eq!((exit.code, exit.out.as_str()), (2, ""), "{exit:?}");
        assert!(exit.err.starts_with("roundsman: "), "{}", exit.err);
        assert!(exit.err.contains(error), "{error}: {}", exit.err);
        assert_eq!(exit.err.lines().count(), 1, "{}", exit.err);
    }
}

#[test]
fn unusual_clusters_hold_every_invariant() {
    for flags in [
        &["--nodes=1"][..],
        &["--nodes=2", "--kill", "1@30s"],
        &["--targets=0", "--outages=0"],
        &["--partition", "1/2/3/4@30s-60s"],
        &[
            "--kill=1@30s",
            "--kill=2@30s",
            "--kill=3@30s",
            "--kill=4@30s",
        ],
        &["--for=1s", "--outages=0"],
    ] {
        let exit = simulate(flags);
        assert_eq!(exit.code, 0, "{flags:?}: {exit:?}");
        assert!(exit.out.contains("All invariants held."), "{exit:?}");
    }
}

#[test]
fn zones_report_regional_outages_and_a_lost_zone() {
    let zones = [
        "--zone=eu=1,2",
        "--zone=us=3",
        "--zone=ap=4",
        "--each=all",
        "--zone-rtt=300ms",
    ];
    for (arguments, expected) in [
        ("--down-if=any", "), up from eu, us"),
        ("--disconnect=ap@20s-100s", "zone ap is unreachable"),
    ] {
        let exit = simulate(
            &[
                &zones[..],
                &[arguments, "--targets=2", "--outages=2", "--json"],
            ]
            .concat(),
        );
        assert_eq!((exit.code, exit.err.as_str()), (0, ""), "{exit:?}");
        assert_eq!(exit.out.matches(expected).count(), 1, "{exit:?}");
    }
}

#[test]
fn invalid_zone_arguments_are_rejected() {
    for (arguments, expected) in [
        ("--zone=eu=1-3", "n4 is in no zone"),
        ("--zone=eu", "expected NAME=NODES"),
        ("--zone=eu=1-4 --zone=us=4", "n4 is listed twice"),
        ("--zone=eu=1-4 --from=us", "unknown zone 'us'"),
        (
            "--zone=eu=1-4 --disconnect=eu@1m",
            "expected ZONE@TIME-TIME",
        ),
        ("--zone=eu=1-4 --zone-rtt=2s", "the limit is 500ms"),
        ("--each=all", "--zone"),
    ] {
        let exit = simulate(&arguments.split(' ').collect::<Vec<_>>());
        assert!(exit.code == 2 && exit.err.contains(expected), "{exit:?}");
    }
}
