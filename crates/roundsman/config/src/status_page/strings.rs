//! The fixed strings of a status page, its feed and its messages, and a page's replacements for them.
//!
//! No string depends on a count grammatically, so a translation needs no plural rules.

use std::collections::BTreeMap;
use std::sync::Arc;

use config_reader::quote;

/// The longest replacement, in characters.
const LENGTH_MAX: usize = 200;

macro_rules! texts {
    ($($variant:ident $key:literal $default:literal,)*) => {
        /// A fixed string. A replacement may use the placeholders of the English default.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Text {
            $(#[doc = concat!("`", $default, "`")] $variant,)*
        }

        impl Text {
            /// All strings, in the order of the manual.
            pub const ALL: [Self; [$($key),*].len()] = [$(Self::$variant),*];

            /// The key below `strings`.
            #[must_use]
            pub const fn key(self) -> &'static str {
                match self {
                    $(Self::$variant => $key,)*
                }
            }

            /// The English text.
            #[must_use]
            pub const fn default_text(self) -> &'static str {
                match self {
                    $(Self::$variant => $default,)*
                }
            }
        }
    };
}

texts! {
    HeadlineOperational "headline_operational" "All systems operational",
    HeadlineDegraded "headline_degraded" "Degraded performance",
    HeadlinePartialOutage "headline_partial_outage" "Partial outage",
    HeadlineOutage "headline_outage" "Major outage",
    HeadlineIncident "headline_incident" "We are working on an incident",
    HeadlineMaintenance "headline_maintenance" "Maintenance in progress",
    HeadlineUnknown "headline_unknown" "The status of some systems is unknown",
    HeadlinePaused "headline_paused" "Monitoring is paused",
    HeadlineEmpty "headline_empty" "No services are listed on this page",
    HeadlineOffline "headline_offline" "This page cannot be updated. The current status is unknown.",
    Operational "operational" "Operational",
    Degraded "degraded" "Degraded",
    PartialOutage "partial_outage" "Partial outage",
    Outage "outage" "Outage",
    Maintenance "maintenance" "Maintenance",
    Incident "incident" "Incident",
    NotMonitored "not_monitored" "Not monitored",
    NoData "no_data" "No data",
    Lasting "lasting" "for {duration}",
    Services "services" "Services",
    OtherServices "other_services" "Other services",
    DaysAgo "days_ago" "{count} days ago",
    Today "today" "Today",
    Uptime "uptime" "{percent} uptime",
    Incomplete "incomplete" "{uptime} (incomplete data)",
    Downtime "downtime" "Downtime: {duration}",
    NoDowntime "no_downtime" "No downtime",
    RelatedIncidents "related_incidents" "Related incidents: {count}",
    OpenIncidents "open_incidents" "Open incidents",
    PastIncidents "past_incidents" "Past incidents",
    NoIncidents "no_incidents" "No incidents reported.",
    History "history" "Incident history",
    Newer "newer" "Newer",
    Older "older" "Older",
    CurrentStatus "current_status" "Current status",
    NotFound "not_found" "This entry does not exist, or is no longer available.",
    Investigating "investigating" "Investigating",
    Identified "identified" "Identified",
    Monitoring "monitoring" "Monitoring",
    Resolved "resolved" "Resolved",
    Impact "impact" "Impact",
    Started "started" "Started",
    Ended "ended" "Ended",
    Duration "duration" "Duration",
    Edited "edited" "Edited {time}",
    EarlierUpdates "earlier_updates" "Earlier updates ({count})",
    Affects "affects" "Affects {services}",
    AllServices "all_services" "all services",
    AndMore "and_more" "{names} and {count} more",
    NotShown "not_shown" "{count} more not shown",
    InProgress "in_progress" "In progress",
    Scheduled "scheduled" "Scheduled",
    Period "period" "{start} to {end}",
    MaintenanceScheduled "maintenance_scheduled" "Scheduled maintenance",
    MaintenanceChanged "maintenance_changed" "Maintenance rescheduled",
    MaintenanceCancelled "maintenance_cancelled" "Maintenance cancelled",
    MaintenanceEnded "maintenance_ended" "Maintenance ended early",
    Support "support" "Contact support",
    GetUpdates "get_updates" "Get updates",
    Subscribe "subscribe" "Subscribe by email",
    Feed "feed" "Atom feed",
    FeedHint "feed_hint" "Add this address to your feed reader or chat app.",
    Copy "copy" "Copy",
    Copied "copied" "Copied",
    Updated "updated" "Updated {time}",
    DaysZone "days_zone" "Days are in {zone}",
    Password "password" "Password",
    ShowStatus "show_status" "Show status",
    WrongPassword "wrong_password" "The password is wrong.",
    TooManyAttempts "too_many_attempts" "Too many wrong passwords were entered. Try again in a few seconds.",
    Date "date" "{year}-{month}-{day}",
    DateTime "date_time" "{date} {hour}:{minute} {zone}",
    Days "days" "{count} d",
    Hours "hours" "{count} h",
    Minutes "minutes" "{count} min",
    Seconds "seconds" "{count} s",
    Percent "percent" "{number} %",
    DecimalSeparator "decimal_separator" ".",
    ListSeparator "list_separator" ", ",
}

/// The strings that a page replaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Strings(BTreeMap<Text, Arc<str>>);

impl Strings {
    /// The page's text, with its placeholders.
    #[must_use]
    pub fn get(&self, text: Text) -> &str {
        self.0.get(&text).map_or(text.default_text(), |it| &**it)
    }

    /// The label of the link to the subscriptions. A stored translation may have only the feed's.
    #[must_use]
    pub fn get_updates(&self) -> &str {
        let own = self.0.get(&Text::GetUpdates).or(self.0.get(&Text::Feed));
        own.map_or(Text::GetUpdates.default_text(), |it| &**it)
    }

    /// The page's text with these values, whose names have no braces.
    #[must_use]
    pub fn fill(&self, text: Text, values: &[(&str, &str)]) -> String {
        substitute(self.get(text), values)
    }

    /// An error leaves the strings unchanged.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let Some(text) = Text::ALL.into_iter().find(|it| it.key() == key) else {
            return Err(format!(
                "unknown string {}; the manual's reference for the status page lists the keys",
                quote(key)
            ));
        };

        let length = value.chars().count();
        if !(1..=LENGTH_MAX).contains(&length) || value.contains(char::is_control) {
            return Err(format!(
                "the string '{key}' must be one line of 1 to {LENGTH_MAX} characters"
            ));
        }

        let default = text.default_text();
        let is_known = |name: &str| placeholders(default).any(|it| it == name);
        if let Some(name) = placeholders(value).find(|name| !is_known(name)) {
            return Err(format!(
                "the string '{key}' has no placeholder {}; its default is '{default}'",
                quote(&format!("{{{name}}}"))
            ));
        }

        // Equal pages must compare equal after an export, which omits defaults.
        if value == default {
            self.0.remove(&text);
        } else {
            self.0.insert(text, value.into());
        }
        Ok(())
    }
}

fn placeholders(template: &str) -> impl Iterator<Item = &str> {
    let rests = template.split('{').skip(1);
    rests.filter_map(|rest| Some(rest.split_once('}')?.0))
}

/// Replaces each `{name}` in one pass, so that braces in a value stay text.
#[must_use]
pub fn substitute(template: &str, values: &[(&str, &str)]) -> String {
    let mut pieces = template.split('{');
    let mut filled = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let known = piece.split_once('}').and_then(|(name, rest)| {
            let (_, value) = values.iter().find(|it| it.0 == name)?;
            Some([*value, rest])
        });
        filled.extend(known.unwrap_or(["{", piece]));
    }
    filled
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_may_use_only_the_placeholders_of_its_default() {
        let mut strings = Strings::default();
        for (key, value) in [("perod", "a"), ("period", "{from}"), ("today", "")] {
            assert!(strings.set(key, value).is_err(), "{key}: {value}");
        }
        strings.set("period", "bis {end}, ab {start}").unwrap();
        let filled = strings.fill(Text::Period, &[("start", "{end}"), ("end", "{start}")]);
        assert_eq!(filled, "bis {start}, ab {end}");
    }

    #[test]
    fn the_manual_lists_every_string() {
        let manual = include_str!("../../../../../docs/reference/status-page.md");
        for text in Text::ALL {
            let row = format!("| `{}` | `{}` |", text.key(), text.default_text());
            assert!(manual.contains(&row), "{row}");
        }
    }
}
