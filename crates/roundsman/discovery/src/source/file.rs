//! `file_sd`: target lists in files that other programs write.
//!
//! A changed file is read once it is unchanged for two polls, because a partly written YAML file
//! looks like a valid list with fewer targets. An unreadable file keeps its previous targets, and a
//! deleted file has none.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use base::Duration;
use config_reader::files::matches_glob;
use config_reader::{Decoder, Fields, Node};
use regex::Regex;

use super::{Listing, Poll, SourceKind, Update};
use crate::groups;
use crate::parts::ListedTarget;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FileSd {
    patterns: Vec<Box<str>>,
}

impl SourceKind for FileSd {
    const KEY: &str = "file_sd";
    const REFRESH: Duration = Duration::from_mins(5);
    const IS_WATCHED: bool = true;

    type State = Files;

    fn parse(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Option<Self> {
        let files = fields.require(decoder, "files").take("files")?;
        let files = decoder.one_or_more("files", files)?;
        let patterns = files.iter().filter_map(|it| pattern(decoder, it)).collect();
        Some(Self { patterns })
    }

    async fn fetch(&self, state: &mut Files, poll: Poll) -> Update {
        // A network file system may block.
        let mut files = std::mem::take(state);
        let patterns = self.patterns.clone();
        let scan = move || (files.scan(&patterns, poll.is_forced), files);
        let (update, files) = tokio::task::spawn_blocking(scan)
            .await
            .unwrap_or_else(|error| {
                (
                    Update::failed(format!("cannot read the files: {error}")),
                    Files::default(),
                )
            });
        *state = files;
        update
    }
}

/// As in Prometheus, the extension determines the format and only the file name may have wildcards.
fn pattern(decoder: &mut Decoder<'_>, node: &Node<'_>) -> Option<Box<str>> {
    let path = decoder.expanded("files", node)?;
    let (directory, file) = path.rsplit_once('/').unwrap_or(("", &path));
    let message = if directory.contains('*') {
        "a path in 'files' may contain '*' only in the file name"
    } else if ![".json", ".yml", ".yaml"]
        .iter()
        .any(|it| file.ends_with(it) || file.ends_with(&it.to_uppercase()))
    {
        "a path in 'files' must end with .json, .yml or .yaml"
    } else {
        return Some(path.into());
    };
    decoder.fail(node.at, message)
}

/// The files that matched at the last poll.
#[derive(Default)]
pub(crate) struct Files {
    known: BTreeMap<PathBuf, FileState>,
    /// Whether a listing has been produced.
    was_read: bool,
}

/// The metadata that reveals a change without reading the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stamp {
    modified: Option<SystemTime>,
    length: u64,
    /// The inode and change time, because a copy may keep the modification time and length.
    change: (u64, i64, i64),
}

#[derive(Clone, Debug, Default)]
struct FileState {
    /// The metadata at the last poll.
    stamp: Option<Stamp>,
    /// The metadata at the last read.
    read: Option<Stamp>,
    /// The targets of the last successful read.
    found: Option<BTreeSet<ListedTarget>>,
    error: Option<String>,
}

impl Files {
    /// Reads the files that changed, or all of them if `is_forced` is set.
    fn scan(&mut self, patterns: &[Box<str>], is_forced: bool) -> Update {
        let mut paths = BTreeSet::new();
        for pattern in patterns {
            match matching(pattern) {
                Ok(found) => paths.extend(found),
                Err(error) => return Update::failed(format!("{pattern}: {error}")),
            }
        }
        if paths.is_empty() && !self.was_read {
            return Update::failed(format!("no file matches {}", patterns.join(", ")));
        }

        let before = self.known.len();
        self.known.retain(|path, _| paths.contains(path));
        let mut is_new = self.known.len() < before || !self.was_read;
        for path in paths {
            // A new file has no previous targets, so failing to read it does not make the list
            // partial.
            let empty = self.was_read.then(BTreeSet::new);
            let known = self.known.entry(path.clone()).or_insert_with(|| FileState {
                found: empty,
                ..FileState::default()
            });
            is_new |= known.update(&path, !self.was_read, is_forced);
        }

        let error = self.known.iter().filter_map(|(path, known)| {
            let error = known.error.as_ref()?;
            Some(format!("{}: {error}", path.display()))
        });
        let error: Vec<String> = error.collect();
        self.was_read = true;
        Update {
            listing: is_new.then(|| self.listing()),
            error: (!error.is_empty()).then(|| error.join("; ")),
        }
    }

    fn listing(&self) -> Listing {
        let known = self.known.values();
        Listing {
            found: known
                .flat_map(|item| item.found.iter().flatten().cloned())
                .collect(),
            is_partial: self.known.values().any(|item| item.found.is_none()),
            ..Listing::default()
        }
    }
}

impl FileState {
    /// Reads the file if its change has settled or `at_once` is set. Returns whether its targets
    /// changed.
    fn update(&mut self, path: &Path, at_once: bool, is_forced: bool) -> bool {
        let stamp = match std::fs::metadata(path) {
            Ok(meta) => Stamp {
                modified: meta.modified().ok(),
                length: meta.len(),
                change: (meta.ino(), meta.ctime(), meta.ctime_nsec()),
            },
            Err(error) => {
                self.error = Some(error.to_string());
                return false;
            }
        };

        let is_settled = self.stamp.replace(stamp) == Some(stamp);
        let is_read = self.read == Some(stamp) && !is_forced;
        if is_read || !(is_settled || at_once) {
            return false;
        }

        self.read = Some(stamp);
        match groups::in_file(path) {
            Ok(found) => {
                let found = found
                    .into_iter()
                    .map(|item| item.with_label("__meta_filepath", &path.display()));
                let found = Some(found.collect());
                self.error = None;
                std::mem::replace(&mut self.found, found) != self.found
            }
            Err(error) => {
                self.error = Some(error);
                false
            }
        }
    }
}

pub fn matching(pattern: &str) -> io::Result<Vec<PathBuf>> {
    let path = Path::new(pattern);
    let like = path.file_name().unwrap_or_default().to_string_lossy();
    if !like.contains(['*', '?', '[']) {
        let is_there = path.try_exists()?;
        return Ok(is_there.then(|| path.to_owned()).into_iter().collect());
    }
    let regex = glob_regex(&like);
    let folder = path
        .parent()
        .filter(|folder| !folder.as_os_str().is_empty());
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder.unwrap_or(Path::new(".")))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_hidden = name.starts_with('.') && !like.starts_with('.');
        let is_match = !is_hidden && regex.as_ref().is_some_and(|regex| regex.is_match(&name));
        if is_match || matches_glob(&name, &like) {
            found.push(folder.map_or_else(|| PathBuf::from(&name), |folder| folder.join(&name)));
        }
    }
    Ok(found)
}

/// Translates a file name with `?` or a class such as `[0-9]`. Any other name needs no regex.
fn glob_regex(glob: &str) -> Option<Regex> {
    glob.find(['?', '['])?;
    let mut regex = "^".to_owned();
    let mut in_class = false;
    for c in glob.chars() {
        match (c, in_class) {
            ('*', false) => regex.push_str(".*"),
            ('?', false) => regex.push('.'),
            ('[', false) | (']', true) => {
                in_class = !in_class;
                regex.push(c);
            }
            ('^' | '-', true) => regex.push(c),
            _ => regex.push_str(&regex::escape(&c.to_string())),
        }
    }
    Regex::new(&(regex + "$")).ok()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn names(listing: &Listing) -> Vec<&str> {
        listing.found.iter().map(|item| &*item.address).collect()
    }

    #[test]
    fn changes_apply_once_settled_and_an_invalid_file_keeps_its_targets() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let pattern = at("t-*.yml").display().to_string();
        let mut files = Files::default();
        let patterns = [pattern.into()];
        let mut scan = || files.scan(&patterns, false);
        let update = scan();
        assert!(
            update.listing.is_none() && update.error.is_some(),
            "{update:?}"
        );

        fs::write(at("t-a.yml"), "- targets: [a, b]").unwrap();
        fs::write(at("t-b.yml"), "- targets: [c").unwrap();
        fs::write(at(".t-c.yml"), "- targets: [d]").unwrap();
        let update = scan();
        let listing = update.listing.unwrap();
        assert_eq!(
            (names(&listing), listing.is_partial),
            (vec!["a", "b"], true)
        );
        assert!(update.error.unwrap().contains("t-b.yml"));

        fs::write(at("t-b.yml"), "- targets: [c, e]").unwrap();
        assert!(scan().listing.is_none(), "the file may still be written to");
        let update = scan();
        let listing = update.listing.unwrap();
        assert_eq!(names(&listing), ["a", "b", "c", "e"]);
        assert!(!listing.is_partial && update.error.is_none());
        assert!(scan().listing.is_none(), "nothing has changed");

        fs::write(at("t-b.yml"), "").unwrap();
        let updates = [scan(), scan()];
        assert!(
            updates.iter().all(|update| update.listing.is_none()),
            "{updates:?}"
        );
        assert!(updates[1].error.is_some());

        fs::remove_file(at("t-b.yml")).unwrap();
        assert_eq!(names(&scan().listing.unwrap()), ["a", "b"]);
        fs::remove_file(at("t-a.yml")).unwrap();
        assert!(scan().listing.unwrap().found.is_empty());
    }

    #[test]
    fn replacement_with_the_same_length_and_time_is_detected() {
        let folder = tempfile::tempdir().unwrap();
        let at = folder.path().join("a.yml");
        let next = folder.path().join("next");
        let then = SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000);
        let put = |text: &str| {
            fs::write(&next, text).unwrap();
            let file = fs::File::options().write(true).open(&next).unwrap();
            file.set_modified(then).unwrap();
            fs::rename(&next, &at).unwrap();
        };
        let mut files = Files::default();
        let patterns = [at.display().to_string().into()];
        put("- targets: [a]");
        assert_eq!(names(&files.scan(&patterns, false).listing.unwrap()), ["a"]);
        put("- targets: [b]");
        assert!(files.scan(&patterns, false).listing.is_none());
        assert_eq!(names(&files.scan(&patterns, false).listing.unwrap()), ["b"]);
    }

    #[test]
    fn wildcard_matches_everything_except_hidden_files() {
        for (name, pattern) in [
            ("a.json", "*.json"),
            ("a-b-c.yml", "a*b*.yml"),
            ("x", "x"),
            (".a", ".*"),
        ] {
            assert!(matches_glob(name, pattern), "{name} {pattern}");
        }
        for (name, pattern) in [
            ("a.json", "b*"),
            ("ab", "ab*b"),
            (".a.json", "*.json"),
            ("xy", "x"),
        ] {
            assert!(!matches_glob(name, pattern), "{name} {pattern}");
        }
    }
}
