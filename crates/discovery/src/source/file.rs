//! Lists of targets in files that other programs write.
//!
//! A file that has changed counts once it has stood still for a moment: half a YAML file is a whole
//! one with fewer targets. One that can't be read keeps what it had; one that is gone has none.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use config_reader::files::is_like;

use super::{Listing, Look};
use crate::config::Found;
use crate::groups;

pub struct Files {
    patterns: Vec<Box<str>>,
    known: BTreeMap<PathBuf, Known>,
    /// A list was made of them.
    was_read: bool,
}

/// What tells one content of a file from another without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stamp {
    modified: Option<SystemTime>,
    length: u64,
    /// Copies may keep time and length: this also tells which file it is, and when that was changed.
    change: (u64, i64, i64),
}

#[derive(Clone, Debug, Default)]
struct Known {
    /// As it was at the last look.
    stamp: Option<Stamp>,
    /// As it was when it was read last.
    read: Option<Stamp>,
    /// What it had then, or when it could last be read.
    found: Option<BTreeSet<Found>>,
    trouble: Option<String>,
}

impl Files {
    pub fn new(patterns: &[Box<str>]) -> Self {
        Self {
            patterns: patterns.to_vec(),
            known: BTreeMap::new(),
            was_read: false,
        }
    }

    /// The next look makes a list in any case.
    pub fn forget(&mut self) {
        self.known.clear();
        self.was_read = false;
    }

    /// Looks at the files on another thread: a network disk may hang. `again`: reads also those that
    /// seem unchanged.
    pub async fn look(&mut self, again: bool) -> Look {
        let mut files = std::mem::replace(self, Self::new(&[]));
        let looked = tokio::task::spawn_blocking(move || (files.look_now(again), files)).await;
        match looked {
            Ok((look, files)) => {
                *self = files;
                look
            }
            Err(error) => Look {
                listing: None,
                trouble: Some(format!("reading it failed: {error}")),
            },
        }
    }

    fn look_now(&mut self, again: bool) -> Look {
        let unchanged = |trouble| Look {
            listing: None,
            trouble: Some(trouble),
        };
        let mut paths = BTreeSet::new();
        for pattern in &self.patterns {
            match matching(pattern) {
                Ok(found) => paths.extend(found),
                Err(error) => return unchanged(format!("{pattern}: {error}")),
            }
        }
        if paths.is_empty() && !self.was_read {
            return unchanged(format!("there is no file {}", self.patterns.join(", ")));
        }
        let before = self.known.len();
        self.known.retain(|path, _| paths.contains(path));
        let mut is_new = self.known.len() < before || !self.was_read;
        for path in paths {
            // Of one that was not there before, nothing is lost while it can't be read.
            let had_none = self.was_read.then(BTreeSet::new);
            let known = self.known.entry(path.clone()).or_insert_with(|| Known {
                found: had_none,
                ..Known::default()
            });
            is_new |= known.look(&path, !self.was_read, again);
        }
        let trouble = self.known.iter().filter_map(|(path, known)| {
            let why = known.trouble.as_ref()?;
            Some(format!("{}: {why}", path.display()))
        });
        let trouble: Vec<String> = trouble.collect();
        self.was_read = true;
        Look {
            listing: is_new.then(|| self.listing()),
            trouble: (!trouble.is_empty()).then(|| trouble.join("; ")),
        }
    }

    fn listing(&self) -> Listing {
        let known = self.known.values();
        Listing {
            found: known
                .flat_map(|one| one.found.iter().flatten().cloned())
                .collect(),
            is_partial: self.known.values().any(|one| one.found.is_none()),
        }
    }
}

impl Known {
    /// Reads the file if it has changed and stands still, or `at_once`; whether it has other targets.
    fn look(&mut self, path: &Path, at_once: bool, again: bool) -> bool {
        let stamp = match std::fs::metadata(path) {
            Ok(meta) => Stamp {
                modified: meta.modified().ok(),
                length: meta.len(),
                change: (meta.ino(), meta.ctime(), meta.ctime_nsec()),
            },
            Err(error) => {
                self.trouble = Some(error.to_string());
                return false;
            }
        };
        let is_still = self.stamp.replace(stamp) == Some(stamp);
        let is_read = self.read == Some(stamp) && !again;
        if is_read || !(is_still || at_once) {
            return false;
        }
        self.read = Some(stamp);
        match groups::in_file(path) {
            Ok(found) => {
                let found = found
                    .into_iter()
                    .map(|one| one.noting("__meta_filepath", &path.display()));
                let found = Some(found.collect());
                self.trouble = None;
                std::mem::replace(&mut self.found, found) != self.found
            }
            Err(why) => {
                self.trouble = Some(why);
                false
            }
        }
    }
}

/// The files that a pattern names, without hidden ones.
fn matching(pattern: &str) -> io::Result<Vec<PathBuf>> {
    let path = Path::new(pattern);
    if !pattern.contains('*') {
        let is_there = path.try_exists()?;
        return Ok(is_there.then(|| path.to_owned()).into_iter().collect());
    }
    let like = path.file_name().unwrap_or_default().to_string_lossy();
    let folder = path
        .parent()
        .filter(|folder| !folder.as_os_str().is_empty());
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder.unwrap_or(Path::new(".")))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if is_like(&name, &like) {
            found.push(folder.map_or_else(|| PathBuf::from(&name), |folder| folder.join(&name)));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn names(listing: &Listing) -> Vec<&str> {
        listing.found.iter().map(|one| &*one.address).collect()
    }

    #[test]
    fn a_file_counts_once_it_stands_still_and_keeps_what_it_had_while_it_is_broken() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let pattern = at("t-*.yml").display().to_string();
        let mut files = Files::new(&[pattern.into()]);
        let look = files.look_now(false);
        assert!(look.listing.is_none() && look.trouble.is_some(), "{look:?}");

        fs::write(at("t-a.yml"), "- targets: [a, b]").unwrap();
        fs::write(at("t-b.yml"), "- targets: [c").unwrap();
        fs::write(at(".t-c.yml"), "- targets: [d]").unwrap();
        let look = files.look_now(false);
        let listing = look.listing.unwrap();
        assert_eq!(
            (names(&listing), listing.is_partial),
            (vec!["a", "b"], true)
        );
        assert!(look.trouble.unwrap().contains("t-b.yml"));

        fs::write(at("t-b.yml"), "- targets: [c, e]").unwrap();
        assert!(
            files.look_now(false).listing.is_none(),
            "it may still be written"
        );
        let look = files.look_now(false);
        let listing = look.listing.unwrap();
        assert_eq!(names(&listing), ["a", "b", "c", "e"]);
        assert!(!listing.is_partial && look.trouble.is_none());
        assert!(
            files.look_now(false).listing.is_none(),
            "nothing has changed"
        );

        fs::write(at("t-b.yml"), "").unwrap();
        let looks = [files.look_now(false), files.look_now(false)];
        assert!(looks.iter().all(|look| look.listing.is_none()), "{looks:?}");
        assert!(looks[1].trouble.is_some());

        fs::remove_file(at("t-b.yml")).unwrap();
        assert_eq!(names(&files.look_now(false).listing.unwrap()), ["a", "b"]);
        fs::remove_file(at("t-a.yml")).unwrap();
        assert!(files.look_now(false).listing.unwrap().found.is_empty());
    }

    #[test]
    fn another_file_of_the_same_length_and_time_is_another_list() {
        let folder = tempfile::tempdir().unwrap();
        let (at, next) = (folder.path().join("a.yml"), folder.path().join("next"));
        let then = SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(1_700_000_000);
        let put = |text: &str| {
            fs::write(&next, text).unwrap();
            let file = fs::File::options().write(true).open(&next).unwrap();
            file.set_modified(then).unwrap();
            fs::rename(&next, &at).unwrap();
        };
        let mut files = Files::new(&[at.display().to_string().into()]);
        put("- targets: [a]");
        assert_eq!(names(&files.look_now(false).listing.unwrap()), ["a"]);
        put("- targets: [b]");
        assert!(files.look_now(false).listing.is_none());
        assert_eq!(names(&files.look_now(false).listing.unwrap()), ["b"]);
    }

    #[test]
    fn a_star_stands_for_anything_but_a_hidden_file() {
        for (name, pattern) in [
            ("a.json", "*.json"),
            ("a-b-c.yml", "a*b*.yml"),
            ("x", "x"),
            (".a", ".*"),
        ] {
            assert!(is_like(name, pattern), "{name} {pattern}");
        }
        for (name, pattern) in [
            ("a.json", "b*"),
            ("ab", "ab*b"),
            (".a.json", "*.json"),
            ("xy", "x"),
        ] {
            assert!(!is_like(name, pattern), "{name} {pattern}");
        }
    }
}
