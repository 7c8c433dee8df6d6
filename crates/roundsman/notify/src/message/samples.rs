//! Sample messages, for test notifications and for validating templates.

use std::sync::Arc;

use base::Wall;
use model::State;
use model::alerting::{Act, Condition, End, Item, Kind, Message, Subject};

use crate::Origin;

/// No check fails for this reason, so it identifies a test.
const TEST_REASON: &str = "this is only a test";

pub fn is_test(item: &Item) -> bool {
    *item.subject.reason == *TEST_REASON
}

/// A test notification. Its key is derived from `now`, so each test is a separate incident.
pub fn test_message(sink: &str, now: Wall) -> Message {
    let mut subject = Subject::example("roundsman test", State::Down, TEST_REASON);
    subject.since = now;
    let mut item = item(subject, Kind::Outage, None);
    item.group = now.0.unsigned_abs();
    message(sink, Act::Begins, vec![item])
}

/// The recovery of a test notification, for services that would keep its incident open.
pub fn recovery_of(test: &Message) -> Message {
    let mut recovery = test.clone();
    recovery.act = Act::Ends;
    for item in &mut recovery.items {
        (item.closes_group, item.ended) = (true, Some((item.began, End::Well)));
    }
    recovery
}

/// The sender of [`of_every_state`].
pub(crate) fn origin() -> Origin {
    Origin {
        node: "node".into(),
        page: "http://127.0.0.1:7717".into(),
        now: Wall(120_000),
    }
}

/// A typical outage and its recovery at `now`, each with the time of sending.
pub(crate) fn outage_and_recovery(sink: &str, now: Wall) -> [(Message, Wall); 2] {
    let began = Wall(now.0 - 750_000);
    let shop = |state, reason| {
        let mut subject = Subject::example("shop", state, reason);
        (subject.since, subject.group) = (began, Some("web".into()));
        subject.address = "https://shop.example.org/".into();
        subject.labels = [("team".into(), "pay".into())].into();
        subject
    };
    let outage = item(shop(State::Down, "connection refused"), Kind::Outage, None);
    let recovery = item(shop(State::Up, ""), Kind::Outage, Some((now, End::Well)));
    [
        (message(sink, Act::Begins, vec![outage]), began),
        (message(sink, Act::Ends, vec![recovery]), now),
    ]
}

/// Messages of every state and kind, with one and several items, missing fields and special
/// characters.
pub(crate) fn of_every_state(sink: &str) -> Vec<Message> {
    let mut all = Vec::new();
    let reason = "expected \"ok\", got <b>\\ & 'no'\nand more";
    for (state, kind) in [
        (State::Down, Kind::Outage),
        (State::Unknown, Kind::Outage),
        (State::Up, Kind::Certificate),
        (State::Up, Kind::Condition(Condition::Slow)),
        (State::Up, Kind::Flapping),
    ] {
        let subject = Subject::example("a \"web\" server", state, reason);
        let one = item(subject, kind, None);
        all.extend([1, 3].map(|count| message(sink, Act::Begins, vec![one.clone(); count])));
    }

    let outage = item(
        overall(State::Down, "down from ap (refused), up from eu"),
        Kind::Outage,
        None,
    );
    let partial = item(
        overall(State::Up, "down from ap (refused), up from eu, us"),
        Kind::Condition(Condition::Partial),
        None,
    );
    let of_zones = [outage, partial, item(zone("office"), Kind::Outage, None)];
    all.extend(of_zones.map(|one| message(sink, Act::Begins, vec![one])));

    for end in [End::Well, End::Paused, End::Gone] {
        let subject = Subject::example("web", State::Up, "");
        let ended = item(subject, Kind::Outage, Some((Wall(90_000), end)));
        all.push(message(sink, Act::Ends, vec![ended]));
    }

    let mut unchecked = Subject::example("web", State::Unknown, "no uplink");
    unchecked.is_unchecked = true;
    for (act, ended) in [
        (Act::Begins, None),
        (Act::Ends, Some((Wall(90_000), End::Well))),
    ] {
        let gap = item(unchecked.clone(), Kind::Outage, ended);
        all.push(message(sink, act, vec![gap]));
    }
    all
}

/// A target that is checked from several zones.
pub(crate) fn overall(state: State, detail: &str) -> Subject {
    let reason = if state == State::Up { "" } else { "refused" };
    let mut subject = Subject::example("shop", state, reason);
    (subject.is_overall, subject.detail) = (true, Some(detail.into()));
    subject
}

pub(crate) fn zone(name: &str) -> Subject {
    let mut subject = Subject::example(name, State::Down, "no node of the zone responds (n1)");
    (subject.is_node, subject.is_zone) = (true, true);
    subject
}

pub(crate) fn message(sink: &str, act: Act, items: Vec<Item>) -> Message {
    Message::new(0, sink.into(), act, items)
}

pub(crate) fn item(subject: Subject, kind: Kind, ended: Option<(Wall, End)>) -> Item {
    Item {
        began: subject.since,
        since: subject.since,
        is_gap: subject.is_unchecked,
        subject: Arc::new(subject),
        kind,
        times: 0,
        group: 1,
        closes_group: ended.is_some(),
        ended,
        joins_group: false,
        shares_ring: false,
        rings_again: false,
        held_by: None,
    }
}
