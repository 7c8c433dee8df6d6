//! The fields for the start and the end of an incident. The script converts them to the browser's time zone.

use base::Wall;
use jiff::civil::DateTime;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use maud::{Html, html};
use net::text::rfc3339;

use crate::ui::Form;
use crate::ui::common::form::Field;

pub(super) const STARTED: Field = Field::new("started_at", "Started", "", "");
pub(super) const ENDED: Field = Field::new("ended_at", "Ended", "", "");
/// A hidden field. Without it, the times are in UTC.
const ZONE: &str = "times_zone";

/// Sets a field, in UTC and to the second.
pub(super) fn fill(form: &mut Form, field: Field, at: Option<Wall>) {
    if let Some(at) = at {
        form.set(field.name, &rfc3339(at)[..19]);
    }
}

/// `hint` says what an empty field means.
pub(super) fn show(form: &Form, fields: &[Field], hint: &str) -> Html {
    let zone = Some(form.get(ZONE)).filter(|it| !it.is_empty());
    html! {
        @if !fields.is_empty() {
            div data-local-times {
                input type="hidden" name=(ZONE) value=(form.get(ZONE));
                div.fields.moments { @for field in fields { (form.typed(*field, "datetime-local", None)) } }
                p.hint { (hint) " Times are in " span.zone { (zone.unwrap_or("UTC")) } "." }
            }
        }
    }
}

/// The end alone, for a page that may have several such fields. Updates of the page keep what the script and the
/// user have entered, as long as `id` stays the same.
pub(super) fn end(id: &str, at: Wall) -> Html {
    html! {
        div.field id={ (id) "-field" } data-local-times data-keep {
            input type="hidden" name=(ZONE) value="";
            label for=(id) { (ENDED.label) " (" span.zone { "UTC" } ")" }
            input id=(id) name=(ENDED.name) type="datetime-local" step="any" value=(&rfc3339(at)[..19]);
        }
    }
}

/// Copies the end and its time zone to another form.
pub(super) fn copy_end(from: &Form, to: &mut Form) {
    for name in [ENDED.name, ZONE] {
        to.set(name, from.get(name));
    }
}

/// The time in a field, unless that is empty or has the `saved` time. Invalid text is returned as it is, so that
/// the rules of notices report it.
pub(super) fn read(form: &Form, field: Field, saved: Option<Wall>) -> Option<api::Time> {
    let text = Some(form.get(field.name)).filter(|it| !it.is_empty())?;
    let zone = match form.get(ZONE) {
        "" => Some(TimeZone::UTC),
        // Browsers report some zones under a former name, which the system's database may lack.
        name => TimeZone::get(name)
            .or_else(|_| TimeZoneDatabase::bundled().get(name))
            .ok(),
    };
    let local = text.parse::<DateTime>().ok();
    let Some(at) = local
        .zip(zone)
        .and_then(|(local, zone)| local.to_zoned_datetime(zone).ok())
    else {
        return Some(text.into());
    };
    // In the hour that a change of the clocks repeats, the field cannot say which of two times it has.
    let shown = saved.and_then(|it| jiff::Timestamp::from_second(it.0 / 1_000).ok());
    let is_saved = shown.is_some_and(|it| at.time_zone().to_datetime(it) == at.datetime());
    (!is_saved).then(|| at.timestamp().to_string().into())
}
