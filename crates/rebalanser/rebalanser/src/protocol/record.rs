//! The keys and JSON records that a group stores in the registry.
//!
//! All keys are under `rebalanser/GROUP/`. `m/SESSION` holds the heartbeat of each session, and
//! only a few members read those. All members watch the keys under `s/`. Unknown fields are
//! ignored, so that newer members can add fields.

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
pub struct SessionId(pub u64);

impl SessionId {
    fn parse(text: &str) -> Option<Self> {
        u64::from_str_radix(text, 16).ok().map(Self)
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SessionId({self})")
    }
}

impl From<SessionId> for String {
    fn from(session: SessionId) -> Self {
        session.to_string()
    }
}

impl TryFrom<String> for SessionId {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        u64::from_str_radix(&text, 16).map(Self)
    }
}

/// A member's heartbeat, which is updated by each of its writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The member's name.
    pub name: Name,
    /// The number of writes in this session, including those with unknown outcome.
    pub count: u64,
    /// How long this record must stay unchanged before other members may evict the member.
    pub ttl_ms: u64,
    /// The member's silence policy, which determines whether it may be evicted.
    pub silence: Silence,
}

/// A [`Heartbeat`] as it is stored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredHeartbeat {
    #[serde(flatten)]
    pub heartbeat: Heartbeat,
    /// The token that the member would give a new lock, for backups. A stored heartbeat may lack it.
    pub next_token: Option<u64>,
}

/// The member record, which all members watch. It is created when a session joins and removed when
/// it leaves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRecord {
    /// The id of the session that holds the name, or `None` during the grace period of an absent
    /// member.
    pub life: Option<SessionId>,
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
    /// An application-defined identifier of the process, which a later member with the same name can read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<Name>,
}

impl MemberRecord {
    /// Returns the session that holds the member's name, or `None` if the member is absent.
    pub(crate) const fn session(&self) -> Option<SessionId> {
        self.life
    }
}

/// A [`MemberRecord`] as it is stored, with the fields that only the protocol uses.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredMemberRecord {
    #[serde(flatten)]
    pub record: MemberRecord,
    #[serde(flatten)]
    pub traits: Traits,
}

/// The parts of the protocol that a member implements or uses. Every member writes both flags as `true`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Traits {
    /// Whether the member reads the [`Floor`] and gives new locks a token above it.
    #[serde(rename = "reads_floor")]
    pub respects_floor: bool,
    /// Whether the member sets [`StoredLock::started`]. No member joins while one without this flag is running.
    pub acknowledges: bool,
    /// The hash of the list of resources that the member declares.
    #[serde(rename = "declares", skip_serializing_if = "Option::is_none")]
    pub list_digest: Option<u64>,
}

/// A [`Lock`] as it is stored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredLock {
    #[serde(flatten)]
    pub lock: Lock,
    /// Whether the holder has confirmed that the work has started, and has not found it hanging since.
    #[serde(default, skip_serializing_if = "is_default")]
    pub started: bool,
}

/// The largest fencing token of any deleted lock. New locks start above it, so tokens never decrease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Floor {
    pub token: u64,
}

/// Records that a member with [`Silence::Wait`] has sent no heartbeat for its TTL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Silent {
    /// The revision of the member's last heartbeat.
    pub beat: u64,
}

/// Records that the work on a resource keeps failing on one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Failing {
    /// Whether the resource should move to another member.
    #[serde(rename = "release")]
    pub asks_to_move: bool,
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
    pub to: Name,
}

/// The right to use a resource. If the resource is removed, its lock remains until the holder has released
/// the lock or is gone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// The session that holds the lock.
    pub holder: Option<SessionId>,
    /// The fencing token, which increases with every start of work on the resource.
    pub token: u64,
    /// The number of consecutive times that the holder's work ended by itself before this start.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restarts: u32,
}

/// Records that the next owner has prepared for a resource that another member still holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ready {
    /// The id of the next owner's session.
    pub life: SessionId,
    /// The revision of the [`Target`] that the next owner prepared for.
    pub target: u64,
}

/// The coordinator record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lead {
    /// A number that increases with every change of coordinator.
    pub epoch: u64,
    /// The id of the coordinator's session.
    pub life: SessionId,
}

/// The group's settings, on which all members must agree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSettings {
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

impl GroupSettings {
    /// Decodes the group's settings, which another protocol version may store in an unreadable
    /// format.
    ///
    /// Unreadable settings are returned as those of a closed group with another version, so that
    /// the member refuses to join. If they counted as absent, a new member would try to create them
    /// forever.
    pub(crate) fn read(value: &[u8]) -> Self {
        if let Some(settings) = read(value) {
            return settings;
        }

        let other_version = version_field(value).filter(|version| *version != VERSION);
        Self {
            version: other_version.unwrap_or(UNKNOWN_VERSION),
            strategy: Strategy::default(),
            open: false,
            paused: false,
        }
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

/// Stands for the version of unreadable settings that name no other version.
const UNKNOWN_VERSION: u32 = 0;

/// Returns the field `version` of any JSON object.
fn version_field(value: &[u8]) -> Option<u32> {
    let object = read::<serde_json::Value>(value)?;
    u32::try_from(object.get("version")?.as_u64()?).ok()
}

const fn one() -> u32 {
    1
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

pub(crate) fn write(record: &impl Serialize) -> Value {
    let text =
        serde_json::to_vec(record).expect("records have string keys and serialize infallibly");
    text.into()
}

/// Decodes a record, or returns `None` if the value is not a valid `T`.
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

/// Identifies a record: the parsed form of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RecordId {
    /// A [`MemberRecord`].
    Member(Name),
    Resource(Name),
    /// A resource's assignment: the member that should own it.
    Target(Name),
    /// A resource's lock: the session that holds it now.
    Lock(Name),
    /// The report that a resource's next owner has prepared.
    Ready(Name),
    /// The request that a member give up its resources.
    Drain(Name),
    /// A [`Resource`] that the registry has lost.
    Lost(Name),
    /// A member's report that it has stopped all work for a plan.
    Stopped(Name),
    /// A session's report that the work on a resource keeps failing.
    Failing(SessionId, Name),
    /// A session that has stopped its heartbeats, but keeps its locks.
    Silent(SessionId),
    /// The largest fencing token of any deleted lock.
    Floor,
    /// The coordinator's record.
    Lead,
    Settings,
    /// The number of the latest plan.
    Round,
}

impl Keys {
    /// The prefix of the keys of all groups.
    pub(crate) const ALL: &str = "rebalanser/";

    /// Returns the key builder for `group`.
    #[must_use]
    pub fn new(group: &str) -> Self {
        Self {
            root: format!("{}{}/", Self::ALL, encode(group)),
        }
    }

    /// Returns the name of the group to which a key belongs.
    pub(crate) fn group_of(key: &str) -> Option<Name> {
        decode(key.strip_prefix(Self::ALL)?.split_once('/')?.0)
    }

    /// Returns the prefix of all keys of the group.
    pub(crate) fn root(&self) -> Key {
        self.root.as_str().into()
    }

    /// Returns the prefix of all heartbeats.
    #[must_use]
    pub fn heartbeats(&self) -> Key {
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
        self.at(&RecordId::Resource(name.into()))
    }

    /// Returns the key of a resource's lock.
    #[must_use]
    pub fn lock(&self, name: &str) -> Key {
        self.at(&RecordId::Lock(name.into()))
    }

    pub(crate) fn heartbeat(&self, session: SessionId) -> Key {
        format!("{}m/{session}", self.root).into()
    }

    /// Whether the key is one that all members watch.
    pub(crate) fn is_shared(&self, key: &str) -> bool {
        (key.strip_prefix(&self.root)).is_some_and(|rest| rest.starts_with("s/"))
    }

    /// Returns the session to which a heartbeat key belongs.
    pub(crate) fn session_of(&self, key: &str) -> Option<SessionId> {
        let text = key.strip_prefix(&self.root)?.strip_prefix("m/")?;
        SessionId::parse(text)
    }

    /// Returns the registry key of a record. This is the inverse of [`Self::parse`].
    pub(crate) fn at(&self, id: &RecordId) -> Key {
        let (kind, name) = match id {
            RecordId::Member(name) => ("member/", name),
            RecordId::Resource(name) => ("resource/", name),
            RecordId::Target(name) => ("target/", name),
            RecordId::Lock(name) => ("lock/", name),
            RecordId::Ready(name) => ("ready/", name),
            RecordId::Drain(name) => ("drain/", name),
            RecordId::Lost(name) => ("lost/", name),
            RecordId::Stopped(name) => ("stopped/", name),
            RecordId::Failing(session, name) => {
                return format!("{}s/failing/{session}-{}", self.root, encode(name)).into();
            }
            RecordId::Silent(session) => return format!("{}s/silent/{session}", self.root).into(),
            RecordId::Floor => return format!("{}s/floor", self.root).into(),
            RecordId::Lead => return format!("{}s/lead", self.root).into(),
            RecordId::Settings => return format!("{}s/charter", self.root).into(),
            RecordId::Round => return format!("{}s/round", self.root).into(),
        };
        format!("{}s/{kind}{}", self.root, encode(name)).into()
    }

    /// Returns the record that a key names, or `None` if the key is malformed, of an unknown kind,
    /// or not among the keys of this group that all members watch.
    pub(crate) fn parse(&self, key: &str) -> Option<RecordId> {
        let rest = key.strip_prefix(&self.root)?.strip_prefix("s/")?;
        let Some((kind, name)) = rest.split_once('/') else {
            // These records exist once per group, so their keys contain no name.
            return match rest {
                "floor" => Some(RecordId::Floor),
                "lead" => Some(RecordId::Lead),
                "charter" => Some(RecordId::Settings),
                "round" => Some(RecordId::Round),
                _ => None,
            };
        };

        let name = decode(name)?;
        match kind {
            "member" => Some(RecordId::Member(name)),
            "resource" => Some(RecordId::Resource(name)),
            "target" => Some(RecordId::Target(name)),
            "lock" => Some(RecordId::Lock(name)),
            "ready" => Some(RecordId::Ready(name)),
            "drain" => Some(RecordId::Drain(name)),
            "lost" => Some(RecordId::Lost(name)),
            "stopped" => Some(RecordId::Stopped(name)),
            "silent" => SessionId::parse(&name).map(RecordId::Silent),
            "failing" => {
                let (session, name) = name.split_once('-')?;
                Some(RecordId::Failing(SessionId::parse(session)?, name.into()))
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

/// Reverses [`encode`]. Returns `None` if an escape is malformed or the result is not UTF-8.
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
    fn any_name_encodes_to_one_key_segment_and_round_trips() {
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
            let id = RecordId::Lock(name.into());
            let key = keys.at(&id);
            assert_eq!(key.matches('/').count(), 4, "{key}");
            assert!(key.is_ascii() && !key.ends_with("/.") && !key.ends_with("/.."));
            assert_eq!(keys.parse(&key), Some(id));
            let id = RecordId::Failing(SessionId(7), name.into());
            assert_eq!(keys.parse(&keys.at(&id)), Some(id));
        }
    }

    #[test]
    fn parsing_skips_keys_that_are_malformed_unknown_or_of_another_group() {
        let keys = Keys::new("a");
        let other = Keys::new("ab").at(&RecordId::Lead);
        for key in [
            &other,
            "rebalanser/a/s/future",
            "rebalanser/a/s/lock/%f",
            "x",
        ] {
            assert_eq!(keys.parse(key), None, "{key}");
        }
    }

    #[test]
    fn unknown_record_fields_are_ignored() {
        let record: MemberRecord =
            read(br#"{"life":"00000000000000ff","share":1,"zone":"b"}"#).unwrap();
        assert_eq!(record.life, Some(SessionId(255)));
        assert_eq!(read::<MemberRecord>(br#"{"life":"moon","share":1}"#), None);
    }
}
