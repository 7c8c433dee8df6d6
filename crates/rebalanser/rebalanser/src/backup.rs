//! Copies what operators have set in groups out of a registry, and back into the same or another one.
//!
//! Members, locks and plans are not copied, because they describe processes that may be gone. Tokens keep
//! increasing because they follow the members' clocks: a backup records the largest token and the most advanced
//! clock, and neither can have grown by more than the time that has passed since.

mod restore;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::time::{Duration, UNIX_EPOCH};

use registry::{Entry, Error, Key, Refusal, Registry};
use serde::{Deserialize, Serialize};

use crate::catalog::{exists, read_groups};
use crate::operator::check_version;
use crate::protocol::record::{self, GroupSettings, Keys, StoredHeartbeat};
use crate::protocol::{Name, View};
use crate::{Group, Strategy};

pub use restore::Restored;

const FORMAT: &str = "rebalanser-backup";
const FORMAT_VERSION: u32 = 1;

/// The resources, weights, strategy, pause, drains and largest fencing token of some groups.
///
/// The resources include [lost](View::lost) ones, so that a backup taken after a wipe still restores them.
///
/// [`ToString`] and [`FromStr`] convert a backup to and from a JSON document.
///
/// ```
/// use rebalanser::{Backup, Group, registry::Memory};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let (old, new) = (Memory::new(), Memory::new());
/// Group::new(old.clone(), "orders").add(["queue-1"]).await?;
/// let text = Backup::take(old).await?.to_string();
/// text.parse::<Backup>()?.restore(new, None).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup(Document);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    format: String,
    version: u32,
    /// Microseconds since the Unix epoch, just before the read.
    time_micros: u64,
    groups: BTreeMap<Name, Saved>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Saved {
    /// No token was larger at the time of the backup, and no member's clock was.
    token: u64,
    /// Whether the group was deleted, so that only its token remains.
    deleted: bool,
    settings: Option<Settings>,
    drained: BTreeSet<Name>,
    resources: BTreeMap<Name, u32>,
    /// How many of the resources were [lost](View::lost).
    #[serde(default)]
    lost: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    strategy: Strategy,
    paused: bool,
}

/// The reason why a text is not a usable [`Backup`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidBackup(String);

impl Backup {
    /// Backs up all groups of a registry, in one consistent read. Members may keep running.
    pub async fn take(registry: impl Registry) -> Result<Self, Error> {
        Self::read(&registry, Keys::ALL.into()).await
    }

    async fn read(registry: &impl Registry, prefix: Key) -> Result<Self, Error> {
        let time_micros = micros(wall_clock());
        let mut groups = BTreeMap::new();
        for (name, entries) in read_groups(registry, prefix).await? {
            let saved = Saved::of(&name, &entries).map_err(|error| in_group(&name, error))?;
            groups.insert(name, saved);
        }
        Ok(Self(Document {
            format: FORMAT.to_owned(),
            version: FORMAT_VERSION,
            time_micros,
            groups,
        }))
    }

    /// Returns the name and the number of resources of each group in the backup.
    pub fn groups(&self) -> impl Iterator<Item = (&Name, usize)> {
        let existing = self.0.groups.iter().filter(|(_, saved)| !saved.deleted);
        existing.map(|(name, saved)| (name, saved.resources.len()))
    }

    /// Returns a warning for each group that had lost resources when the backup was taken.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let damaged = self.0.groups.iter().filter(|(_, saved)| saved.lost > 0);
        damaged.map(|(name, Saved { lost, .. })| {
            format!(
                "group {name}: the backup includes {lost} resources that the registry has lost; \
                 restore it, or an earlier backup if settings or other groups were lost too"
            )
        })
    }

    /// Drops all other groups from the backup.
    #[must_use]
    pub fn only(mut self, group: &str) -> Self {
        self.0.groups.retain(|name, _| **name == *group);
        self
    }
}

impl Saved {
    fn of(name: &str, entries: &[Entry]) -> Result<Self, Error> {
        let keys = Keys::new(name);
        let view = View::of(&keys, entries);
        check_version(&view)?;

        // A member's last token may be hours old, and then does not show how far ahead its clock is.
        let heartbeats = entries
            .iter()
            .filter(|it| keys.session_of(&it.key).is_some());
        let clocks = heartbeats.filter_map(|entry| {
            let stored: StoredHeartbeat = record::read(&entry.value)?;
            let age = Duration::from_millis(stored.heartbeat.ttl_ms);
            Some(stored.next_token?.saturating_add(micros(age)))
        });

        let resources = view.resources.iter();
        let resources = resources.map(|(name, it)| (name, it.value.weight));
        Ok(Self {
            token: clocks.fold(view.largest_token(), u64::max),
            deleted: !exists(&keys, entries),
            settings: Settings::of(&view),
            resources: resources
                .chain(view.lost())
                .map(|(name, weight)| (name.clone(), weight))
                .collect(),
            lost: view.lost().count(),
            drained: view.drained,
        })
    }
}

impl Settings {
    fn of(view: &View) -> Option<Self> {
        let GroupSettings {
            strategy, paused, ..
        } = view.charter.as_ref()?.value;
        Some(Self { strategy, paused })
    }
}

impl Group {
    /// Backs up this group only; see [`Backup::take`].
    pub async fn backup(&self) -> Result<Backup, Error> {
        Backup::read(&self.registry, self.keys().root()).await
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let paused = if self.paused { "paused" } else { "not paused" };
        write!(f, "{}, {paused}", self.strategy)
    }
}

impl fmt::Display for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string_pretty(&self.0).map_err(|_| fmt::Error)?)
    }
}

impl FromStr for Backup {
    type Err = InvalidBackup;

    /// Fails for a truncated backup, which lacks its closing brace.
    fn from_str(text: &str) -> Result<Self, InvalidBackup> {
        #[derive(Deserialize)]
        struct Header {
            format: String,
            version: u32,
        }

        let invalid = |why: &dyn fmt::Display| {
            InvalidBackup(format!(
                "not a valid backup ({why}); use a file from `rebalanser backup`"
            ))
        };
        let unreadable = |error: serde_json::Error| {
            if error.is_eof() {
                InvalidBackup("the backup is truncated; use a complete copy".to_owned())
            } else {
                invalid(&error)
            }
        };

        let text = text.trim_start_matches('\u{feff}');
        let Header { format, version } = serde_json::from_str(text).map_err(unreadable)?;
        if format != FORMAT {
            return Err(invalid(&format_args!("its format is {format:?}")));
        }
        if version != FORMAT_VERSION {
            return Err(InvalidBackup(format!(
                "the backup has version {version}, but this release reads version {FORMAT_VERSION}; \
                 restore it with the release that wrote it"
            )));
        }

        let document: Document = serde_json::from_str(text).map_err(unreadable)?;
        let mut resources = document.groups.values().flat_map(|it| it.resources.keys());
        match resources.find(|name| !record::NAME.contains(&name.len())) {
            Some(name) => Err(invalid(&format_args!(
                "a resource's name has {} bytes",
                name.len()
            ))),
            None => Ok(Self(document)),
        }
    }
}

fn in_group(name: &str, error: Error) -> Error {
    match error {
        Error::Refused(Refusal::Invalid(why)) => {
            Refusal::Invalid(format!("group {name}: {why}")).into()
        }
        other => other,
    }
}

fn wall_clock() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}
