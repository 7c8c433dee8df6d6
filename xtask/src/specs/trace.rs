//! A recorded trace as a TLA+ module that TLC can check against a spec.
//!
//! The text format is described in `specs/README.md`. This module checks only the syntax of steps.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

pub(crate) const MODULE: &str = "Recorded";

/// The maximum number of steps in a trace, because TLC keeps every claim ever made.
const MOST_STEPS: usize = 2_000;

const MEMBERSHIP: [&str; 9] = [
    "Tick", "Received", "Join", "Leave", "Describe", "Moved", "Forget", "Crash", "Restart",
];
const STORE: [&str; 9] = [
    "Tick",
    "Received",
    "Put",
    "Delete",
    "Peers",
    "Persisted",
    "Retire",
    "Crash",
    "Rollback",
];
const STATES: [&str; 4] = ["alive", "suspect", "dead", "left"];

/// A trace, ready for TLC.
#[derive(Debug)]
pub(crate) struct Module {
    spec: &'static str,
    /// The view by which the spec distinguishes states, if it does not use all variables.
    view: &'static str,
    steps: Vec<String>,
    lines: Vec<String>,
    constants: String,
}

impl Module {
    pub(crate) fn steps(&self) -> usize {
        self.steps.len()
    }

    /// The recorded line of step `number`, counted from 1.
    pub(crate) fn line(&self, number: usize) -> Option<&str> {
        self.lines.get(number.checked_sub(1)?).map(String::as_str)
    }

    /// Puts the module, its configuration and copies of the specs that it needs into `folder`.
    pub(crate) fn write(&self, folder: &Path, specs: &Path) -> Result<()> {
        fs::create_dir_all(folder)?;
        for name in ["Swim", "SwimTrace", "DeltaStore", "StoreTrace"] {
            let file = format!("{name}.tla");
            fs::copy(specs.join(&file), folder.join(&file)).with_context(|| file)?;
        }

        let text = format!(
            "---- MODULE {MODULE} ----\nEXTENDS {}\n{}Steps == <<\n{}\n>>\n====\n",
            self.spec,
            self.constants
                .lines()
                .filter(|line| line.contains("=="))
                .fold(String::new(), |all, line| all + line.trim_start() + "\n"),
            self.steps.join(",\n")
        );
        fs::write(folder.join(format!("{MODULE}.tla")), text)?;

        let settings = self
            .constants
            .lines()
            .filter(|line| !line.contains("=="))
            .fold(String::new(), |all, line| all + line + "\n");
        let config = format!(
            "SPECIFICATION TraceSpec\nCONSTANTS\n    Trace <- Steps\n{settings}{}INVARIANT Unfinished\n",
            self.view
        );
        fs::write(folder.join(format!("{MODULE}.cfg")), config)?;
        Ok(())
    }
}

/// Parses a trace. An error names the first invalid line.
pub(crate) fn module(text: &str) -> Result<Module> {
    let mut lines = text
        .lines()
        .enumerate()
        .map(|(at, line)| (at + 1, line.trim()))
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let kind = lines.next().map(|(_, line)| line);
    let (_, nodes) = lines.next().context("the trace has no `nodes` line")?;
    let nodes: Vec<&str> = nodes
        .strip_prefix("nodes ")
        .context("the second line must be `nodes …`")?
        .split_whitespace()
        .collect();
    ensure!(
        !nodes.is_empty() && nodes.iter().all(|node| is_name(node)),
        "node names must contain only letters and digits"
    );

    let rest: Vec<(usize, &str)> = lines.collect();
    ensure!(rest.len() <= MOST_STEPS, "more than {MOST_STEPS} steps");
    match kind {
        Some("trace membership") => membership(&nodes, &rest),
        Some("trace store") => store(&nodes, &rest),
        _ => bail!("the first line must be `trace membership` or `trace store`"),
    }
}

fn is_name(word: &str) -> bool {
    !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric())
}

/// The node, action and remaining fields of a step.
fn head<'a>(
    nodes: &[&str],
    actions: &[&str],
    line: &'a str,
) -> Result<(&'a str, &'a str, Vec<&'a str>)> {
    let mut words = line.split_whitespace();
    let node = words.next().context("a node is missing")?;
    ensure!(nodes.contains(&node), "unknown node {node}");
    let action = words.next().context("an action is missing")?;
    ensure!(actions.contains(&action), "unknown action {action}");
    Ok((node, action, words.collect()))
}

fn quoted(words: &[&str]) -> String {
    let words: Vec<String> = words.iter().map(|word| format!("\"{word}\"")).collect();
    format!("{{{}}}", words.join(", "))
}

// --- membership -------------------------------------------------------------------------------

/// Member, state, incarnation.
type Belief<'a> = (&'a str, &'a str, u64);

fn beliefs<'a>(nodes: &[&str], words: &[&'a str]) -> Result<Vec<Belief<'a>>> {
    let read = |word: &&'a str| {
        let (member, rest) = word
            .split_once('=')
            .with_context(|| format!("{word} is not MEMBER=STATE:INCARNATION"))?;
        let (state, incarnation) = rest
            .split_once(':')
            .with_context(|| format!("{word} lacks an incarnation"))?;
        ensure!(nodes.contains(&member), "unknown member {member}");
        ensure!(STATES.contains(&state), "unknown state {state}");
        Ok((member, state, incarnation.parse()?))
    };
    words.iter().map(read).collect()
}

fn membership(nodes: &[&str], lines: &[(usize, &str)]) -> Result<Module> {
    let mut read = Vec::new();
    let mut least: BTreeMap<&str, u64> = BTreeMap::new();
    for &(at, line) in lines {
        let (node, action, words) =
            head(nodes, &MEMBERSHIP, line).with_context(|| format!("line {at}"))?;
        let row = beliefs(nodes, &words).with_context(|| format!("line {at}"))?;
        for &(member, _, incarnation) in &row {
            let held = least.entry(member).or_insert(incarnation);
            *held = incarnation.min(*held);
        }
        read.push((node, action, row));
    }

    let entry = |row: &[Belief<'_>], member: &str| {
        row.iter().find(|belief| belief.0 == member).map_or_else(
            || "None".to_owned(),
            |&(_, state, incarnation)| {
                format!("Entry(\"{state}\", {})", incarnation - least[member])
            },
        )
    };
    let steps = read.iter().map(|(node, action, row)| {
        let cells: Vec<String> = nodes
            .iter()
            .map(|member| format!("m = \"{member}\" -> {}", entry(row, member)))
            .collect();
        format!(
            "[node |-> \"{node}\", action |-> \"{action}\", row |-> [m \\in Nodes |-> CASE {}]]",
            cells.join(" [] ")
        )
    });

    let constants = format!(
        "    Nodes = {}\n    Suspicions = 100000\n    Crashes = 100000\n    Leaves = 100000\n    \
         Changes = 100000\n    Forgets = 100000\n    Boots = {{0}}\n    Single = TRUE\n    \
         Founding = FALSE\n    Stale = TRUE\n    Recontact = TRUE\n    Answers = \"past\"\n    \
         Joining = \"all\"\n",
        quoted(nodes)
    );
    Ok(Module {
        spec: "SwimTrace",
        view: "VIEW View\n",
        steps: steps.collect(),
        lines: lines.iter().map(|(_, line)| (*line).to_owned()).collect(),
        constants,
    })
}

// --- store ------------------------------------------------------------------------------------

/// Converts `n1.0` to TLA+, and also returns its boot number.
fn origin(nodes: &[&str], word: &str) -> Result<(String, u64)> {
    let (node, boot) = word
        .split_once('.')
        .with_context(|| format!("{word} is not NODE.BOOT"))?;
    ensure!(nodes.contains(&node), "unknown node {node}");
    let boot: u64 = boot.parse().with_context(|| word.to_owned())?;
    Ok((format!("<<\"{node}\", {boot}>>"), boot))
}

/// The constants that a store trace needs.
#[derive(Debug, Default)]
struct Extent<'a> {
    boots: u64,
    /// The highest number of each origin: there are no more writes than all of them together.
    sequences: BTreeMap<String, u64>,
    keys: BTreeSet<&'a str>,
}

impl Extent<'_> {
    fn reach(&mut self, origin: &str, boot: u64, seq: u64) {
        self.boots = self.boots.max(boot);
        let held = self.sequences.entry(origin.to_owned()).or_default();
        *held = seq.max(*held);
    }
}

/// A node's state in one step. All fields but the last two are functions of origins.
#[derive(Debug, Default)]
struct Shown {
    vector: BTreeMap<String, u64>,
    floor: BTreeMap<String, u64>,
    closed: BTreeMap<String, u64>,
    live: Vec<String>,
    own: Option<String>,
}

fn store(nodes: &[&str], lines: &[(usize, &str)]) -> Result<Module> {
    let mut extent = Extent::default();
    let mut steps = Vec::new();
    for &(at, line) in lines {
        let step = store_step(nodes, line, &mut extent).with_context(|| format!("line {at}"))?;
        steps.push(step);
    }

    let writes: u64 = extent.sequences.values().sum();
    let keys: Vec<&str> = extent.keys.iter().copied().collect();
    let constants = format!(
        "    Nodes = {}\n    Keys = {}\n    Lives = {}\n    Writes = {}\n    Deletes = TRUE\n    \
         Absent = {}\n    Disk = FALSE\n    Rollbacks = 1\n    Retirement = TRUE\n    \
         Exchange = \"complete\"\n    Reset = \"all\"\n    Late = \"wait\"\n    \
         FloorSpreads = TRUE\n    Clear = \"stable\"\n    Prefix = TRUE\n    Boot = \"fresh\"\n    \
         Sends = \"disk\"\n    Inherit = TRUE\n",
        quoted(nodes),
        quoted(&keys),
        extent.boots,
        writes.max(1),
        nodes.len() - 1,
    );
    Ok(Module {
        spec: "StoreTrace",
        view: "",
        steps,
        lines: lines.iter().map(|(_, line)| (*line).to_owned()).collect(),
        constants,
    })
}

fn store_step<'a>(nodes: &[&str], line: &'a str, extent: &mut Extent<'a>) -> Result<String> {
    let (node, action, words) = head(nodes, &STORE, line)?;
    let mut shown = Shown::default();
    let (mut field, mut requested) = ("", "");
    for word in words {
        if ["asks", "vector", "live", "floor", "closed", "own"].contains(&word) {
            field = word;
            continue;
        }
        match field {
            "asks" => {
                ensure!(is_name(word), "keys must contain only letters and digits");
                extent.keys.insert(word);
                requested = word;
            }
            "vector" => {
                let (named, seq) = numbered(nodes, word, extent)?;
                shown.vector.insert(named, seq);
            }
            "floor" => {
                let (named, seq) = numbered(nodes, word, extent)?;
                shown.floor.insert(named, seq);
            }
            "closed" => {
                // The spec adds one, so that 0 means open.
                let (named, seq) = numbered(nodes, word, extent)?;
                shown.closed.insert(named, seq + 1);
            }
            "live" => shown.live.push(entry(nodes, word, extent)?),
            "own" => {
                let (named, boot) = origin(nodes, word)?;
                extent.reach(&named, boot, 0);
                shown.own = Some(named);
            }
            _ => bail!("unexpected token {word}"),
        }
    }

    Ok(format!(
        "[node |-> \"{node}\", action |-> \"{action}\", asks |-> \"{requested}\", vector |-> {}, \
         live |-> {{{}}}, floor |-> {}, closed |-> {}, own |-> {}]",
        function(&shown.vector),
        shown.live.join(", "),
        function(&shown.floor),
        function(&shown.closed),
        shown.own.context("`own ORIGIN` is missing")?
    ))
}

/// `n1.0:3`
fn numbered(nodes: &[&str], word: &str, extent: &mut Extent<'_>) -> Result<(String, u64)> {
    let (named, seq) = word
        .split_once(':')
        .with_context(|| format!("{word} is not ORIGIN:NUMBER"))?;
    let (named, boot) = origin(nodes, named)?;
    let seq = seq.parse().with_context(|| word.to_owned())?;
    extent.reach(&named, boot, seq);
    Ok((named, seq))
}

/// `key=n1.0#3`, a delete with `!` at its end, and a `*` at the very end if a context is carried.
fn entry<'a>(nodes: &[&str], word: &'a str, extent: &mut Extent<'a>) -> Result<String> {
    let shape = || format!("{word} is not KEY=ORIGIN#NUMBER");
    let (key, dot) = word.split_once('=').with_context(shape)?;
    let (named, seq) = dot.split_once('#').with_context(shape)?;
    ensure!(is_name(key), "keys must contain only letters and digits");
    let (named, boot) = origin(nodes, named)?;
    let (seq, carries) = seq
        .strip_suffix('*')
        .map_or((seq, false), |seq| (seq, true));
    let (seq, is_delete) = seq
        .strip_suffix('!')
        .map_or((seq, false), |seq| (seq, true));
    let seq: u64 = seq.parse().with_context(shape)?;
    extent.reach(&named, boot, seq);
    extent.keys.insert(key);
    let word = |is: bool| if is { "TRUE" } else { "FALSE" };
    Ok(format!(
        "[key |-> \"{key}\", dot |-> <<{named}, {seq}>>, del |-> {}, ctx |-> {}]",
        word(is_delete),
        word(carries)
    ))
}

fn function(of: &BTreeMap<String, u64>) -> String {
    let mut text = String::from("[o \\in Origins |-> ");
    for (at, (origin, seq)) in of.iter().enumerate() {
        let lead = if at == 0 { "CASE" } else { " []" };
        write!(text, "{lead} o = {origin} -> {seq}").expect("a string takes everything");
    }
    text += if of.is_empty() {
        "0]"
    } else {
        " [] OTHER -> 0]"
    };
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incarnations_are_counted_from_the_least_of_each_member() {
        let module = module(
            "trace membership\nnodes n1 n2\nn1 Restart n1=alive:1000\nn1 Received n1=alive:1002 n2=dead:70\n",
        )
        .unwrap();
        assert_eq!(module.steps(), 2);
        assert!(module.steps[0].contains("m = \"n1\" -> Entry(\"alive\", 0)"));
        assert!(module.steps[0].contains("m = \"n2\" -> None"));
        assert!(module.steps[1].contains("Entry(\"alive\", 2)"));
        assert!(module.steps[1].contains("Entry(\"dead\", 0)"));
        assert_eq!(module.line(1), Some("n1 Restart n1=alive:1000"));
    }

    #[test]
    fn a_stores_step_has_its_vector_its_entries_and_its_origin() {
        let module = module(
            "trace store\nnodes n1\nn1 Delete vector n1.1:2 live k=n1.1#2! floor n1.0:7 own n1.1\n",
        )
        .unwrap();
        let step = &module.steps[0];
        assert!(step.contains("o = <<\"n1\", 1>> -> 2"));
        assert!(step.contains("dot |-> <<<<\"n1\", 1>>, 2>>, del |-> TRUE"));
        assert!(step.contains("own |-> <<\"n1\", 1>>"));
        assert!(module.constants.contains("Lives = 1"));
        assert!(module.constants.contains("Writes = 9"));
    }

    #[test]
    fn a_syntax_error_is_reported_with_its_line() {
        for (text, expected) in [
            ("trace x\nnodes n1\n", "the first line must be"),
            ("trace store\nn1 Put\n", "the second line must be"),
            (
                "trace membership\nnodes n1\nn2 Tick\n",
                "line 3: unknown node n2",
            ),
            (
                "trace membership\nnodes n1\nn1 Tock\n",
                "unknown action Tock",
            ),
            (
                "trace membership\nnodes n1\nn1 Tick n1=gone:1\n",
                "unknown state gone",
            ),
            (
                "trace store\nnodes n1\nn1 Put vector n1.0:1\n",
                "`own ORIGIN` is missing",
            ),
        ] {
            let error = format!("{:#}", module(text).unwrap_err());
            assert!(error.contains(expected), "{error}");
        }
    }
}
