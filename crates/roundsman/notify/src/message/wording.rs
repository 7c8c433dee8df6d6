//! The text of notifications.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Duration, Wall};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use model::alerting::{Condition, End, Fault, Item, Kind, Subject};
use model::{ByZone, Detail, State};
use net::text::encode_target;

use crate::Origin;
use crate::length;
use crate::message::common_cause::{common, shared};
use crate::message::layout::by_reason;
use crate::message::samples::is_test;
use crate::message::text::{one_line, shortened};

/// The bytes that a title spends on names, unless the first name alone is longer.
const TITLE_NAMES: usize = 180;
/// The bytes that a title spends on what the targets share, and on the names after it.
const TITLE_SHARED: usize = 120;
const TITLE_NAMES_AFTER_SHARED: usize = 60;
/// The bytes that a title spends on the states from each zone.
const TITLE_ZONES: usize = 150;

/// What a message says about a subject with [`Subject::lacks_token`].
pub(super) const LACKS_TOKEN: &str =
    "Heartbeats without credentials are refused until the target has a token, and the job sends it";

/// The type of a subject, which is also its label in Alertmanager.
pub(crate) const fn noun(subject: &Subject) -> &'static str {
    match subject {
        Subject { is_zone: true, .. } => "zone",
        Subject { is_node: true, .. } => "node",
        _ => "target",
    }
}

/// The page on which the message's alerts can be acknowledged, or else the page about its subjects.
pub(crate) fn link(items: &[Item], origin: &Origin) -> String {
    let page = &origin.page;
    let items = distinct(items);
    let are_open = !items.is_empty() && items.iter().all(|item| item.ended.is_none());
    if let [only] = items[..] {
        let needs_incident = are_open && (only.joins_group || only.subject.is_node);
        if !needs_incident {
            return subject_link(only, origin);
        }
    }
    if !are_open {
        return format!("{page}/");
    }
    match common(&items, |item| Some(item.group)) {
        Some(group) => format!("{page}/incidents?key={group:016x}"),
        None => format!("{page}/incidents"),
    }
}

/// The page of a target, or the overview.
pub(super) fn subject_link(item: &Item, origin: &Origin) -> String {
    let page = &origin.page;
    if is_test(item) {
        format!("{page}/notifications")
    } else if item.subject.is_node {
        format!("{page}/")
    } else {
        format!("{page}/targets/{}", encode_target(&item.subject.name))
    }
}

/// Whether the message reports outages or gaps, as opposed to warnings or recoveries.
pub(crate) fn are_open_outages(items: &[&Item]) -> bool {
    !items.is_empty() && items.iter().all(|item| is_open_outage(item))
}

fn is_open_outage(item: &Item) -> bool {
    item.kind == Kind::Outage && item.ended.is_none()
}

/// Whether an outage alert stays open until its target is stable.
pub(crate) fn is_flapping(item: &Item) -> bool {
    let subject = &item.subject;
    let continues = subject.continues_until.is_some() || subject.state == State::Up;
    is_open_outage(item) && subject.flapping.is_some() && continues
}

fn is_between_outages(item: &Item) -> bool {
    is_flapping(item) && item.subject.state == State::Up
}

/// Whether a recovery covers several outages, so that its duration is not all downtime.
pub(super) fn has_repeated_outages(item: &Item) -> bool {
    let Some((until, _)) = item.ended.filter(|_| item.kind == Kind::Outage) else {
        return false;
    };
    item.subject
        .outages
        .starts()
        .any(|at| item.since < at && at < until)
}

/// The first failed check of an open outage, if it is known.
pub(crate) fn first_failure(item: &Item) -> Option<Wall> {
    let subject = &item.subject;
    let at = subject.onset?.failed_at;
    let is_of_later_outage = subject.flapping.is_some() && at > item.since;
    (is_open_outage(item) && !subject.is_unchecked && !is_of_later_outage).then_some(at)
}

/// The first line of the detail. The others are a job's or a program's output.
pub(crate) fn first_detail(subject: &Subject) -> Option<&str> {
    subject.detail.as_deref()?.lines().next()
}

/// The state that a notification reports: the target's state, or `warning`.
pub(crate) fn state(item: &Item) -> &'static str {
    match (item.ended, item.kind) {
        (Some(_), _) => State::Up.name(),
        (None, Kind::Outage) => match item.subject.state {
            State::Unknown => State::Unknown.name(),
            State::Up | State::Down | State::Paused => State::Down.name(),
        },
        (None, Kind::Flapping) if is_down(item) => State::Down.name(),
        (
            None,
            Kind::Flapping
            | Kind::Certificate
            | Kind::Domain
            | Kind::Condition(_)
            | Kind::LongPause
            | Kind::Fault(_),
        ) => "warning",
    }
}

/// Whether the target is currently down, regardless of the kind of alert.
fn is_down(item: &Item) -> bool {
    item.subject.state == State::Down && item.subject.incident(Kind::Outage).is_some()
}

/// When the alert began. An alert about an expiry holds the expiry time, which may be in the future.
pub(crate) fn since(item: &Item, now: Wall) -> Wall {
    item.since.min(now)
}

/// The length of an alert that has ended, or the age of an open one.
pub(super) fn lasted(item: &Item, now: Wall) -> Duration {
    let millis_until = |until: Wall| u64::try_from(until.0 - item.since.0).unwrap_or(0);

    match item.ended {
        Some((at, _)) => length::rounded(millis_until(at)),
        None => Duration::from_millis(millis_until(now)),
    }
}

pub(super) fn lasted_text(item: &Item, now: Wall) -> String {
    let lasted = lasted(item, now);

    match item.ended {
        Some(_) => length::text(lasted.as_millis() as u64),
        None => format_duration(lasted),
    }
}

/// Formats an age or a remaining time with its two largest units, such as `1d 2h`. See [`length`] for outages.
pub fn format_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let units = [(86_400, "d"), (3_600, "h"), (60, "m"), (1, "s")];
    let first = units.iter().position(|(unit, _)| seconds >= *unit);
    let Some(first) = first else {
        return "0s".to_owned();
    };
    let (unit, name) = units[first];
    let mut text = format!("{}{name}", seconds / unit);
    if let Some((smaller, name)) = units.get(first + 1)
        && seconds % unit / smaller > 0
    {
        text.push_str(&format!(" {}{name}", seconds % unit / smaller));
    }
    text
}

/// Removes duplicate alerts: after a partition, one outage can have two keys.
pub(crate) fn distinct(items: &[Item]) -> Vec<&Item> {
    let mut seen = BTreeSet::new();
    let new = |item: &&Item| {
        seen.insert((
            noun(&item.subject),
            Arc::clone(&item.subject.name),
            item.kind,
        ))
    };
    items.iter().filter(new).collect()
}

/// The message in one line, with what the affected targets share and their names.
pub(crate) fn title(items: &[Item], now: Wall) -> String {
    one_line(&match &distinct(items)[..] {
        [only] => title_of_one(only, now),
        several => title_of_several(several, now),
    })
}

fn title_of_several(items: &[&Item], now: Wall) -> String {
    let summary = summary(items, now);
    if !are_open_outages(items) {
        return format!("{summary}: {}", names(items, TITLE_NAMES));
    }
    let items = by_reason(items).concat();
    let has_nodes = items.iter().any(|item| item.subject.is_node);
    match shared(&items).filter(|_| !has_nodes) {
        Some(shared) => {
            let phrase = shortened(&shared, TITLE_SHARED);
            format!(
                "{summary}: {phrase} ({})",
                names(&items, TITLE_NAMES_AFTER_SHARED)
            )
        }
        None => format!("{summary}: {}", names(&items, TITLE_NAMES)),
    }
}

/// The cause of a gap lies outside the target, so the title names it.
fn title_of_one(item: &Item, now: Wall) -> String {
    let headline = headline(item, now, TITLE_ZONES);
    let subject = &item.subject;
    if !is_open_outage(item) || !subject.is_unchecked {
        return headline;
    }
    match first_detail(subject).filter(|detail| detail.len() <= TITLE_SHARED) {
        Some(detail) => format!("{headline}: {} ({detail})", subject.reason),
        None => format!("{headline}: {}", subject.reason),
    }
}

/// What has happened to several subjects, such as `3 targets are up again after 5m`.
pub(crate) fn summary(items: &[&Item], now: Wall) -> String {
    let is_present = |kind: &&str| items.iter().any(|item| noun(&item.subject) == *kind);
    let subjects = Vec::from_iter(["target", "node", "zone"].into_iter().filter(is_present));
    let subjects = match &subjects[..] {
        [first, second, third] => format!("{first}s, {second}s and {third}s"),
        fewer => fewer.join("s and ") + "s",
    };
    let predicates: BTreeSet<&str> = items.iter().map(|item| predicate(item)).collect();
    let predicates = Vec::from_iter(predicates).join(" or ");
    let durations = durations(items, now).unwrap_or_default();
    format!("{} {subjects} {predicates}{durations}", items.len())
}

/// How long several outages lasted, such as ` after 3m to 5m`, if all of them have ended.
fn durations(items: &[&Item], now: Wall) -> Option<String> {
    let has_ended = |item: &&Item| item.kind == Kind::Outage && item.ended.is_some();
    items.iter().all(has_ended).then_some(())?;
    let shortest = items.iter().min_by_key(|item| lasted(item, now))?;
    let shortest = lasted_text(shortest, now);
    let longest = items.iter().max_by_key(|item| lasted(item, now))?;
    let longest = lasted_text(longest, now);
    let mut text = format!(" after {shortest}");
    if shortest != longest {
        text.push_str(&format!(" to {longest}"));
    }
    if items.iter().all(|item| has_repeated_outages(item)) {
        text.push_str(" of repeated outages");
    } else if items.iter().any(|item| has_repeated_outages(item)) {
        text.push_str(", some with repeated outages");
    }
    Some(text)
}

/// The predicate of a title about several targets.
pub(crate) fn predicate(item: &Item) -> &'static str {
    match (item.ended, item.kind) {
        (Some((_, End::Paused)), Kind::LongPause) => item.kind.predicate(true),
        (Some((_, End::Paused | End::Gone)), _) => "are no longer monitored",
        (Some(_), _) if item.is_gap => "can be checked again",
        (Some(_), _) if item.subject.is_zone => "are reachable again",
        (None, _) if item.subject.is_zone && item.times > 0 => "are still unreachable",
        (None, _) if item.subject.is_zone => "are unreachable",
        (None, Kind::Outage) if item.subject.is_unchecked => "cannot be checked",
        (None, Kind::Outage) if item.subject.state == State::Unknown => "are failing (unconfirmed)",
        (None, Kind::Outage) if item.times > 0 => "are still down",
        (ended, kind) => kind.predicate(ended.is_some()),
    }
}

/// The first name, and as many more as fit in `limit` bytes.
pub(crate) fn names(items: &[&Item], limit: usize) -> String {
    let mut list = String::new();
    let is_mixed = items.iter().any(|item| !item.subject.is_zone);
    for item in items {
        if !list.is_empty() {
            list.push_str(", ");
            if list.len() + item.subject.title().len() > limit {
                return list + "…";
            }
        }
        if is_mixed && item.subject.is_zone {
            list.push_str("zone ");
        }
        list.push_str(item.subject.title());
    }
    list
}

/// The states from each zone, such as `down from ap (refused), up from eu`, if they form the headline.
pub(crate) fn by_zone(item: &Item) -> Option<String> {
    let is_about_zones = item.subject.is_overall
        && item.ended.is_none()
        && matches!(
            item.kind,
            Kind::Outage | Kind::Condition(Condition::Partial)
        );
    let detail = item.subject.detail.as_deref().filter(|_| is_about_zones)?;
    let Detail::ByZone(zones) = Detail::parse(detail) else {
        return None;
    };

    match (zones.down, zones.unconfirmed) {
        // A site that is cut off cannot confirm what it sees.
        (Some(_), _) if item.subject.state == State::Unknown => {
            Some(format!("failing (unconfirmed): {detail}"))
        }
        (Some(_), _) => Some(detail.to_owned()),
        (None, Some(names)) => {
            let others = ByZone {
                unconfirmed: None,
                ..zones
            }
            .to_string();
            let separator = if others.is_empty() { "" } else { ", " };
            Some(format!(
                "failing (unconfirmed) from {names}{separator}{others}"
            ))
        }
        (None, None) => None,
    }
}

/// The state from each zone, if an alert ends while a zone that saw the failure has no data.
fn lost_zones(item: &Item) -> Option<&str> {
    let zones = item.subject.detail.as_deref().filter(|_| !item.is_gap)?;
    let has_lost = matches!(Detail::parse(zones), Detail::ByZone(it) if it.no_data.is_some());
    (item.subject.is_overall && has_lost).then_some(zones)
}

/// The states from each zone get at most `width` bytes.
fn headline(item: &Item, now: Wall, width: usize) -> String {
    if is_test(item) {
        return "Test notification".to_owned();
    }

    let name = item.subject.title();
    let lasted = lasted_text(item, now);
    if let Some((_, end)) = item.ended {
        return match (end, item.kind) {
            (End::Well, _) if item.subject.is_zone => {
                format!("zone {name} is reachable again after {lasted}")
            }
            (_, _) if item.subject.is_zone => {
                format!("zone {name} is no longer monitored, because no target needs it")
            }
            (End::Well, _) if item.is_gap => format!("{name} can be checked again after {lasted}"),
            (End::Well, Kind::Outage) if item.subject.is_node => {
                format!("node {name} is back after {lasted}")
            }
            (End::Well, Kind::Outage | Kind::Condition(Condition::Partial))
                if let Some(zones) = lost_zones(item) =>
            {
                format!(
                    "{name} is no longer known to be down: {}",
                    shortened(zones, width)
                )
            }
            (End::Well, Kind::Outage) if has_repeated_outages(item) => {
                format!("{name} is up again after {lasted} of repeated outages")
            }
            (End::Well, Kind::Outage) => format!("{name} is up again after {lasted}"),
            (End::Well, Kind::Flapping) => {
                format!(
                    "{name} stopped flapping and is {}",
                    item.subject.state.name()
                )
            }
            (End::Well, Kind::Certificate) => format!("{name} no longer has a certificate warning"),
            (End::Well, Kind::Domain) => format!("the domain registration for {name} was renewed"),
            (End::Well, Kind::Condition(Condition::Partial)) => {
                format!("{name} is no longer reported down from any zone")
            }
            (End::Well, Kind::Condition(Condition::Crashed)) => {
                format!("{name} has not crashed again")
            }
            (End::Well, Kind::Condition(Condition::Gone)) => format!("{name} has returned"),
            (End::Well, Kind::Condition(condition)) => {
                let adjective = condition.adjective();
                format!("{name} is no longer {adjective} (it was {adjective} for {lasted})")
            }
            (End::Well | End::Paused, Kind::LongPause) => {
                format!("the pause of {name} was ended or replaced after {lasted}")
            }
            (End::Well, Kind::Fault(Fault::Discovery)) => {
                format!("node {name} no longer reports a discovery failure")
            }
            (End::Well, Kind::Fault(_)) => {
                format!("node {name} {}", predicate(item))
            }
            (End::Gone, kind) if kind.is_fault() => {
                format!(
                    "node {name} was removed, which ends its {} warning",
                    kind.name()
                )
            }
            (End::Paused | End::Gone, _) => {
                format!(
                    "{name} was {} and is no longer monitored",
                    end.description()
                )
            }
        };
    }

    let reminder = match item.times {
        0 => String::new(),
        times => format!(" after {lasted} (reminder {times})"),
    };
    let still = if item.times > 0 { "still " } else { "" };
    if is_between_outages(item) {
        return format!("{name} is {still}flapping{reminder} and is currently up");
    }
    if let Some(zones) = by_zone(item) {
        return format!("{name} is {still}{}{reminder}", shortened(&zones, width));
    }

    match item.kind {
        Kind::Outage if item.subject.is_node => {
            format!(
                "{} {name} is {still}unreachable{reminder}",
                noun(&item.subject)
            )
        }
        Kind::Outage if item.subject.is_unchecked => {
            format!("{name} {still}cannot be checked{reminder}")
        }
        Kind::Outage if item.subject.state == State::Unknown => {
            format!("{name} is {still}failing (unconfirmed){reminder}")
        }
        Kind::Outage => format!("{name} is {still}down{reminder}"),
        Kind::Flapping if is_down(item) => {
            format!("{name} is {still}flapping{reminder} and is currently down")
        }
        Kind::Flapping => format!("{name} is {still}flapping{reminder}"),
        Kind::LongPause => format!("{name} has been paused for {lasted} without an expiry"),
        Kind::Fault(_) => {
            format!("node {name} {still}{}{reminder}", predicate(item))
        }
        Kind::Condition(Condition::Slow) if let Some((took, limit)) = item.subject.slow => {
            format!("{name} is {still}slow{reminder}: {took:.0?} (limit: {limit:?})")
        }
        Kind::Condition(Condition::Crashed) => {
            let cause = item.subject.crash_cause.as_deref();
            let cause = cause.map_or_else(String::new, |cause| format!(": {cause}"));
            format!("{name} crashed and was restarted{cause}")
        }
        Kind::Condition(Condition::Gone) => {
            format!("{name} was removed, or has not run since a reboot")
        }
        Kind::Condition(it) => format!("{name} is {still}{}{reminder}", it.adjective()),
        Kind::Certificate | Kind::Domain => {
            let asset = item.kind.asset().map_or("", model::Asset::noun);
            let left = Duration::from_millis(u64::try_from(item.began.0 - now.0).unwrap_or(0));
            let which = item.subject.asset_name.as_deref().filter(|it| *it != name);
            let which = which.map_or_else(String::new, |it| format!(" ({it})"));
            if left.is_zero() {
                format!("the {asset} for {name} has expired{which}")
            } else {
                format!(
                    "the {asset} for {name} expires in {}{which}",
                    format_duration(left)
                )
            }
        }
    }
}

/// Whether the message includes the subject's reason and detail.
pub(crate) fn has_reason(item: &Item) -> bool {
    item.ended.is_none()
        && match item.kind {
            Kind::Flapping => is_down(item),
            Kind::Certificate | Kind::Domain | Kind::Condition(_) => false,
            Kind::Outage => !is_between_outages(item),
            Kind::LongPause | Kind::Fault(_) => true,
        }
}

/// An item in one line, with at most `width` bytes of the first line of its detail.
pub(crate) fn line(item: &Item, now: Wall, zone: &TimeZone, width: usize) -> String {
    let mut line = headline(item, now, width);
    if is_test(item) {
        line.push_str(": roundsman can deliver notifications here.");
    } else if by_zone(item).is_some() {
        line.push_str(&format!(", since {}", format_time(item.since, zone)));
    } else if has_reason(item) {
        let subject = &item.subject;
        if !subject.reason.is_empty() {
            line.push_str(&format!(": {}", subject.reason));
        }
        if let Some(detail) = first_detail(subject) {
            line.push_str(&format!(" ({})", shortened(detail, width)));
        }
        line.push_str(&format!(", since {}", format_time(item.since, zone)));
    }

    if let Some((_, end)) = item.ended
        && matches!(
            item.kind,
            Kind::Outage | Kind::Condition(Condition::Partial)
        )
    {
        let began = format_time(item.since, zone);
        let what = if item.is_gap {
            "gap in its checks"
        } else if has_repeated_outages(item) {
            "series of outages"
        } else {
            "outage"
        };
        line.push_str(&format!("; the {what} began at {began}"));
        // The headline of any other recovery has the duration.
        if end != End::Well || item.kind != Kind::Outage || lost_zones(item).is_some() {
            line.push_str(&format!(" and lasted {}", lasted_text(item, now)));
        }
    }

    if let Some(held_by) = &item.held_by {
        line.push_str(&format!(
            "; previously silenced by '{}'",
            shortened(held_by, width)
        ));
    }
    line
}

/// Formats a time with the zone's abbreviation, or with its offset if it has none.
pub(crate) fn format_time(at: Wall, zone: &TimeZone) -> String {
    let at = Timestamp::from_millisecond(at.0).unwrap_or_default();
    let local = at.to_zoned_datetime(zone.clone());
    local.strftime("%Y-%m-%d %H:%M:%S %Z").to_string()
}
