//! `reload`: makes a node reload its config file and prints the changes.

use api::{Reloaded, SectionChanges};

use crate::client::Client;
use crate::failure::Failure;
use crate::out;
use crate::table::{plain, thousands};

pub(crate) fn reload(node: &Client, force: bool, json: bool) -> Result<(), Failure> {
    let diff = node.post_with_long_timeout(if force {
        "/-/reload?force=true"
    } else {
        "/-/reload"
    })?;

    if json {
        out::json(&diff);
        return Ok(());
    }

    let diff: Reloaded = node.decode(&diff)?;
    let mut counts = Vec::new();
    for (names, sign, word) in [
        (&diff.added, "+", "added"),
        (&diff.changed, "~", "changed"),
        (&diff.removed, "-", "removed"),
    ] {
        for name in names {
            out::print_line(format!("{sign} {}", plain(name)));
        }
        counts.push(format!("{} {word}", thousands(names.len())));
    }

    diff.sections.iter().for_each(print_section);
    counts.push(format!("{} unchanged", thousands(diff.unchanged)));
    out::print_line(format!("reloaded: {}", counts.join(", ")));

    for warning in &diff.warnings {
        out::eprint_line(format!("warning: {}", plain(warning)));
    }
    Ok(())
}

/// Prints the changes of `alerts`, `maintenance` or `discover`.
fn print_section(changes: &SectionChanges) {
    let section = plain(&changes.section);
    let differs = " differs between this file and the cluster";
    for (names, sign, note) in [
        (&changes.added, "+", ""),
        (&changes.changed, "~", ""),
        (&changes.removed, "-", ""),
        (&changes.differing, "!", differs),
    ] {
        for name in names {
            out::print_line(format!("{sign} {section}: {}{note}", plain(name)));
        }
    }
}
