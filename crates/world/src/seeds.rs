//! Which seeds a test runs: a few for a landing, as many as a campaign asks for.

use std::ops::Range;

/// `ROUNDSMAN_SEEDS` seeds, or `landing` if that is not set. They begin at `ROUNDSMAN_FIRST_SEED`,
/// so that a run of hours can be made in parts.
///
/// # Panics
/// When one of the variables is not a number.
#[must_use]
pub fn seeds(landing: u64) -> Range<u64> {
    let first = number("ROUNDSMAN_FIRST_SEED").unwrap_or(0);
    first..first + number("ROUNDSMAN_SEEDS").unwrap_or(landing)
}

/// The first `1/divisor` of [`seeds`], for a promise whose runs cost more.
#[must_use]
pub fn fewer_seeds(landing: u64, divisor: u64) -> Range<u64> {
    let Range { start, end } = seeds(landing);
    start..start + (end - start).div_ceil(divisor)
}

#[expect(
    clippy::disallowed_methods,
    reason = "it chooses the runs, and enters none of them"
)]
fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    match text.parse() {
        Ok(number) => Some(number),
        Err(_) => panic!("{variable} is {text:?}; it takes a number"),
    }
}
