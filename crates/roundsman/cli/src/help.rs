//! Groups the subcommands in `roundsman --help` by task, which clap cannot do by itself.

use clap::{Command, CommandFactory};

use crate::arguments::Arguments;

/// Each heading, with the names of its subcommands.
const GROUPS: [(&str, &str); 8] = [
    ("Get started", "run sign-in check"),
    (
        "See what is happening",
        "status explain incidents events uptime report",
    ),
    ("Change the setup", "add delete changes import export"),
    (
        "Handle outages and maintenance",
        "ack silence silences pause resume pauses notice notices alert",
    ),
    ("Work with a config file", "validate diff reload schema"),
    (
        "Operate nodes",
        "members health drain leave forget backup restore keygen",
    ),
    ("Plan a cluster", "owners simulate"),
    ("Get help", "help man completions"),
];

/// The command line, with the grouped list in its help.
pub(crate) fn command() -> Command {
    let mut list = Arguments::command().help_template("{subcommands}");
    let list = list.render_help().to_string();
    let entries = entries(&list);
    let style = *Command::new("").get_styles().get_header();
    let mut text = String::new();
    for (heading, names) in GROUPS {
        text += &format!("{style}{heading}:{style:#}\n");
        for name in names.split(' ') {
            text.extend(entries.iter().filter(|it| it.0 == name).map(|it| &*it.1));
        }
        text.push('\n');
    }
    Arguments::command().help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{text}{style}Options:{style:#}\n{{options}}"
    ))
}

/// Splits clap's list into the name and the lines of each subcommand, so that they stay aligned and wrapped.
fn entries(list: &str) -> Vec<(&str, String)> {
    let mut entries: Vec<(&str, String)> = Vec::new();
    for line in list.lines().filter(|it| !it.trim().is_empty()) {
        match entries.last_mut().filter(|_| line.starts_with("   ")) {
            Some(entry) => entry.1 += &format!("{line}\n"),
            None => {
                let name = line.split_whitespace().next().unwrap_or_default();
                entries.push((name, format!("  {}\n", line.trim_start())));
            }
        }
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_groups_have_each_subcommand_once_and_no_other_name() {
        let mut command = Arguments::command();
        command.build();
        let mut actual = Vec::from_iter(command.get_subcommands().map(Command::get_name));
        let mut grouped = Vec::from_iter(GROUPS.iter().flat_map(|it| it.1.split(' ')));
        actual.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, actual);
    }
}
