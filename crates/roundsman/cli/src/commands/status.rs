//! `status`: lists targets and their states, failing targets first.

use std::process::ExitCode;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use health::State;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::client::{Client, query, segment};
use crate::failure::Failure;
use crate::options::label;
use crate::out;
use crate::table::{ago, cut, from_zone, millis, pad, plain, span, thousands};

/// Number of targets per request.
const PAGE: &str = "1000";

#[derive(Debug, Args)]
pub(crate) struct Status {
    /// Names of targets [default: all targets]
    #[arg(value_name = "NAME", conflicts_with_all = ["state", "label", "group"])]
    names: Vec<String>,

    /// List only targets in these states (comma-separated)
    #[arg(long, value_delimiter = ',', value_parser = states())]
    state: Vec<State>,

    /// List only targets with this label (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    label: Vec<String>,

    /// List only targets in this group
    #[arg(long)]
    group: Option<String>,

    /// Print a JSON object with the fields `version`, `coverage` and `items`
    #[arg(long)]
    json: bool,

    /// Exit with status 3 if a listed target is in one of these states (comma-separated)
    #[arg(long, value_name = "STATE", value_delimiter = ',', value_parser = states())]
    fail_on: Vec<State>,
}

fn states() -> impl TypedValueParser<Value = State> {
    PossibleValuesParser::new(State::ALL.map(State::name))
        .map(|name| State::from_name(&name).expect("the parser accepts only state names"))
}

/// One page of targets, or all pages as one document.
#[derive(Debug, Deserialize, Serialize)]
struct Listing<T> {
    #[serde(default)]
    version: Value,
    #[serde(default)]
    coverage: Value,
    items: Vec<T>,
    #[serde(skip_serializing)]
    next: Option<String>,
}

/// The fields of [`api::Target`] that the table and the exit status need. A million targets with all
/// fields would take a gigabyte.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Target {
    name: String,
    title: Option<Box<str>>,
    state: String,
    since: Option<String>,
    reason: Option<String>,
    owner: Option<IgnoredAny>,
    age_ms: Option<u64>,
    stale: bool,
    latency_ms: Option<f64>,
    error: Option<String>,
    doubt: Option<String>,
    quiet: Option<Box<api::Suppression>>,
    /// With `each`, the target from each zone. These have a `zone` instead of a `name`.
    zones: Vec<Self>,
    zone: Option<String>,
}

pub(crate) fn status(node: &Client, status: &Status) -> Result<ExitCode, Failure> {
    let targets = if status.json {
        print_json(&fetch(node, status)?)?
    } else {
        let mut targets = fetch(node, status)?.items;
        print_table(&mut targets);
        targets
    };

    let is_filtered = status.group.is_some() || !status.label.is_empty();
    if targets.is_empty()
        && is_filtered
        && (status.state.is_empty() || selects_nothing(node, status)?)
    {
        out::eprint_line("no target matches the specified group and labels; check the spelling");
        if !status.fail_on.is_empty() {
            return Ok(ExitCode::from(2));
        }
    }

    let is_bad = |target: &Target| {
        let is_meant = |state: &State| match state {
            State::Down => is_outage(target),
            other => self::state(target) == Some(*other),
        };
        status.fail_on.iter().any(is_meant)
    };
    let matches = targets.iter().any(is_bad);
    Ok(ExitCode::from(if matches { 3 } else { 0 }))
}

/// Prints the targets as the node sent them, and returns them decoded.
fn print_json(listing: &Listing<Box<RawValue>>) -> Result<Vec<Target>, Failure> {
    let targets = listing
        .items
        .iter()
        .map(|raw| serde_json::from_str(raw.get()));
    let targets = targets.collect::<Result<_, _>>().map_err(|error| {
        Failure::Other(plain(&format!("the node sent an invalid target: {error}")))
    })?;
    out::json(listing);
    Ok(targets)
}

fn title(target: &Target) -> &str {
    target.title.as_deref().unwrap_or(&target.name)
}

fn print_table(targets: &mut [Target]) {
    targets.sort_by_cached_key(|target| (rank(target), title(target).to_lowercase()));
    let rows: Vec<Row> = targets.iter().flat_map(with_zones).map(Row::of).collect();
    let layout = Layout::of(&rows, out::columns());
    if !rows.is_empty() {
        out::print_line(layout.heading());
    }
    let coloured = out::is_coloured();
    // Print in batches, because each call is a system call.
    for rows in rows.chunks(1_000) {
        let lines: Vec<String> = rows.iter().map(|row| layout.line(row, coloured)).collect();
        out::print_line(lines.join("\n"));
    }
    out::print_line(totals(targets));
}

fn with_zones(target: &Target) -> impl Iterator<Item = &Target> {
    std::iter::once(target).chain(&target.zones)
}

fn selectors(status: &Status) -> Vec<(&str, &str)> {
    let group = status.group.as_deref().map(|group| ("group", group));
    let labels = status.label.iter().map(|label| ("label", label.as_str()));
    group.into_iter().chain(labels).collect()
}

/// Whether the group and the labels match no target in any state.
fn selects_nothing(node: &Client, status: &Status) -> Result<bool, Failure> {
    let mut pairs = selectors(status);
    pairs.push(("limit", "1"));
    let page: Listing<IgnoredAny> = node.get(&format!("/v1/targets{}", query(&pairs)))?;
    Ok(page.items.is_empty())
}

fn fetch<T: DeserializeOwned>(node: &Client, status: &Status) -> Result<Listing<T>, Failure> {
    if !status.names.is_empty() {
        return fetch_named(node, &status.names);
    }

    let states: Vec<&str> = status.state.iter().map(|state| state.name()).collect();
    let states = states.join(",");
    let mut pairs = vec![("limit", PAGE)];
    pairs.extend((!states.is_empty()).then_some(("state", states.as_str())));
    pairs.extend(selectors(status));
    let get = |cursor: Option<&str>| {
        let mut pairs = pairs.clone();
        pairs.extend(cursor.map(|cursor| ("cursor", cursor)));
        node.get::<Listing<T>>(&format!("/v1/targets{}", query(&pairs)))
    };
    let mut listing = get(None)?;
    while listing.next.is_some() {
        let page = get(listing.next.as_deref())?;
        if page.next == listing.next {
            return Err(Failure::Other(
                "the node sent the same page twice".to_owned(),
            ));
        }
        listing.items.extend(page.items);
        (listing.coverage, listing.next) = (page.coverage, page.next);
    }
    Ok(listing)
}

/// The named targets, with the version and the coverage that every listing has.
fn fetch_named<T: DeserializeOwned>(
    node: &Client,
    names: &[String],
) -> Result<Listing<T>, Failure> {
    let mut listing: Listing<T> = node.get("/v1/targets?limit=1")?;
    listing.items.clear();
    for name in names {
        let target = node.get(&format!("/v1/targets/{}", segment(name)))?;
        listing.items.push(target);
    }
    Ok(listing)
}

fn state(target: &Target) -> Option<State> {
    State::from_name(&target.state)
}

/// Whether the target is down, or is failing while too few members respond to confirm it.
fn is_outage(target: &Target) -> bool {
    state(target) == Some(State::Down) || is_unconfirmed(target)
}

fn is_unconfirmed(target: &Target) -> bool {
    state(target) == Some(State::Unknown) && target.reason.as_deref() == Some("unconfirmed")
}

/// Sort key: worst state first, states from newer versions last.
fn rank(target: &Target) -> usize {
    let state = if is_outage(target) {
        Some(State::Down)
    } else {
        state(target)
    };
    let known = State::ALL.iter().position(|known| Some(*known) == state);
    known.unwrap_or(State::ALL.len())
}

/// The summary line: the number of targets per state, and how many are stale or unowned.
fn totals(targets: &[Target]) -> String {
    let all = targets.len();
    let count = |wanted| {
        let of = |target: &&Target| state(target) == Some(wanted);
        targets.iter().filter(of).count()
    };
    let mut parts: Vec<String> = State::ALL
        .into_iter()
        .map(|state| format!("{} {}", thousands(count(state)), state.name()))
        .collect();
    let number_of = |is: fn(&Target) -> bool| targets.iter().filter(|target| is(target)).count();
    for (number, what) in [
        (number_of(|target| target.stale), "stale"),
        (number_of(|target| target.owner.is_none()), "unowned"),
        (number_of(is_unconfirmed), "unconfirmed"),
    ] {
        if number > 0 {
            parts.push(format!("{number} {what}"));
        }
    }
    let noun = if all == 1 { "target" } else { "targets" };
    format!("{} {noun}: {}", thousands(all), parts.join(", "))
}

/// One target, ready to print.
struct Row {
    state: String,
    is_outage: bool,
    name: String,
    span: String,
    latency: String,
    error: String,
}

impl Row {
    fn of(target: &Target) -> Self {
        let latency = target.latency_ms.map(millis);
        let span = target.since.as_deref().and_then(ago).map(span);
        let error = target.error.as_deref().or(target.doubt.as_deref());
        let mut error = plain(error.unwrap_or_default());

        if target.stale && target.reason.as_deref() != Some("no_live_node") {
            let age = target.age_ms.map(std::time::Duration::from_millis);
            let age = age.map_or_else(
                || "stale".to_owned(),
                |age| format!("stale for {}", self::span(age)),
            );
            error = if error.is_empty() {
                age
            } else {
                format!("{age}; {error}")
            };
        }

        let quiet = match target.quiet.as_ref().map(|it| &*it.kind) {
            None => "",
            Some("window") => "in maintenance",
            Some("acknowledgement") => "acknowledged",
            Some("dependency") => "suppressed by a dependency",
            Some("next_run") => "the alert waits for the next run",
            Some(_) => "silenced",
        };
        let parts = [quiet, &error];
        let parts = parts.into_iter().filter(|part| !part.is_empty());
        let error = parts.collect::<Vec<_>>().join("; ");

        Self {
            state: plain(&target.state),
            is_outage: is_outage(target),
            name: match &target.zone {
                Some(zone) => format!("  {}", from_zone(zone)),
                None => plain(title(target)),
            },
            span: span.unwrap_or_else(|| "-".to_owned()),
            latency: latency.unwrap_or_else(|| "-".to_owned()),
            error,
        }
    }
}

struct Layout {
    name: usize,
    error: usize,
}

impl Layout {
    const STATE: usize = 7;
    const SPAN: usize = 7;
    const LATENCY: usize = 8;
    const GAP: usize = 2;

    /// Names are shown in full unless long errors need the space; errors get at most half of it
    /// then.
    fn of(rows: &[Row], columns: usize) -> Self {
        let widest = |cell: fn(&Row) -> &str| {
            let widths = rows.iter().map(|row| cell(row).chars().count());
            widths.max().unwrap_or(0)
        };
        let fixed = Self::STATE + Self::SPAN + Self::LATENCY + 4 * Self::GAP;
        let available = columns.saturating_sub(fixed);
        let error = widest(|row| &row.error).max("ERROR".len());
        let name = widest(|row| &row.name).max("NAME".len());
        let name = name.min(available.saturating_sub(error).max(available / 2));
        Self {
            name,
            error: available.saturating_sub(name),
        }
    }

    fn heading(&self) -> String {
        self.cells("STATE", ["STATE", "NAME", "FOR", "LATENCY", "ERROR"])
    }

    fn line(&self, row: &Row, coloured: bool) -> String {
        let shown = if coloured {
            colour(&row.state, row.is_outage)
        } else {
            row.state.clone()
        };
        let cells = [&row.state, &row.name, &row.span, &row.latency, &row.error];
        self.cells(&shown, cells.map(String::as_str))
    }

    fn cells(&self, shown: &str, [state, name, span, latency, error]: [&str; 5]) -> String {
        let fill = Self::STATE.saturating_sub(state.chars().count());
        let line = format!(
            "{shown}{:fill$}  {}  {:>span_width$}  {:>latency_width$}  {}",
            "",
            pad(name, self.name),
            span,
            latency,
            cut(error, self.error),
            span_width = Self::SPAN,
            latency_width = Self::LATENCY,
        );
        line.trim_end().to_owned()
    }
}

fn colour(state: &str, is_outage: bool) -> String {
    let code = match State::from_name(state) {
        _ if is_outage => "31;1",
        Some(State::Up) => "32",
        Some(State::Down) => "31;1",
        Some(State::Unknown) => "33",
        Some(State::Paused) | None => "2",
    };
    format!("\u{1b}[{code}m{state}\u{1b}[0m")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(name: &str, error: &str) -> Row {
        Row {
            state: "down".to_owned(),
            is_outage: true,
            name: name.to_owned(),
            span: "3m20s".to_owned(),
            latency: "12.3 ms".to_owned(),
            error: error.to_owned(),
        }
    }

    #[test]
    fn no_line_is_longer_than_the_terminal_whatever_names_and_errors_hold() {
        for (name, error) in [(3, 3), (200, 3), (3, 300), (200, 300), (200, 0)] {
            let rows = [row(&"n".repeat(name), &"e".repeat(error))];
            for columns in [60, 80, 200] {
                let layout = Layout::of(&rows, columns);
                let line = layout.line(&rows[0], false);
                assert!(line.chars().count() <= columns, "{columns}: {line}");
            }
        }
    }

    #[test]
    fn colour_changes_no_width() {
        let rows = [row("web", "refused")];
        let layout = Layout::of(&rows, 80);
        let bare = layout
            .line(&rows[0], true)
            .replace("\u{1b}[31;1m", "")
            .replace("\u{1b}[0m", "");
        assert_eq!(bare, layout.line(&rows[0], false));
    }
}
