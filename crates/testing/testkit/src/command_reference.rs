//! Renders the manual's page about a program's commands from their clap definitions.
//!
//! Start reading at [`assert_current`]. The page has only what `--help` shows, without the values of
//! environment variables.

mod text;

use std::env;
use std::fs;
use std::path::Path;

use clap::{Arg, ArgAction, Command};

/// Fails unless the page at `path` describes `program`. `ROUNDSMAN_UPDATE=1` rewrites the page.
///
/// # Panics
/// If the page is out of date or cannot be written.
pub fn assert_current(program: Command, path: &Path) {
    let expected = render(program);
    if env::var_os("ROUNDSMAN_UPDATE").is_some() {
        fs::write(path, expected).expect("the page is writable");
        return;
    }

    let actual = fs::read_to_string(path).unwrap_or_default();
    assert!(
        actual == expected,
        "{} is outdated; run this test with ROUNDSMAN_UPDATE=1",
        path.display()
    );
}

fn render(mut program: Command) -> String {
    // This derives the full names of subcommands, and the defaults of their arguments.
    program.build();

    let commands = subcommands(&program);
    let global: Vec<Row> = rows(&program);
    let shared = shared_rows(&commands, &global);

    let mut blocks = introduction(&program);
    blocks.push("## Commands".to_owned());
    blocks.push(index(&commands));

    blocks.push("## Global options".to_owned());
    blocks.push("Every command accepts these options, and `--help`.".to_owned());
    blocks.push(table(&global));

    if !shared.is_empty() {
        blocks.push("## Shared options".to_owned());
        blocks.push(
            "Most commands accept these options. The section of each command says which."
                .to_owned(),
        );
        blocks.push(table(&shared));
    }

    for command in commands {
        blocks.extend(section(command, &global, &shared));
    }
    blocks.join("\n\n") + "\n"
}

fn introduction(program: &Command) -> Vec<String> {
    let name = program.get_name();
    vec![
        "# Command line".to_owned(),
        format!(
            "This page lists the commands of `{name}`, with their options, defaults and environment variables.\n\
             It is generated from the same definitions as `{name} --help`."
        ),
    ]
}

/// The visible subcommands at every depth, each followed by its own.
fn subcommands(parent: &Command) -> Vec<&Command> {
    let mut found = Vec::new();
    for command in parent.get_subcommands() {
        if !command.is_hide_set() && command.get_name() != "help" {
            found.push(command);
            found.extend(subcommands(command));
        }
    }
    found
}

/// The words that call a command, such as "roundsman notice post".
fn full_name(command: &Command) -> &str {
    command.get_bin_name().expect("the program has been built")
}

fn index(commands: &[&Command]) -> String {
    let mut lines = vec!["| Command | Purpose |".to_owned(), "|---|---|".to_owned()];
    for command in commands {
        let name = full_name(command);
        let anchor = name.replace(' ', "-");
        let (_, short_name) = name.split_once(' ').expect("a subcommand has a parent");
        let about = command.get_about().map(ToString::to_string);
        let purpose = text::cell(&text::escape(&about.unwrap_or_default()));
        lines.push(format!("| [`{short_name}`](#{anchor}) | {purpose} |"));
    }
    lines.join("\n")
}

fn section(command: &Command, global: &[Row], shared: &[Row]) -> Vec<String> {
    let mut blocks = vec![format!("## {}", full_name(command))];

    let about = command.get_long_about().or(command.get_about());
    let after = command.get_after_long_help().or(command.get_after_help());
    for help in about.into_iter().chain(after) {
        blocks.extend(help.to_string().split("\n\n").map(text::paragraph));
    }

    let aliases: Vec<&str> = command.get_visible_aliases().collect();
    if !aliases.is_empty() {
        blocks.push(format!("Alias: {}.", text::code_list(&aliases)));
    }
    blocks.push(usage(command));

    let (common, own): (Vec<Row>, Vec<Row>) = rows(command)
        .into_iter()
        .filter(|row| !global.contains(row))
        .partition(|row| shared.contains(row));
    if !own.is_empty() {
        blocks.push(table(&own));
    }
    if !common.is_empty() {
        let names: Vec<&str> = common.iter().map(|row| row.name.as_str()).collect();
        let names = text::code_list(&names);
        blocks.push(format!("[Shared options](#shared-options): {names}."));
    }
    blocks
}

fn usage(command: &Command) -> String {
    let usage = command.clone().render_usage().to_string();
    // The tests of the manual run `sh` blocks, and these lines are not valid shell commands.
    format!("```text\n{usage}\n```")
}

/// An option or a positional argument.
#[derive(Clone, Debug, PartialEq)]
struct Row {
    /// The name alone, such as "--group".
    name: String,
    /// The names with the value, such as `-g, --group <NAME>`.
    syntax: String,
    description: String,
}

impl Row {
    fn new(argument: &Arg) -> Self {
        let name = match argument.get_long() {
            Some(long) => format!("--{long}"),
            None => argument.to_string(),
        };
        let syntax = match argument.get_short().zip(argument.get_long()) {
            Some((short, _)) => format!("-{short}, {argument}"),
            None => argument.to_string(),
        };
        Self {
            name,
            syntax,
            description: describe(argument),
        }
    }
}

/// The visible arguments of a command, beginning with the positional ones.
fn rows(command: &Command) -> Vec<Row> {
    let is_built_in =
        |argument: &Arg| matches!(argument.get_action(), ArgAction::Help | ArgAction::Version);
    let mut arguments: Vec<&Arg> = command
        .get_arguments()
        .filter(|argument| !argument.is_hide_set() && !is_built_in(argument))
        .collect();
    arguments.sort_by_key(|argument| !argument.is_positional());
    arguments.into_iter().map(Row::new).collect()
}

/// The options that are the same in more than half of the commands, but are not global.
fn shared_rows(commands: &[&Command], global: &[Row]) -> Vec<Row> {
    let all: Vec<Row> = commands.iter().flat_map(|command| rows(command)).collect();

    let mut shared = Vec::new();
    for row in &all {
        let uses = all.iter().filter(|other| *other == row).count();
        if uses > commands.len() / 2 && !global.contains(row) && !shared.contains(row) {
            shared.push(row.clone());
        }
    }
    shared
}

fn table(rows: &[Row]) -> String {
    let mut lines = vec![
        "| Argument | Description |".to_owned(),
        "|---|---|".to_owned(),
    ];
    for row in rows {
        let syntax = text::cell(&row.syntax);
        let description = text::cell(&row.description);
        lines.push(format!("| `{syntax}` | {description} |"));
    }
    lines.join("\n")
}

fn describe(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help());
    let help = help.map(ToString::to_string).unwrap_or_default();
    let mut sentences: Vec<String> = help.split("\n\n").map(text::sentences).collect();

    // For clap, a flag has the values `true` and `false` and a default too.
    if argument.get_action().takes_values() {
        sentences.extend(possible_values(argument));
        sentences.extend(default_values(argument));
    }

    if let Some(variable) = argument.get_env().filter(|_| !argument.is_hide_env_set()) {
        sentences.push(format!("Environment variable: `{}`.", variable.display()));
    }
    for alias in argument.get_visible_aliases().unwrap_or_default() {
        sentences.push(format!("Alias: `--{alias}`."));
    }
    sentences.join(" ")
}

fn possible_values(argument: &Arg) -> Option<String> {
    let mut values = Vec::new();
    for value in argument.get_possible_values() {
        if value.is_hide_set() {
            continue;
        }
        let name = value.get_name();
        values.push(match value.get_help() {
            Some(help) => format!("`{name}` ({})", text::escape(&help.to_string())),
            None => format!("`{name}`"),
        });
    }

    let is_shown = !values.is_empty() && !argument.is_hide_possible_values_set();
    is_shown.then(|| format!("Values: {}.", values.join(", ")))
}

fn default_values(argument: &Arg) -> Option<String> {
    let values: Vec<&str> = argument
        .get_default_values()
        .iter()
        .filter_map(|value| value.to_str())
        .collect();

    let is_shown = !values.is_empty() && !argument.is_hide_default_value_set();
    is_shown.then(|| format!("Default: {}.", text::code_list(&values)))
}
