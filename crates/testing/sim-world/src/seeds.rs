//! Chooses the seeds of a randomized test.
//!
//! | Variable | Meaning |
//! |---|---|
//! | `ROUNDSMAN_FIRST_SEED` | The first seed. The default is 0. |
//! | `ROUNDSMAN_SEED_SCALE` | A factor on each test's default number of seeds |
//! | `ROUNDSMAN_SEEDS` | The number of seeds. It overrides the default and the factor. |
//! | `ROUNDSMAN_SEED_LOG` | A file to which tests append their end seed, for `cargo xtask campaign` |

use std::fs::OpenOptions;
use std::io::Write;
use std::ops::Range;

/// Returns the range of seeds for a test. It has `default` seeds, unless environment variables override that.
///
/// # Panics
///
/// If one of the variables is not a number, or the log is not writable.
#[must_use]
pub fn seeds(default: u64) -> Range<u64> {
    let seeds = choose(default, variable);
    if let Some(path) = variable("ROUNDSMAN_SEED_LOG") {
        // Append the line with a single write, because other tests append to the file concurrently.
        let line = format!("{}\n", seeds.end);
        let log = OpenOptions::new().append(true).create(true).open(path);
        log.and_then(|mut log| log.write_all(line.as_bytes()))
            .expect("the seed log is writable");
    }
    seeds
}

/// The first `1/divisor` of the range that [`seeds`] returns, for a slow test.
#[must_use]
pub fn fewer_seeds(default: u64, divisor: u64) -> Range<u64> {
    let Range { start, end } = seeds(default);
    start..start + (end - start).div_ceil(divisor)
}

fn choose(default: u64, variable: impl Fn(&str) -> Option<String>) -> Range<u64> {
    let number = |name: &str| {
        let text = variable(name)?;
        match text.parse::<u64>() {
            Ok(number) => Some(number),
            Err(_) => panic!("{name} is {text:?}; expected a whole number"),
        }
    };
    let first = number("ROUNDSMAN_FIRST_SEED").unwrap_or(0);
    let scaled = default * number("ROUNDSMAN_SEED_SCALE").unwrap_or(1);
    first..first + number("ROUNDSMAN_SEEDS").unwrap_or(scaled)
}

#[expect(
    clippy::disallowed_methods,
    reason = "it selects the runs and does not affect any of them"
)]
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(set: &[(&str, u64)]) -> Range<u64> {
        choose(4, |name| {
            let (_, value) = set.iter().find(|(suffix, _)| name.ends_with(suffix))?;
            Some(value.to_string())
        })
    }

    #[test]
    fn the_scale_multiplies_the_default_but_not_an_explicit_count() {
        assert_eq!(chosen(&[]), 0..4);
        assert_eq!(chosen(&[("SCALE", 10), ("FIRST_SEED", 7)]), 7..47);
        assert_eq!(chosen(&[("SCALE", 10), ("SEEDS", 3)]), 0..3);
    }
}
