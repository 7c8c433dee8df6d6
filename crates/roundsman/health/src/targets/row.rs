//! [`Row`] and its decoded form.

use std::sync::Arc;

use base::{Duration, Slot, Wall, hash64};
use model::alerting::{FLAPS, Subject};
use model::{Definition, Locations, ProbeKinds, Reason, Source, State, Status, definition};

use super::encoding;
use super::status_entry::StatusEntry;
use crate::cluster::Votes;

/// One target's definition and status. Both stay encoded, because a node has a row for every target but
/// checks only some. Most methods read one field without decoding the rest; [`Row::open`] decodes everything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The encoded definition, shared with the store.
    definition: Arc<[u8]>,
    /// The encoded status with its votes, possibly preceded by its store key.
    status: Arc<[u8]>,
    pub slot: Slot,
    /// The offset at which the encoded status begins in `status`. The highest bits hold [`FLAGS`] instead.
    at: u16,
    pub source: Source,
    state: State,
}

/// Flag: the API also defines this name, but the config file's definition wins.
const SHADOWED: u16 = 1 << 15;
const SUSPENDED: u16 = 1 << 14;
/// Flag: the status has had enough transitions to be flapping.
const MAY_FLAP: u16 = 1 << 13;
/// The flag bits of `Row::at`. The offset never uses these bits, because a store key has at most 801 bytes.
const FLAGS: u16 = SHADOWED | SUSPENDED | MAY_FLAP;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenRow {
    row: Row,
    pub definition: Arc<Definition>,
    /// The target's status, which readers see only once it is on disk.
    pub status: Status,
    /// The votes on the last verdict; `None` if none were requested.
    pub votes: Option<Arc<Votes>>,
}

impl std::ops::Deref for OpenRow {
    type Target = Row;

    fn deref(&self) -> &Row {
        &self.row
    }
}

impl OpenRow {
    /// Returns the target's data for use in alerts. The warnings that the owner has found are left out.
    #[must_use]
    pub fn subject(&self, now: Wall, probes: ProbeKinds) -> Subject {
        Subject::of((&self.definition, &self.status), &[], now, probes)
    }

    #[must_use]
    pub fn new(
        slot: Slot,
        definition: Arc<Definition>,
        (source, shadowed): (Source, bool),
        status: Status,
        votes: Option<Arc<Votes>>,
    ) -> Self {
        let bytes = definition::encode(&definition);
        let origin = (source, shadowed);
        Self {
            row: Row::new(slot, bytes.into(), origin, &status, &votes),
            definition,
            status,
            votes,
        }
    }

    #[must_use]
    pub const fn row(&self) -> &Row {
        &self.row
    }
}

fn encoded(status: &Status, votes: &Option<Arc<Votes>>) -> Arc<[u8]> {
    let entry = StatusEntry {
        status: status.clone(),
        by: "".into(),
        votes: votes.clone(),
        is_chosen: false,
    };
    entry.encode().into()
}

fn flap_flag(status: &[u8]) -> u16 {
    MAY_FLAP * u16::from(encoding::transition_in(status) as usize >= FLAPS)
}

impl Row {
    pub(crate) fn new(
        slot: Slot,
        definition: Arc<[u8]>,
        (source, shadowed): (Source, bool),
        status: &Status,
        votes: &Option<Arc<Votes>>,
    ) -> Self {
        let entry = encoded(status, votes);
        let at = flap_flag(&entry) | if shadowed { SHADOWED } else { 0 };
        Self {
            definition,
            status: entry,
            slot,
            at,
            source,
            state: status.state,
        }
    }

    pub(crate) fn with_status(&self, status: &Status, votes: &Option<Arc<Votes>>) -> Self {
        self.with_entry((encoded(status, votes), 0), status.state)
    }

    /// Returns a copy of the row with another status, whose encoding begins at offset `from` of `entry`.
    pub(crate) fn with_entry(&self, (entry, from): (Arc<[u8]>, usize), state: State) -> Self {
        let flags = self.at & FLAGS & !MAY_FLAP | flap_flag(&entry[from..]);
        let from = u16::try_from(from).expect("a key has at most 801 bytes");
        Self {
            status: entry,
            at: flags | from,
            state,
            ..self.clone()
        }
    }

    /// Uses the buffer of `other`'s status instead of its own, if both have the same bytes.
    pub(crate) fn share_equal_status(&mut self, other: &Self) {
        if self.status == other.status {
            self.status = Arc::clone(&other.status);
        }
    }

    pub(crate) fn with_definition(
        &self,
        definition: Arc<[u8]>,
        (source, shadowed): (Source, bool),
    ) -> Self {
        let shadowed = if shadowed { SHADOWED } else { 0 };
        Self {
            definition,
            at: self.at & !SHADOWED | shadowed,
            source,
            ..self.clone()
        }
    }

    /// Whether the row's definition is the same allocation as `definition`, not merely equal bytes.
    pub(crate) fn shares_definition(&self, definition: &Arc<[u8]>) -> bool {
        Arc::ptr_eq(&self.definition, definition)
    }

    /// Whether the row's status is the same allocation as `entry`, not merely equal bytes.
    pub(crate) fn shares_entry(&self, entry: &Arc<[u8]>) -> bool {
        Arc::ptr_eq(&self.status, entry)
    }

    /// Whether `other` is a clone of this row, and not only equal to it.
    pub(crate) fn is_clone_of(&self, other: &Self) -> bool {
        self.shares_definition(&other.definition)
            && self.shares_entry(&other.status)
            && self.at == other.at
    }

    #[must_use]
    pub const fn shadowed(&self) -> bool {
        self.at & SHADOWED != 0
    }

    pub(crate) fn packed(&self) -> &[u8] {
        &self.definition
    }

    pub(crate) const fn shared_definition(&self) -> &Arc<[u8]> {
        &self.definition
    }

    fn status_bytes(&self) -> &[u8] {
        &self.status[usize::from(self.at & !FLAGS)..]
    }

    /// Returns a hash of the status if the status is foreign to `owner`: another node wrote it, or it was
    /// chosen among concurrent writes, so `owner` may not know it. Returns 0 if `owner` wrote the status or
    /// no node did. The result goes into the checksum that identifies the targets of a watermark.
    pub(crate) fn foreign_to(&self, owner: &str) -> u64 {
        let entry = self.status_bytes();
        match StatusEntry::observer_in(entry) {
            Some(by) if by.is_empty() || by == owner => 0,
            _ => hash64(entry),
        }
    }

    #[must_use]
    pub fn name(&self) -> &str {
        definition::name_in(&self.definition)
    }

    /// The zone, if this row is a per-zone check of a target with `each`.
    #[must_use]
    pub fn zone(&self) -> Option<&str> {
        definition::split_zone(self.name()).1
    }

    /// Whether the target has an overall state, combined from per-zone checks, and is not probed itself.
    #[must_use]
    pub fn is_overall(&self) -> bool {
        definition::is_overall_in(&self.definition)
    }

    /// The zones that check the target.
    #[must_use]
    pub fn locations(&self) -> Option<Locations> {
        definition::locations_in(&self.definition)
    }

    #[must_use]
    pub fn shared_name(&self) -> Arc<str> {
        self.name().into()
    }

    /// What the target is shown as: its title, or its name if it has none.
    #[must_use]
    pub fn title(&self) -> &str {
        self.own_title().unwrap_or_else(|| self.name())
    }

    #[must_use]
    pub fn own_title(&self) -> Option<&str> {
        definition::title_in(&self.definition)
    }

    /// The target's state, which readers see only once it is on disk.
    #[must_use]
    pub const fn state(&self) -> State {
        self.state
    }

    /// The sequence number of the target's last state change; 0 before the first.
    #[must_use]
    pub fn transition(&self) -> u32 {
        encoding::transition_in(self.status_bytes())
    }

    /// Whether the target has changed its state often enough to be flapping. This does not read the status,
    /// which would miss the CPU cache in a pass over all targets.
    #[must_use]
    pub const fn may_flap(&self) -> bool {
        self.at & MAY_FLAP != 0
    }

    #[must_use]
    pub fn group(&self) -> Option<&str> {
        definition::group_in(&self.definition)
    }

    pub fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        definition::labels_in(&self.definition)
    }

    #[must_use]
    pub fn probe_tag(&self) -> u64 {
        definition::probe_tag_in(&self.definition)
    }

    #[must_use]
    pub fn interval_and_timeout(&self) -> (Duration, Duration) {
        definition::pace_in(&self.definition)
    }

    /// The least time between two checks of a streak: the retry interval, or else the interval.
    pub(crate) fn streak_interval(&self) -> Duration {
        let (interval, _timeout) = self.interval_and_timeout();
        definition::codec::retry_interval_in(&self.definition).unwrap_or(interval)
    }

    /// Decodes the definition, which costs a few hundred nanoseconds.
    #[must_use]
    pub fn definition(&self) -> Arc<Definition> {
        let definition = definition::decode(&self.definition);
        Arc::new(definition.expect("a row holds only valid encodings"))
    }

    /// Whether the definition or an operator pauses the target. `state` becomes `Paused` a moment later.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.is_suspended() || definition::is_paused_in(&self.definition)
    }

    pub(crate) const fn is_suspended(&self) -> bool {
        self.at & SUSPENDED != 0
    }

    #[doc(hidden)] // public for the tests of `history`
    pub fn with_suspended(mut self, is_suspended: bool) -> Self {
        self.at = self.at & !SUSPENDED | if is_suspended { SUSPENDED } else { 0 };
        self
    }

    /// Decodes the definition for the scheduler. `paused` is also set if an operator has paused the target.
    pub(crate) fn scheduled(&self) -> Arc<Definition> {
        let mut definition = self.definition();
        Arc::make_mut(&mut definition).paused |= self.is_suspended();
        definition
    }

    /// Decodes the status and its votes. The writer's name is set only if the bytes came from the store.
    pub(crate) fn entry(&self) -> StatusEntry {
        let entry = StatusEntry::decode(self.status_bytes());
        entry.expect("a row holds only valid encodings")
    }

    #[must_use]
    pub fn status(&self) -> Status {
        self.entry().status
    }

    #[must_use]
    pub fn since(&self) -> Wall {
        encoding::since_in(self.status_bytes())
    }

    pub(crate) fn reason(&self) -> Reason {
        encoding::reason_in(self.status_bytes())
    }

    #[must_use]
    pub fn votes(&self) -> Option<Arc<Votes>> {
        self.entry().votes
    }

    #[must_use]
    pub fn is_unconfirmed(&self) -> bool {
        self.state == State::Unknown && self.reason() == Reason::Unconfirmed
    }

    #[must_use]
    pub fn has_no_live_node(&self) -> bool {
        self.state == State::Unknown && self.reason() == Reason::NoLiveNode
    }

    /// See [`Status::permanent_gap_cause`].
    #[must_use]
    pub fn permanent_gap_cause(&self) -> Option<model::InconclusiveReason> {
        (self.state == State::Unknown).then(|| self.status().permanent_gap_cause())?
    }

    /// Whether this is a `push` target whose job has never reported, and is not late yet.
    #[must_use]
    pub fn awaits_first_heartbeat(&self) -> bool {
        matches!(self.state, State::Up | State::Unknown)
            && self.probe_tag() == model::Push::TAG
            && (self.transition() == 0
                || (self.status().detail).is_some_and(|it| it.for_node() == FIRST_HEARTBEAT))
    }

    /// See [`Status::is_outage`].
    #[must_use]
    pub fn is_outage(&self) -> bool {
        self.state == State::Down || self.is_unconfirmed()
    }

    #[must_use]
    pub fn open(&self) -> OpenRow {
        let entry = self.entry();
        OpenRow {
            row: self.clone(),
            definition: self.definition(),
            status: entry.status,
            votes: entry.votes,
        }
    }
}

/// Why a job that has never reported is `unknown`. Statuses store this text as their detail.
pub const FIRST_HEARTBEAT: &str = "waiting for its first heartbeat";
/// Why a job is `unknown` after a maintenance window.
pub(crate) const AFTER_MAINTENANCE: &str = "no run has been due since the maintenance ended";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Vote;
    use crate::targets::testing::definition;
    use model::ProbeSpec;
    use model::definition::encode;

    /// Returns definitions with varied values in the fields that a row reads without decoding.
    fn definitions() -> Vec<Arc<Definition>> {
        let long = "é".repeat(200);
        let mut all = Vec::new();
        for (n, name) in ["web", "a b/ü", &long].into_iter().enumerate() {
            let plain = definition(name);
            all.push(Arc::clone(&plain));
            all.push(Arc::new(Definition {
                probe: ProbeSpec::http_get("http://db/"),
                interval: Duration::from_micros(1_500_001 + n as u64),
                timeout: Duration::from_micros(700_003),
                paused: true,
                labels: [("team".into(), "pay".into())].into(),
                group: Some("wëb".into()),
                ..Definition::clone(&plain)
            }));
        }
        all
    }

    fn status() -> Status {
        let up = Status::new(Wall(5)).changed(State::Up, Wall(7), Reason::None, None, 1);
        up.changed(
            State::Down,
            Wall(-9),
            Reason::Refused,
            Some("why".into()),
            2,
        )
    }

    fn votes() -> Option<Arc<Votes>> {
        let vote = Vote {
            node: "n1".into(),
            passed: Some(false),
            reason: Reason::Refused,
        };
        Some(Arc::new(Votes {
            votes: vec![vote],
            contested: true,
        }))
    }

    fn packed(definition: &Definition) -> Arc<[u8]> {
        encode(definition).into()
    }

    fn row(definition: &Definition) -> Row {
        let origin = (Source::File, true);
        Row::new(Slot(7), packed(definition), origin, &status(), &votes())
    }

    #[test]
    fn row_accessors_match_the_decoded_definition_and_status() {
        for definition in definitions() {
            let row = row(&definition);
            assert_eq!(row.name(), &*definition.name);
            assert_eq!(row.shared_name(), definition.name);
            assert_eq!(
                row.interval_and_timeout(),
                (definition.interval, definition.timeout)
            );
            assert_eq!(row.group(), definition.group.as_deref());
            assert_eq!(row.probe_tag(), definition.probe.tag());
            assert_eq!(row.is_paused(), definition.paused);
            assert_eq!(row.definition(), definition);
            assert_eq!((row.state(), row.transition()), (State::Down, 2));
            assert_eq!((row.since(), row.reason()), (Wall(-9), Reason::Refused));
            assert_eq!((row.source, row.shadowed()), (Source::File, true));
        }
    }

    #[test]
    fn opening_a_row_decodes_its_definition_status_and_votes() {
        let row = row(&definition("web"));
        let open = row.open();
        assert_eq!((&open.status, &open.votes), (&status(), &votes()));
        assert_eq!(
            (open.definition.clone(), open.slot),
            (definition("web"), Slot(7))
        );
        assert_eq!(open.row(), &row);
    }

    #[test]
    fn status_and_definition_are_replaced_independently() {
        let other = definition("other");
        let row = row(&definition("web"));
        let up = Status::new(Wall(1));
        let changed = row.with_status(&up, &None);
        assert_eq!((changed.status(), changed.votes()), (up, None));
        assert_eq!(changed.definition(), definition("web"));
        let changed = row.with_definition(packed(&other), (Source::Api, false));
        assert_eq!((changed.status(), changed.votes()), (status(), votes()));
        assert_eq!((changed.name(), changed.transition()), ("other", 2));
        assert_eq!((changed.source, changed.shadowed()), (Source::Api, false));
    }

    #[test]
    fn a_row_shares_the_stores_status_bytes() {
        let entry = StatusEntry {
            status: status(),
            by: "n1".into(),
            votes: votes(),
            is_chosen: false,
        };
        let bytes: Arc<[u8]> = [b"sweb".to_vec(), entry.encode()].concat().into();
        let fresh = Status::new(Wall(1));
        let origin = (Source::File, false);
        let row = Row::new(Slot(7), packed(&definition("web")), origin, &fresh, &None);
        assert!(!row.shares_entry(&bytes));
        let row = row.with_entry((Arc::clone(&bytes), 4), State::Down);
        assert!(row.shares_entry(&bytes));
        assert_eq!(row.entry(), entry);
        let origin = (Source::File, true);
        let row = row.with_definition(packed(&definition("web")), origin);
        assert_eq!((row.entry(), row.shadowed()), (entry, true));
        assert_eq!((row.state(), row.transition()), (State::Down, 2));
    }

    #[test]
    fn rows_share_a_status_only_if_it_is_equal() {
        let added_at = |wall: Wall| {
            let origin = (Source::File, false);
            let status = Status::new(wall);
            Row::new(Slot(7), packed(&definition("web")), origin, &status, &None)
        };
        let first = added_at(Wall(1));

        let mut together = added_at(Wall(1));
        together.share_equal_status(&first);
        assert!(together.shares_entry(&first.status));

        let mut later = added_at(Wall(2));
        later.share_equal_status(&first);
        assert_eq!(later, added_at(Wall(2)));
    }

    #[test]
    fn a_row_and_an_optional_row_both_take_forty_bytes() {
        assert_eq!((size_of::<Row>(), size_of::<Option<Row>>()), (40, 40));
        assert!(16 + size_of::<[Option<Row>; crate::targets::CHUNK]>() <= 1_280);
    }
}
