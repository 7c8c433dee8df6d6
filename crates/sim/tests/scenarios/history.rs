//! What is told of months after a year of takeovers. Broken once to see it fail, each by itself:
//! copies that are added instead of joined; nobody asks for what it missed; hours that are not folded.

use sim::history::{Told, Year};

/// What a takeover may cost: the five minutes that were under way, the half minute until somebody
/// else has the target, and the minute until its next check.
const LOST: u64 = 300 + 30 + 60;
/// Spans are rounded in every period: down to whole units up, up time to whole units down.
const ROUNDED: u64 = 60;

#[test]
fn after_a_year_of_takeovers_any_node_tells_every_window_and_nothing_is_counted_twice() {
    for seed in world::seeds(1).take(200) {
        for told in Year::new(seed).run(366) {
            judge(seed, &told);
        }
    }
}

fn judge(seed: u64, window: &Told) {
    let (up, down) = window.told;
    let (true_up, true_down) = window.true_of;
    // The last owner has just died: its last five minutes are gone, too.
    let lost = (window.takeovers + 1) * LOST + ROUNDED;
    assert!(
        up <= true_up + ROUNDED && down <= true_down + ROUNDED,
        "seed {seed}: counted twice: {window:?}"
    );
    assert!(
        up + down + lost >= true_up + true_down,
        "seed {seed}: more is missing than {lost} s: {window:?}"
    );
}

#[test]
fn the_same_seed_gives_the_same_year() {
    assert_eq!(Year::new(7).run(40), Year::new(7).run(40));
}
