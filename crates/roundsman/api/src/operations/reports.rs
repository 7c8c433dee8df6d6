//! The operation that generates a report.

use super::{one_of, repeated};
use crate::Report;
use crate::openapi::Operation;

pub fn get_report() -> Operation {
    let summary = "Get uptime, downtime and incidents for a month or a range of dates";
    Operation::read("getReport", summary)
        .query("month", "Such as 2026-11. Default: the previous month.")
        .query("from", "The first date, instead of 'month'.")
        .query("to", "The last date, which is included. Default: today.")
        .query("time_zone", "Such as Europe/Berlin. Default: UTC.")
        .query("by", "target, group or label:NAME. Default: target.")
        .query_of("target", "Only this target. May be repeated.", repeated())
        .query("group", "Only this group.")
        .query(
            "q",
            "Only targets that have all these words in their name, title, group or labels.",
        )
        .query_of(
            "label",
            "key=value. May be repeated; all labels must match.",
            repeated(),
        )
        .query(
            "page",
            "The report of this status page, with its public names and notices, instead of a selection of targets.",
        )
        .query("objective", "The required uptime in percent, such as 99.9.")
        .query_of(
            "format",
            "csv has the rows and the total, and incidents-csv the incidents. Default: json.",
            one_of(&["json", "csv", "incidents-csv"]),
        )
        .json::<Report>(200, "The report.")
        .or_text("text/csv")
        .error(404, "A named target or the status page does not exist.")
}
