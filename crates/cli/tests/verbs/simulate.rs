//! `simulate` over the real binary: small fleets, so that a run takes a moment.

use serde_json::{Value, json};

use crate::stage::{Ended, roundsman};

/// Four nodes, eight targets every second, two minutes.
const SMALL: [&str; 5] = [
    "--nodes=4",
    "--targets=8",
    "--for=2m",
    "--interval=1s",
    "--outages=4",
];

/// A small run. These arguments override the defaults of the same name.
fn simulate(words: &[&str]) -> Ended {
    let name = |word: &str| word.split('=').next().map(str::to_owned);
    let given: Vec<_> = words.iter().map(|word| name(word)).collect();
    let small = SMALL
        .into_iter()
        .filter(|word| !given.contains(&name(word)));
    let all: Vec<&str> = ["simulate"]
        .into_iter()
        .chain(small)
        .chain(words.iter().copied())
        .collect();
    roundsman(&all)
}

#[test]
fn the_same_words_give_the_same_bytes_and_another_seed_gives_others() {
    for form in [&[][..], &["--json"]] {
        let words = |seed| {
            [
                &["--kill", "2@40s", "--loss", "1", "--seed", seed][..],
                form,
            ]
            .concat()
        };
        let (once, again) = (simulate(&words("3")), simulate(&words("3")));
        assert_eq!(once.code, 0, "{once:?}");
        assert_eq!((&once.out, once.err.as_str()), (&again.out, ""));
        assert_ne!(once.out, simulate(&words("4")).out);
    }
}

/// The first command that a new user runs.
#[test]
#[ignore = "20 s of CPU time; `sim` has a smaller version"]
fn the_fleet_that_the_readme_rehearses_keeps_every_promise() {
    let readme = include_str!("../../../../README.md");
    let mut printed = readme
        .lines()
        .filter_map(|line| line.split_once(" simulate "));
    let (_, words) = printed.next().expect("it prints the command");
    let words: Vec<&str> = words.split_whitespace().collect();
    let ended = roundsman(&[&["simulate"], &words[..]].concat());
    assert_eq!((ended.code, ended.err.as_str()), (0, ""), "{ended:?}");
}

#[test]
fn a_report_for_people_states_bounds_and_fits_into_80_columns() {
    let ended = simulate(&["--kill", "2@30s-50s", "--partition", "1,2/3-4@70s-90s"]);
    assert_eq!(ended.code, 0, "{ended:?}");
    for line in ended.out.lines() {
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
        let text = ended.out.split_whitespace().collect::<Vec<_>>().join(" ");
        let part = part.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(text.contains(&part), "{part}: {}", ended.out);
    }
    let second = |name: &str| {
        let line = ended.out.lines().find(|line| line.starts_with(name));
        line.expect(name).split_whitespace().count()
    };
    assert!(second("outage visible") > 9, "{}", ended.out);
}

#[test]
fn a_document_for_programs_says_what_followed_kills_and_partitions() {
    let ended = simulate(&[
        "--kill",
        "n2@30s-50s",
        "--partition",
        "1,2@70s-90s",
        "--json",
    ]);
    assert_eq!((ended.code, ended.out.lines().count()), (0, 1), "{ended:?}");
    let document = ended.json();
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
fn the_document_has_the_same_keys_whatever_happens() {
    let keys = |words: &[&str]| {
        let document = simulate(&[words, &["--json"]].concat()).json();
        let object = document.as_object().expect("an object").clone();
        object.keys().cloned().collect::<Vec<_>>()
    };
    let full = keys(&["--kill", "1@40s"]);
    assert_eq!(keys(&["--targets=0", "--outages=0"]), full);
    assert!(full.contains(&"command".to_owned()), "{full:?}");
}

#[test]
fn a_broken_promise_is_exit_1_and_the_command_shows_it_again() {
    let words = [
        "--partition",
        "1,2/3,4@15s-105s",
        "--mutation",
        "votes-ignored",
        "--seed",
        "2",
    ];
    let ended = simulate(&words);
    assert_eq!(ended.code, 1, "{ended:?}");
    assert!(
        ended.out.contains("INVARIANT VIOLATED at "),
        "{}",
        ended.out
    );
    assert!(ended.out.contains("no false alarm: t"), "{}", ended.out);
    assert!(ended.out.contains("Seed 2. To reproduce:"), "{}", ended.out);
    let command = ended.out.lines().last().expect("a command");
    let again: Vec<&str> = command.split(' ').skip(1).collect();
    assert_eq!(roundsman(&again).out, ended.out);
    let document = simulate(&[&words[..], &["--json"]].concat());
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
fn a_mutation_is_for_those_who_know_it() {
    for text in [
        roundsman(&["simulate", "--help"]).out,
        roundsman(&["man"]).out,
    ] {
        assert!(text.contains("partition"), "{text}");
        assert!(!text.contains("mutation"), "{text}");
    }
}

#[test]
fn bad_words_are_exit_2_with_one_line() {
    for (words, said) in [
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
        let ended = simulate(words);
        assert_eq!((ended.code, ended.out.as_str()), (2, ""), "{ended:?}");
        assert!(ended.err.starts_with("roundsman: "), "{}", ended.err);
        assert!(ended.err.contains(said), "{said}: {}", ended.err);
        assert_eq!(ended.err.lines().count(), 1, "{}", ended.err);
    }
}

#[test]
fn odd_fleets_are_tried_out_like_any_other() {
    for words in [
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
        let ended = simulate(words);
        assert_eq!(ended.code, 0, "{words:?}: {ended:?}");
        assert!(ended.out.contains("All invariants held."), "{ended:?}");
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
        let ended = simulate(
            &[
                &zones[..],
                &[arguments, "--targets=2", "--outages=2", "--json"],
            ]
            .concat(),
        );
        assert_eq!((ended.code, ended.err.as_str()), (0, ""), "{ended:?}");
        assert_eq!(ended.out.matches(expected).count(), 1, "{ended:?}");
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
        let ended = simulate(&arguments.split(' ').collect::<Vec<_>>());
        assert!(ended.code == 2 && ended.err.contains(expected), "{ended:?}");
    }
}
