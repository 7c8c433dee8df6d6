//! `changes`: lists who changed what, and restores an earlier version.

use api::{ChangeLog, LoggedChange, Restored};
use clap::Args;

use crate::client::{Client, query, segment};
use crate::commands::diff::change_lines;
use crate::failure::Failure;
use crate::out;
use crate::table::plain;

#[derive(Debug, Args)]
pub(crate) struct Changes {
    /// Show only changes whose author, or the name of whose item, contains this text
    search: Option<String>,

    /// Maximum number of changes to show, newest first
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    limit: u16,

    /// Restore the item as it was before the change with this ID
    #[arg(long, value_name = "ID", conflicts_with_all = ["search", "limit", "json"])]
    restore: Option<String>,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn changes(node: &Client, options: &Changes) -> Result<(), Failure> {
    if let Some(id) = &options.restore {
        let restored: Restored =
            node.post_json(&format!("/v1/changes/{}/restore", segment(id)), &())?;
        out::print_line(plain(&format!(
            "restored '{}' in {}",
            restored.name, restored.section
        )));
        for warning in &restored.warnings {
            out::eprint_line(format!("warning: {}", plain(warning)));
        }
        return Ok(());
    }

    let search = options.search.as_deref().unwrap_or_default();
    let limit = options.limit.to_string();
    let path = format!(
        "/v1/changes{}",
        query(&[("search", search), ("limit", &limit)])
    );
    if options.json {
        return node.print(&path);
    }

    let log: ChangeLog = node.get(&path)?;
    let entries = Vec::from_iter(log.items.iter().map(|it| lines(it).join("\n")));
    if entries.is_empty() {
        out::eprint_line("no changes; the log keeps only the latest ones");
    } else {
        out::print_line(entries.join("\n\n"));
    }
    if log.next.is_some() {
        out::eprint_line("there are older changes; raise --limit to see them");
    }
    Ok(())
}

fn lines(entry: &LoggedChange) -> Vec<String> {
    let by = &entry.by;
    let node = &entry.node;
    let who = match &*entry.source {
        "start" => format!("node {node} started with a new or changed config file"),
        "reload" if by.is_empty() => format!("node {node} reloaded its config file"),
        "reload" => format!("{by} reloaded the config file of node {node}"),
        _ => by.clone(),
    };

    let mut lines = vec![plain(&format!("{}  {who}", &*entry.at))];
    for mut change in entry.changes.iter().cloned() {
        change.name = entry.title.clone().or(change.name);
        // `--json` has all settings of a new or deleted item.
        if change.change != "changed" {
            change.keys.clear();
        }
        lines.extend(change_lines(&change));
    }

    lines.extend((entry.omitted > 0).then(|| format!("and {} more", entry.omitted)));
    let restore = format!(
        "  to undo: roundsman changes --restore {}",
        plain(&entry.id)
    );
    lines.extend(entry.restorable.then_some(restore));
    lines
}
