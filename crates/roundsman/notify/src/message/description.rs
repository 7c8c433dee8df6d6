//! The title and the text of a whole message: its change, and the state of the incident after it.
//!
//! A chat keeps the earlier messages, so a later one only adds a summary. PagerDuty replaces what it shows
//! at each event, so there every event repeats the cause.

use base::Wall;
use jiff::tz::TimeZone;
use model::State;
use model::alerting::{Act, Item, Kind, Message};

use crate::message::layout::{TEXT_MAX, by_reason, fitted};
use crate::message::text::one_line;
use crate::message::wording::{distinct, names, title};

/// The bytes that a title or a note spends on the names of further targets.
const NAMES: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The alerts that have changed, with a summary of the others.
    Change,
    /// All open alerts of one group; see [`whole_incident`].
    Incident,
}

/// A message about all open alerts of the group, if `message` has only some of them.
pub(crate) fn whole_incident(message: &Message) -> Option<Message> {
    if message.act != Act::Begins || message.others.is_empty() {
        return None;
    }

    let mut whole = message.clone();
    whole.other_count -= whole.others.len();
    // A sink that has already received an alert would otherwise read it as a reminder.
    whole.others.iter_mut().for_each(|item| item.times = 0);
    whole.items.append(&mut whole.others);
    whole
        .items
        .sort_by_key(|item| (item.shares_ring, item.began));
    Some(whole)
}

/// A message, as one kind of sink presents it.
#[derive(Clone, Copy)]
pub(crate) struct Description<'m> {
    message: &'m Message,
    /// The alerts that the title and the text begin with.
    leading: &'m [Item],
    /// The alerts that have joined those, if the whole incident is described.
    joined: &'m [Item],
    now: Wall,
}

impl<'m> Description<'m> {
    pub(crate) fn new(message: &'m Message, scope: Scope, now: Wall) -> Self {
        let items = &message.items[..];
        let first_joined = items.iter().position(|item| item.shares_ring);
        let split = first_joined.filter(|at| scope == Scope::Incident && *at > 0);
        let (leading, joined) = items.split_at(split.unwrap_or(items.len()));
        Self {
            message,
            leading,
            joined,
            now,
        }
    }

    /// The part of the title that the text about a single alert repeats.
    pub(crate) fn headline(&self) -> String {
        title(self.leading, self.now)
    }

    pub(crate) fn title(&self) -> String {
        let headline = self.headline();
        let message = self.message;
        if message.act == Act::Ends {
            return match message.other_count {
                0 => headline,
                count if message.others.iter().all(is_down) => {
                    format!("{headline}; {count} still down")
                }
                count => format!("{headline}; {count} still open"),
            };
        }
        if self.joined.is_empty() && message.other_count == 0 {
            return headline;
        }

        let total = distinct(&message.items).len() + message.other_count;
        let joined = by_reason(&distinct(self.joined)).concat();
        if joined.is_empty() {
            format!("{headline}; {total} in all")
        } else {
            let names = one_line(&names(&joined, NAMES));
            format!("{headline}; {total} in all, also {names}")
        }
    }

    /// The text for a receiver without a limit of its own.
    pub(crate) fn text(&self, zone: &TimeZone) -> String {
        self.fitted(zone, |text| text.len() <= TEXT_MAX)
    }

    /// The most detailed text that `fits` accepts.
    pub(crate) fn fitted(&self, zone: &TimeZone, fits: impl Fn(&str) -> bool) -> String {
        let notes = self.notes();
        if self.joined.is_empty() {
            return fitted(self.leading, &notes, self.now, zone, fits);
        }

        let leading = fitted(self.leading, &notes, self.now, zone, &fits);
        let with_leading = |joined: &str| format!("{leading}\n\n{joined}");
        let joined = fitted(self.joined, &[], self.now, zone, |text| {
            fits(&with_leading(text))
        });
        if joined.is_empty() {
            leading
        } else {
            with_leading(&joined)
        }
    }

    /// The closing lines about the targets that the message does not list.
    fn notes(&self) -> Vec<String> {
        let message = self.message;
        let mut notes = Vec::new();
        for condition in Condition::ALL {
            let others = message.others.iter();
            let others = Vec::from_iter(others.filter(|item| Condition::of(item) == condition));
            if !others.is_empty() {
                notes.push(format!("{}: {}", condition.label(), names(&others, NAMES)));
            }
        }

        let is_single = message.items.len() + message.other_count == 1;
        let object = if is_single { "it" } else { "them" };
        match message.dependents {
            0 => {}
            1 => notes.push(format!("1 other target depends on {object}.")),
            count => notes.push(format!("{count} other targets depend on {object}.")),
        }
        notes
    }
}

/// Why another alert of the incident is still open.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    Down,
    Unchecked,
    /// The target is up, but is not stable yet.
    Flapping,
    Warning,
}

impl Condition {
    const ALL: [Self; 4] = [Self::Down, Self::Unchecked, Self::Flapping, Self::Warning];

    fn of(item: &Item) -> Self {
        let subject = &item.subject;
        if item.kind != Kind::Outage {
            Self::Warning
        } else if subject.is_unchecked {
            Self::Unchecked
        } else if subject.state == State::Up {
            Self::Flapping
        } else {
            Self::Down
        }
    }

    const fn label(self) -> &'static str {
        match self {
            Self::Down => "Still down",
            Self::Unchecked => "Still without a result",
            Self::Flapping => "Up, but not stable yet",
            Self::Warning => "Still affected",
        }
    }
}

fn is_down(item: &Item) -> bool {
    Condition::of(item) == Condition::Down
}
