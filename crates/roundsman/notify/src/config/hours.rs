//! The key `hours` of a sink: weekly ranges such as `mon-fri 09:00-17:00`.
//!
//! A range is compared with the local clock, so a clock change needs no rule of its own.

use config_reader::decode::Decoder;
use config_reader::yaml::Node;
use config_reader::{message, quote, term};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use model::alerting::Hours;

use crate::config::maintenance::zone_name;

const DAYS: [&str; 7] = [
    "monday",
    "tuesday",
    "wednesday",
    "thursday",
    "friday",
    "saturday",
    "sunday",
];
const DAY_MINUTES: usize = 24 * 60;
const WEEK_MINUTES: usize = 7 * DAY_MINUTES;
const RANGES_MAX: usize = 50;

/// Errors go to `decoder`.
pub(crate) fn read(decoder: &mut Decoder<'_>, node: Node<'_>, zone: TimeZone) -> Option<Hours> {
    let at = node.at;
    let items = decoder.one_or_more("hours", node)?;
    decoder.at_most(at, "hours", items.len(), "ranges", RANGES_MAX)?;

    let mut week = vec![false; WEEK_MINUTES];
    let mut texts = Vec::new();
    for item in &items {
        texts.extend(
            decoder.parsed("hours", item, |text| match add_range(&mut week, text) {
                Ok(()) => Ok(text.trim().to_owned()),
                Err(why) => Err(message!(
                    "invalid range {} in {}: {why}",
                    quote(text),
                    term::key("hours")
                )),
            }),
        );
    }

    let text = format!("{} {}", texts.join("; "), zone_name(&zone));
    (texts.len() == items.len()).then(|| {
        Hours::new(&text, move |at| {
            let local = zone.to_datetime(Timestamp::from_millisecond(at.0).unwrap_or_default());
            let parts = [
                local.weekday().to_monday_zero_offset(),
                local.hour(),
                local.minute(),
            ];
            let [day, hour, minute] = parts.map(|it| usize::from(it.unsigned_abs()));
            week[day * DAY_MINUTES + hour * 60 + minute]
        })
    })
}

/// The times are required, because YAML reads `[sat,sun 10:00-14:00]` as two ranges.
fn add_range(week: &mut [bool], text: &str) -> Result<(), String> {
    let text = text.to_lowercase().replace('–', "-");
    let (days, times) = text.split_at(text.find(|c: char| c.is_ascii_digit()).unwrap_or(0));

    let times = times
        .split_once('-')
        .and_then(|(from, until)| minute(from).zip(minute(until)));
    let (from, until) = times.filter(|(from, _)| *from < DAY_MINUTES).ok_or(
        "use a form such as \"mon-fri 09:00-17:00\", \"sat,sun 00:00-24:00\" or \"22:00-06:00\", \
         and list each range separately",
    )?;
    if from == until {
        return Err("it ends when it starts; write a whole day as 00:00-24:00".into());
    }
    let until = until + DAY_MINUTES * usize::from(until < from);

    let days = if days.trim().is_empty() {
        "mon-sun"
    } else {
        days
    };

    for span in days.split(',') {
        let (first, last) = span.split_once('-').unwrap_or((span, span));
        let first = day(first.trim())?;
        let last = day(last.trim())?;
        for day in first..=last + 7 * usize::from(last < first) {
            (from..until).for_each(|at| week[(day * DAY_MINUTES + at) % WEEK_MINUTES] = true);
        }
    }
    Ok(())
}

fn day(name: &str) -> Result<usize, String> {
    let found = DAYS
        .iter()
        .position(|day| name.len() >= 3 && day.starts_with(name));
    found.ok_or_else(|| {
        format!(
            "{} is not a day; use mon, tue, wed, thu, fri, sat or sun",
            quote(name)
        )
    })
}

fn minute(time: &str) -> Option<usize> {
    let (hour, minute) = time.trim().split_once(':').filter(|it| it.1.len() == 2)?;
    let (hour, minute): (u8, u8) = (hour.parse().ok()?, minute.parse().ok()?);
    Some(usize::from(hour) * 60 + usize::from(minute))
        .filter(|it| minute < 60 && *it <= DAY_MINUTES)
}
