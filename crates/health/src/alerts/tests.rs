//! The core with one sink, over hours: what people complained of elsewhere, each by its name.

mod delivery;
mod suppression;

use super::*;
use crate::outcome::Reason;
use crate::status::{State, Status};

const MINUTE: i64 = 60_000;

/// One node, or one after another, over the same entries.
struct Office {
    core: Alerts,
    now: Time,
    entries: BTreeMap<Key, Vec<u8>>,
    plan: Plan,
    subjects: BTreeMap<Arc<str>, Arc<Subject>>,
    /// What sinks say.
    answer: Answer,
    /// This one hears nothing whatever the others do.
    deaf: Option<&'static str>,
    /// Computes the response from the message and the default; `None` for a request that hangs.
    respond: fn(&Message, Answer) -> Option<Answer>,
    attempted: Vec<Message>,
    heard: Vec<Message>,
    others_fail: bool,
}

/// The most subjects that a turn evaluates.
const SLICE: usize = 100;

impl Office {
    fn with(sink: Sink) -> Self {
        let plan = Plan {
            sinks: vec![sink],
            elsewhere: Vec::new(),
            windows: Vec::new(),
            is_new: false,
        };
        let mut office = Self {
            core: Alerts::new("a".into(), Patterns::default(), SLICE, None),
            now: Time(1_000_000),
            entries: BTreeMap::new(),
            plan,
            subjects: BTreeMap::new(),
            answer: Answer::Delivered,
            deaf: None,
            respond: |_, answer| Some(answer),
            attempted: Vec::new(),
            heard: Vec::new(),
            others_fail: false,
        };
        office.boot();
        office
    }

    fn new() -> Self {
        Self::with(Sink::new("oncall"))
    }

    fn wall(&self) -> Wall {
        Wall(i64::try_from(self.now.0 / 1_000).unwrap())
    }

    /// Another process takes over, with what is written down.
    fn boot(&mut self) {
        self.core = Alerts::new("a".into(), Patterns::default(), SLICE, None);
        for (key, value) in self.entries.clone() {
            self.give(Input::Stored(key, vec![value]));
        }
        self.give(Input::Plan(Arc::new(self.plan.clone())));
        for (id, subject) in self.subjects.clone() {
            self.give(Input::Subject(id, Some(subject)));
        }
        self.give(Input::Complete);
    }

    fn give(&mut self, input: Input) {
        let wall = self.wall();
        self.core.handle(self.now, wall, input);
        self.turn();
    }

    fn turn(&mut self) {
        let (wall, fails) = (self.wall(), self.others_fail);
        self.core.turn(self.now, wall, &|| fails);
        while let Some(output) = self.core.poll() {
            match output {
                Output::Write(write, key, value) => {
                    match value {
                        Some(value) => drop(self.entries.insert(key, value)),
                        None => drop(self.entries.remove(&key)),
                    }
                    self.core.handle(self.now, wall, Input::Safe(write));
                }
                Output::Send(message) => {
                    let id = message.id;
                    let answer = match self.deaf.is_some_and(|deaf| *message.sink == *deaf) {
                        true => Answer::Refused("no".into()),
                        false => self.answer.clone(),
                    };
                    self.attempted.push(Message::clone(&message));
                    let Some(answer) = (self.respond)(&message, answer) else {
                        continue;
                    };
                    if answer == Answer::Delivered {
                        self.heard.push(*message);
                    }
                    self.core
                        .handle(self.now, wall, Input::Answered(id, answer));
                }
                Output::AlertStatus(_) => {}
            }
        }
    }

    fn pass(&mut self, minutes: i64) {
        self.seconds(u64::try_from(minutes).unwrap() * 60);
    }

    fn seconds(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            let due = self.core.deadline().unwrap_or(end);
            self.now = due.max(Time(self.now.0 + 1_000)).min(end);
            self.turn();
        }
    }

    /// A target is so from now on.
    fn is(&mut self, name: &str, state: State) {
        self.becomes(name, state, |_| {});
    }

    fn becomes(&mut self, name: &str, state: State, change: impl FnOnce(&mut Subject)) {
        let wall = self.wall();
        let mut subject = Subject::example(name, state, "refused");
        subject.since = wall;
        subject.rises_in = Duration::from_secs(5);
        subject.incidents = match state {
            State::Down => [Incident {
                kind: Kind::Outage,
                began: wall,
                level: subject::CERTAIN,
                floor: wall,
            }]
            .into(),
            State::Up | State::Unknown | State::Paused => Box::default(),
        };
        change(&mut subject);
        let subject = Arc::new(subject);
        self.subjects.insert(name.into(), Arc::clone(&subject));
        self.give(Input::Subject(name.into(), Some(subject)));
    }

    fn silence(&mut self, target: &str, minutes: i64, kind: Quieting) {
        let now = self.wall();
        let silence = Silence {
            id: "s1".into(),
            of: [Matcher::equal("target", target)].into(),
            from: now,
            until: Wall(now.0 + minutes * MINUTE),
            by: "eve".into(),
            why: "a new disk".into(),
            kind,
            updated: now,
        };
        let (key, value) = (Key::Silence("s1".into()), silence.encode());
        self.entries.insert(key.clone(), value.clone());
        self.give(Input::Stored(key, vec![value]));
    }

    /// What was delivered, in short: the act, how often it was sent before, and of whom.
    fn heard(&mut self) -> Vec<String> {
        let short = |message: &Message| {
            let names: Vec<&str> = message.items.iter().map(|i| &*i.subject.name).collect();
            format!(
                "{:?} {} {}",
                message.act,
                message.items[0].times,
                names.join("+")
            )
        };
        std::mem::take(&mut self.heard).iter().map(short).collect()
    }
}

#[test]
fn pain_1_a_restart_repeats_nothing_and_loses_no_end() {
    let mut office = Office::new();
    office.is("web", State::Down);
    office.pass(1);
    assert_eq!(office.heard(), ["Begins 0 web"]);
    office.boot();
    office.pass(60);
    assert!(office.heard().is_empty());
    office.is("web", State::Up);
    office.boot();
    office.pass(1);
    assert_eq!(office.heard(), ["Ends 1 web"]);
    assert!(office.entries.is_empty(), "nothing is left to be record");
}

#[test]
fn pain_5_what_a_sink_missed_has_record_once_it_is_back_and_as_it_is_then() {
    let mut office = Office::new();
    office.answer = Answer::Refused("refused".into());
    office.is("web", State::Down);
    office.is("db", State::Down);
    office.pass(10);
    office.is("db", State::Up);
    office.answer = Answer::Delivered;
    office.pass(2);
    // Nobody heard that db was down: its end is no news.
    assert_eq!(office.heard(), ["Begins 0 web"]);
    // Whoever may have heard hears the end all the same.
    office.answer = Answer::Lost("no answer".into());
    office.is("db", State::Down);
    office.pass(1);
    office.answer = Answer::Delivered;
    office.is("db", State::Up);
    office.pass(2);
    assert_eq!(office.heard(), ["Ends 0 db"]);
}

#[test]
fn pain_6_who_has_heard_hears_nothing_again_because_another_sink_fails() {
    let mut office = Office::new();
    office.plan.sinks.push(Sink::new("chat"));
    office.deaf = Some("chat");
    office.boot();
    office.is("web", State::Down);
    office.pass(60);
    assert_eq!(office.heard(), ["Begins 0 web"]);
    office.deaf = None;
    office.pass(2);
    assert_eq!(office.heard[0].sink.as_ref(), "chat");
    assert_eq!(office.heard(), ["Begins 0 web"]);
}

#[test]
fn pain_9_fifty_targets_of_a_dead_host_are_one_message_and_one_when_they_are_back() {
    let mut office = Office::new();
    office.others_fail = true;
    let names: Vec<String> = (10..60).map(|n| format!("t{n}")).collect();
    for name in &names {
        office.is(name, State::Down);
        office.now += Duration::from_millis(50);
        office.turn();
    }
    office.others_fail = false;
    office.pass(1);
    let all = names.join("+");
    assert_eq!(office.heard(), [format!("Begins 0 {all}")]);
    for name in &names {
        office.is(name, State::Up);
        office.now += Duration::from_millis(50);
        office.turn();
    }
    office.pass(1);
    assert_eq!(office.heard(), [format!("Ends 1 {all}")]);
}

#[test]
fn pain_9_what_follows_two_within_one_interval_is_in_their_message() {
    let mut office = Office::new();
    let beats = |subject: &mut Subject| subject.falls_in = Duration::from_secs(10);
    // Two at once, as this node hears it from others; nothing is failing here.
    office.now += Duration::from_secs(1);
    for (name, after) in [("a", 0), ("b", 0), ("c", 6)] {
        office.now += Duration::from_secs(after);
        let wall = office.wall();
        let mut subject = Subject::example(name, State::Down, "refused");
        subject.incidents[0].began = wall;
        beats(&mut subject);
        let subject = Arc::new(subject);
        let input = Input::Subject(name.into(), Some(subject));
        office.core.handle(office.now, wall, input);
        if name != "a" {
            office.turn();
        }
    }
    office.pass(1);
    assert_eq!(office.heard(), ["Begins 0 a+b+c"]);
}

#[test]
fn pain_9_a_target_behind_another_one_is_not_told_of() {
    let mut office = Office::new();
    let behind = |subject: &mut Subject| subject.depends_on = ["switch".into()].into();
    office.is("switch", State::Down);
    office.becomes("web", State::Down, behind);
    office.pass(30);
    assert_eq!(office.heard(), ["Begins 0 switch"]);
    // The switch is back, and a moment later what is behind it, but for one that stays down.
    office.becomes("db", State::Down, behind);
    office.is("switch", State::Up);
    office.now += Duration::from_secs(2);
    office.becomes("web", State::Up, behind);
    office.pass(1);
    assert_eq!(office.heard(), ["Ends 1 switch", "Begins 0 db"]);
}

#[test]
fn pain_11_a_reminder_says_which_it_is() {
    let mut office = Office::with(Sink {
        remind: Some(Duration::from_hours(1)),
        ..Sink::new("oncall")
    });
    office.is("web", State::Down);
    office.pass(130);
    let heard = office.heard();
    assert_eq!(heard, ["Begins 0 web", "Begins 1 web", "Begins 2 web"]);
}

#[test]
fn pain_12_who_has_it_in_hand_hears_no_more_until_the_next_outage() {
    let mut office = Office::with(Sink {
        remind: Some(Duration::from_mins(5)),
        ..Sink::new("oncall")
    });
    office.is("web", State::Down);
    office.pass(1);
    let outage = office.subjects["web"].incidents[0].began;
    office.silence("web", 10_000, Quieting::Acknowledgement(outage));
    office.pass(60);
    assert_eq!(office.heard(), ["Begins 0 web"]);
    office.is("web", State::Up);
    office.pass(1);
    office.is("web", State::Down);
    office.pass(1);
    assert_eq!(office.heard(), ["Ends 1 web", "Begins 0 web"]);
}

#[test]
fn pain_13_what_is_still_down_after_a_silence_has_record_at_once_and_says_so() {
    let mut office = Office::new();
    office.silence("web", 30, Quieting::Silence);
    office.is("web", State::Down);
    office.pass(29);
    assert!(office.heard().is_empty());
    office.pass(2);
    let held_by = office.heard[0].items[0].held_by.as_deref();
    assert_eq!(held_by, Some("a new disk"));
    assert_eq!(office.heard(), ["Begins 0 web"]);
}

#[test]
fn pain_14_a_recovery_during_a_silence_has_record_to_whoever_heard_of_the_outage() {
    let mut office = Office::new();
    office.is("web", State::Down);
    office.pass(1);
    office.silence("web", 60, Quieting::Silence);
    office.is("web", State::Up);
    office.pass(1);
    assert_eq!(office.heard(), ["Begins 0 web", "Ends 1 web"]);
}

#[test]
fn pain_15_a_maintenance_window_holds_back_what_a_silence_would() {
    let mut office = Office::new();
    let now = office.wall();
    office.plan.windows = vec![Silence {
        id: "backups".into(),
        of: [Matcher::equal("group", "db")].into(),
        from: now,
        until: Wall(now.0 + 30 * MINUTE),
        by: "the config".into(),
        why: "maintenance".into(),
        kind: Quieting::Window("Europe/Berlin".into()),
        updated: Wall(0),
    }];
    office.boot();
    let db = |subject: &mut Subject| subject.group = Some("db".into());
    office.becomes("db", State::Down, db);
    office.is("web", State::Down);
    office.pass(29);
    assert_eq!(office.heard(), ["Begins 0 web"]);
    office.pass(2);
    let held_by = office.heard[0].items[0].held_by.clone();
    assert_eq!(held_by.as_deref(), Some("backups"));
}

#[test]
fn pain_16_after_a_window_nothing_has_record_again_that_was_told_before() {
    let mut office = Office::new();
    office.is("web", State::Down);
    office.is("db", State::Down);
    office.pass(1);
    office.silence("web", 30, Quieting::Silence);
    office.pass(60);
    assert_eq!(office.heard(), ["Begins 0 db+web"]);
}

#[test]
fn pain_17_a_certificate_has_record_of_once_at_each_step() {
    let mut office = Office::new();
    let ends = Wall(office.wall().0 + 20 * 24 * 60 * MINUTE);
    for days_left in (0..20).rev() {
        let now = Wall(ends.0 - days_left * 24 * 60 * MINUTE);
        let valid_for = Duration::from_hours(21 * 24);
        let warning = Warning::of_certificate(ends, now, valid_for).unwrap();
        office.becomes("web", State::Up, |web| {
            web.incidents = [warning.incident()].into()
        });
        office.pass(5);
    }
    assert_eq!(office.heard().len(), 5);
    office.is("web", State::Up);
    office.pass(1);
    assert_eq!(office.heard(), ["Ends 5 web"], "a new certificate");
}

#[test]
fn pain_18_who_flaps_is_one_message_and_one_when_it_is_calm() {
    let mut office = Office::new();
    let flaps = |subject: &mut Subject| {
        let mut incidents = std::mem::take(&mut subject.incidents).into_vec();
        incidents.push(Incident {
            kind: Kind::Flapping,
            began: Wall(1_000),
            level: 1,
            floor: Wall(i64::MIN),
        });
        subject.incidents = incidents.into();
        subject.downs = [subject.since; 3].into();
        subject.look_at = Some(after(subject.since, FLAPS_FOR));
    };
    for _ in 0..10 {
        office.becomes("web", State::Down, flaps);
        office.pass(1);
        office.becomes("web", State::Up, flaps);
        office.pass(1);
    }
    assert_eq!(office.heard.len(), 1);
    assert_eq!(office.heard.remove(0).items[0].kind, Kind::Flapping);
    office.pass(12);
    assert_eq!(office.heard(), ["Ends 1 web"]);
}

#[test]
fn pain_20_several_sinks_are_an_escalation() {
    let mut office = Office::with(Sink {
        after: Duration::from_mins(30),
        ..Sink::new("boss")
    });
    office.is("web", State::Down);
    office.pass(29);
    office.is("db", State::Down);
    assert!(office.heard().is_empty());
    office.pass(31);
    assert_eq!(office.heard().len(), 2);
}

#[test]
fn an_alert_that_arrives_after_its_recovery_is_ended_again() {
    let mut office = Office::new();
    office.answer = Answer::Lost("no answer".into());
    office.is("web", State::Down);
    office.pass(1);
    // Somebody else has sent the recovery meanwhile, and this node's first message arrives after that.
    let key = Key::Delivery("oncall".into(), "web".into());
    office.entries.remove(&key);
    office.subjects.remove("web");
    office.answer = Answer::Delivered;
    office.is("web", State::Up);
    office.pass(2);
    assert_eq!(office.heard(), ["Ends 0 web"]);
}

#[test]
fn pain_18_who_flaps_and_stays_down_has_record_of_as_down() {
    let mut office = Office::new();
    let flapping = Incident {
        kind: Kind::Flapping,
        began: office.wall(),
        level: 1,
        floor: Wall(i64::MIN),
    };
    office.becomes("web", State::Down, |subject| {
        let mut incidents = subject.incidents.to_vec();
        incidents.push(flapping);
        subject.incidents = incidents.into();
        subject.downs = [subject.since; 3].into();
    });
    office.pass(1);
    assert_eq!(office.heard().len(), 1, "that it flaps");
    office.pass(2);
    let heard = office.heard.last().expect("a message");
    assert_eq!((heard.items.len(), heard.items[0].kind), (1, Kind::Outage));
}

#[test]
fn pain_20_what_began_together_is_one_message_to_who_hears_late_too() {
    let mut sink = Sink::new("boss");
    sink.after = Duration::from_mins(5);
    let mut office = Office::with(sink);
    for n in 0..8 {
        office.is(&format!("t{n}"), State::Down);
        office.now += Duration::from_secs(1);
    }
    office.pass(7);
    let counts: Vec<usize> = office.heard.iter().map(|m| m.items.len()).collect();
    assert_eq!(counts, [8]);
}

#[test]
fn pain_17_a_certificate_is_no_reminder_and_no_emergency() {
    let day = 24 * 60 * MINUTE;
    let heard = |sink: Sink, days: i64, level: u8| {
        let mut office = Office::with(sink);
        let ends = Wall(office.wall().0 + days * day);
        office.becomes("web", State::Up, |subject| {
            subject.incidents = [Incident {
                kind: Kind::Certificate,
                began: ends,
                level,
                floor: ends,
            }]
            .into();
        });
        office.pass(60);
        office.heard.len()
    };
    let mut reminded = Sink::new("team");
    reminded.remind = Some(Duration::from_mins(5));
    assert_eq!(heard(reminded, 20, 1), 1);
    let mut late = Sink::new("boss");
    late.after = Duration::from_mins(30);
    assert_eq!(heard(late.clone(), 20, 1), 0);
    assert_eq!(heard(late, 13, 2), 1);
}

#[test]
fn an_outage_dated_hours_ahead_reaches_a_sink_with_a_delay() {
    let mut late = Sink::new("boss");
    late.after = Duration::from_mins(5);
    let mut office = Office::with(late);
    let ahead = Wall(office.wall().0 + 120 * MINUTE);
    office.becomes("web", State::Down, |web| {
        web.since = ahead;
        let mut incidents = std::mem::take(&mut web.incidents).into_vec();
        incidents[0].began = ahead;
        web.incidents = incidents.into();
    });
    office.pass(1);
    assert_eq!(office.heard.len(), 1);
}

/// Two nodes that don't know of each other yet both rule that it is down, and one status is left.
#[test]
fn an_outage_that_is_dated_anew_is_the_same() {
    let mut office = Office::new();
    let outage = |at| {
        let down = Status::new(Wall(0));
        down.changed(State::Down, Wall(at), Reason::Refused, None, 0)
    };
    let now = office.wall();
    for at in [now.0, now.0 + 900, now.0 - 400] {
        office.becomes("web", State::Down, |subject| {
            subject.incidents = subject::outage(&outage(at)).into_iter().collect();
        });
        office.pass(1);
    }
    assert_eq!(office.heard(), ["Begins 0 web"]);
    office.is("web", State::Up);
    office.pass(1);
    assert_eq!(office.heard(), ["Ends 1 web"]);
}

/// One side of a partition notified that it is down, the other that nobody can confirm it.
#[test]
fn what_both_sides_of_a_cut_have_told_is_not_told_again() {
    let mut office = Office::new();
    let now = office.wall();
    let record = |began, level| DeliveryRecord {
        is_restored: false,
        kind: Kind::Outage,
        began: Wall(now.0 + began),
        level,
        is_delivered: true,
        at: now,
        times: 1,
        group: 7,
        reached: Vec::new(),
        is_ending: false,
    };
    let key = Key::Delivery("oncall".into(), "web".into());
    let sides = [record(0, subject::UNCERTAIN), record(300, subject::CERTAIN)];
    office.give(Input::Stored(key, vec![DeliveryRecord::encode_all(&sides)]));
    // Of this one only the side without a quorum has notified.
    let key = Key::Delivery("oncall".into(), "db".into());
    let side = DeliveryRecord::encode_all(&[record(0, subject::UNCERTAIN)]);
    office.give(Input::Stored(key, vec![side]));
    office.is("web", State::Down);
    office.is("db", State::Down);
    office.pass(5);
    assert_eq!(office.heard(), ["Begins 0 db"]);
}

#[test]
fn a_large_outage_is_evaluated_over_several_turns_and_sent_as_one_message() {
    let mut office = Office::new();
    office.seconds(1);
    let names: Vec<String> = (0..SLICE * 5).map(|nth| format!("t{nth:03}")).collect();
    office.others_fail = true;
    names.iter().for_each(|name| office.is(name, State::Down));
    office.seconds(1);
    (office.others_fail, office.now) = (false, office.now + Duration::from_secs(60));
    office.turn();
    // This one has been evaluated, and recovers before the last is.
    office.is(&names[0], State::Up);
    assert!(office.attempted.is_empty());
    office.seconds(5);
    let sent = Vec::from_iter(office.heard.iter().map(|it| (it.act, it.items.len())));
    assert_eq!(sent, [(Act::Begins, names.len() - 1)]);
}
