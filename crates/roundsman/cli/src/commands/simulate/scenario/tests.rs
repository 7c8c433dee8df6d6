use clap::Parser;

use super::*;
use crate::arguments::{Arguments, Command};

fn read(arguments: &[&str]) -> Result<Simulation, String> {
    let arguments = [&["roundsman", "simulate"][..], arguments].concat();
    let arguments = Arguments::try_parse_from(arguments).map_err(|error| error.to_string())?;
    match arguments.command {
        Command::Simulate(simulate) => simulation(&simulate),
        other => panic!("{other:?}"),
    }
}

#[test]
fn no_arguments_give_the_default_scenario() {
    assert_eq!(read(&[]), Ok(Simulation::default()));
}

#[test]
fn kills_and_partitions_are_read_by_number_and_by_name_and_put_in_order() {
    let arguments = [
        "--kill",
        "3@90s",
        "--kill",
        "n2@1m-2m",
        "--partition",
        "n1,2/3-5@200s-4m",
        "--partition",
        "4@30s-40s",
    ];
    let read = read(&arguments).unwrap();
    let at = |second: u64| Time(second * 1_000_000);
    let kills = [(Host(1), at(60), Some(at(120))), (Host(2), at(90), None)];
    let found: Vec<_> = read
        .kills
        .iter()
        .map(|k| (k.host, k.at, k.returns))
        .collect();
    assert_eq!(found, kills);
    let first = &read.partitions[0];
    assert_eq!((first.from, first.until), (at(30), at(40)));
    assert_eq!(sides(&first.sides, "/"), "n4/n1-n3,n5");
    assert_eq!(sides(&read.partitions[1].sides, " / "), "n1,n2 / n3-n5");
}

#[test]
fn the_printed_command_reproduces_the_scenario() {
    let arguments = [
        "--nodes",
        "4",
        "--loss",
        "2.5",
        "--kill",
        "2@1m-90s",
        "--partition",
        "1/2-4@2m-3m",
        "--interval",
        "1s",
        "--retry-interval",
        "250ms",
        "--fall",
        "2",
        "--mutation",
        "votes-ignored",
    ];
    let first = read(&arguments).unwrap();
    let command = command(&first);
    let arguments: Vec<&str> = command.split(' ').skip(2).collect();
    let again = read(&arguments).unwrap();
    let first = Simulation {
        outages: Some(first.outages()),
        ..first
    };
    assert_eq!(again, first);
}

#[test]
fn a_timeout_that_is_not_given_fits_into_the_interval() {
    let second = Duration::from_secs(1);
    assert_eq!(read(&["--interval", "1s"]).map(|r| r.timeout), Ok(second));
}

#[test]
fn a_retry_interval_must_not_exceed_the_interval() {
    let error = read(&["--retry-interval", "11s"]).unwrap_err();
    assert!(error.starts_with("--retry-interval: "), "{error}");
}

#[test]
fn invalid_arguments_are_reported_in_one_line() {
    let invalid: [(&[&str], &str); 27] = [
        (&["--nodes", "0"], "--nodes 0: must be between 1 and 200"),
        (
            &["--nodes", "201"],
            "--nodes 201: must be between 1 and 200",
        ),
        (
            &["--targets", "200001"],
            "--targets 200001: the limit for 5 nodes is 200,000",
        ),
        (&["--for", "0s"], "--for 0s: must be between 1s and 24h"),
        (&["--for", "25h"], "--for 25h: must be between 1s and 24h"),
        (
            &["--loss", "101"],
            "--loss 101: expected a percentage from 0 to 100",
        ),
        (&["--loss", "1.25"], "at most one decimal"),
        (&["--loss", "much"], "--loss much"),
        (&["--kill", "2"], "--kill 2: expected NODE@TIME"),
        (
            &["--kill", "6@60s"],
            "unknown node '6'; the nodes are n1 to n5 (see --nodes)",
        ),
        (&["--kill", "0@60s"], "unknown node '0'"),
        (&["--kill", "2@soon"], "invalid time 'soon'"),
        (&["--kill", "2@0s"], "the time must be at least 1s"),
        (
            &["--kill", "2@10m"],
            "the simulation ends at 10m, so 10m is too late; specify an earlier time or \
                 increase --for",
        ),
        (
            &["--kill", "2@2m-1m"],
            "the end time (1m) must be after the start time (2m)",
        ),
        (
            &["--kill", "2@1m", "--kill", "2@2m"],
            "--kill 2@2m: n2 was already killed at 1m; specify an earlier restart",
        ),
        (
            &["--partition", "1/2-5"],
            "--partition 1/2-5: expected NODES/NODES@TIME-TIME",
        ),
        (&["--partition", "1/2@1m-2m"], "n3 is not on any side"),
        (&["--partition", "1/1-5@1m-2m"], "n1 is listed twice"),
        (&["--partition", "1-5@1m-2m"], "all nodes are on one side"),
        (&["--partition", "5-4/1-3@1m-2m"], "invalid range 5-4"),
        (
            &["--partition", "1@1m-11m"],
            "the simulation ends at 10m, so 11m is too late",
        ),
        (
            &["--partition", "1@1m-3m", "--partition", "2@2m-4m"],
            "one ends at 3m, the next starts at 2m",
        ),
        (
            &["--outages", "101"],
            "--outages 101: must not exceed --targets (100)",
        ),
        (
            &["--outages", "1", "--for", "1m"],
            "--outages 1: with this interval, --for must be at least",
        ),
        (
            &["--timeout", "11s"],
            "timeout 11s is longer than interval 10s",
        ),
        (
            &["--mutation", "x"],
            "--mutation x: expected one of no-collapse, ",
        ),
    ];
    for (arguments, expected) in invalid {
        let message = read(arguments).expect_err(expected);
        assert!(message.contains(expected), "{arguments:?}: {message}");
        assert_eq!(message.lines().count(), 1, "{message}");
    }
}
