//! Tests of what an acknowledgement suppresses. `chat` is notified at once, and `pager` after ten
//! minutes.

use model::ProbeKinds;

use super::*;
use crate::targets::testing::definition;

const SLOW: Kind = Kind::Condition(Condition::Slow);
/// The alerts whose incidents no status separates.
const UNSEPARATED: [&str; 5] = ["gap/web", "node/web", "zone/web", "slow/web", "disk/web"];

fn escalating() -> Harness {
    let mut harness = Harness::with(Sink::new("chat"));
    harness.plan.sinks.push(Sink {
        after: Duration::from_mins(10),
        ..Sink::new("pager")
    });
    for sink in &mut harness.plan.sinks {
        sink.subscriptions.unknown = true;
    }
    harness.boot();
    harness
}

fn named(name: &str) -> AlertQuery {
    AlertQuery::Names(vec![name.into()])
}

impl Harness {
    fn observe(&mut self, alert: &str, state: State) {
        let id = AlertId::parse(alert).unwrap();
        self.set_state_with(&id.subject(), state, |subject| {
            subject.name = Arc::clone(&id.name);
            subject.is_node = !id.kind.is_of_target();
            subject.is_zone = id.kind == AlertKind::Zone;
            subject.is_unchecked = id.kind == AlertKind::Gap && state == State::Down;
            for incident in &mut subject.incidents {
                *incident = Incident::warning(id.kind.incident(), incident.began);
            }
        });
        self.run_minutes(1);
    }

    pub(super) fn acknowledge(&mut self, query: &AlertQuery) -> Vec<String> {
        let mut found = self.core.open_alerts(query, self.now, self.wall()).items;
        found.retain(|it| !it.is_acknowledged);
        for alert in &found {
            let silence =
                alert.acknowledgement(alert.id.to_string().into(), "eve", "", self.wall());
            let key = Key::Silence(Arc::clone(&silence.id));
            self.entries.insert(key.clone(), silence.encode());
            self.handle(Input::Stored(key, vec![silence.encode()]));
        }
        self.seconds(1);
        found.iter().map(|it| it.id.to_string()).collect()
    }

    /// The alerts that `pager` has received after a further quarter of an hour.
    fn pages(&mut self) -> Vec<String> {
        self.run_minutes(15);
        self.received
            .retain(|it| &*it.sink == "pager" && it.act == Act::Begins);
        self.received()
    }
}

#[test]
fn an_acknowledgement_survives_a_restart_but_not_a_recovery() {
    for alert in UNSEPARATED {
        for is_chat_broken in [false, true] {
            let mut harness = escalating();
            harness.observe(alert, State::Down);
            assert_eq!(harness.acknowledge(&named("web")), [alert]);
            // A restarted node dates the incident from its own start.
            harness.observe(alert, State::Down);
            harness.boot();
            assert!(harness.pages().is_empty(), "{alert}");

            if is_chat_broken {
                harness.answer = Answer::Refused("no".into());
                harness.unaffected = |it| &*it.sink == "pager";
            }
            harness.observe(alert, State::Up);
            harness.boot();
            harness.observe(alert, State::Down);
            assert_eq!(harness.pages(), ["Begins 0 web"], "{alert}");
        }
    }
}

#[test]
fn an_incident_that_was_acknowledged_before_any_alert_does_not_hide_the_next() {
    for alert in UNSEPARATED {
        let mut harness = escalating();
        harness.plan.sinks.remove(0);
        harness.boot();
        harness.observe(alert, State::Down);
        harness.acknowledge(&named("web"));
        assert!(harness.pages().is_empty(), "{alert}");
        harness.observe(alert, State::Up);
        harness.observe(alert, State::Down);
        assert_eq!(harness.pages(), ["Begins 0 web"], "{alert}");
    }
}

#[test]
fn no_other_acknowledgement_suppresses_an_outage() {
    for alert in UNSEPARATED {
        let mut harness = escalating();
        harness.observe(alert, State::Down);
        harness.acknowledge(&named("web"));
        harness.set_state_with("web", State::Down, |it| it.incidents[0].floor = Wall(0));
        assert_eq!(harness.pages(), ["Begins 0 web"], "{alert}");
    }
}

#[test]
fn an_acknowledged_target_does_not_hide_a_node_of_the_same_name() {
    let mut harness = escalating();
    harness.stays("web", State::Down, 1);
    harness.acknowledge(&named("web"));
    harness.observe("node/web", State::Down);
    assert_eq!(harness.pages(), ["Begins 0 web"]);
}

#[test]
fn a_group_is_acknowledged_without_its_warnings_or_later_failures() {
    let mut harness = escalating();
    harness.set_state("db", State::Down);
    harness.set_state("web", State::Down);
    harness.run_minutes(1);
    let key = AlertQuery::Key(harness.received[0].items[0].group);
    harness.set_state_with("cdn", State::Up, |it| {
        it.incidents = [Incident::warning(SLOW, it.since)].into()
    });
    harness.run_minutes(1);
    assert_eq!(harness.acknowledge(&key), ["outage/db", "outage/web"]);
    harness.set_state("late", State::Down);
    assert_eq!(harness.pages(), ["Begins 0 cdn", "Begins 0 late"]);
}

#[test]
fn dependents_are_acknowledged_until_their_dependency_recovers() {
    let mut harness = escalating();
    harness.set_state("router", State::Down);
    for (name, parent) in [("host", "router"), ("shop", "host")] {
        harness.set_state_with(name, State::Down, |it| {
            it.depends_on = [parent.into()].into()
        });
    }
    harness.run_minutes(1);
    assert_eq!(
        harness.acknowledge(&named("router")),
        ["outage/router", "outage/host", "outage/shop"]
    );
    harness.boot();
    assert!(harness.pages().is_empty());
    harness.set_state("host", State::Up);
    harness.set_state("router", State::Up);
    assert_eq!(harness.pages(), ["Begins 0 shop"]);
}

#[test]
fn an_acknowledged_dependency_does_not_cancel_the_page_of_another_team() {
    let mut harness = escalating();
    harness.plan.sinks[1].of = [Matcher::equal("team", "pay")].into();
    harness.plan.sinks[1].remind = Some(Duration::from_mins(10));
    harness.boot();
    harness.set_state("gateway", State::Down);
    harness.set_state_with("shop", State::Down, |it| {
        it.depends_on = ["gateway".into()].into();
        it.labels = [("team".into(), "pay".into())].into();
    });
    harness.run_minutes(1);
    harness.acknowledge(&named("gateway"));
    assert_eq!(harness.pages(), ["Begins 0 shop"]);

    // The team that was paged can stop its reminders.
    assert_eq!(harness.acknowledge(&named("shop")), ["outage/shop"]);
    assert!(harness.pages().is_empty());
}

#[test]
fn an_acknowledged_dependency_does_not_stop_the_escalation_at_the_pager_of_another_team() {
    let mut harness = escalating();
    harness.plan.sinks[1].of = [Matcher::equal("team", "pay")].into();
    harness.plan.sinks[1].takes_acknowledgements = true;
    harness.boot();
    harness.set_state("gateway", State::Down);
    harness.set_state_with("shop", State::Down, |it| {
        it.depends_on = ["gateway".into()].into();
        it.labels = [("team".into(), "pay".into())].into();
    });
    harness.run_minutes(1);
    harness.acknowledge(&named("gateway"));
    harness.run_minutes(15);
    assert_eq!(harness.received(), ["Begins 0 gateway", "Begins 0 shop"]);

    harness.acknowledge(&named("shop"));
    assert_eq!(harness.received(), ["Acknowledges 1 shop"]);
}

#[test]
fn dependents_stay_acknowledged_while_their_dependency_awaits_a_check() {
    let mut harness = escalating();
    harness.plan.sinks[1].subscriptions.unknown = false;
    harness.set_state("gateway", State::Down);
    harness.set_state_with("shop", State::Down, |it| {
        it.depends_on = ["gateway".into()].into()
    });
    harness.run_minutes(1);
    harness.acknowledge(&named("gateway"));
    harness.boot();
    let pending = Subject::clone(&harness.subjects["gateway"]).pending();
    harness.handle(Input::Subject("gateway".into(), Some(Arc::new(pending))));
    assert!(harness.pages().is_empty());
}

#[test]
fn an_acknowledged_zone_does_not_cancel_the_page_of_a_sink_that_ignores_zones() {
    let mut harness = escalating();
    harness.plan.sinks[1].of = [Matcher::equal("target", "web")].into();
    harness.boot();
    harness.observe("zone/eu", State::Down);
    harness.set_state_with("web", State::Up, |it| {
        *it = it.clone().unchecked(
            it.since,
            Wall(0),
            AlertReason::NO_LIVE_NODE,
            None,
            &["eu".into()],
        );
    });
    harness.acknowledge(&named("eu"));
    assert_eq!(harness.pages(), ["Begins 0 web"]);
}

#[test]
fn an_acknowledged_zone_suppresses_the_gaps_that_its_loss_causes_later() {
    let mut harness = escalating();
    harness.observe("zone/eu", State::Down);
    harness.acknowledge(&named("eu"));
    harness.set_state_with("web", State::Up, |it| {
        *it = it.clone().unchecked(
            it.since,
            Wall(0),
            AlertReason::NO_LIVE_NODE,
            None,
            &["eu".into()],
        );
    });
    assert!(harness.pages().is_empty());
    harness.observe("zone/eu", State::Up);
    assert_eq!(harness.pages(), ["Begins 0 web"]);
}

#[test]
fn a_flapping_target_can_be_acknowledged_while_it_is_up() {
    let mut harness = escalating();
    let mut status = Status::default();
    for (step, state) in [State::Down, State::Up]
        .into_iter()
        .cycle()
        .take(41)
        .enumerate()
    {
        if step == 8 {
            assert_eq!(harness.acknowledge(&named("web")), ["outage/web"]);
        }
        status = status.changed(state, harness.wall(), Reason::None, None, 0);
        let subject = Subject::of(
            (&definition("web"), &status),
            &[],
            harness.wall(),
            ProbeKinds::default(),
        );
        harness.set_state_with("web", state, |it| *it = subject);
        harness.run_minutes(1);
    }
    assert!(harness.received.iter().all(|it| &*it.sink == "chat"));
    assert!(!harness.pages().is_empty(), "the last outage lasts");
}

#[test]
fn an_acknowledged_expiry_is_notified_at_its_next_step() {
    let mut harness = Harness::new();
    let expiry = after(harness.wall(), Duration::from_hours(25));
    let warn = |level| {
        move |it: &mut Subject| {
            it.incidents = [Incident {
                level,
                ..incident(Kind::Certificate, expiry)
            }]
            .into()
        }
    };
    harness.set_state_with("web", State::Up, warn(4));
    harness.run_minutes(5);
    assert_eq!(harness.acknowledge(&named("web")), ["certificate/web"]);
    harness.run_minutes(55);
    harness.set_state_with("web", State::Up, warn(5));
    harness.run_minutes(5);
    assert_eq!(harness.received(), ["Begins 0 web", "Begins 1 web"]);
}

#[test]
fn each_search_among_many_alerts_returns_the_next_thousand() {
    let mut harness = escalating();
    harness.stays("router", State::Down, 1);
    for number in 0..1_500 {
        harness.set_state_with(&format!("t{number}"), State::Down, |it| {
            it.depends_on = ["router".into()].into()
        });
    }
    for count in [1_000, 501, 0] {
        assert_eq!(harness.acknowledge(&named("router")).len(), count);
    }
}

#[test]
fn each_step_of_an_expiry_warning_has_a_new_key_and_the_renewal_closes_each_key_once() {
    for kind in [Kind::Certificate, Kind::Domain] {
        let mut harness = Harness::with(Sink {
            is_keyed: true,
            takes_acknowledgements: true,
            ..Sink::new("pager")
        });
        let expiry = after(harness.wall(), Duration::from_hours(25));

        for level in 3..=5 {
            harness.set_state_with("web", State::Up, |subject| {
                let warning = incident(kind, expiry);
                subject.incidents = [Incident { level, ..warning }].into();
            });
            harness.run_minutes(10);
            harness.boot();
            if level == 4 {
                harness.acknowledge(&named("web"));
            }
            harness.run_minutes(25);
        }
        harness.stays("web", State::Up, 10);

        let items = |act| {
            let messages = harness.received.iter().filter(move |it| it.act == act);
            messages.map(|message| &message.items[0])
        };
        let keys = |act| Vec::from_iter(items(act).map(|item| item.group));
        let sorted = |mut keys: Vec<u64>| {
            keys.sort_unstable();
            keys
        };
        let rung = keys(Act::Begins);

        assert_eq!(rung.len(), 3);
        assert_eq!(BTreeSet::from_iter(&rung).len(), 3);
        assert_eq!(
            BTreeSet::from_iter(items(Act::Begins).map(Item::key)).len(),
            3
        );
        assert_eq!(sorted(keys(Act::Acknowledges)), sorted(rung[..2].to_vec()));
        assert_eq!(sorted(keys(Act::Ends)), sorted(rung));
        assert!(items(Act::Ends).all(|item| item.closes_group));
    }
}
