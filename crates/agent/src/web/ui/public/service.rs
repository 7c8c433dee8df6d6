//! Which targets are public, and the state of those that share a public name.

use std::collections::BTreeMap;

use base::Wall;
use health::{Row, State, View};

use crate::handle::NodeHandle;

const LABEL: &str = "status_page";
/// How people, YAML and template languages spell false or unset. Labels are text, so any other
/// value is a public name.
const FALSE: [&str; 23] = [
    "",
    "false",
    "$false",
    "f",
    "no",
    "n",
    "off",
    "null",
    "nil",
    "none",
    "n/a",
    "0x0",
    "~",
    "-",
    "undefined",
    "<nil>",
    "<no value>",
    "disable",
    "disabled",
    "hide",
    "hidden",
    "private",
    "never",
];
const TRUE: [&str; 8] = ["true", "t", "yes", "y", "on", "1", "enable", "enabled"];

/// The public name of a target; `None` if it is not public.
pub(crate) fn public_name(row: &Row) -> Option<&str> {
    let (_, value) = row.labels().find(|(key, _)| *key == LABEL)?;
    let bare = value.trim_matches(|c: char| c.is_whitespace() || "\"',;".contains(c));
    let is_among = |values: &[&str]| values.iter().any(|word| word.eq_ignore_ascii_case(bare));
    if is_among(&FALSE) || bare.parse() == Ok(0.0_f64) {
        None
    } else if is_among(&TRUE) {
        Some(row.name())
    } else {
        Some(value.trim())
    }
}

/// The public state of a target. A service has the greatest of its targets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    #[default]
    Paused,
    Up,
    Maintenance,
    Unknown,
    Stale,
    Down,
}

/// The targets with one public name.
#[derive(Debug, Default)]
pub(super) struct Service<'a> {
    pub(super) rows: Vec<&'a Row>,
    pub(super) condition: Condition,
    pub(super) is_any_up: bool,
    /// The start of the oldest current outage.
    pub(super) down_since: Option<Wall>,
}

pub(super) type Services<'a> = BTreeMap<&'a str, Service<'a>>;

/// All services in `view`.
pub(super) fn services<'a>(handle: &NodeHandle, view: &'a View, wall: Wall) -> Services<'a> {
    let now = handle.clock.now();
    let mut services = Services::new();
    for row in view.rows(None) {
        let Some(name) = public_name(row) else {
            continue;
        };
        let condition = match row.state() {
            State::Paused => Condition::Paused,
            _ if handle.is_maintained(row, wall) => Condition::Maintenance,
            _ if row.is_outage() => Condition::Down,
            State::Up if handle.is_stale(row, now) => Condition::Stale,
            State::Up => Condition::Up,
            State::Unknown | State::Down => Condition::Unknown,
        };
        let service = services.entry(name).or_default();
        service.rows.push(row);
        service.condition = service.condition.max(condition);
        service.is_any_up |= condition == Condition::Up;
        if condition == Condition::Down {
            let since = row.since();
            service.down_since = Some(service.down_since.map_or(since, |other| other.min(since)));
        }
    }
    services
}
