//! Converts maintenance to maintenance windows.

use std::collections::{BTreeSet, HashMap};

use jiff::Timestamp;
use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;

use super::{Monitors, ignore, seconds, skip};
use crate::builder::{Builder, Entry, Message, Node, Warning};
use crate::input::Input;

/// Each strategy uses only some of the schedule's columns.
const IRRELEVANT: &str = "user_id description start_time end_time weekdays days_of_month \
    interval_day cron duration last_start_date";

pub(super) fn convert(tables: Input<'_>, monitors: &mut Monitors<'_>, builder: &mut Builder) {
    if !tables.get("maintenance").exists() && tables.get("notification").exists() {
        builder.skip(Warning::action(
            "the input has no maintenance or status pages; import kuma.db to keep them",
        ));
    }

    let mut links: HashMap<Option<String>, BTreeSet<usize>> = HashMap::new();
    for link in tables.get("monitor_maintenance").items() {
        let members = links.entry(link.get("maintenance_id").text()).or_default();
        let all = monitors
            .linked(link)
            .into_iter()
            .flat_map(|at| monitors.members(at));
        members.extend(all.filter(|&at| monitors.all[at].is_imported()));
    }

    let server_zone = tables.get("setting").get("serverTimezone").text();
    for row in tables.get("maintenance").items() {
        let members = links.remove(&row.get("id").text()).unwrap_or_default();
        let mut entry = Entry::named(row.get("title").text().unwrap_or_default());
        let names = members
            .iter()
            .map(|&at| monitors.all[at].entry.name.clone());
        let names: Vec<String> = names.collect();

        let converted = if row.get("active").flag() == Some(false) {
            Err("it is paused".into())
        } else if members.is_empty() {
            Err("it applies to no imported monitor".into())
        } else if row.get("strategy").text().as_deref() == Some("manual") {
            for &at in &members {
                monitors.all[at].pause(Message::new(
                    "it is in the manual maintenance {}",
                    [Message::quoted(&entry.name)],
                ));
            }
            Err("it has no schedule; its targets are paused instead".into())
        } else {
            window(row, server_zone.as_deref(), names, &mut entry)
        };
        if let Err(reason) = converted {
            skip(&mut entry, row, reason);
        }

        ignore(row, IRRELEVANT);
        entry.report_unread(row);
        builder.windows.push(entry);
    }
}

/// The error is the reason why there is no window.
fn window(
    row: Input<'_>,
    server_zone: Option<&str>,
    targets: Vec<String>,
    entry: &mut Entry,
) -> Result<(), Message> {
    let own_zone = row
        .get("timezone")
        .text()
        .filter(|it| it != "SAME_AS_SERVER");
    let zone_name = own_zone.as_deref().or(server_zone).unwrap_or_else(|| {
        entry.warn("the server's time zone is not in the input, so UTC is assumed");
        "UTC"
    });
    let zone = TimeZone::get(zone_name);
    let zone = zone.map_err(|_| {
        Message::new(
            "its time zone {} is unknown",
            [Message::parenthesized(zone_name)],
        )
    })?;

    let date = |column: &str| {
        let Some(text) = row.get(column).text() else {
            return Ok(None);
        };
        let time = text
            .parse::<DateTime>()
            .and_then(|it| zone.to_timestamp(it));
        time.map(Some).map_err(|_| {
            Message::new(
                "its {} {} is invalid",
                [Message::words(column), Message::parenthesized(text)],
            )
        })
    };

    let start = date("start_date")?;
    let end = date("end_date")?;
    let now = Timestamp::now();
    if end.is_some_and(|end| end < now) {
        return Err("it has ended".into());
    }

    let strategy = row.get("strategy").text();
    let strategy = strategy.as_deref().unwrap_or("single");
    if strategy == "single" {
        let end = end.ok_or("it has no end date")?;
        for (key, at) in [("start", start.unwrap_or(now)), ("end", end)] {
            entry.keys.put(key, Node::text(format!("{at:.0}")));
        }
        entry.keys.put("zone", Node::text(zone_name));
        entry.covers = targets;
        return Ok(());
    }

    let (cron, duration) = schedule(row, strategy, entry)?;
    if let Some(start) = start.filter(|&start| start > now) {
        entry.warn(Message::new(
            "the window also suppresses alerts before its start date, {}",
            [Message::value(start)],
        ));
    }
    if let Some(end) = end {
        entry.warn(Message::new(
            "the window has no end date; remove it after {}",
            [Message::value(end)],
        ));
    }

    entry.keys.put("cron", Node::text(cron));
    entry.keys.put("for", seconds(duration));
    entry.keys.put("zone", Node::text(zone_name));
    entry.covers = targets;
    Ok(())
}

/// The cron expression, and the duration in seconds.
fn schedule(row: Input<'_>, strategy: &str, entry: &mut Entry) -> Result<(String, u64), Message> {
    let stored = row.get("cron").text().unwrap_or_default();
    let stored: Vec<&str> = stored.split_whitespace().collect();
    if strategy == "cron" {
        // A sixth field at the start holds the seconds.
        let fields = match &stored[..] {
            ["0", rest @ ..] if rest.len() == 5 => rest,
            all => all,
        };
        return Ok((fields.join(" "), row.get("duration").integer().unwrap_or(0)));
    }

    let days = match strategy {
        "recurring-weekday" => format!("* * {}", row.get("weekdays").strings().join(",")),
        "recurring-day-of-month" => {
            let mut days = row.get("days_of_month").strings();
            if days.iter().any(|day| day == "lastDay1") {
                entry.warn("the last day of the month is not supported");
            }
            days.retain(|day| !day.starts_with("lastDay"));
            if days.is_empty() {
                return Err("it has no other day".into());
            }
            format!("{} * *", days.join(","))
        }
        "recurring-interval" => match (row.get("interval_day").integer(), stored.get(2)) {
            (None | Some(1), _) => "* * *".to_owned(),
            // Version 1 counts from the start of each month.
            (_, Some(step)) if step.starts_with("*/") => format!("{step} * *"),
            (Some(days), _) => {
                return Err(Message::new(
                    "cron cannot express every {} days",
                    [Message::value(days)],
                ));
            }
        },
        _ => {
            return Err(Message::new(
                "its strategy {} is not supported",
                [Message::parenthesized(strategy)],
            ));
        }
    };

    let time = |column: &str| {
        let time = row.get(column).parse(|text| text.parse::<Time>().ok());
        time.ok_or_else(|| Message::new("its {} is invalid", [Message::words(column)]))
    };
    let start = time("start_time")?;
    let end = time("end_time")?;

    let duration = end.duration_since(start).as_secs().rem_euclid(24 * 3600);
    let cron = format!("{} {} {days}", start.minute(), start.hour());
    Ok((cron, duration.unsigned_abs()))
}
