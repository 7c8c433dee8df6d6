//! The closing lines of a message about outages: when they began, and how their alerts behave.

use jiff::tz::TimeZone;
use model::alerting::{FLAPS_FOR, Item};

use crate::message::text::shortened;
use crate::message::wording::{
    LACKS_TOKEN, first_failure, format_duration, format_time, is_flapping, names,
};

/// The bytes that a note spends on names.
const NAMES: usize = 60;

/// The notes on open outages.
pub(super) fn notes(items: &[&Item], zone: &TimeZone) -> Vec<String> {
    let mut notes = Vec::from_iter(start(items, zone));
    let mut add = |applies: &dyn Fn(&Item) -> bool, note: &str| {
        let affected: Vec<&Item> = items.iter().copied().filter(|it| applies(it)).collect();
        if affected.len() == items.len() {
            notes.push(format!("{note}."));
        } else if !affected.is_empty() {
            notes.push(format!("{note}: {}", names(&affected, NAMES)));
        }
    };
    add(&|it| it.subject.lacks_token, LACKS_TOKEN);
    add(
        &|it| it.joins_group,
        "Part of an incident that is already open",
    );
    add(
        &|it| it.rings_again,
        "Has outlasted the incident that it was part of",
    );

    let stable = format_duration(FLAPS_FOR);
    add(
        &is_flapping,
        &format!("Flapping, so the alert stays open until the target has been up for {stable}"),
    );
    add(&is_down_after_flapping, "Was flapping, and now stays down");

    // The line about a single target names its silence.
    if items.len() > 1
        && let Some(silence) = items.iter().find_map(|it| it.held_by.as_deref())
    {
        let note = format!("Previously silenced by '{}'", shortened(silence, NAMES));
        add(&|it| it.held_by.as_deref() == Some(silence), &note);
    }
    notes
}

fn is_down_after_flapping(item: &Item) -> bool {
    item.subject.flapping.is_some() && !item.subject.is_unchecked && !is_flapping(item)
}

fn start(items: &[&Item], zone: &TimeZone) -> Option<String> {
    let earliest = items
        .iter()
        .min_by_key(|it| first_failure(it).unwrap_or(it.since))?;
    if let Some(at) = first_failure(earliest) {
        return Some(format!("First failed check: {}", format_time(at, zone)));
    }
    // The line about a single target has this time.
    (items.len() > 1).then(|| format!("Since {}", format_time(earliest.since, zone)))
}
