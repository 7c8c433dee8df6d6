//! Converts the values of a node to the types of the API.

use std::sync::Arc;

use base::Wall;
use net::text::rfc3339;

pub fn time(at: Wall) -> api::Time {
    rfc3339(at).into()
}

/// Owned copies of shared names.
pub fn strings<'a>(names: impl IntoIterator<Item = &'a Arc<str>>) -> Vec<String> {
    names.into_iter().map(ToString::to_string).collect()
}

/// The first names of a list in quotes, as in "'a', 'b' and 3 more".
pub(crate) fn some_names(names: &[String]) -> String {
    const SHOWN: usize = 20;

    let quoted = Vec::from_iter(names.iter().take(SHOWN).map(|name| format!("'{name}'")));
    match names.len() - quoted.len() {
        0 => quoted.join(", "),
        more => format!("{} and {more} more", quoted.join(", ")),
    }
}

pub fn labels(pairs: &[(Arc<str>, Arc<str>)]) -> api::Labels {
    let pairs = pairs.iter();
    pairs
        .map(|(key, value)| (key.to_string(), value.to_string()))
        .collect()
}

/// Formats a percentage with enough digits to distinguish it from 100: "99.998 %", "97.2 %".
#[must_use]
pub fn format_percent(percent: f64) -> String {
    let missing = 100.0 - percent;
    let digits = match missing {
        m if m < 0.000_05 => return "100 %".to_owned(),
        m if m < 0.01 => 4,
        m if m < 0.1 => 3,
        m if m < 10.0 => 2,
        _ => 1,
    };
    let scale = 10_f64.powi(digits);
    // The epsilon keeps floating-point error from lowering the last digit.
    let cut = (percent * scale + 1e-6).floor() / scale;
    format!("{cut:.*} %", digits as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// cdnjs #381, uptime-kuma #1705: "100 %" though there was an outage.
    #[test]
    fn a_percentage_has_enough_digits_to_differ_from_100() {
        for (percent, words) in [
            (100.0, "100 %"),
            (99.999_8, "99.9998 %"),
            (99.999, "99.9990 %"),
            (99.95, "99.950 %"),
            (98.765_4, "98.76 %"),
            (0.0, "0.0 %"),
        ] {
            assert_eq!(format_percent(percent), words);
        }
    }
}
