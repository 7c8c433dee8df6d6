//! Loads a large config in two steps, so that the API is available while the targets are parsed.

use std::path::Path;

use config_reader::{ConfigError, process_env};

use crate::Config;
use crate::load::builder::parse_all;
use crate::load::{directory, parse, parse_files};

/// Files of this size or larger are loaded in two steps. For smaller ones, all errors are reported
/// before any port is opened.
const DEFER_BYTES_MIN: usize = 1 << 20;

/// A large config whose targets have not been parsed yet.
#[derive(Debug)]
pub struct DeferredTargets {
    file: String,
    text: String,
}

/// Loads the config at `path`, or the default config. The targets of a large file are deferred.
pub fn load_at_startup(
    path: Option<&Path>,
) -> Result<(Config, Option<DeferredTargets>), Vec<ConfigError>> {
    let Some(path) = path else {
        return Ok((Config::default(), None));
    };
    let mut files = directory::read(path)?;
    if let [(file, text)] = &files[..]
        && text.len() >= DEFER_BYTES_MIN
        && let Some((head, _)) = split(text)
        && let Ok(config) = parse(file, &head, &process_env)
    {
        let (file, text) = files.remove(0);
        return Ok((config, Some(DeferredTargets { file, text })));
    }
    parse_files(path, &files).map(|config| (config, None))
}

impl DeferredTargets {
    /// Estimates the number of targets from the indentation. Returns 0 unless they are a block
    /// list.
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

    /// Parses the whole config, calling `count` for every target.
    pub fn read(&self, count: &dyn Fn()) -> Result<Config, Vec<ConfigError>> {
        parse_all(&[(&self.file, &self.text)], &process_env, count)
    }
}

/// Splits the text into everything except `targets`, and `targets` itself.
///
/// The section ends at the first line that does not start with a space, a dash or a comment.
fn split(text: &str) -> Option<(String, &str)> {
    let from = if text.starts_with("targets:") {
        0
    } else {
        text.find("\ntargets:")? + 1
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
    fn targets_of_a_large_config_are_deferred() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("long.yaml");
        for text in [
            long(API, ""),
            long("", API),
            long("node: { name: a }\n", API),
        ] {
            std::fs::write(&path, &text).unwrap();
            let (config, rest) = load_at_startup(Some(&path)).unwrap();
            assert_eq!(config.api.listen.port(), 9);
            assert_eq!(config.targets.len(), 0);
            let rest = rest.expect("the file is large");
            assert_eq!(rest.targets_expected(), 6_000);
            let counted = std::cell::Cell::new(0);
            let config = rest.read(&|| counted.set(counted.get() + 1)).unwrap();
            assert_eq!((config.targets.len(), counted.get()), (6_000, 6_000));
        }
    }

    #[test]
    fn errors_are_immediate_unless_they_are_in_deferred_targets() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("short.yaml");
        std::fs::write(&path, "targets: [{ name: a }]\n").unwrap();
        assert!(load_at_startup(Some(&path)).is_err());
        // An error outside `targets` makes even a large file load in one step.
        let invalid = long("apj: {}\n", "");
        std::fs::write(&path, invalid).unwrap();
        assert!(load_at_startup(Some(&path)).is_err());
    }
}
