//! Messages as they may come, for tests that people ask for and for `validate`.

use std::sync::Arc;

use base::Wall;
use health::State;
use health::alerting::{Act, End, Item, Kind, Message, Subject};

/// What a test says at this moment; each has a key of its own.
pub fn sample(sink: &str, now: Wall) -> Message {
    let mut subject = Subject::example("roundsman test", State::Down, "this is only a test");
    subject.since = now;
    let mut item = item(subject, Kind::Outage, None);
    item.group = now.0.unsigned_abs();
    message(sink, Act::Begins, vec![item])
}

/// That a test is over, for services that keep it open otherwise.
pub fn over(test: &Message) -> Message {
    let mut over = Message {
        act: Act::Ends,
        ..test.clone()
    };
    for item in &mut over.items {
        (item.closes_group, item.ended) = (true, Some((item.began, End::Well)));
    }
    over
}

/// One message for every state and kind, alone and in company, with what is mostly missing and with
/// what breaks careless templates.
pub fn of_every_state(sink: &str) -> Vec<Message> {
    let mut all = Vec::new();
    let reason = "expected \"ok\", got <b>\\ & 'no'\nand more";
    for (state, kind) in [
        (State::Down, Kind::Outage),
        (State::Unknown, Kind::Outage),
        (State::Up, Kind::Certificate),
        (State::Up, Kind::Slow),
        (State::Up, Kind::Flapping),
    ] {
        let one = || {
            item(
                Subject::example("a \"web\" server", state, reason),
                kind,
                None,
            )
        };
        all.push(message(sink, Act::Begins, vec![one()]));
        all.push(message(sink, Act::Begins, vec![one(), one(), one()]));
    }
    for end in [End::Well, End::Paused, End::Gone] {
        let subject = Subject::example("web", State::Up, "");
        let ended = item(subject, Kind::Outage, Some((Wall(90_000), end)));
        all.push(message(sink, Act::Ends, vec![ended]));
    }
    all
}

fn message(sink: &str, act: Act, items: Vec<Item>) -> Message {
    Message {
        id: 0,
        reached: Vec::new(),
        sink: sink.into(),
        act,
        items,
    }
}

fn item(subject: Subject, kind: Kind, ended: Option<(Wall, End)>) -> Item {
    Item {
        began: subject.since,
        subject: Arc::new(subject),
        kind,
        times: 0,
        group: 1,
        closes_group: ended.is_some(),
        ended,
        held_by: None,
    }
}
