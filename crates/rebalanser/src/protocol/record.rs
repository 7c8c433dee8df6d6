//! What stands in the registry: keys, and values as JSON that people can read there.
//!
//! Under `rebalanser/GROUP/`: `m/LIFE` are the beats, which only a few members look at; everything under
//! `s/` is watched by all. Unknown fields are skipped, so that newer members may add some.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use registry::{Key, Value};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Silence, Strategy};

/// What people call a member or a resource.
pub type Name = Arc<str>;

/// How many bytes a name may have.
pub(crate) const NAME: std::ops::RangeInclusive<usize> = 1..=1024;

/// One life of a member: a random number, never used again.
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

/// A member's sign of life, written anew with each of its writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beat {
    /// Whose.
    #[serde(with = "text")]
    pub name: Name,
    /// Counts this life's writes, those of unknown outcome too.
    pub count: u64,
    /// How long this record must stand still until others may take the member for dead.
    pub ttl_ms: u64,
    /// Whether others may do so at all.
    pub silence: Silence,
}

/// What everybody knows of a member. It comes and goes with its life's first and last beat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Card {
    /// The life that has the name; none while it is away and its resources wait for it.
    pub life: Option<Life>,
    /// Its share of the load, beside others' shares.
    pub share: u32,
    /// It never has more resources than this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub most: Option<u32>,
    /// It wants its resources to be given to others, and then to go.
    #[serde(default, skip_serializing_if = "is_default")]
    pub leaving: bool,
    /// Its resources wait for so long when it goes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub grace_ms: u64,
    /// Who holds a resource that this member is to get waits until it is ready for it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub prepares: bool,
    /// Which process it is, for the next one of its name.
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

/// Something that one member at a time may use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resource {
    /// How much load it is, beside others.
    #[serde(default = "one")]
    pub weight: u32,
}

/// Who shall have a resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// The member's name.
    #[serde(with = "text")]
    pub to: Name,
}

/// The right to use a resource. It outlives a removed resource until its holder has released it or is gone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// The life that holds it.
    pub holder: Option<Life>,
    /// Rises with every start of work on the resource.
    pub token: u64,
    /// How often in a row the holder's work had ended by itself before this start.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restarts: u32,
}

/// Who is ready for a resource that another still holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ready {
    /// Who.
    pub life: Life,
    /// The revision of the [`Target`] that it prepared for.
    pub target: u64,
}

/// Who plans.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lead {
    /// Rises with every change of the coordinator.
    pub epoch: u64,
    /// The coordinator.
    pub life: Life,
}

/// What all members of a group must agree on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Charter {
    /// Of the protocol.
    pub version: u32,
    /// How resources change hands.
    pub strategy: Strategy,
    /// No lock is taken before this is so. A registry that was wiped looks like a new one, while members of before may
    /// still work for a time to live.
    pub open: bool,
    /// Nothing moves but what has no owner.
    #[serde(default, skip_serializing_if = "is_default")]
    pub paused: bool,
}

impl Charter {
    /// Another version may write it in any form. What can't be read is a closed group of the version that it names, or of
    /// version 0: taken for absent, it would have a newcomer try to write its own without end.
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

/// A numbered plan, for the strategies that stop everybody.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// Rises with every plan.
    pub number: u64,
}

/// The protocol's version; members of another one are refused.
pub const VERSION: u32 = 1;

/// Names as plain text.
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

/// The same where there may be none.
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

/// The bytes of a record.
pub(crate) fn write(record: &impl Serialize) -> Value {
    let text =
        serde_json::to_vec(record).expect("records have text for keys and no fallible parts");
    text.into()
}

/// The record in these bytes, unless somebody else wrote them.
pub(crate) fn read<T: DeserializeOwned>(value: &[u8]) -> Option<T> {
    serde_json::from_slice(value).ok()
}

/// A span in whole milliseconds, as records have it.
pub(crate) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// Where a group's records stand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys {
    root: String,
}

/// What a key is for.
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
    /// The keys of a group.
    #[must_use]
    pub fn new(group: &str) -> Self {
        Self {
            root: format!("rebalanser/{}/", encode(group)),
        }
    }

    /// Where all beats begin.
    #[must_use]
    pub fn beats(&self) -> Key {
        format!("{}m/", self.root).into()
    }

    /// Where everything begins that all members watch.
    #[must_use]
    pub fn shared(&self) -> Key {
        format!("{}s/", self.root).into()
    }

    /// Where a resource is listed; its value may be `{}`.
    #[must_use]
    pub fn resource(&self, name: &str) -> Key {
        self.at(&Place::Resource(name.into()))
    }

    /// Where a resource's lock stands.
    #[must_use]
    pub fn lock(&self, name: &str) -> Key {
        self.at(&Place::Lock(name.into()))
    }

    pub(crate) fn beat(&self, life: Life) -> Key {
        format!("{}m/{life}", self.root).into()
    }

    /// The life whose beat stands at a key.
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

/// Letters, digits and `-_.~` as they are, all else as `%XX`; a dot in front too, since ZooKeeper takes no `.` and `..`.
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
