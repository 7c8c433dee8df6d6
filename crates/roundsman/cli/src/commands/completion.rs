//! Completes the names of targets for Bash. The function in `completion/names.bash` calls this on each Tab.
//!
//! Errors are not reported, because they would appear in the middle of the user's command line.

mod shell;

use std::collections::BTreeSet;
use std::sync::mpsc;
use std::time::Duration;

use clap::{ArgMatches, Command, FromArgMatches};
use serde::Deserialize;

use crate::client::{Client, query};
use crate::options::NodeAddress;
use crate::out;
use shell::Line;

/// The subcommands whose positional arguments name targets.
const SUBCOMMANDS: [&str; 11] = [
    "ack",
    "changes",
    "delete",
    "explain",
    "incidents",
    "pause",
    "report",
    "resume",
    "silence",
    "status",
    "uptime",
];
/// Stands for the word at the cursor while the line is parsed. No shell can pass it as an argument.
const CURSOR: &str = "\0";
/// The shell accepts no input while it waits for the node.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The largest page of the API.
const LIMIT: &str = "1000";

#[derive(Debug, Deserialize)]
struct Page {
    items: Vec<Target>,
    next: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Target {
    name: String,
    title: Option<String>,
}

/// Prints one replacement of `word` per line. `word` is the end of `text`, the command line up to the cursor.
pub(crate) fn print_names(command: Command, text: &str, word: &str) {
    // Bash replaces only the part of an argument that follows an open quote or a character such as ':'.
    let Some(kept) = text.strip_suffix(word).map(Line::parse) else {
        return;
    };

    for name in candidates(command, &Line::parse(text)).unwrap_or_default() {
        if let Some(rest) = name.strip_prefix(&kept.last) {
            out::print_line(kept.quote.escape(rest));
        }
    }
}

/// The arguments that can complete the last word. Returns `None` if that is not the name of a target.
fn candidates(command: Command, line: &Line) -> Option<BTreeSet<String>> {
    let prefix = &line.last;
    if prefix.starts_with('-') {
        return None;
    }

    let mut command = command.ignore_errors(true);
    let words = line.words.iter().map(String::as_str).chain([CURSOR]);
    let matches = command.try_get_matches_from_mut(words).ok()?;
    let (name, arguments) = matches.subcommand()?;
    let subcommand = command.find_subcommand(name)?;
    if !SUBCOMMANDS.contains(&name) || !is_cursor_positional(subcommand, arguments) {
        return None;
    }

    let node = NodeAddress::from_arg_matches(&matches).ok()?;
    let page = fetch_in_time(node, prefix.clone())?;
    let mut names = names_in(&page, prefix);
    if names.is_empty() {
        return None;
    }

    // Bash inserts what all candidates have in common, which the targets of later pages may not share.
    if page.next.is_some() {
        names.insert(prefix.clone());
    }

    // `silence` takes either targets or a subcommand of its own.
    let nested = subcommand.get_subcommands().map(Command::get_name);
    names.extend(
        nested
            .filter(|name| name.starts_with(prefix))
            .map(str::to_owned),
    );
    Some(names)
}

fn is_cursor_positional(subcommand: &Command, arguments: &ArgMatches) -> bool {
    subcommand.get_positionals().any(|positional| {
        let values = arguments.get_raw(positional.get_id().as_str());
        values.into_iter().flatten().any(|value| value == CURSOR)
    })
}

/// The title of each target if that begins with `prefix`, or else its permanent name if that does.
fn names_in(page: &Page, prefix: &str) -> BTreeSet<String> {
    let is_usable = |name: &&String| {
        let is_option = name.starts_with('-');
        name.starts_with(prefix) && !is_option && !name.contains(char::is_control)
    };
    let name_of = |target: &Target| {
        target
            .title
            .iter()
            .chain([&target.name])
            .find(is_usable)
            .cloned()
    };
    page.items.iter().filter_map(name_of).collect()
}

/// One deadline covers the lookup, the connection and the response. A late thread ends with the process.
fn fetch_in_time(node: NodeAddress, prefix: String) -> Option<Page> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || sender.send(fetch(&node, &prefix)).is_ok());
    receiver.recv_timeout(TIMEOUT).ok()?
}

fn fetch(node: &NodeAddress, prefix: &str) -> Option<Page> {
    // With `within`, the node does not ask its peers for response times.
    let mut parameters = vec![("limit", LIMIT), ("within", "0s")];
    if !prefix.is_empty() {
        parameters.push(("q", prefix));
    }

    let client = Client::new(node, false).ok()?;
    client
        .get(&format!("/v1/targets{}", query(&parameters)))
        .ok()
}
