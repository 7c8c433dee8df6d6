//! What README.md and docs/ print: their configs are valid, and their commands run as printed.
//!
//! The pages themselves are read, so new text is covered. Everything runs on a network of its own,
//! where all ports are free and nothing outside is reached. There `cargo run … -- WORDS` and
//! `target/release/roundsman WORDS` are the binary under test, and cargo does nothing else.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use tempfile::TempDir;

/// What `cargo` is here.
const CARGO: &str = r#"#!/bin/sh
[ "$1" = run ] || exit 0
while [ "$1" != -- ]; do
  # Another package's program.
  [ $# = 0 ] || [ "$1" = -p ] && exit 0
  shift
done
shift
exec roundsman "$@"
"#;

/// Waits for a node that was started in another terminal.
const UNTIL_IT_ANSWERS: &str =
    "timeout 60 sh -c 'until roundsman status >/dev/null 2>&1; do sleep 0.1; done'";

/// A fenced block of a page.
#[derive(Debug)]
struct Block {
    /// "README.md:17".
    at: String,
    language: String,
    text: String,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// README.md and all of docs/, by name.
fn pages() -> Vec<(String, String)> {
    let entries = |folder: PathBuf| {
        let entries = fs::read_dir(folder).into_iter().flatten();
        entries.map(|entry| entry.expect("an entry").path())
    };
    let docs = entries(root().join("docs")).flat_map(|path| entries(path.clone()).chain([path]));
    let mut paths: Vec<PathBuf> = docs
        .chain([root().join("README.md")])
        .filter(|path| path.extension().is_some_and(|kind| kind == "md"))
        .collect();
    paths.sort();
    let name = |path: &Path| {
        path.file_name()
            .expect("a file")
            .to_string_lossy()
            .into_owned()
    };
    let read = |path: PathBuf| (name(&path), fs::read_to_string(path).expect("a page"));
    paths.into_iter().map(read).collect()
}

fn blocks(page: &str, text: &str) -> Vec<Block> {
    let mut blocks: Vec<Block> = Vec::new();
    let mut is_open = false;
    for (line, number) in text.lines().zip(1..) {
        match line.strip_prefix("```") {
            Some(_) if is_open => is_open = false,
            Some(language) => {
                is_open = true;
                blocks.push(Block {
                    at: format!("{page}:{number}"),
                    language: language.to_owned(),
                    text: String::new(),
                });
            }
            None if is_open => {
                let block = blocks.last_mut().expect("one is open");
                block.text += line;
                block.text.push('\n');
            }
            None => {}
        }
    }
    blocks
}

/// Every `roundsman …` inside the text, with its place.
fn mentions(page: &str, text: &str) -> Vec<(String, String)> {
    let in_line = |(line, number): (&str, u32)| {
        let spans = line.split('`').skip(1).step_by(2);
        let commands = spans.filter(|span| span.starts_with("roundsman "));
        let placed = commands.map(|command| (command.to_owned(), format!("{page}:{number}")));
        placed.collect::<Vec<_>>()
    };
    text.lines().zip(1..).flat_map(in_line).collect()
}

/// Whether a line calls the binary under test.
fn is_ours(line: &str) -> bool {
    let through_cargo = line.contains("cargo ") && line.contains(" -- ") && !line.contains(" -p ");
    let mut words = line.split_whitespace();
    through_cargo || words.any(|word| word == "roundsman" || word.ends_with("/roundsman"))
}

/// Whether a line starts a node in the foreground.
fn stays(line: &str) -> bool {
    let line = line.replace("cargo run", "cargo");
    is_ours(&line) && line.contains(" run ") && !line.ends_with(['&', '\\'])
}

/// A folder that looks like the project's, on a network of its own.
struct Stage(TempDir);

impl Stage {
    /// None where the machine gives no network of its own.
    fn new() -> Option<Self> {
        let folder = tempfile::tempdir().expect("a directory");
        let at = |path: &str| folder.path().join(path);
        let binary = env!("CARGO_BIN_EXE_roundsman");
        for made in ["bin", "target/release"] {
            fs::create_dir_all(at(made)).expect("a directory");
            symlink(binary, at(made).join("roundsman")).expect("a link");
        }
        symlink(root().join("examples"), at("examples")).expect("a link");
        fs::write(at("bin/cargo"), CARGO).expect("a script");
        let executable = fs::Permissions::from_mode(0o755);
        fs::set_permissions(at("bin/cargo"), executable).expect("a script");
        let stage = Self(folder);
        if stage.run("true").status.success() {
            return Some(stage);
        }
        testkit::skip("needs root, unshare and ip for a network of its own");
        None
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).expect("a file");
    }

    /// Runs a script; whatever it leaves running ends with it.
    fn run(&self, script: &str) -> Output {
        // Secrets that configs name lie in /run.
        let script = format!("ip link set lo up && mount -t tmpfs tmpfs /run || exit 77\n{script}");
        let path = std::env::var("PATH").unwrap_or_default();
        let bin = self.0.path().join("bin");
        Command::new("unshare")
            .args(["--net", "--mount", "--pid", "--fork", "--kill-child"])
            .args(["bash", "-c", &script])
            .current_dir(self.0.path())
            .env("PATH", format!("{}:{path}:/usr/sbin:/sbin", bin.display()))
            .env_remove("ROUNDSMAN_API")
            .env_remove("COLUMNS")
            .output()
            .unwrap_or_else(|error| Output {
                status: std::os::unix::process::ExitStatusExt::from_raw(77 << 8),
                stdout: Vec::new(),
                stderr: error.to_string().into_bytes(),
            })
    }
}

fn assert_well(output: &Output) {
    let (out, err) = (&output.stdout, &output.stderr);
    let (out, err) = (String::from_utf8_lossy(out), String::from_utf8_lossy(err));
    assert!(output.status.success(), "{}\n{out}\n{err}", output.status);
}

/// Files that a config names, each with a command that prints what could be in it.
fn files_of(config: &str) -> BTreeSet<(&str, &str)> {
    let named = [
        ("_file: ", "roundsman keygen"),
        (
            "probe_modules: ",
            "echo 'modules: { http: { prober: http } }'",
        ),
    ];
    let end = |c: char| c.is_whitespace() || ",}".contains(c);
    let mut files = BTreeSet::new();
    for (key, content) in named {
        let paths = config.split(key).skip(1);
        let paths = paths.filter_map(|rest| rest.split(end).next());
        files.extend(paths.map(|path| (path.trim_matches('"'), content)));
    }
    files
}

/// Variables that a config names.
fn variables_of(config: &str) -> BTreeSet<&str> {
    let named = config.split("${").skip(1);
    named
        .filter_map(|rest| rest.split(['}', ':']).next())
        .collect()
}

#[test]
fn every_config_that_is_printed_is_valid() {
    let Some(stage) = Stage::new() else { return };
    // Files of theirs may lie in /etc: this one is the test's own.
    let mut script = "set -e\ncp -a /etc etc\nmount --bind etc /etc\n".to_owned();
    let mut count = 0;
    for (page, text) in pages() {
        let configs = blocks(&page, &text);
        for block in configs.iter().filter(|block| block.language == "yaml") {
            count += 1;
            let file = format!("{}.yaml", block.at);
            stage.write(&file, &block.text);
            for (path, content) in files_of(&block.text) {
                let _ = writeln!(script, "mkdir -p $(dirname {path}); {content} > {path}");
            }
            for name in variables_of(&block.text) {
                let _ = writeln!(script, "export {name}=https://hooks.example/x");
            }
            let _ = writeln!(script, "roundsman validate {file} >&2");
        }
    }
    assert!(count > 0);
    assert_well(&stage.run(&script));
}

/// In the order of the page, each in a shell of its own; a node that stays in the foreground goes on in
/// "another terminal" until the page's end, and so does what is started with `&`.
#[test]
fn every_block_of_commands_runs_as_printed() {
    let Some(stage) = Stage::new() else { return };
    let mut count = 0;
    for (page, text) in pages() {
        let mut script = "set -e\n".to_owned();
        let all = blocks(&page, &text);
        let ours = all.iter().filter(|block| block.text.lines().any(is_ours));
        for block in ours.filter(|block| block.language == "sh") {
            count += 1;
            let file = format!("{}.sh", block.at);
            // What was started must still run at the end: it may have said only in its log that it can't.
            let still = "for started in $(jobs -p); do kill -0 $started; done\n";
            stage.write(&file, &format!("{}{still}", block.text));
            let _ = writeln!(script, "echo {file} >&2");
            let _ = match block.text.lines().any(stays) {
                true => writeln!(script, "bash -eu {file} &\n{UNTIL_IT_ANSWERS}"),
                false => writeln!(script, "bash -eu {file}"),
            };
        }
        assert_well(&stage.run(&script));
    }
    assert!(count > 0);
}

#[test]
fn what_is_printed_below_a_prompt_comes_out() {
    let Some(stage) = Stage::new() else { return };
    let mut count = 0;
    for (page, text) in pages() {
        let all = blocks(&page, &text);
        for block in all.iter().filter(|block| block.text.starts_with("$ ")) {
            let sessions = block.text[2..].split("\n$ ");
            for session in sessions.filter(|session| session.lines().next().is_some_and(is_ours)) {
                count += 1;
                let (command, shown) = session.split_once('\n').unwrap_or((session, ""));
                let output = stage.run(command);
                assert_well(&output);
                let out = String::from_utf8_lossy(&output.stdout);
                assert_eq!(out.trim_end(), shown.trim_end(), "{}: {command}", block.at);
            }
        }
    }
    assert!(count > 0);
}

/// Commands inside sentences and tables are understood, by a program that has a node to ask.
#[test]
fn every_command_that_is_mentioned_is_understood() {
    let Some(stage) = Stage::new() else { return };
    let pages = pages();
    let readme = pages.iter().find(|(name, _)| name == "README.md");
    let (page, text) = readme.expect("it is there");
    let all = blocks(page, text);
    let config = all
        .iter()
        .find(|block| block.text.starts_with("# roundsman.yaml"));
    let config = &config.expect("README shows one").text;
    stage.write(
        "roundsman.yaml",
        &format!("api: {{ token: t0k }}\n{config}"),
    );
    let mut script = format!(
        "export ROUNDSMAN_TOKEN=t0k FILE=roundsman.yaml CONFIG=roundsman.yaml TARGET=shop NODE=n9 N=1\n\
         roundsman run roundsman.yaml 2> log &\n{UNTIL_IT_ANSWERS}\n"
    );
    // What `import` is shown with.
    let gatus =
        "endpoints: [{ name: a, url: 'http://a.example', conditions: ['[STATUS] == 200'] }]";
    stage.write("config.yaml", gatus);
    let mut seen = BTreeSet::new();
    for (command, at) in pages.iter().flat_map(|(page, text)| mentions(page, text)) {
        if !seen.insert(command.clone()) {
            continue;
        }
        // A word in capitals stands for one of the reader's own.
        let is_open = |word: &&str| word.len() > 1 && word.bytes().all(|b| b.is_ascii_uppercase());
        let (words, _) = command.split_once(" > ").unwrap_or((&command, ""));
        let words: Vec<String> = words
            .split(' ')
            .map(|word| match is_open(&word) || word == "N" {
                true => format!("${{{word}:-x}}"),
                false => word.to_owned(),
            })
            .collect();
        let words = words.join(" ");
        // Exit 2 is a mistake in the words. A verb may be mentioned without what it needs.
        let _ = writeln!(
            script,
            "timeout 5 {words} > out 2> err < /dev/null\n\
             if [ $? = 2 ] && ! grep -q 'required arguments' err; then echo '{at}: {command}'; cat err; fi"
        );
    }
    assert!(!seen.is_empty());
    let output = stage.run(&script);
    assert_eq!(String::from_utf8_lossy(&output.stdout), "");
}

/// The one promise that chance could break: more seeds than the printed one.
#[test]
#[ignore = "bulk seeds; part of the campaign"]
fn the_printed_simulation_keeps_every_promise_with_ten_more_seeds() {
    let pages = pages();
    let lines = pages.iter().flat_map(|(_, text)| text.lines());
    let command = |line: &str| {
        let words = line.strip_prefix("cargo run --release -- simulate ")?;
        Some(words.split(' ').map(str::to_owned).collect::<Vec<_>>())
    };
    let printed: Vec<Vec<String>> = lines.filter_map(command).collect();
    assert!(!printed.is_empty());
    for words in printed {
        for seed in 2..=11 {
            let seed = seed.to_string();
            let mut simulate = Command::new(env!("CARGO_BIN_EXE_roundsman"));
            let simulate = simulate
                .arg("simulate")
                .args(&words)
                .args(["--seed", &seed]);
            assert_well(&simulate.output().expect("it runs"));
        }
    }
}
