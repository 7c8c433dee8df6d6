//! How a node begins with a long config: everything but its targets first, so that the API answers
//! while they are read.
//!
//! Does not know what a target is.

use std::path::Path;

use config_reader::error::ConfigError;

use crate::building::parse_all;
use crate::{Config, borrowed, folder, parse};

/// A text of more bytes is read in two steps. A shorter one takes a moment, and all its mistakes are
/// told before any port is opened.
const LONG: usize = 1 << 20;

/// A long config whose targets are still to be read.
#[derive(Debug)]
pub struct Rest {
    file: String,
    text: String,
}

/// The config at `path`, and what of it is still to be read; without a path the default.
pub fn begin(path: Option<&Path>) -> Result<(Config, Option<Rest>), Vec<ConfigError>> {
    let Some(path) = path else {
        return Ok((Config::default(), None));
    };
    let mut files = folder::read(path)?;
    if let [(file, text)] = &files[..]
        && text.len() >= LONG
        && let Some((head, _)) = split(text)
        && let Ok(config) = parse(file, &head, &env)
    {
        let (file, text) = files.remove(0);
        return Ok((config, Some(Rest { file, text })));
    }
    parse_all(&borrowed(&files), &env, &|| {}).map(|config| (config, None))
}

fn env(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

impl Rest {
    /// How many targets there will be, as far as the lines tell; 0 where they don't.
    pub fn targets_expected(&self) -> usize {
        let Some((_, targets)) = split(&self.text) else {
            return 0;
        };
        let indent = |line: &str| line.len() - line.trim_start_matches(' ').len();
        let is_item = |line: &&str| line.trim_start_matches(' ').starts_with("- ");
        let mut items = targets.lines().filter(is_item).map(indent);
        let Some(first) = items.next() else {
            return 0;
        };
        1 + items.filter(|indent| *indent == first).count()
    }

    /// All of the config; `count` is called for every target.
    pub fn read(&self, count: &dyn Fn()) -> Result<Config, Vec<ConfigError>> {
        parse_all(&[(&self.file, &self.text)], &env, count)
    }
}

/// The text without its section of targets, and that section, if it is written as a list of lines.
///
/// A line that begins with anything but a space, a dash or a comment begins another section.
fn split(text: &str) -> Option<(String, &str)> {
    let from = match text.starts_with("targets:") {
        true => 0,
        false => text.find("\ntargets:")? + 1,
    };
    let mut to = from;
    for line in text[from..].split_inclusive('\n') {
        let is_inside = to == from || line.starts_with([' ', '-', '#', '\n', '\r']);
        if !is_inside {
            break;
        }
        to += line.len();
    }
    Some(([&text[..from], &text[to..]].concat(), &text[from..to]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const API: &str = "api: { listen: \"127.0.0.1:9\" }\n";

    fn long(before: &str, after: &str) -> String {
        let padding = "x".repeat(200);
        let item = |n| format!("  - name: t{n}\n    tcp: h:1\n    labels: {{ a: {padding} }}\n");
        let items: String = (0..6_000).map(item).collect();
        format!("{before}targets:\n# all\n{items}\n{after}")
    }

    #[test]
    fn a_long_config_says_at_once_where_the_api_listens_and_its_targets_later() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("long.yaml");
        for text in [
            long(API, ""),
            long("", API),
            long("node: { name: a }\n", API),
        ] {
            std::fs::write(&path, &text).unwrap();
            let (config, rest) = begin(Some(&path)).unwrap();
            assert_eq!(config.api.listen.port(), 9);
            assert_eq!(config.targets.len(), 0);
            let rest = rest.expect("it is long");
            assert_eq!(rest.targets_expected(), 6_000);
            let counted = std::cell::Cell::new(0);
            let whole = rest.read(&|| counted.set(counted.get() + 1)).unwrap();
            assert_eq!((whole.targets.len(), counted.get()), (6_000, 6_000));
        }
    }

    #[test]
    fn mistakes_of_a_config_are_told_before_anything_is_opened_unless_it_is_long() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("short.yaml");
        std::fs::write(&path, "targets: [{ name: a }]\n").unwrap();
        assert!(begin(Some(&path)).is_err());
        // Written as no list of lines, or wrong in its head: read whole.
        let wrong_head = long("apj: {}\n", "");
        std::fs::write(&path, wrong_head).unwrap();
        assert!(begin(Some(&path)).is_err());
    }
}
