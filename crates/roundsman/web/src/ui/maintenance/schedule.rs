//! The fields that state when a window is in effect. A daily or weekly schedule is stored as `cron`.

use base::Wall;
use maud::{Html, html};
use net::text::rfc3339;
use notify::MaintenanceWindow;
use serde_json::{Map, Value};

use crate::ui::Form;
use crate::ui::common::document::{Control, Document, Setting};
use crate::ui::common::form::Field;
use crate::ui::common::format;
use crate::ui::common::parts;
use crate::ui::common::units;

const REPEAT: Field = Field::new("repeat", "When", "", "");
/// A window that occurs once, and starts when it is saved.
const NOW: &str = "now";
const REPEATS: [(&str, &str); 5] = [
    (NOW, "Now"),
    ("once", "Once"),
    ("daily", "Daily"),
    ("weekly", "Weekly"),
    ("cron", "Cron"),
];
const START: Setting = text(Field::new("start", "Start", "", ""), &["start"]);
const END: Setting = text(Field::new("end", "End", "", ""), &["end"]);
const CRON: Setting = text(
    Field::new(
        "cron",
        "Cron expression",
        "0 3 1 * *",
        "Minute, hour, day, month and weekday.",
    ),
    &["cron"],
);
const FOR: Setting = Setting {
    field: Field::new("for", "Duration", "", ""),
    keys: &["for"],
    control: Control::Units,
};
const ZONE: Setting = text(Field::new("zone", "Time zone", "UTC", ""), &["zone"]);
const TIME: Field = Field::new("time", "Start time", "", "");
const DAYS: Field = Field::new("days", "Days", "", "");
/// The prefix of each day's checkbox.
const DAY: &str = "day:";
const WEEK: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
pub(super) const FIELDS: [Field; 7] = [
    REPEAT,
    START.field,
    END.field,
    CRON.field,
    FOR.field,
    ZONE.field,
    TIME,
];
pub(super) const KEYS: [&str; 5] = ["start", "end", "cron", "for", "zone"];
const HOUR_MS: i64 = 3_600_000;

const fn text(field: Field, keys: &'static [&'static str]) -> Setting {
    Setting {
        field,
        keys,
        control: Control::Text,
    }
}

/// A cron expression that the fields for daily and weekly windows can hold.
struct Simple {
    hour: u8,
    minute: u8,
    /// Empty for every day.
    days: Vec<&'static str>,
}

impl Simple {
    fn parse(cron: &str) -> Option<Self> {
        let [minute, hour, "*", "*", days] = Vec::from_iter(cron.split(' '))[..] else {
            return None;
        };
        let day = |text: &str| match text.parse::<usize>() {
            Ok(number @ ..=7) => Some(WEEK[(number + 6) % 7]),
            _ => WEEK.into_iter().find(|day| day.eq_ignore_ascii_case(text)),
        };
        let days = match days {
            "*" => Vec::new(),
            days => days.split(',').map(day).collect::<Option<_>>()?,
        };
        Some(Self {
            hour: hour.parse().ok()?,
            minute: minute.parse().ok()?,
            days,
        })
    }

    fn of(settings: &Map<String, Value>) -> Option<Self> {
        Self::parse(settings.get("cron")?.as_str()?)
    }

    fn time(&self) -> String {
        format!("{:02}:{:02}", self.hour, self.minute)
    }
}

/// "Daily at 03:00 Europe/Berlin for 1h".
pub(super) fn describe(settings: &Map<String, Value>, window: &MaintenanceWindow) -> String {
    let zone = window.zone();
    let duration = format::exact(window.duration);
    match (
        Simple::of(settings),
        settings.get("cron").and_then(Value::as_str),
    ) {
        (Some(it), _) if it.days.is_empty() => {
            format!("Daily at {} {zone} for {duration}", it.time())
        }
        (Some(it), _) => format!(
            "Every {} at {} {zone} for {duration}",
            it.days.join(", "),
            it.time()
        ),
        (None, Some(cron)) => format!("On the schedule {cron} in {zone} for {duration}"),
        (None, None) => "Once".to_owned(),
    }
}

/// Proposes the next full hour in UTC. The script converts that to the browser's zone.
pub(super) fn prefill(form: &mut Form, now: Wall) {
    propose(form, now, |at| format::moment(at)[..16].replace(' ', "T"));
    form.set(REPEAT.name, "once");
    form.set(TIME.name, "03:00");
    form.set(FOR.field.name, "1h");
    form.set(ZONE.field.name, "UTC");
}

/// Chooses a window that starts when it is saved.
pub(super) fn start_now(form: &mut Form) {
    form.set(REPEAT.name, NOW);
}

/// Appends the chosen unit to the duration of a submitted form.
pub(super) fn join_units(form: &mut Form) {
    units::join(form, FOR.field);
}

fn propose(form: &mut Form, now: Wall, local: impl Fn(Wall) -> String) {
    for (setting, ahead) in [(START, 1), (END, 2)] {
        let at = Wall((now.0 / HOUR_MS + ahead) * HOUR_MS);
        form.set(setting.field.name, local(at));
    }
}

/// Gives the form of a recurring window the times of `opened`. They are only a proposal, which moves every hour.
pub(super) fn keep_proposal(saved: &mut Form, opened: &Form) {
    if saved.get(REPEAT.name) != "once" {
        for name in [START.field.name, END.field.name] {
            saved.set(name, opened.raw(name));
        }
    }
}

/// Moves the schedule from `rest` to a prefilled form, as far as the fields can hold it.
pub(super) fn fill(form: &mut Form, rest: &mut Value, window: &MaintenanceWindow, now: Wall) {
    let Some(keys) = rest.as_object_mut() else {
        return;
    };
    keys.remove("zone");
    form.set(ZONE.field.name, window.zone());

    if let Some((from, until)) = window.once() {
        for (setting, at, own) in [(START, from, &["start"][..]), (END, until, &["end", "for"])] {
            let local = window.local_time(at);
            keys.retain(|key, _| local.is_none() || !own.contains(&key.as_str()));
            form.set(setting.field.name, local.unwrap_or_default());
        }
        return;
    }

    // The user may switch to Once, whose times are in the window's zone.
    propose(form, now, |at| window.local_time(at).unwrap_or_default());
    form.set(REPEAT.name, "cron");
    if let Some(simple) = Simple::of(keys) {
        form.set(
            REPEAT.name,
            if simple.days.is_empty() {
                "daily"
            } else {
                "weekly"
            },
        );
        form.set(TIME.name, simple.time());
        for day in simple.days {
            form.set(&format!("{DAY}{day}"), "on");
        }
        keys.remove("cron");
    }

    form.set(FOR.field.name, "");
    CRON.fill(form, rest);
    FOR.fill(form, rest);
}

/// The style sheet shows only the fields of the chosen kind of schedule.
pub(super) fn show(form: &Form) -> Html {
    let is_zone_valid = form.invalid(ZONE.field.name).is_none();
    let zoned = is_zone_valid.then_some("once daily weekly cron");
    html! {
        (form.segments(REPEAT, &REPEATS))
        div data-repeat="weekly" { (form.checkboxes(DAYS, DAY, &WEEK)) }
        div.fields.wide {
            div data-repeat="once" { (form.typed(START.field, "datetime-local", None)) }
            div data-repeat="once" { (form.typed(END.field, "datetime-local", None)) }
            div data-repeat="daily weekly" { (form.typed(TIME, "time", None)) }
            div data-repeat="cron" { (CRON.show(form)) }
            div data-repeat="now daily weekly cron" { (FOR.show(form)) }
            div data-repeat=[zoned] { (form.typed(ZONE.field, "text", Some("zones"))) }
        }
        (parts::time_zones(None))
    }
}

/// Adds the keys of the chosen kind of schedule.
pub(super) fn read(form: &mut Form, document: &mut Document, now: Wall) {
    document.add(form, &ZONE);
    let required = match form.get(REPEAT.name) {
        "once" => &[START, END][..],
        NOW => {
            // Rounded down, because the form for a later edit shows only whole seconds.
            let start = Wall(now.0 - now.0 % 1_000);
            document.set(form, REPEAT, START.keys, &rfc3339(start).into());
            &[FOR]
        }
        "cron" => &[CRON, FOR],
        "daily" | "weekly" => {
            if let Some(cron) = simple_cron(form) {
                document.set(form, TIME, CRON.keys, &cron.into());
            }
            &[FOR]
        }
        _ => return form.fail(REPEAT.name, "choose how often the window repeats"),
    };
    for setting in required {
        document.add(form, setting);
        let key = setting.keys[0];
        if !(document.has(key) || key == "end" && document.has("for")) {
            form.fail(setting.field.name, "this field is required");
        }
    }
}

fn simple_cron(form: &mut Form) -> Option<String> {
    let Ok(time) = form.get(TIME.name).parse::<jiff::civil::Time>() else {
        form.fail(TIME.name, "enter a time such as 03:00");
        return None;
    };
    let is_ticked = |day: &&str| form.checked(DAY).any(|it| it == *day);
    let days = match form.get(REPEAT.name) {
        "daily" => "*".to_owned(),
        _ => Vec::from_iter(WEEK.into_iter().filter(is_ticked))
            .join(",")
            .to_lowercase(),
    };
    if days.is_empty() {
        form.fail(DAYS.name, "choose at least one day");
        return None;
    }
    Some(format!("{} {} * * {days}", time.minute(), time.hour()))
}

/// The field at which to report that a window is over.
pub(super) fn last_field(form: &Form, window: &MaintenanceWindow) -> &'static str {
    if form.get(REPEAT.name) == NOW {
        return FOR.field.name;
    }
    window.once().map_or(CRON.field.name, |_| END.field.name)
}
