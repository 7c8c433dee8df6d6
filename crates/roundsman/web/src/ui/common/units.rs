//! A field for a duration, which consists of a number and a choice of units.
//!
//! A [`Form`] holds the duration as one text, such as `5m`, so that a concurrent edit cannot combine one user's
//! number with another's unit. [`show`] splits that text, and [`join`] puts a submitted one together again.

use maud::{Html, html};

use super::document::is_number;
use super::form::{Field, Form};

struct Unit {
    symbol: &'static str,
    label: &'static str,
    seconds: u64,
}

#[rustfmt::skip]
const UNITS: [Unit; 4] = [
    Unit { symbol: "s", label: "seconds", seconds: 1 },
    Unit { symbol: "m", label: "minutes", seconds: 60 },
    Unit { symbol: "h", label: "hours", seconds: 3_600 },
    Unit { symbol: "d", label: "days", seconds: 86_400 },
];
const DEFAULT_UNIT: &str = "m";

fn unit_name(field: Field) -> String {
    format!("{}_unit", field.name)
}

/// Rewrites a stored duration with one unit, so that [`show`] can split it: `1h 30m` becomes `90m`.
pub(crate) fn simplify(form: &mut Form, field: Field) {
    let Ok(duration) = config_reader::parse_duration(form.get(field.name)) else {
        return;
    };
    if duration.is_zero() || duration.subsec_nanos() > 0 {
        return;
    }

    let seconds = duration.as_secs();
    let mut units = UNITS.iter().rev();
    if let Some(unit) = units.find(|unit| seconds.is_multiple_of(unit.seconds)) {
        let count = seconds / unit.seconds;
        form.set(field.name, format!("{count}{}", unit.symbol));
    }
}

/// Appends the chosen unit to a submitted number. A typed unit, as in `90s`, overrides the choice.
///
/// Without a choice, a number stays as it is, and means seconds.
pub(crate) fn join(form: &mut Form, field: Field) {
    let unit_name = unit_name(field);
    let typed = form.get(field.name);
    if is_number(typed) {
        let duration = format!("{typed}{}", form.get(&unit_name));
        form.set(field.name, duration);
    }
    form.set(&unit_name, "");
}

/// The number and the unit of `duration`. Any other text takes the place of the number.
fn split(duration: &str) -> (&str, &str) {
    if is_number(duration) {
        return (duration, "s");
    }

    for unit in &UNITS {
        if let Some(number) = duration.strip_suffix(unit.symbol)
            && is_number(number)
        {
            return (number, unit.symbol);
        }
    }
    (duration, DEFAULT_UNIT)
}

pub(crate) fn show(form: &Form, field: Field) -> Html {
    let name = field.name;
    let (number, chosen) = split(form.get(name));
    let controls = html! {
        div.units {
            (form.control(field, "text", number))
            select id=(unit_name(field)) name=(unit_name(field)) aria-label={ "Unit of " (field.label) } {
                @for unit in &UNITS {
                    option value=(unit.symbol) selected[unit.symbol == chosen] { (unit.label) }
                }
            }
        }
    };
    form.labelled(field, &controls)
}
