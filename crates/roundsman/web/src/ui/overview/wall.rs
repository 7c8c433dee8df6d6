//! The wall: one small square per target, so that thousands of states are seen at a glance.
//!
//! It is limited to 5,000 squares and less than a megabyte. The script downloads it again only when
//! a square has changed.

use health::Row;
use maud::{Html, html};
use net::text::encode_target;

use super::found::{Found, RANKS, rank};

/// With fewer targets, the table is enough.
const FROM: usize = 200;
/// The class of each rank: down, unknown, stale, up and paused. A target that is up with a warning has `w`.
const LETTERS: [&str; RANKS] = ["d", "q", "s", "u", "p"];
const SQUARES: usize = 5_000;
const BYTES: usize = 900_000;
/// The approximate size of a square's markup, excluding its name.
const SQUARE_BYTES: usize = 80;

/// Renders the wall, or an empty placeholder. `seen` is the version that the browser already has.
pub(super) fn show(found: &Found<'_>, seen: &str) -> Html {
    let count = found.count();
    let placeholder = html! { section.wall data-live="wall" {} };
    if found.fleet.overview.view.len() <= FROM || !(1..=SQUARES).contains(&count) {
        return placeholder;
    }

    let letters = found
        .by_name()
        .map(|(row, flags)| match LETTERS[rank(flags)] {
            "u" if found.fleet.inventory.warned.contains(row.name()) => (row, "w"),
            letter => (row, letter),
        });
    let letters: Vec<(&Row, &str)> = letters.collect();
    let sizes = letters
        .iter()
        .map(|(row, _)| row.name().len() + row.title().len() * 2 + SQUARE_BYTES);
    if sizes.sum::<usize>() > BYTES {
        return placeholder;
    }

    let version = version(&letters);
    if seen == version {
        return html! { section.wall data-live="wall" data-same {} };
    }

    let size = match count {
        0..=600 => "large",
        601..=2_000 => "medium",
        _ => "small",
    };
    html! {
        section.wall data-live="wall" data-version=(version) aria-label="All matching targets, by name" {
            h2 { "At a glance " small { (count) " by name" } }
            div class={ "squares " (size) } {
                @for (row, letter) in letters { (square(row, letter)) }
            }
        }
    }
}

fn square(row: &Row, letter: &str) -> Html {
    let name = row.name();
    let title = row.title();
    let label = match letter {
        "s" => "unknown, stale",
        "w" => "up, with a warning",
        _ if row.awaits_first_heartbeat() => health::FIRST_HEARTBEAT,
        "d" if row.state() != health::State::Down => "failing, unconfirmed",
        _ => row.state().name(),
    };
    html! {
        a class=(letter) href={ "/targets/" (encode_target(name)) } tabindex="-1"
            title={ (title) ": " (label) } aria-label={ (title) " " (label) } {}
    }
}

fn version(letters: &[(&Row, &str)]) -> String {
    let mut text = String::new();
    for (row, letter) in letters {
        text.push_str(row.name());
        text.push_str(row.own_title().unwrap_or_default());
        // No name holds a line break.
        text.push('\n');
        text.push_str(letter);
    }
    format!("{:016x}", base::hash64(text.as_bytes()))
}
