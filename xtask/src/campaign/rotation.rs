//! Decides which suite runs next and with which seeds, and saves its position after every turn.
//!
//! The suite that has waited longest is next. This rule needs no special cases for an interrupted
//! campaign, a new suite or `--only`.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::{Value, json};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed,
    /// With the command that replays the failure.
    Failed(String),
    /// With the reason. This includes suites in which only some tests could run.
    NotRun(String),
}

/// One run of one suite.
#[derive(Clone, Debug)]
pub(super) struct Turn {
    pub(super) outcome: Outcome,
    /// The largest range that a test drew, if any test drew seeds.
    pub(super) seeds: Option<Range<u64>>,
    pub(super) took: Duration,
}

/// The state that is kept between campaigns.
#[derive(Debug)]
pub(super) struct Rotation {
    file: PathBuf,
    /// The name and last result of each suite that has had a turn, the most recent last.
    history: Vec<(String, String)>,
    next_seed: u64,
}

impl Rotation {
    /// Reads the state from `file`, or starts a new rotation if there is none.
    pub(super) fn load(file: PathBuf) -> Result<Self> {
        let (history, next_seed) = match fs::read(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => (Vec::new(), 0),
            bytes => parse(&bytes.with_context(|| file.display().to_string())?)
                .with_context(|| format!("{} is damaged; delete it", file.display()))?,
        };
        Ok(Self {
            file,
            history,
            next_seed,
        })
    }

    fn save(&self) -> Result<()> {
        let state = json!({ "history": self.history, "next_seed": self.next_seed });
        let temporary = self.file.with_extension("new");
        fs::write(&temporary, format!("{state:#}\n"))
            .and_then(|()| fs::rename(&temporary, &self.file))
            .with_context(|| self.file.display().to_string())
    }

    pub(super) fn skip_seeds_below(&mut self, seed: u64) {
        self.next_seed = self.next_seed.max(seed);
    }

    pub(super) fn last_result(&self, name: &str) -> Option<&str> {
        Some(&self.history[self.position(name)?].1)
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.history.iter().position(|(known, _)| known == name)
    }

    /// Returns indexes into `names`, starting with the suite that has waited longest.
    pub(super) fn order(&self, names: &[&str]) -> Vec<usize> {
        let mut order: Vec<usize> = (0..names.len()).collect();
        order.sort_by_key(|&at| self.position(names[at]));
        order
    }

    /// Calls `run` with the index and first seed of one suite after another, and returns the turns
    /// of each. With `repeat`, suites that pass and draw seeds take further turns; the others would
    /// only give the same result again.
    pub(super) fn run(
        &mut self,
        names: &[&str],
        repeat: bool,
        mut has_time: impl FnMut() -> bool,
        mut run: impl FnMut(usize, u64) -> Turn,
    ) -> Result<Vec<Vec<Turn>>> {
        let mut turns = vec![Vec::new(); names.len()];
        let mut queue = VecDeque::from(self.order(names));
        while let Some(at) = queue.pop_front()
            && has_time()
        {
            let turn = run(at, self.next_seed);
            self.record(names[at], &turn)?;
            if repeat && turn.outcome == Outcome::Passed && turn.seeds.is_some() {
                queue.push_back(at);
            }
            turns[at].push(turn);
        }
        Ok(turns)
    }

    fn record(&mut self, name: &str, turn: &Turn) -> Result<()> {
        let result = match &turn.outcome {
            Outcome::Passed => "passed".to_owned(),
            Outcome::Failed(replay) => format!("failed; replay: {replay}"),
            Outcome::NotRun(reason) => format!("not run: {reason}"),
        };
        // Another campaign, with another `--only`, may have saved its results meanwhile.
        let lock = File::create(self.file.with_extension("lock"))?;
        lock.lock()?;
        let saved = Self::load(self.file.clone())?;
        self.history = saved.history;
        self.skip_seeds_below(saved.next_seed);
        self.history.retain(|(known, _)| known != name);
        self.history.push((name.to_owned(), result));
        if let Some(seeds) = &turn.seeds {
            self.skip_seeds_below(seeds.end);
        }
        self.save()
    }
}

fn parse(bytes: &[u8]) -> Option<(Vec<(String, String)>, u64)> {
    let mut state: Value = serde_json::from_slice(bytes).ok()?;
    let history = serde_json::from_value(state.get_mut("history")?.take()).ok()?;
    Some((history, state["next_seed"].as_u64()?))
}

#[cfg(test)]
mod tests {
    use tempfile::{TempDir, tempdir};

    use super::*;

    fn load(folder: &TempDir) -> Rotation {
        Rotation::load(folder.path().join("state.json")).unwrap()
    }

    /// Runs a campaign that has time for `count` turns. Suites named `sim...` draw ten seeds.
    fn campaign(folder: &TempDir, names: &[&str], repeat: bool, count: usize) -> String {
        let (mut ran, mut left) = (Vec::new(), 0..count);
        let run = |at: usize, first: u64| {
            let name = names[at];
            let seeds = name.starts_with("sim").then_some(first..first + 10);
            let first = seeds.as_ref().map(|seeds| format!("@{}", seeds.start));
            ran.push(format!("{name}{}", first.unwrap_or_default()));
            let outcome = match name {
                "sim-bad" => Outcome::Failed("again".into()),
                "offline" => Outcome::NotRun("needs the internet".into()),
                _ => Outcome::Passed,
            };
            Turn {
                outcome,
                seeds,
                took: Duration::ZERO,
            }
        };
        let has_time = || left.next().is_some();
        load(folder).run(names, repeat, has_time, run).unwrap();
        ran.join(" ")
    }

    #[test]
    fn only_suites_that_pass_with_seeds_get_further_turns() {
        let names = ["sim1", "specs", "sim-bad", "offline", "sim2"];
        assert_eq!(
            campaign(&tempdir().unwrap(), &names, true, 8),
            "sim1@0 specs sim-bad@10 offline sim2@20 sim1@30 sim2@40 sim1@50"
        );
        assert_eq!(
            campaign(&tempdir().unwrap(), &names, false, 8),
            "sim1@0 specs sim-bad@10 offline sim2@20"
        );
    }

    #[test]
    fn the_next_campaign_resumes_with_the_next_suite_and_fresh_seeds() {
        let (folder, names) = (tempdir().unwrap(), ["sim1", "specs", "sim2"]);
        assert_eq!(campaign(&folder, &names, true, 0), "");
        assert_eq!(campaign(&folder, &names, true, 2), "sim1@0 specs");
        assert_eq!(campaign(&folder, &names, true, 2), "sim2@10 sim1@20");
        assert_eq!(campaign(&folder, &names, true, 1), "specs");
    }

    #[test]
    fn a_selection_or_a_new_suite_does_not_cost_the_others_their_turn() {
        let folder = tempdir().unwrap();
        assert_eq!(campaign(&folder, &["a", "b", "c"], true, 3), "a b c");
        assert_eq!(campaign(&folder, &["a"], true, 3), "a");
        let names = ["a", "b", "c", "new"];
        assert_eq!(campaign(&folder, &names, true, 9), "new b c a");
    }

    #[test]
    fn an_interrupted_campaign_keeps_its_results_and_resumes_with_the_interrupted_suite() {
        let (folder, names) = (tempdir().unwrap(), ["a", "b", "c"]);
        let interrupted = std::panic::catch_unwind(|| {
            let run = |at, _| {
                assert_eq!(at, 0, "interrupted");
                Turn {
                    outcome: Outcome::Failed("again".into()),
                    seeds: None,
                    took: Duration::ZERO,
                }
            };
            load(&folder).run(&names, true, || true, run)
        });
        assert!(interrupted.is_err());
        let last = load(&folder).last_result("a").map(str::to_owned);
        assert_eq!(last.as_deref(), Some("failed; replay: again"));
        assert_eq!(campaign(&folder, &names, true, 9), "b c a");
    }

    #[test]
    fn concurrent_campaigns_keep_each_others_results() {
        let folder = tempdir().unwrap();
        let run = |_, _| {
            assert_eq!(campaign(&folder, &["sim"], false, 1), "sim@0");
            Turn {
                outcome: Outcome::Passed,
                seeds: None,
                took: Duration::ZERO,
            }
        };
        load(&folder).run(&["a"], false, || true, run).unwrap();
        let names = ["a", "sim", "new"];
        assert_eq!(campaign(&folder, &names, false, 9), "new sim@10 a");
    }

    #[test]
    fn a_damaged_state_file_is_named() {
        let folder = tempdir().unwrap();
        let file = folder.path().join("state.json");
        fs::write(&file, "[]").unwrap();
        let error = Rotation::load(file).unwrap_err().to_string();
        assert!(error.contains("state.json is damaged"), "{error}");
    }
}
