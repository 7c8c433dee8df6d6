//! Tests README.md and docs/: configs are valid, commands run, links resolve, and the reference is
//! complete.
//!
//! Each `yaml` block is validated as a config. Each `sh` block that calls `roundsman` or requests a
//! local node with `curl` is run. Use `yml` or `console` for blocks that must not be tested.
//!
//! Everything runs in a private network namespace, where all ports are free and no other host is
//! reachable. There, `roundsman`, `target/release/roundsman` and `cargo run … --` all run the
//! binary under test, and other cargo commands do nothing.

mod links;
mod prometheus;
mod recipes;
mod reference;
mod schema;

use std::collections::BTreeSet;
use std::fmt::Write;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use tempfile::TempDir;
use testkit::fixtures::Identity;

/// A replacement for `cargo`.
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
const WAIT_FOR_NODE: &str =
    "timeout 60 sh -c 'until roundsman status >/dev/null 2>&1; do sleep 0.1; done'";

/// A fenced code block.
#[derive(Debug)]
struct Block {
    /// A location that is also a valid file name, such as "docs-guides-alerts.md:17".
    at: String,
    language: String,
    text: String,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// The path, relative to the repository, and the text of README.md and of each page in docs/.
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
        let relative = path.strip_prefix(root()).expect("a path in the repository");
        relative.display().to_string()
    };
    let read = |path: PathBuf| (name(&path), fs::read_to_string(path).expect("a page"));
    paths.into_iter().map(read).collect()
}

fn page(path: &str) -> String {
    fs::read_to_string(root().join(path)).expect(path)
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
                    at: format!("{}:{number}", page.replace('/', "-")),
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

/// Returns each inline `roundsman …` command with its location.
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
fn calls_roundsman(line: &str) -> bool {
    let through_cargo = line.contains("cargo ") && line.contains(" -- ") && !line.contains(" -p ");
    let mut words = line.split_whitespace();
    through_cargo || words.any(|word| word == "roundsman" || word.ends_with("/roundsman"))
}

/// Whether a line sends a request to a node at the default address.
fn calls_api(line: &str) -> bool {
    line.contains("curl ") && line.contains("http://127.0.0.1:7717/")
}

fn runs_in_foreground(line: &str) -> bool {
    let line = line.replace("cargo run", "cargo");
    calls_roundsman(&line) && line.contains(" run ") && !line.ends_with(['&', '\\'])
}

/// A directory that resembles a checkout, in which scripts run with a private network.
struct Sandbox(TempDir);

impl Sandbox {
    /// Returns `None` if namespaces are unavailable.
    fn new() -> Option<Self> {
        let folder = tempfile::tempdir().expect("a directory");
        let at = |path: &str| folder.path().join(path);
        let binary = testkit::roundsman!();
        for made in ["bin", "target/release"] {
            fs::create_dir_all(at(made)).expect("a directory");
            symlink(binary, at(made).join("roundsman")).expect("a link");
        }
        symlink(root().join("examples"), at("examples")).expect("a link");
        fs::write(at("bin/cargo"), CARGO).expect("a script");
        let executable = fs::Permissions::from_mode(0o755);
        fs::set_permissions(at("bin/cargo"), executable).expect("a script");
        let sandbox = Self(folder);
        if sandbox.run("command -v curl").status.success() {
            return Some(sandbox);
        }
        testkit::skip("needs curl, and root, unshare and ip to create a network namespace");
        None
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).expect("a file");
    }

    /// Runs a script, and then kills any processes that it left running.
    fn run(&self, script: &str) -> Output {
        // The configs refer to secrets in /run.
        let script = format!("ip link set lo up && mount -t tmpfs tmpfs /run || exit 77\n{script}");
        let path = std::env::var("PATH").unwrap_or_default();
        let bin = self.0.path().join("bin");
        Command::new("unshare")
            .args(["--net", "--mount", "--pid", "--fork", "--kill-child"])
            .args(["bash", "-c", &script])
            .current_dir(self.0.path())
            .env("PATH", format!("{}:{path}:/usr/sbin:/sbin", bin.display()))
            .env_remove("ROUNDSMAN_API")
            .env_remove("ROUNDSMAN_READ")
            .env_remove("COLUMNS")
            .output()
            .unwrap_or_else(|error| Output {
                status: std::os::unix::process::ExitStatusExt::from_raw(77 << 8),
                stdout: Vec::new(),
                stderr: error.to_string().into_bytes(),
            })
    }
}

fn assert_success(output: &Output) {
    let (out, err) = (&output.stdout, &output.stderr);
    let (out, err) = (String::from_utf8_lossy(out), String::from_utf8_lossy(err));
    assert!(output.status.success(), "{}\n{out}\n{err}", output.status);
}

/// Returns the files that a config refers to, each with a command that prints valid content.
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

fn variables_of(config: &str) -> BTreeSet<&str> {
    let named = config.split("${").skip(1);
    named
        .filter_map(|rest| rest.split(['}', ':']).next())
        .collect()
}

#[test]
fn documented_configs_are_valid() {
    let Some(sandbox) = Sandbox::new() else {
        return;
    };
    // The configs refer to files in /etc, so the test mounts a private copy.
    let mut script = "set -e\ncp -a /etc etc\nmount --bind etc /etc\n".to_owned();
    sandbox.write("example.pem", &Identity::self_signed("example").bundle());
    let mut count = 0;
    for (page, text) in pages() {
        let configs = blocks(&page, &text);
        for block in configs.iter().filter(|block| block.language == "yaml") {
            count += 1;
            let file = format!("{}.yaml", block.at);
            sandbox.write(&file, &block.text);
            for (path, content) in files_of(&block.text) {
                let is_pem = Path::new(path)
                    .extension()
                    .is_some_and(|kind| kind == "pem");
                let content = if is_pem { "cat example.pem" } else { content };
                let _ = writeln!(script, "mkdir -p $(dirname {path}); {content} > {path}");
            }
            for name in variables_of(&block.text) {
                let _ = writeln!(script, "export {name}=https://hooks.example/x");
            }
            let _ = writeln!(script, "roundsman validate {file} >&2");
        }
    }
    assert!(count > 0);
    assert_success(&sandbox.run(&script));
}

/// Runs each page's blocks in order, each in its own shell. Nodes keep running until the end of the
/// page, as if they were in another terminal.
#[test]
fn documented_command_blocks_succeed() {
    let Some(sandbox) = Sandbox::new() else {
        return;
    };
    let mut count = 0;
    for (page, text) in pages() {
        let mut script = "set -e\n".to_owned();
        let all = blocks(&page, &text);
        let is_tested = |line: &str| calls_roundsman(line) || calls_api(line);
        let ours = all.iter().filter(|block| block.text.lines().any(is_tested));
        for block in ours.filter(|block| block.language == "sh") {
            count += 1;
            let file = format!("{}.sh", block.at);
            // Background jobs must still be running: a failure to start may appear only in their
            // log.
            let still = "for started in $(jobs -p); do kill -0 $started; done\n";
            sandbox.write(&file, &format!("{}{still}", block.text));
            let _ = writeln!(script, "echo {file} >&2");
            let _ = if block.text.lines().any(runs_in_foreground) {
                writeln!(script, "bash -eu {file} &\n{WAIT_FOR_NODE}")
            } else {
                writeln!(script, "bash -eu {file}")
            };
        }
        assert_success(&sandbox.run(&script));
    }
    assert!(count > 0);
}

#[test]
fn documented_output_matches() {
    let Some(sandbox) = Sandbox::new() else {
        return;
    };
    let mut count = 0;
    for (page, text) in pages() {
        let all = blocks(&page, &text);
        for block in all.iter().filter(|block| block.text.starts_with("$ ")) {
            let sessions = block.text[2..].split("\n$ ");
            for session in
                sessions.filter(|session| session.lines().next().is_some_and(calls_roundsman))
            {
                count += 1;
                let (command, shown) = session.split_once('\n').unwrap_or((session, ""));
                let output = sandbox.run(command);
                assert_success(&output);
                let out = String::from_utf8_lossy(&output.stdout);
                assert_eq!(out.trim_end(), shown.trim_end(), "{}: {command}", block.at);
            }
        }
    }
    assert!(count > 0);
}

/// Runs each inline command against a node, and fails on usage errors.
#[test]
fn inline_commands_have_valid_arguments() {
    let Some(sandbox) = Sandbox::new() else {
        return;
    };
    let pages = pages();
    let readme = pages.iter().find(|(name, _)| name == "README.md");
    let (page, text) = readme.expect("it is there");
    let all = blocks(page, text);
    let config = all
        .iter()
        .find(|block| block.text.starts_with("# roundsman.yaml"));
    let config = &config.expect("README shows one").text;
    sandbox.write(
        "roundsman.yaml",
        &format!("api: {{ token: t0k }}\n{config}"),
    );
    let mut script = format!(
        "export ROUNDSMAN_TOKEN=t0k FILE=roundsman.yaml CONFIG=roundsman.yaml TARGET=shop NODE=n9 N=1\n\
         roundsman run roundsman.yaml 2> log &\n{WAIT_FOR_NODE}\n"
    );
    // The input of the `import` example.
    let gatus =
        "endpoints: [{ name: a, url: 'http://a.example', conditions: ['[STATUS] == 200'] }]";
    sandbox.write("config.yaml", gatus);
    let mut seen = BTreeSet::new();
    // The generated page repeats the help texts, whose commands are not meant for this node.
    let written = pages.iter().filter(|(page, _)| !page.ends_with("/cli.md"));
    for (command, at) in written.flat_map(|(page, text)| mentions(page, text)) {
        if !seen.insert(command.clone()) {
            continue;
        }
        // Uppercase words are placeholders.
        let is_open = |word: &&str| word.len() > 1 && word.bytes().all(|b| b.is_ascii_uppercase());
        let (words, _) = command.split_once(" > ").unwrap_or((&command, ""));
        let words: Vec<String> = words
            .split(' ')
            .map(|word| {
                if is_open(&word) || word == "N" {
                    format!("${{{word}:-x}}")
                } else {
                    word.to_owned()
                }
            })
            .collect();
        let words = words.join(" ");
        // Exit status 2 is a usage error, but a page may mention a subcommand without its
        // arguments, or without a subcommand of its own.
        let _ = writeln!(
            script,
            "timeout 5 {words} > out 2> err < /dev/null\n\
             if [ $? = 2 ] && ! grep -qE 'required arguments|^Commands:' err; then echo '{at}: {command}'; cat err; fi"
        );
    }
    assert!(!seen.is_empty());
    let output = sandbox.run(&script);
    assert_eq!(String::from_utf8_lossy(&output.stdout), "");
}

#[test]
#[ignore = "bulk seeds; part of the campaign"]
fn documented_simulation_holds_its_invariants_with_ten_more_seeds() {
    let readme = page("README.md");
    let lines = readme.lines();
    let command = |line: &str| {
        let words = line.strip_prefix("roundsman simulate ")?;
        Some(words.split(' ').map(str::to_owned).collect::<Vec<_>>())
    };
    let printed: Vec<Vec<String>> = lines.filter_map(command).collect();
    assert!(!printed.is_empty());
    for words in printed {
        for seed in 2..=11 {
            let seed = seed.to_string();
            let mut simulate = Command::new(testkit::roundsman!());
            let simulate = simulate
                .arg("simulate")
                .args(&words)
                .args(["--seed", &seed]);
            assert_success(&simulate.output().expect("it runs"));
        }
    }
}
