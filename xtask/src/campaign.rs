//! Runs the long tests for a given time, for nightly builds and releases.
//!
//! `campaign/suites.rs` lists the suites, and `campaign/rotation.rs` decides which one is next.

mod rotation;
mod suites;

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Result, ensure};

use crate::process::root;
use crate::tools;
use rotation::{Outcome, Rotation, Turn};

/// Options of `cargo xtask campaign`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Start no suite after this time, which includes builds [default: run each suite once]
    #[arg(long, value_name = "N")]
    minutes: Option<u64>,
    /// Run only this suite, or the suites below this name, such as `simulation` or `upgrade`
    #[arg(long, value_name = "NAME")]
    only: Vec<String>,
    /// List the suites in the order in which they would run, with their last results
    #[arg(long, conflicts_with = "minutes")]
    list: bool,
}

/// Runs suites until the time is over, and prints a report. Fails if any suite failed.
pub(crate) fn run(options: &Options) -> Result<()> {
    let started = Instant::now();
    tools::install_nextest()?;
    let suites = suites::find(&options.only)?;
    let names: Vec<&str> = suites.iter().map(|suite| suite.name.as_str()).collect();
    let mut rotation = Rotation::load(root().join("target/campaign.json"))?;

    if options.list {
        for at in rotation.order(&names) {
            let last = rotation.last_result(names[at]).unwrap_or("never run");
            println!("{}: {last}", names[at]);
        }
        return Ok(());
    }

    let limit = options
        .minutes
        .map(|minutes| Duration::from_secs(minutes.saturating_mul(60)));
    let has_time = || limit.is_none_or(|limit| started.elapsed() < limit);
    rotation.skip_seeds_below(seed_from_clock());
    let turns = rotation.run(&names, limit.is_some(), has_time, |at, first_seed| {
        println!("== {} (after {} s)", names[at], started.elapsed().as_secs());
        suites[at].run(first_seed)
    })?;

    println!("\n{}", report(&names, &turns));
    let has_failed = |turn: &Turn| matches!(turn.outcome, Outcome::Failed(_));
    ensure!(!turns.iter().flatten().any(has_failed), "suites failed");
    Ok(())
}

/// Keeps seeds fresh without the state file, as in a new clone. It grows faster than a campaign
/// consumes seeds.
fn seed_from_clock() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    now.as_secs() * 10_000
}

/// Describes the turns of each suite: first the passed suites, then the others, then the totals.
fn report(names: &[&str], turns: &[Vec<Turn>]) -> String {
    let (mut passed, mut not_run, mut failed) = (Vec::new(), Vec::new(), Vec::new());
    for (name, turns) in names.iter().zip(turns) {
        // A suite gets another turn only after it has passed, so the last turn decides.
        let Some(last) = turns.last() else {
            not_run.push(format!("not run  {name}: the time was over"));
            continue;
        };

        let seconds = turns.iter().map(|turn| turn.took).sum::<Duration>();
        let seeds = turns.iter().filter_map(|turn| turn.seeds.as_ref());
        let seeds: Vec<String> = seeds.map(|seeds| format!("{seeds:?}")).collect();
        let mut ran = format!("{name}: {} s", seconds.as_secs());
        if !seeds.is_empty() {
            ran = format!("{ran}, seeds {}", seeds.join(", "));
        }

        match &last.outcome {
            Outcome::Passed => passed.push(format!("passed   {ran}")),
            Outcome::NotRun(reason) => not_run.push(format!("not run  {name}: {reason}")),
            Outcome::Failed(replay) => failed.push(format!("FAILED   {ran}\n  replay: {replay}")),
        }
    }

    let totals = format!(
        "suites: {} passed, {} failed, {} not run",
        passed.len(),
        failed.len(),
        not_run.len()
    );
    [passed, not_run, failed, vec![totals]].concat().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_separates_what_passed_from_what_did_not_run() {
        let turn = |outcome, seeds| Turn {
            outcome,
            seeds,
            took: Duration::from_secs(2),
        };
        let turns = [
            vec![
                turn(Outcome::Passed, Some(5..9)),
                turn(Outcome::Failed("again".into()), Some(9..13)),
            ],
            vec![turn(Outcome::NotRun("needs g++".into()), None)],
            vec![],
            vec![turn(Outcome::Passed, None)],
        ];
        let expected = [
            "passed   d: 2 s",
            "not run  b: needs g++",
            "not run  c: the time was over",
            "FAILED   a: 4 s, seeds 5..9, 9..13",
            "  replay: again",
            "suites: 1 passed, 1 failed, 2 not run",
        ];
        assert_eq!(report(&["a", "b", "c", "d"], &turns), expected.join("\n"));
    }
}
