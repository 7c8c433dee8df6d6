//! Tests of the alerts state machine over hours of virtual time. Many cover problems that users
//! have reported with other tools.

mod acknowledgements;
mod delivery;
mod flapping;
mod groups;
mod hours;
mod routes;
mod sharing;
mod slices;
mod suppression;
mod uncertain_delivery;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time, Wall};

use super::*;
use model::{Reason, State, Status};

const MINUTE: i64 = 60_000;

/// One node's alerts state machine, with a store that survives restarts.
struct Harness {
    core: Alerts,
    patterns: Patterns,
    status: Arc<AlertStatus>,
    now: Time,
    entries: BTreeMap<Key, Vec<u8>>,
    plan: Plan,
    subjects: BTreeMap<Arc<str>, Arc<Subject>>,
    /// The default response of all sinks.
    answer: Answer,
    /// Selects the messages that are delivered despite `answer`.
    unaffected: fn(&Message) -> bool,
    /// Selects the messages whose request hangs.
    hangs: fn(&Message) -> bool,
    attempted: Vec<Message>,
    received: Vec<Message>,
    others_fail: bool,
}

const SLICE: usize = 100;

impl Harness {
    fn with(sink: Sink) -> Self {
        let plan = Plan {
            sinks: vec![sink],
            ..Plan::default()
        };
        let mut harness = Self {
            core: Alerts::new("a".into(), Patterns::default(), SLICE, None),
            patterns: Patterns::default(),
            status: Arc::default(),
            now: Time(1_000_000),
            entries: BTreeMap::new(),
            plan,
            subjects: BTreeMap::new(),
            answer: Answer::Delivered,
            unaffected: |_| false,
            hangs: |_| false,
            attempted: Vec::new(),
            received: Vec::new(),
            others_fail: false,
        };
        harness.boot();
        harness
    }

    fn new() -> Self {
        Self::with(Sink::new("oncall"))
    }

    /// Has one sink, which receives an outage after `minutes`.
    fn delayed(minutes: u64) -> Self {
        Self::with(Sink {
            after: Duration::from_mins(minutes),
            ..Sink::new("boss")
        })
    }

    fn wall(&self) -> Wall {
        Wall(i64::try_from(self.now.0 / 1_000).unwrap())
    }

    /// Restarts the state machine from the stored entries.
    fn boot(&mut self) {
        self.core = Alerts::new("a".into(), self.patterns, SLICE, None);
        for (key, value) in self.entries.clone() {
            self.handle(Input::Stored(key, vec![value]));
        }
        self.handle(Input::Plan(Arc::new(self.plan.clone())));
        for (id, subject) in self.subjects.clone() {
            self.handle(Input::Subject(id, Some(subject)));
        }
        self.handle(Input::Complete);
    }

    fn handle(&mut self, input: Input) {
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
                    self.attempted.push(Message::clone(&message));
                    if (self.hangs)(&message) {
                        continue;
                    }
                    let answer = if (self.unaffected)(&message) {
                        Answer::Delivered
                    } else {
                        self.answer.clone()
                    };
                    if answer == Answer::Delivered {
                        self.received.push(*message);
                    }
                    self.core
                        .handle(self.now, wall, Input::Answered(id, answer));
                }
                Output::AlertStatus(status) => self.status = status,
            }
        }
    }

    fn run_minutes(&mut self, minutes: i64) {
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

    fn set_state(&mut self, name: &str, state: State) {
        self.set_state_with(name, state, |_| {});
    }

    /// Puts a target in `state`, and leaves it there for `minutes`.
    fn stays(&mut self, name: &str, state: State, minutes: i64) {
        self.set_state(name, state);
        self.run_minutes(minutes);
    }

    fn set_state_with(&mut self, name: &str, state: State, change: impl FnOnce(&mut Subject)) {
        let wall = self.wall();
        let mut subject = Subject::example(name, state, "refused");
        subject.since = wall;
        subject.rises_in = Duration::from_secs(5);
        subject.incidents = match state {
            State::Down => [incident(Kind::Outage, wall)].into(),
            State::Up | State::Unknown | State::Paused => Box::default(),
        };
        change(&mut subject);
        let subject = Arc::new(subject);
        self.subjects.insert(name.into(), Arc::clone(&subject));
        self.handle(Input::Subject(name.into(), Some(subject)));
    }

    /// Puts a target's alert on hold, as the node does when a dependency has recovered.
    fn check_again(&mut self, name: &str) {
        let subject = Subject {
            awaits_check: true,
            ..Subject::clone(&self.subjects[name]).pending()
        };
        self.handle(Input::Subject(name.into(), Some(Arc::new(subject))));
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
        self.handle(Input::Stored(key, vec![value]));
    }

    /// Takes the messages delivered since the last call. Each is formatted like `Begins 0 db+web`: the `Act`,
    /// the number of earlier deliveries, and the targets.
    fn received(&mut self) -> Vec<String> {
        let short = |message: &Message| {
            let names: Vec<&str> = message.items.iter().map(|i| &*i.subject.name).collect();
            format!(
                "{:?} {} {}",
                message.act,
                message.items[0].times,
                names.join("+")
            )
        };
        std::mem::take(&mut self.received)
            .iter()
            .map(short)
            .collect()
    }
}

const fn incident(kind: Kind, began: Wall) -> Incident {
    Incident {
        kind,
        began,
        level: CERTAIN,
        floor: began,
    }
}

const fn flapping_since(began: Wall) -> Incident {
    Incident {
        kind: Kind::Flapping,
        began,
        level: 1,
        floor: Wall(i64::MIN),
    }
}

/// Marks a subject as flapping, with three outages at the time of its last change.
fn mark_flapping(subject: &mut Subject, began: Wall) {
    let incidents = subject.incidents.iter().cloned();
    subject.incidents = incidents.chain([flapping_since(began)]).collect();
    subject.downs = [subject.since; 3].into();
    subject.look_at = Some(after(subject.since, FLAPS_FOR));
}

#[test]
fn an_alert_and_its_recovery_are_each_sent_once_despite_restarts() {
    let mut harness = Harness::new();
    harness.stays("web", State::Down, 1);
    assert_eq!(harness.received(), ["Begins 0 web"]);
    harness.boot();
    harness.run_minutes(60);
    assert!(harness.received().is_empty());
    harness.set_state("web", State::Up);
    harness.boot();
    harness.run_minutes(1);
    assert_eq!(harness.received(), ["Ends 1 web"]);
    assert!(harness.entries.is_empty(), "all records are deleted");
}

#[test]
fn a_recovery_is_sent_only_if_the_sink_may_have_received_the_alert() {
    let mut harness = Harness::new();
    harness.answer = Answer::Refused("refused".into());
    harness.set_state("web", State::Down);
    harness.stays("db", State::Down, 10);
    harness.set_state("db", State::Up);
    harness.answer = Answer::Delivered;
    harness.run_minutes(2);
    // The alert for db never reached the sink, so its recovery is not sent.
    assert_eq!(harness.received(), ["Begins 0 web"]);
    // After `Answer::Lost`, the sink may have received the alert, so the recovery must be sent.
    harness.answer = Answer::Lost("no answer".into());
    harness.stays("db", State::Down, 1);
    harness.answer = Answer::Delivered;
    harness.stays("db", State::Up, 2);
    assert_eq!(harness.received(), ["Ends 0 db"]);
}

#[test]
fn a_failing_sink_causes_no_duplicates_at_another_sink() {
    let mut harness = Harness::new();
    harness.plan.sinks.push(Sink::new("chat"));
    harness.answer = Answer::Refused("no".into());
    harness.unaffected = |m| &*m.sink != "chat";
    harness.boot();
    harness.stays("web", State::Down, 60);
    assert_eq!(harness.received(), ["Begins 0 web"]);
    harness.answer = Answer::Delivered;
    harness.run_minutes(2);
    assert_eq!(harness.received[0].sink.as_ref(), "chat");
    assert_eq!(harness.received(), ["Begins 0 web"]);
}

#[test]
fn fifty_simultaneous_outages_cause_one_alert_and_one_recovery() {
    let mut harness = Harness::new();
    harness.others_fail = true;
    let names: Vec<String> = (10..60).map(|n| format!("t{n}")).collect();
    for name in &names {
        harness.set_state(name, State::Down);
        harness.now += Duration::from_millis(50);
        harness.turn();
    }
    harness.others_fail = false;
    harness.run_minutes(1);
    let all = names.join("+");
    assert_eq!(harness.received(), [format!("Begins 0 {all}")]);
    for name in &names {
        harness.set_state(name, State::Up);
        harness.now += Duration::from_millis(50);
        harness.turn();
    }
    harness.run_minutes(1);
    assert_eq!(harness.received(), [format!("Ends 1 {all}")]);
}

#[test]
fn an_outage_within_one_check_interval_of_two_others_is_sent_in_the_same_message() {
    let mut harness = Harness::new();
    let set_interval = |subject: &mut Subject| subject.falls_in = Duration::from_secs(10);
    // The simultaneous outages of `a` and `b` are the only sign that this node should wait for `c`.
    harness.now += Duration::from_secs(1);
    for (name, after) in [("a", 0), ("b", 0), ("c", 6)] {
        harness.now += Duration::from_secs(after);
        let wall = harness.wall();
        let mut subject = Subject::example(name, State::Down, "refused");
        subject.incidents[0].began = wall;
        set_interval(&mut subject);
        let subject = Arc::new(subject);
        let input = Input::Subject(name.into(), Some(subject));
        harness.core.handle(harness.now, wall, input);
        if name != "a" {
            harness.turn();
        }
    }
    harness.run_minutes(1);
    assert_eq!(harness.received(), ["Begins 0 a+b+c"]);
}

#[test]
fn an_outage_is_suppressed_while_its_dependency_is_down() {
    let mut harness = Harness::new();
    let behind = |subject: &mut Subject| subject.depends_on = ["switch".into()].into();
    harness.set_state("switch", State::Down);
    harness.set_state_with("web", State::Down, behind);
    harness.run_minutes(30);
    assert_eq!(harness.received(), ["Begins 0 switch"]);
    harness.set_state_with("db", State::Down, behind);
    harness.check_again("web");
    harness.check_again("db");
    harness.set_state("switch", State::Up);
    harness.seconds(2);
    harness.set_state_with("web", State::Up, behind);
    harness.set_state_with("db", State::Down, behind);
    harness.run_minutes(1);
    assert_eq!(harness.received(), ["Ends 1 switch", "Begins 0 db"]);
}

#[test]
fn reminders_are_numbered() {
    let mut harness = Harness::with(Sink {
        remind: Some(Duration::from_hours(1)),
        ..Sink::new("oncall")
    });
    harness.stays("web", State::Down, 130);
    let received = harness.received();
    assert_eq!(received, ["Begins 0 web", "Begins 1 web", "Begins 2 web"]);
}

#[test]
fn an_acknowledgement_stops_reminders_until_the_next_outage() {
    let mut harness = Harness::with(Sink {
        remind: Some(Duration::from_mins(5)),
        ..Sink::new("oncall")
    });
    harness.stays("web", State::Down, 1);
    let outage = harness.subjects["web"].incidents[0].began;
    harness.silence("web", 10_000, Quieting::Acknowledgement(outage));
    harness.run_minutes(60);
    assert_eq!(harness.received(), ["Begins 0 web"]);
    harness.stays("web", State::Up, 1);
    harness.stays("web", State::Down, 1);
    assert_eq!(harness.received(), ["Ends 1 web", "Begins 0 web"]);
}

#[test]
fn an_alert_that_was_delayed_by_a_silence_names_that_silence() {
    let mut harness = Harness::new();
    harness.silence("web", 30, Quieting::Silence);
    harness.stays("web", State::Down, 29);
    assert!(harness.received().is_empty());
    harness.run_minutes(2);
    let held_by = harness.received[0].items[0].held_by.as_deref();
    assert_eq!(held_by, Some("a new disk"));
    assert_eq!(harness.received(), ["Begins 0 web"]);
}

#[test]
fn the_recovery_of_a_notified_outage_is_sent_during_a_silence() {
    let mut harness = Harness::new();
    harness.stays("web", State::Down, 1);
    harness.silence("web", 60, Quieting::Silence);
    harness.stays("web", State::Up, 1);
    assert_eq!(harness.received(), ["Begins 0 web", "Ends 1 web"]);
}

#[test]
fn a_maintenance_window_suppresses_alerts_like_a_silence() {
    let mut harness = Harness::new();
    let now = harness.wall();
    harness.plan.windows = vec![Silence {
        id: "backups".into(),
        of: [Matcher::equal("group", "db")].into(),
        from: now,
        until: Wall(now.0 + 30 * MINUTE),
        by: "the config".into(),
        why: "maintenance".into(),
        kind: Quieting::Window("Europe/Berlin".into()),
        updated: Wall(0),
    }];
    harness.boot();
    let db = |subject: &mut Subject| subject.group = Some("db".into());
    harness.set_state_with("db", State::Down, db);
    harness.stays("web", State::Down, 29);
    assert_eq!(harness.received(), ["Begins 0 web"]);
    harness.run_minutes(2);
    let held_by = harness.received[0].items[0].held_by.clone();
    assert_eq!(held_by.as_deref(), Some("backups"));
}

#[test]
fn the_end_of_a_silence_does_not_repeat_earlier_alerts() {
    let mut harness = Harness::new();
    harness.set_state("web", State::Down);
    harness.stays("db", State::Down, 1);
    harness.silence("web", 30, Quieting::Silence);
    harness.run_minutes(60);
    assert_eq!(harness.received(), ["Begins 0 db+web"]);
}

#[test]
fn a_certificate_warning_is_sent_once_at_each_threshold_before_the_expiry() {
    let mut harness = Harness::new();
    let ends = Wall(harness.wall().0 + 20 * 24 * 60 * MINUTE);
    for days_left in (0..20).rev() {
        let now = Wall(ends.0 - days_left * 24 * 60 * MINUTE);
        let valid_for = Duration::from_hours(21 * 24);
        let warning = Warning::of_expiry(model::Expiry::certificate(ends), now, valid_for).unwrap();
        harness.set_state_with("web", State::Up, |web| {
            web.incidents = [warning.incident()].into()
        });
        harness.run_minutes(5);
    }
    assert_eq!(harness.received().len(), 5);
    harness.stays("web", State::Up, 1);
    assert_eq!(harness.received(), ["Ends 5 web"], "a new certificate");
}

#[test]
fn a_sink_with_a_delay_receives_an_outage_only_after_that_delay() {
    let mut harness = Harness::delayed(30);
    harness.stays("web", State::Down, 29);
    harness.set_state("db", State::Down);
    assert!(harness.received().is_empty());
    harness.run_minutes(31);
    assert_eq!(harness.received().len(), 2);
}

#[test]
fn the_recovery_is_sent_if_the_response_to_the_alert_was_lost() {
    let mut harness = Harness::new();
    harness.answer = Answer::Lost("no answer".into());
    harness.stays("web", State::Down, 1);
    // Delete the stored record, as another node would after sending the recovery. This node is not notified.
    let key = Key::Delivery("oncall".into(), "web".into());
    harness.entries.remove(&key);
    harness.subjects.remove("web");
    harness.answer = Answer::Delivered;
    harness.stays("web", State::Up, 2);
    assert_eq!(harness.received(), ["Ends 0 web"]);
}

#[test]
fn a_sink_with_a_delay_gets_one_message_for_outages_that_begin_seconds_apart() {
    let mut harness = Harness::delayed(5);
    for n in 0..8 {
        harness.set_state(&format!("t{n}"), State::Down);
        harness.now += Duration::from_secs(1);
    }
    harness.run_minutes(7);
    let counts: Vec<usize> = harness.received.iter().map(|m| m.items.len()).collect();
    assert_eq!(counts, [8]);
}

#[test]
fn certificate_warnings_obey_a_sinks_delay_but_not_its_reminder_interval() {
    let day = 24 * 60 * MINUTE;
    let received = |sink: Sink, days: i64, level: u8| {
        let mut harness = Harness::with(sink);
        let ends = Wall(harness.wall().0 + days * day);
        harness.set_state_with("web", State::Up, |subject| {
            subject.incidents = [incident(Kind::Certificate, ends)].into();
            subject.incidents[0].level = level;
        });
        harness.run_minutes(60);
        harness.received.len()
    };
    let mut reminded = Sink::new("team");
    reminded.remind = Some(Duration::from_mins(5));
    assert_eq!(received(reminded, 20, 1), 1);
    let mut late = Sink::new("boss");
    late.after = Duration::from_mins(30);
    assert_eq!(received(late.clone(), 20, 1), 0);
    assert_eq!(received(late, 13, 2), 1);
}

#[test]
fn a_sink_with_any_delay_is_warned_before_a_certificate_expires() {
    let is_warned = |delay_days: u64, hours_left: i64| {
        let mut sink = Sink::new("boss");
        sink.after = Duration::from_hours(24 * delay_days);
        let mut harness = Harness::with(sink);
        let ends = model::Expiry::certificate(Wall(harness.wall().0 + hours_left * 60 * MINUTE));
        let warning = Warning::of_expiry(ends, harness.wall(), Duration::from_hours(21 * 24));
        let incident = warning.unwrap().incident();
        harness.set_state_with("web", State::Up, |web| web.incidents = [incident].into());
        harness.run_minutes(5);
        !harness.received.is_empty()
    };
    for (delay_days, days_left) in [(1, 13), (7, 7), (10, 4), (30, 3)] {
        assert!(!is_warned(delay_days, 24 * days_left + 1), "{delay_days}");
        for days in 0..=days_left {
            assert!(is_warned(delay_days, 24 * days), "{delay_days}, {days}");
        }
    }
}

#[test]
fn an_outage_with_a_start_time_in_the_future_is_sent_despite_the_sinks_delay() {
    let mut harness = Harness::delayed(5);
    let ahead = Wall(harness.wall().0 + 120 * MINUTE);
    harness.set_state_with("web", State::Down, |web| {
        web.since = ahead;
        web.incidents[0].began = ahead;
    });
    harness.run_minutes(1);
    assert_eq!(harness.received.len(), 1);
}

/// An outage's start time can change when two nodes mark the target as down independently and then sync.
#[test]
fn an_outage_whose_start_time_changes_is_not_sent_again() {
    let mut harness = Harness::new();
    let outage = |at| {
        let down = Status::new(Wall(0));
        down.changed(State::Down, Wall(at), Reason::Refused, None, 0)
    };
    let now = harness.wall();
    for at in [now.0, now.0 + 900, now.0 - 400] {
        harness.set_state_with("web", State::Down, |subject| {
            subject.incidents = model::alerting::outage(&outage(at)).into_iter().collect();
        });
        harness.run_minutes(1);
    }
    assert_eq!(harness.received(), ["Begins 0 web"]);
    harness.stays("web", State::Up, 1);
    assert_eq!(harness.received(), ["Ends 1 web"]);
}

/// One side of a partition sent the outage as confirmed, and the other side sent it as unconfirmed.
#[test]
fn an_outage_that_both_sides_of_a_partition_have_sent_is_not_sent_again() {
    let mut harness = Harness::new();
    let now = harness.wall();
    let record = |began, level| DeliveryRecord {
        level,
        is_delivered: true,
        delivery_count: 1,
        group: 7,
        ..DeliveryRecord::new(&incident(Kind::Outage, Wall(now.0 + began)), now)
    };
    let key = Key::Delivery("oncall".into(), "web".into());
    let sides = [record(0, UNCERTAIN), record(300, CERTAIN)];
    harness.handle(Input::Stored(key, vec![DeliveryRecord::encode_all(&sides)]));
    // The outage of `db` was sent only as unconfirmed, so its confirmation needs a new alert.
    let key = Key::Delivery("oncall".into(), "db".into());
    let side = DeliveryRecord::encode_all(&[record(0, UNCERTAIN)]);
    harness.handle(Input::Stored(key, vec![side]));
    harness.set_state("web", State::Down);
    harness.stays("db", State::Down, 5);
    assert_eq!(harness.received(), ["Begins 0 db"]);
}

#[test]
fn outages_that_are_evaluated_over_several_turns_are_sent_in_one_message() {
    let mut harness = Harness::new();
    harness.seconds(1);
    let names: Vec<String> = (0..SLICE * 5).map(|nth| format!("t{nth:03}")).collect();
    harness.others_fail = true;
    names
        .iter()
        .for_each(|name| harness.set_state(name, State::Down));
    harness.seconds(1);
    (harness.others_fail, harness.now) = (false, harness.now + Duration::from_secs(60));
    harness.turn();
    // The search for due alerts spans several turns. The first target recovers after the search has visited
    // it, so its alert must be dropped from the message.
    harness.set_state(&names[0], State::Up);
    assert!(harness.attempted.is_empty());
    harness.seconds(5);
    let sent = Vec::from_iter(harness.received.iter().map(|it| (it.act, it.items.len())));
    assert_eq!(sent, [(Act::Begins, names.len() - 1)]);
}
