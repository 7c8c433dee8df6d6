//! The length of an outage, and any sum of downtime, as messages, pages, reports and commands show it.

use base::Duration;

/// Rounds to the nearest second, but shows no outage as none.
///
/// Outages last close to a multiple of the interval. Rounding up or down would turn the milliseconds by which the
/// ledger differs from an incident into a whole second.
#[must_use]
pub const fn rounded(millis: u64) -> Duration {
    Duration::from_secs(match millis {
        1..500 => 1,
        _ => millis.saturating_add(500) / 1_000,
    })
}

/// The [`rounded`] length with all its units, such as `1d 2h 30s`.
#[must_use]
pub fn text(millis: u64) -> String {
    let seconds = rounded(millis).as_secs();
    let units = [
        (seconds / 86_400, "d"),
        (seconds / 3_600 % 24, "h"),
        (seconds / 60 % 60, "m"),
        (seconds % 60, "s"),
    ];
    let shown = units.into_iter().filter(|(count, _)| *count > 0);
    let words = Vec::from_iter(shown.map(|(count, unit)| format!("{count}{unit}")));

    if words.is_empty() {
        "0s".to_owned()
    } else {
        words.join(" ")
    }
}

/// The downtime that an objective allows. It is rounded down, so that it promises no more than the objective.
#[must_use]
pub fn allowance(millis: u64) -> String {
    text(millis - millis % 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_length_is_the_nearest_second_and_never_none() {
        for (millis, expected) in [
            (0, "0s"),
            (1, "1s"),
            (39_999, "40s"),
            (40_001, "40s"),
            (59_500, "1m"),
            (3_723_000, "1h 2m 3s"),
            (86_430_000, "1d 30s"),
        ] {
            assert_eq!(text(millis), expected);
        }
    }
}
