//! Says in one sentence what the timing fields of the target form mean.

use base::Duration;
use config_reader::Kind;
use health::Definition;
use probes::target::parse_target_node;

use super::fields::{self, ADDRESS, SETTINGS};
use crate::ui::common::document::Document;
use crate::ui::common::form::Form;

/// The keys that decide when a target goes down. Their fields have the same names.
const KEYS: [&str; 3] = ["interval", "retry_interval", "fall"];

/// "Alerts after about 40 s; ignores failures shorter than 10 s." Empty while a value is invalid.
pub(super) fn summary(form: &Form) -> String {
    let Some(target) = sample(form) else {
        return String::new();
    };

    // On average, a failure begins halfway between two checks.
    let tolerated = target.tolerated_failure();
    let delay = in_words(target.interval / 2 + tolerated);
    if tolerated.is_zero() {
        return format!("Alerts after about {delay}, at the first failed check.");
    }

    let tolerated = in_words(tolerated);
    let counts_separate_failures = target.rule.of > target.rule.fall;
    let ignored = if counts_separate_failures {
        "a single failure"
    } else {
        "failures"
    };
    format!("Alerts after about {delay}; ignores {ignored} shorter than {tolerated}.")
}

/// A target with only the timing of `form`, so that the other fields may still be incomplete.
fn sample(form: &Form) -> Option<Definition> {
    // The errors go to a copy, because they are reported only when the form is saved.
    let mut copy = Form::default();
    for name in KEYS.into_iter().chain([SETTINGS.name]) {
        copy.set(name, form.raw(name));
    }

    let mut document = Document::of(&mut copy, SETTINGS)?;
    if let Kind::Map(pairs) = &mut document.root.kind {
        pairs.retain(|(key, _)| KEYS.contains(&&*key.text));
    }

    document.set(&mut copy, ADDRESS, &["tcp"], &"example.org:1".into());
    for input in fields::all().filter(|input| KEYS.contains(&input.field.name)) {
        input.add(input.keys("tcp")?, &mut copy, &mut document);
    }

    let target = parse_target_node("sample", document.root.clone(), &|_| None).ok()?;
    copy.is_valid().then_some(target)
}

/// "500 ms", "150 s" or "12.5 min". It rounds down, so that "shorter than" stays true.
fn in_words(span: Duration) -> String {
    let (unit_ms, unit) = match span.as_secs() {
        0 => (1, "ms"),
        1..180 => (1_000, "s"),
        180..10_800 => (60_000, "min"),
        _ => (3_600_000, "h"),
    };

    let tenths = span.as_millis() * 10 / unit_ms;
    let whole = tenths / 10;
    match tenths % 10 {
        0 => format!("{whole} {unit}"),
        fraction => format!("{whole}.{fraction} {unit}"),
    }
}
