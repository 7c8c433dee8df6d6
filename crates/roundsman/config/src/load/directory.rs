//! Reads a config from a file, or from the `.yaml` and `.yml` files of a directory.
//!
//! Every command gets its files from [`read`], so all of them reject the same ones.

use std::path::{Path, PathBuf};

use config_reader::error::Errors;
use config_reader::source::{list, read_named};
use config_reader::yaml::{Container, Reader, SyntaxError};
use config_reader::{ConfigError, Position, Warnings, decode};

use crate::load::builder::EXTENSION_PREFIX;

/// The maximum number of config files in a directory.
const FILES_MAX: usize = 10_000;

const EMPTY_FILE_ERROR: &str = "the file is empty; to remove all targets, set `targets: []`";

/// The name and text of the file at `path`, or of each config file in that directory. A file with
/// `defaults` comes first, because the targets of all files inherit them.
///
/// # Errors
/// One for each file that is unreadable or, if there is none, for each that is empty.
pub fn read(path: &Path) -> Result<Vec<(String, String)>, Vec<ConfigError>> {
    let files = if path.is_dir() {
        read_directory(path)?
    } else {
        vec![read_named(path)?]
    };
    reject_empty(&files)?;
    Ok(files)
}

/// Rejects a blank file, and a config without any section. It is probably being written or was
/// lost, and loading it would delete targets and their history. One file of a directory may have
/// only comments, because that is how operators disable it.
///
/// # Errors
/// One for each such file.
pub fn reject_empty(files: &[(String, String)]) -> Result<(), Vec<ConfigError>> {
    // The parser reports syntax errors.
    let has_no_section = (files.iter()).all(|(_, text)| is_empty(text).unwrap_or(false));
    let empty = files
        .iter()
        .filter(|(_, text)| has_no_section || text.trim().is_empty());
    let error = |file: &str| ConfigError::new(file, Position::START, EMPTY_FILE_ERROR);
    let errors: Vec<ConfigError> = empty.map(|(file, _)| error(file)).collect();
    if errors.is_empty() {
        Ok(())
    } else {
        Err(errors)
    }
}

/// Reads only as far as the first section.
fn is_empty(text: &str) -> Result<bool, SyntaxError> {
    let Some(mut reader) = Reader::open(text)? else {
        return Ok(true);
    };
    let ignored = &mut Errors::default();
    match reader.enter(ignored)?.0 {
        Container::List => return Ok(false),
        Container::Other if !decode::is_empty(&reader.node(ignored)?) => return Ok(false),
        Container::Other => {}
        Container::Map => {
            while !reader.ends()? {
                let key = reader.key(ignored)?;
                if !key.is_some_and(|key| key.text.starts_with(EXTENSION_PREFIX)) {
                    return Ok(false);
                }
                reader.skip()?;
            }
        }
    }
    reader.close().map(|()| true)
}

fn read_directory(path: &Path) -> Result<Vec<(String, String)>, Vec<ConfigError>> {
    let mut texts = Vec::new();
    let mut errors = Vec::new();
    for file in files(path)? {
        match read_named(&file) {
            Ok(text) => texts.push(text),
            Err(mut unread) => errors.append(&mut unread),
        }
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    // The parser reports syntax errors.
    texts.sort_by_cached_key(|(_, text)| !has_defaults(text).unwrap_or(false));
    Ok(texts)
}

fn has_defaults(text: &str) -> Result<bool, SyntaxError> {
    let Some(mut reader) = Reader::open(text)?.filter(|_| text.contains("defaults")) else {
        return Ok(false);
    };
    let ignored = &mut Errors::default();
    let is_map = matches!(reader.enter(ignored)?.0, Container::Map);
    while is_map && !reader.ends()? {
        if reader
            .key(ignored)?
            .is_some_and(|key| key.text == "defaults")
        {
            return Ok(true);
        }
        reader.skip()?;
    }
    Ok(false)
}

/// Warns about the entries of a config directory that look like config but are not read. Reading
/// them would change a config that works, and a subdirectory often holds disabled files.
pub(crate) fn report_skipped(path: &Path, files: &[(String, String)], warnings: &mut Warnings) {
    // Target lists and module files are named in the config.
    let is_named = |name: &str| files.iter().any(|(_, text)| text.contains(name));
    for (name, entry) in entries(path) {
        if entry.is_dir() && !is_named(&format!("{name}/")) && holds_config(&entry, 2) {
            let message =
                "subdirectories of a config directory are not read; move the YAML files out of";
            warnings.add(message, &name);
        } else if (is_config_name(&name) || has_section(&name, &entry))
            && !name.ends_with(".yaml")
            && !name.ends_with(".yml")
            && !is_named(&name)
        {
            warnings.add(
                "config files must end in .yaml or .yml, in lower case; rename",
                &name,
            );
        }
    }
}

fn is_config_name(name: &str) -> bool {
    let extension = name.rsplit_once('.').map_or("", |(_, extension)| extension);
    ["yaml", "yml"]
        .iter()
        .any(|it| it.eq_ignore_ascii_case(extension))
}

/// Whether a small file with another usual extension for config, or with none, has one of our sections.
fn has_section(name: &str, file: &Path) -> bool {
    let is_small = |it: std::fs::Metadata| it.is_file() && it.len() < 1 << 20;
    let extension = name.rsplit_once('.').map_or("", |(_, it)| it);
    ["", "conf", "cfg", "config"].contains(&extension)
        && file.metadata().is_ok_and(is_small)
        && std::fs::read_to_string(file).is_ok_and(|text| {
            let mut keys = text.lines().filter_map(|it| it.split_once(':'));
            keys.any(|(key, _)| {
                [
                    "targets",
                    "alerts",
                    "maintenance",
                    "discover",
                    "status_pages",
                ]
                .contains(&key)
            })
        })
}

fn holds_config(folder: &Path, depth: u8) -> bool {
    entries(folder).iter().any(|(name, entry)| {
        is_config_name(name) || depth > 0 && entry.is_dir() && holds_config(entry, depth - 1)
    })
}

/// The entries that are not hidden, in name order; none if `folder` cannot be listed.
fn entries(folder: &Path) -> Vec<(String, PathBuf)> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let entries = entries.map(|it| (it.file_name().to_string_lossy().into_owned(), it.path()));
    let entries = entries.filter(|(name, _)| !name.starts_with('.'));
    let mut entries = Vec::from_iter(entries.take(FILES_MAX));
    entries.sort();
    entries
}

/// The config files in name order, excluding hidden ones.
fn files(folder: &Path) -> Result<Vec<PathBuf>, Vec<ConfigError>> {
    let name = folder.display().to_string();
    let fail = |message: String| vec![ConfigError::new(&*name, Position::START, message)];
    let unreadable = |error| fail(format!("cannot read the directory: {error}"));
    let files = list(folder).map_err(unreadable)?;
    match files.len() {
        0 => Err(fail("the directory has no .yaml or .yml file".to_owned())),
        count if count > FILES_MAX => Err(fail(format!(
            "the directory has {count} config files (limit: {FILES_MAX})"
        ))),
        _ => Ok(files),
    }
}

#[cfg(test)]
mod tests {
    use crate::{Config, load};
    use config_reader::error::ConfigError;

    fn folder(files: &[(&str, &str)]) -> Result<Config, Vec<ConfigError>> {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in files {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        load(folder.path())
    }

    fn names(config: &Config) -> Vec<&str> {
        config.targets.iter().map(|target| &*target.name).collect()
    }

    #[test]
    fn the_files_of_a_folder_are_one_config() {
        let config = folder(&[
            ("a-shop.yaml", "targets: [{ name: shop, tcp: \"a:1\" }]"),
            (
                "b-db.yml",
                "targets: [{ name: db, tcp: \"b:1\" }]\nalerts: []",
            ),
            ("node.yaml", "node: { name: x }\ndefaults: { interval: 7s }"),
            (".hidden.yaml", "nonsense"),
            ("README.md", "nonsense"),
        ]);
        let config = config.unwrap();
        assert_eq!(names(&config), ["shop", "db"]);
        assert_eq!(
            (&*config.node.name, config.targets[1].interval.as_secs()),
            ("x", 7)
        );
        assert!(config.targets_written.is_some());
    }

    #[test]
    fn a_section_in_a_file_with_another_extension_causes_a_warning() {
        let files = [
            ("a.yaml", "targets: [{ name: a, tcp: 'a:1' }]"),
            ("alerts.conf", "alerts: []"),
            ("nginx.conf", "events {}"),
        ];
        assert_eq!(
            folder(&files).unwrap().warnings(base::Wall(0)),
            ["config files must end in .yaml or .yml, in lower case; rename: alerts.conf"]
        );
    }

    #[test]
    fn defaults_apply_to_earlier_files_however_they_are_written() {
        let first = "discover: [{ name: web, file_sd: { files: [a.json] }, probe: tcp }]\n\
                     targets: [{ name: a, tcp: 'a:1' }]";
        for defaults in [
            r#"{ "defaults": { "interval": "7s" } }"#,
            "\u{feff}'defaults' :\n  interval: 7s",
            "  node: { name: x }\n  defaults: { interval: 7s }",
        ] {
            let config = folder(&[("a.yaml", first), ("b.yaml", defaults)]).unwrap();
            assert_eq!(config.targets[0].interval.as_secs(), 7, "{defaults}");
        }
    }

    #[test]
    fn config_files_that_are_not_read_are_reported() {
        let folder = tempfile::tempdir().unwrap();
        let main = "discover: [{ name: web, file_sd: { files: [lists/*.yml] }, probe: tcp }]";
        for name in [
            "a.yaml",
            "B.YAML",
            "more/eu/c.yml",
            "lists/d.yml",
            "..data/a.yaml",
            "keys/k",
        ] {
            let path = folder.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, main).unwrap();
        }
        let warnings = load(folder.path()).unwrap().warnings(base::Wall(0));
        let names = Vec::from_iter(warnings.iter().filter_map(|it| it.rsplit(": ").next()));
        assert_eq!(names, ["B.YAML", "more"]);
    }

    #[test]
    fn errors_name_their_file() {
        let errors = folder(&[
            ("a.yaml", "targets: [{ name: shop, tcp: \"a:1\" }]\napi: {}"),
            (
                "b.yaml",
                "api: {}\ntargets:\n- { name: shop, tcp: \"a:1\" }\n- { name: x, tpc: 1 }",
            ),
        ]);
        let messages: Vec<String> = errors
            .unwrap_err()
            .iter()
            .map(ToString::to_string)
            .collect();
        let [api, twice, unknown, ..] = &messages[..] else {
            panic!("{messages:?}");
        };
        assert!(
            api.contains("b.yaml:1:1: 'api' is already defined in ") && api.contains("a.yaml;"),
            "{api}"
        );
        assert!(
            twice.contains("b.yaml:3:") && twice.contains("on line 1 of "),
            "{twice}"
        );
        assert!(unknown.contains("b.yaml:4:"), "{unknown}");
        assert!(
            folder(&[]).unwrap_err()[0]
                .message
                .contains("no .yaml or .yml file")
        );
    }
}
