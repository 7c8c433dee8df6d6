//! Harder alerting scenarios, and their invariants: a message that fails forever, one request per
//! incident, dependency cycles, a wrong wall clock and the replacement of every node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Rng, Time};
use health::alerting::{Act, Answer, Matcher, Message, Plan};
use health::{Alerting, State};
use world::{DiskAfter, Fault, Host};

use super::{Heard, Kind, Mood, REST, Run, Telling, Told, silence};

/// `pager` never accepts some messages about this target, and `chat` does not match it.
const VICTIM: &str = "t0";
/// The number of a silence that outlasts the run.
const LASTING: u64 = 99;

/// How `pager` treats messages about [`VICTIM`].
#[derive(Clone, Debug)]
pub(super) struct Hazards {
    act: Act,
    answer: Answer,
    latency: Duration,
}

impl Hazards {
    pub(super) fn configure(plan: &mut Plan) {
        plan.sinks[0].of = [Matcher {
            is_equal: false,
            ..Matcher::equal("target", VICTIM)
        }]
        .into();
        plan.sinks[1].is_keyed = true;
    }

    /// The delay and the error, if this message can never be delivered.
    pub(super) fn error(&self, message: &Message) -> Option<(Duration, Answer)> {
        let is_victim = message
            .items
            .iter()
            .any(|item| &*item.subject.name == VICTIM);
        (is_victim && message.act == self.act).then(|| (self.latency, self.answer.clone()))
    }
}

impl Telling {
    /// A scenario of this kind with the hazards of this module added.
    #[must_use]
    pub fn draw_with_hazards(kind: Kind, seed: u64) -> Self {
        let mut telling = Self::draw(kind, seed);
        let (course, mut rng) = (&mut telling.course, Rng::new(seed ^ 0x4a2a));
        let second = |n| Time::ZERO + Duration::from_secs(n);
        let (calm, count) = (course.plan.calm_from, course.file.len() as u64);
        course.plan.end += REST * 2;
        let never = course.plan.end + REST;

        // Most targets fail together, so that they share a message, and recover together or never.
        let from = calm - Duration::from_secs(30);
        let until = if rng.chance(60) { never } else { calm };
        for server in course.servers.moods.values_mut() {
            server.moods.retain(|(_, until, _)| *until < from);
            let from = if rng.chance(70) {
                from
            } else {
                from + Duration::from_secs(15)
            };
            server.moods.push((
                from,
                if rng.chance(80) { until } else { calm },
                Mood::Refusing,
            ));
        }
        let share = rng.below(3) * 50;
        for definition in &mut course.file {
            if rng.below(100) < share {
                let depends_on = [format!("t{}", rng.below(count)).into()].into();
                Arc::make_mut(definition).alerting = Some(
                    Alerting {
                        depends_on,
                        ..Alerting::default()
                    }
                    .into(),
                );
            }
        }
        if rng.chance(50) {
            let host = course.any(&mut rng);
            course.skews[host.index()] = 86_400_000 * if rng.chance(70) { 30 } else { -30 };
        }
        if kind == Kind::Still && rng.chance(50) {
            for host in 0..course.plan.hosts {
                let replace = Fault::Crash(Host(host), Duration::from_secs(3), DiskAfter::Wiped);
                course
                    .plan
                    .faults
                    .push((second(20 + 20 * u64::from(host)), replace));
            }
            course.plan.faults.sort_by_key(|(at, _)| *at);
        }
        telling.silences.push((
            second(8),
            Host(0),
            silence(LASTING, "none", second(8), never),
        ));
        let (answer, millis) = match rng.below(3) {
            0 => (Answer::Rejected("400".into()), 50),
            1 => (Answer::Lost("500".into()), 50),
            _ => (Answer::Lost("timeout".into()), 10_000),
        };
        telling.hazards = Some(Hazards {
            act: if rng.chance(60) {
                Act::Begins
            } else {
                Act::Ends
            },
            answer,
            latency: Duration::from_millis(millis),
        });
        telling
    }
}

impl Run<'_> {
    /// Checks the invariants at the end of a run.
    pub(super) fn check_hazards(&self) -> Option<(Told, String)> {
        let (_, process) = self.world.nodes().next()?;
        let view = process.node().view();
        let down = view.rows(None).filter(|row| row.state() != State::Up);
        let down: BTreeSet<&str> = down.map(|row| row.name()).collect();
        for sink in ["chat", "pager"] {
            let nothing = Vec::new();
            let heard = self.heard.get(sink).unwrap_or(&nothing);
            let violation = self
                .missing_outage(heard, &down)
                .or_else(|| open_key(heard, &down, sink == "pager"));
            if let Some((invariant, text)) = violation {
                return Some((invariant, format!("{sink}: {text}")));
            }
        }
        self.world.nodes().find_map(|(host, process)| {
            let board = process.board();
            if !board.quiet.silences.contains_key(&*format!("s{LASTING}")) {
                return Some((Told::SilencesSurvive, format!("missing on {host:?}")));
            }
            // Only `chat` accepts all of its messages.
            let failure = board.sinks.first()?.failure.as_ref()?;
            Some((Told::FailuresClear, format!("{host:?}: {failure:?}")))
        })
    }

    /// A target that is down although the sink has received neither that nor a cause.
    fn missing_outage(&self, heard: &Heard, down: &BTreeSet<&str>) -> Option<(Told, String)> {
        let acts = heard
            .iter()
            .flat_map(|(.., m)| m.items.iter().map(|item| (&*item.subject.name, m.act)));
        let mut last = BTreeMap::new();
        last.extend(acts);
        let file = &self.telling.course.file;
        let cause = |name: &&str| {
            let target = file.iter().find(|target| *target.name == **name)?;
            down.get(&*target.alerting.as_ref()?.depends_on[0]).copied()
        };
        let missing = down.iter().filter(|name| **name != VICTIM).find(|name| {
            let mut chain = std::iter::successors(Some(**name), cause).take(file.len());
            !chain.any(|name| last.get(name) == Some(&Act::Begins))
        })?;
        let invariant = cause(missing).map_or(Told::NoAlertIsBlocked, |_| Told::CauseIsNotified);
        Some((invariant, format!("{missing} is down")))
    }
}

/// A key that the receiver still has open although all of its targets are up.
fn open_key(heard: &Heard, down: &BTreeSet<&str>, is_keyed: bool) -> Option<(Told, String)> {
    let mut open: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for (.., message) in heard {
        // A request has one key, and the receiver sees no other.
        let first = &message.items[0];
        let group = format!("group {:x}", first.group);
        for item in &message.items {
            if message.act == Act::Ends {
                open.remove(&item.key());
                continue;
            }
            for key in [item.key()]
                .into_iter()
                .chain(is_keyed.then(|| group.clone()))
            {
                open.entry(key).or_default().insert(&item.subject.name);
            }
        }
        if first.closes_group {
            open.remove(&group);
        }
    }
    let is_over = |name: &&str| *name != VICTIM && !down.contains(name);
    let (key, names) = open.iter().find(|(_, names)| names.iter().all(is_over))?;
    Some((
        Told::EveryKeyRecovers,
        format!("{key} of {names:?} is open"),
    ))
}
