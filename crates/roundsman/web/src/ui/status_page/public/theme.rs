//! The stylesheet of one page: its accent, the words that `public.css` draws, and the operator's rules.

use config::status_page::StatusPage;
use config::status_page::strings::Text;

type Colour = [u8; 3];

const WHITE: Colour = [255; 3];
const BLACK: Colour = [0; 3];
/// The lightest surface of the dark scheme in `public.css`.
const DARK: Colour = [0x1d, 0x23, 0x2b];
/// The contrast that WCAG 2 requires of text.
const READABLE: f64 = 4.5;

pub(super) fn stylesheet(page: &StatusPage) -> String {
    let [quiet, none] = [Text::NoDowntime, Text::NoData].map(|it| escaped(page.strings.get(it)));
    let mut css = format!(":root {{ --no-downtime: \"{quiet}\"; --no-data: \"{none}\"; ");
    if let Some(accent) = page.accent {
        let is_dark = contrast(accent, WHITE) >= READABLE;
        for (name, [r, g, b]) in [
            ("accent", accent),
            ("on-accent", if is_dark { WHITE } else { BLACK }),
            ("link-light", readable(accent, WHITE, BLACK)),
            ("link-dark", readable(accent, DARK, WHITE)),
        ] {
            css += &format!("--{name}: #{r:02x}{g:02x}{b:02x}; ");
        }
    }
    css + "}\n" + page.stylesheet.as_deref().unwrap_or_default()
}

/// The content of a CSS string. A page's strings have no control characters.
fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"")
}

/// `colour`, mixed with as little of `ink` as makes it readable on `ground`.
fn readable(colour: Colour, ground: Colour, ink: Colour) -> Colour {
    let mixed = |share: u16| {
        let channel = |at: usize| u16::from(colour[at]) * (20 - share) + u16::from(ink[at]) * share;
        [0, 1, 2].map(|at| (channel(at) / 20) as u8)
    };
    let mut shades = (0..20).map(mixed);
    let found = shades.find(|it| contrast(*it, ground) >= READABLE);
    found.unwrap_or(ink)
}

fn contrast(a: Colour, b: Colour) -> f64 {
    let a = luminance(a) + 0.05;
    let b = luminance(b) + 0.05;
    a.max(b) / a.min(b)
}

fn luminance(colour: Colour) -> f64 {
    let [r, g, b] = colour.map(|channel| match f64::from(channel) / 255.0 {
        dark @ ..=0.040_45 => dark / 12.92,
        light => ((light + 0.055) / 1.055).powf(2.4),
    });
    0.2126 * r + 0.7152 * g + 0.0722 * b
}
