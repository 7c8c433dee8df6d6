//! The keys and JSON records that a group stores in the registry.
//!
//! All keys are under `rebalanser/GROUP/`. `m/LIFE` holds the heartbeat of each session, and only a
//! few members read those. All members watch the keys under `s/`. Unknown fields are ignored, so
//! that newer members can add fields.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use registry::{Key, Value};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Silence, Strategy};

/// The name of a member or a resource.
pub type Name = Arc<str>;

/// The valid lengths of a name, in bytes.
pub(crate) const NAME: std::ops::RangeInclusive<usize> = 1..=1024;

/// The id of one session of a member: a random number that is never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Life(pub u64);

impl fmt::Display for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Life({self})")
    }
}

impl From<Life> for String {
    fn from(life: Life) -> Self {
        life.to_string()
    }
}

impl TryFrom<String> for Life {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        u64::from_str_radix(&text, 16).map(Self)
    }
}

/// A member's heartbeat, which is updated by each of its writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beat {
    /// The member's name.
    #[serde(with = "text")]
    pub name: Name,
    /// The number of writes in this session, including those with unknown outcome.
    pub count: u64,
    /// How long this record must stay unchanged before other members may evict the member.
    pub ttl_ms: u64,
    /// The member's silence policy, which determines whether it may be evicted.
    pub silence: Silence,
}

/// The member record, which all members watch. It is created when a session joins and removed when
/// it leaves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Card {
    /// The session that holds the name, or `None` during the grace period of an absent member.
    pub life: Option<Life>,
    /// The member's relative share of the load.
    pub share: u32,
    /// The maximum number of resources for the member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub most: Option<u32>,
    /// Whether the member is handing its resources over in order to leave.
    #[serde(default, skip_serializing_if = "is_default")]
    pub leaving: bool,
    /// How long the member's resources stay reserved after it leaves.
    #[serde(default, skip_serializing_if = "is_default")]
    pub grace_ms: u64,
    /// Whether the current owner of a resource waits for this member to prepare.
    #[serde(default, skip_serializing_if = "is_default")]
    pub prepares: bool,
    /// An identifier of the process, for a successor with the same name.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "maybe_text")]
    pub process: Option<Name>,
}

/// A [`Card`] as it is stored, with the fields that only the protocol uses.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredCard {
    #[serde(flatten)]
    pub card: Card,
    /// Whether the member starts new locks above the [`Floor`]. The first release does not.
    #[serde(default)]
    pub reads_floor: bool,
}

/// The largest token of any deleted lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Floor {
    pub token: u64,
}

/// A member that is waited for has been silent for its TTL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Silent {
    /// The revision of its last heartbeat.
    pub beat: u64,
}

/// Work on a resource keeps failing on one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Failing {
    /// Whether the resource should move to another member.
    pub release: bool,
}

/// A resource, which only one member may use at a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resource {
    /// The resource's relative load.
    #[serde(default = "one")]
    pub weight: u32,
}

/// The planned owner of a resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// The member's name.
    #[serde(with = "text")]
    pub to: Name,
}

/// The right to use a resource. It outlives a removed resource until its holder has released it or is gone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// The session that holds the lock.
    pub holder: Option<Life>,
    /// The fencing token, which increases with every start of work on the resource.
    pub token: u64,
    /// The number of consecutive times that the holder's work ended by itself before this start.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restarts: u32,
}

/// Records that the next owner has prepared for a resource that another member still holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ready {
    /// The next owner's session.
    pub life: Life,
    /// The revision of the [`Target`] that it prepared for.
    pub target: u64,
}

/// The coordinator record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lead {
    /// A number that increases with every change of coordinator.
    pub epoch: u64,
    /// The coordinator's session.
    pub life: Life,
}

/// The group's settings, on which all members must agree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Charter {
    /// The protocol version.
    pub version: u32,
    /// How resources move between members.
    pub strategy: Strategy,
    /// Whether the startup delay has passed, so that locks may be acquired. A wiped registry looks
    /// like a new one, but earlier members may still work for a TTL.
    pub open: bool,
    /// Whether rebalancing is paused, so that only unowned resources are assigned.
    #[serde(default, skip_serializing_if = "is_default")]
    pub paused: bool,
}

impl Charter {
    /// Another version may use any format. An unreadable record counts as a closed group of the
    /// version that it names, or of version 0. If it counted as absent, a new member would try to
    /// create it forever.
    pub(crate) fn read(value: &[u8]) -> Self {
        read(value).unwrap_or_else(|| {
            let named = read::<serde_json::Value>(value)
                .and_then(|any| u32::try_from(any.get("version")?.as_u64()?).ok());
            Self {
                version: named.filter(|named| *named != VERSION).unwrap_or(0),
                strategy: Strategy::default(),
                open: false,
                paused: false,
            }
        })
    }
}

/// The number of a plan, for the barrier strategies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// A number that increases with every plan.
    pub number: u64,
}

/// The protocol version. A member cannot join a group that uses another version.
pub const VERSION: u32 = 1;

/// Serializes a name as a string.
mod text {
    use serde::{Deserialize, Deserializer, Serializer};

    use super::Name;

    pub(super) fn serialize<S: Serializer>(name: &Name, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(name)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Name, D::Error> {
        String::deserialize(from).map(Into::into)
    }
}

/// Serializes an optional name as a string.
mod maybe_text {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::Name;

    pub(super) fn serialize<S: Serializer>(name: &Option<Name>, to: S) -> Result<S::Ok, S::Error> {
        name.as_deref().serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Name>, D::Error> {
        Ok(Option::<String>::deserialize(from)?.map(Into::into))
    }
}

const fn one() -> u32 {
    1
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Encodes a record.
pub(crate) fn write(record: &impl Serialize) -> Value {
    let text =
        serde_json::to_vec(record).expect("records have string keys and serialize infallibly");
    text.into()
}

/// Decodes a record, or returns `None` for foreign data.
pub(crate) fn read<T: DeserializeOwned>(value: &[u8]) -> Option<T> {
    serde_json::from_slice(value).ok()
}

/// Converts a duration to whole milliseconds, the unit used in records.
pub(crate) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// Builds the registry keys of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys {
    root: String,
}

/// The kind of record that a key holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Card(Name),
    Resource(Name),
    Target(Name),
    Lock(Name),
    Ready(Name),
    Drain(Name),
    Stopped(Name),
    Failing(Life, Name),
    Silent(Life),
    Floor,
    Lead,
    Charter,
    Round,
}

impl Keys {
    /// Returns the key builder for `group`.
    #[must_use]
    pub fn new(group: &str) -> Self {
        Self {
            root: format!("rebalanser/{}/", encode(group)),
        }
    }

    /// Returns the prefix of all heartbeats.
    #[must_use]
    pub fn beats(&self) -> Key {
        format!("{}m/", self.root).into()
    }

    /// Returns the prefix that all members watch.
    #[must_use]
    pub fn shared(&self) -> Key {
        format!("{}s/", self.root).into()
    }

    /// Returns the key of a resource's record. Its value may be `{}`.
    #[must_use]
    pub fn resource(&self, name: &str) -> Key {
        self.at(&Place::Resource(name.into()))
    }

    /// Returns the key of a resource's lock.
    #[must_use]
    pub fn lock(&self, name: &str) -> Key {
        self.at(&Place::Lock(name.into()))
    }

    pub(crate) fn beat(&self, life: Life) -> Key {
        format!("{}m/{life}", self.root).into()
    }

    /// Returns the session to which a heartbeat key belongs.
    pub(crate) fn life(&self, key: &str) -> Option<Life> {
        let text = key.strip_prefix(&self.root)?.strip_prefix("m/")?;
        u64::from_str_radix(text, 16).ok().map(Life)
    }

    pub(crate) fn at(&self, place: &Place) -> Key {
        let (kind, name) = match place {
            Place::Card(name) => ("member/", name),
            Place::Resource(name) => ("resource/", name),
            Place::Target(name) => ("target/", name),
            Place::Lock(name) => ("lock/", name),
            Place::Ready(name) => ("ready/", name),
            Place::Drain(name) => ("drain/", name),
            Place::Stopped(name) => ("stopped/", name),
            Place::Failing(life, name) => {
                return format!("{}s/failing/{life}-{}", self.root, encode(name)).into();
            }
            Place::Silent(life) => return format!("{}s/silent/{life}", self.root).into(),
            Place::Floor => return format!("{}s/floor", self.root).into(),
            Place::Lead => return format!("{}s/lead", self.root).into(),
            Place::Charter => return format!("{}s/charter", self.root).into(),
            Place::Round => return format!("{}s/round", self.root).into(),
        };
        format!("{}s/{kind}{}", self.root, encode(name)).into()
    }

    pub(crate) fn place(&self, key: &str) -> Option<Place> {
        let rest = key.strip_prefix(&self.root)?.strip_prefix("s/")?;
        let Some((kind, name)) = rest.split_once('/') else {
            return match rest {
                "floor" => Some(Place::Floor),
                "lead" => Some(Place::Lead),
                "charter" => Some(Place::Charter),
                "round" => Some(Place::Round),
                _ => None,
            };
        };
        let name = decode(name)?;
        match kind {
            "member" => Some(Place::Card(name)),
            "resource" => Some(Place::Resource(name)),
            "target" => Some(Place::Target(name)),
            "lock" => Some(Place::Lock(name)),
            "ready" => Some(Place::Ready(name)),
            "drain" => Some(Place::Drain(name)),
            "stopped" => Some(Place::Stopped(name)),
            "silent" => Life::try_from(name.to_string()).ok().map(Place::Silent),
            "failing" => {
                let (life, name) = name.split_once('-')?;
                let life = Life::try_from(life.to_owned()).ok()?;
                Some(Place::Failing(life, name.into()))
            }
            _ => None,
        }
    }
}

/// Percent-encodes all bytes except letters, digits and `-_.~`. A leading dot is also encoded,
/// because ZooKeeper rejects `.` and `..`.
fn encode(name: &str) -> String {
    use fmt::Write as _;
    let mut key = String::with_capacity(name.len());
    for (at, byte) in name.bytes().enumerate() {
        if byte.is_ascii_alphanumeric() || b"-_~".contains(&byte) || (byte == b'.' && at > 0) {
            key.push(char::from(byte));
        } else {
            let _ = write!(key, "%{byte:02X}");
        }
    }
    key
}

fn decode(key: &str) -> Option<Name> {
    if !key.contains('%') {
        return Some(key.into());
    }
    let mut bytes = Vec::with_capacity(key.len());
    let mut rest = key.as_bytes();
    while let [first, tail @ ..] = rest {
        if *first == b'%' {
            let digits = std::str::from_utf8(tail.get(..2)?).ok()?;
            bytes.push(u8::from_str_radix(digits, 16).ok()?);
            rest = &tail[2..];
        } else {
            bytes.push(*first);
            rest = tail;
        }
    }
    String::from_utf8(bytes).ok().map(Into::into)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_makes_one_part_of_a_key_and_comes_back() {
        let keys = Keys::new("a/b");
        let long = "ü".repeat(512);
        for name in [
            "queue-1",
            "two words",
            "a/b",
            ".",
            "..",
            "%41",
            "日本",
            &long,
        ] {
            let place = Place::Lock(name.into());
            let key = keys.at(&place);
            assert_eq!(key.matches('/').count(), 4, "{key}");
            assert!(key.is_ascii() && !key.ends_with("/.") && !key.ends_with("/.."));
            assert_eq!(keys.place(&key), Some(place));
            let place = Place::Failing(Life(7), name.into());
            assert_eq!(keys.place(&keys.at(&place)), Some(place));
        }
    }

    #[test]
    fn keys_of_other_groups_and_of_newer_members_are_skipped() {
        let keys = Keys::new("a");
        let other = Keys::new("ab").at(&Place::Lead);
        for key in [
            &other,
            "rebalanser/a/s/future",
            "rebalanser/a/s/lock/%f",
            "x",
        ] {
            assert_eq!(keys.place(key), None, "{key}");
        }
    }

    #[test]
    fn records_take_fields_that_they_do_not_know() {
        let card: Card = read(br#"{"life":"00000000000000ff","share":1,"zone":"b"}"#).unwrap();
        assert_eq!(card.life, Some(Life(255)));
        assert_eq!(read::<Card>(br#"{"life":"moon","share":1}"#), None);
    }
}
