//! Who is told of what, over whole nodes: sinks that fail in every way, and what each has heard.
//!
//! A course of the fleet with sinks beside its servers. Each sink refuses, hangs, loses its answers,
//! answers late or asks for patience for a time; hosts die, stand still and are cut off as ever. Once
//! all is calm, the last word that a sink has heard of each target must be true. Start reading at
//! [`Telling::run`].

mod hazards;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Rng, Time, Wall};
use health::alerting::{
    Act, Answer, Hears, Kind as Trouble, Matcher, Message, Plan, Quieting, Silence, Sink,
};
use health::{Defect, Definition, Request, State};

use super::course::{Course, Kind, small, span};
use super::node::{Call, Observation, Process, Setup};
use super::run::TRY_AGAIN;
use crate::target::Mood;
use hazards::Hazards;
use world::{DiskAfter, Fault, Happened, Host, World};

/// What holds of alerts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Told {
    /// Once all is calm, every sink has heard last of each target how it is.
    LastWordIsTrue,
    /// Where no host and no sink fails, nothing is heard twice.
    OnceUnlessAFault,
    /// An outage that lasts is heard of soon, while all is well with hosts and sinks.
    LongOutagesAreHeard,
    /// An undeliverable message does not keep any other outage from the sink.
    NoAlertIsBlocked,
    /// Every item key and group key that a sink has received gets its recovery.
    EveryKeyRecovers,
    /// An outage is suppressed only if the same sink has received its cause.
    CauseIsNotified,
    /// A sink that works again is not shown as failing.
    FailuresClear,
    /// A silence is not deleted before its end.
    SilencesSurvive,
}

/// How a sink behaves for a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Manner {
    /// It can't be reached.
    Refuses,
    /// It takes nothing and says nothing.
    Hangs,
    /// It hears and says nothing.
    LosesAnswers,
    /// It hears at once and answers after eight seconds.
    AnswersLate,
    /// It wants to be asked later.
    Postpones,
}

/// One run.
#[derive(Clone, Debug)]
pub struct Telling {
    course: Course,
    manners: BTreeMap<Arc<str>, Vec<(Time, Time, Manner)>>,
    silences: Vec<(Time, Host, Silence)>,
    /// A firewall keeps this host from every sink.
    walled: Option<Host>,
    hazards: Option<Hazards>,
}

/// Nothing is wrong any more for so long at the end: a sender waits up to a minute after failures.
const REST: Duration = Duration::from_secs(100);
/// The deadline of a message.
const DEADLINE: Duration = Duration::from_secs(10);
/// An outage is heard of within this while all is well: it waits for company at most 15 s.
const SOON: Duration = Duration::from_secs(20);

/// What one sink has heard, in its order.
type Heard = Vec<(Time, Host, Message)>;

impl Telling {
    /// A course of the fleet of this kind, with two sinks.
    #[must_use]
    pub fn draw(kind: Kind, seed: u64) -> Self {
        let mut course = Course::draw(kind, seed);
        let mut rng = Rng::new(seed ^ 0xa1e7);
        let calm = course.plan.calm_from;
        course.plan.end = calm + REST;
        // Some stay down: whoever comes to send must tell of it.
        for server in course.servers.moods.values_mut() {
            if rng.chance(30) {
                let from = calm - Duration::from_secs(rng.below(40));
                server.moods.retain(|(_, until, _)| *until < from);
                server
                    .moods
                    .push((from, course.plan.end + REST, Mood::Refusing));
            }
        }
        let mut manners = BTreeMap::new();
        for name in ["chat", "pager"] {
            let mut spans = Vec::new();
            let count = if kind == Kind::Still { 0 } else { rng.below(6) };
            for _ in 0..count {
                let (from, until) = span(&mut rng, Time::ZERO + SOON, calm);
                let manner = [
                    Manner::Refuses,
                    Manner::Hangs,
                    Manner::LosesAnswers,
                    Manner::AnswersLate,
                    Manner::Postpones,
                ][small(rng.below(5)) as usize];
                spans.push((from, until, manner));
            }
            manners.insert(Arc::from(name), spans);
        }
        let mut silences = Vec::new();
        for n in 0..rng.below(3) {
            let (from, until) = span(&mut rng, Time::ZERO + SOON, calm);
            let target = format!("t{}", rng.below(5));
            let host = course.any(&mut rng);
            silences.push((from, host, silence(n, &target, from, until)));
        }
        let walled = rng.chance(30).then(|| course.any(&mut rng));
        Self {
            course,
            manners,
            silences,
            walled,
            hazards: None,
        }
    }

    /// The same with a rule broken on purpose.
    #[must_use]
    pub fn with(mut self, defect: Defect) -> Self {
        self.course.defect = Some(defect);
        self
    }

    /// What was not kept, if anything.
    #[must_use]
    pub fn run(&self) -> Option<(Told, String)> {
        Run::new(self).finish()
    }
}

/// The wall clock of hosts is the true one, within a minute that each knows of.
fn wall(at: Time) -> Wall {
    let millis = world::EPOCH_MS + at.0 / 1_000;
    Wall(i64::try_from(millis).expect("a wall clock"))
}

fn silence(n: u64, target: &str, from: Time, until: Time) -> Silence {
    Silence {
        id: format!("s{n}").into(),
        of: [Matcher::equal("target", target)].into(),
        from: wall(from),
        until: wall(until),
        by: "somebody".into(),
        why: "a test".into(),
        kind: Quieting::Silence,
        updated: wall(from),
    }
}

fn plan() -> Plan {
    let sinks = ["chat", "pager"].map(|name| Sink {
        // A target that flaps would be told of as such, for ten minutes.
        hears: Hears {
            warning: false,
            ..Hears::default()
        },
        deadline: DEADLINE,
        ..Sink::new(name)
    });
    Plan {
        sinks: sinks.into(),
        elsewhere: Vec::new(),
        windows: Vec::new(),
        is_new: false,
    }
}

struct Run<'a> {
    telling: &'a Telling,
    world: World<Process>,
    rng: Rng,
    heard: BTreeMap<Arc<str>, Heard>,
}

impl<'a> Run<'a> {
    fn new(telling: &'a Telling) -> Self {
        let course = &telling.course;
        let hosts = course.plan.hosts;
        let (file, skews, defect) = (course.file.clone(), course.skews.clone(), course.defect);
        let mut world = World::new(course.plan.clone(), move |boot| {
            let setup = Setup {
                contacts: hosts,
                first: 0,
                file: file.clone(),
                defect,
                skew_ms: skews[boot.host.index()],
                keeps_time: true,
                is_alone: false,
            };
            Process::new(&boot, &setup)
        });
        for (at, host, call) in &course.calls {
            world.call_at(*at, *host, call.clone());
        }
        for (n, (at, host, silence)) in telling.silences.iter().enumerate() {
            let request = Request(1_000 + n as u64);
            let call = Call::Silence(request, Box::new(silence.clone()));
            world.call_at(*at, *host, call);
        }
        Self {
            telling,
            world,
            rng: Rng::new(course.plan.seed ^ 0x7e11),
            heard: BTreeMap::new(),
        }
    }

    fn finish(mut self) -> Option<(Told, String)> {
        let mut plan = plan();
        if self.telling.hazards.is_some() {
            Hazards::configure(&mut plan);
        }
        let alerts = Arc::new(plan);
        while let Some(step) = self.world.step() {
            let Some(host) = step.host else {
                continue;
            };
            if matches!(step.what, Happened::Booted) {
                let call = Call::Alerting(Arc::clone(&alerts));
                self.world.call_at(step.at, host, call);
            }
            for observation in step.observed {
                self.hear(step.at, host, observation);
            }
        }
        self.judge()
    }

    fn hear(&mut self, now: Time, host: Host, observation: Observation) {
        match observation {
            Observation::Probe {
                definition,
                slot,
                ticket,
                ..
            } => {
                let Definition { name, timeout, .. } = &*definition;
                let servers = &self.telling.course.servers;
                let (after, finding) = servers.probe(host, name, *timeout, now, &mut self.rng);
                let life = self.world.life(host) - 1;
                let call = Call::Probed {
                    life,
                    slot,
                    ticket,
                    after,
                    finding,
                };
                self.world.call_at(now + after, host, call);
            }
            Observation::Alert(message) => self.deliver(now, host, *message),
            Observation::Refused | Observation::Left => {
                let ends = Fault::Crash(host, TRY_AGAIN, DiskAfter::Kept);
                self.world.fault_at(now, ends);
            }
            Observation::Defined(_)
            | Observation::Event(_)
            | Observation::Answer(..)
            | Observation::View
            | Observation::Notice(_) => {}
        }
    }

    /// A message is on its way to a sink: whether it is heard, and what the host hears of that.
    fn deliver(&mut self, now: Time, host: Host, message: Message) {
        let latency = Duration::from_millis(5 + self.rng.below(100));
        let mut at = now + latency;
        // Whoever dies or stands still now may not have sent it yet.
        for (when, fault) in &self.telling.course.plan.faults {
            let is_now = *when >= now && *when < at;
            match fault {
                Fault::Crash(who, ..) if is_now && *who == host && self.rng.chance(50) => return,
                Fault::Pause(who, span) if is_now && *who == host => at = *when + *span + latency,
                _ => {}
            }
        }
        let spans = &self.telling.manners[&message.sink];
        let manner = spans
            .iter()
            .find(|(from, until, _)| *from <= at && at < *until);
        let manner = manner.map(|(.., manner)| *manner);
        let is_walled = self.telling.walled == Some(host);
        let manner = if is_walled {
            Some(Manner::Refuses)
        } else {
            manner
        };
        let (is_heard, after, answer) = match manner {
            None => (true, latency, Answer::Heard),
            Some(Manner::Refuses) => (false, latency, Answer::Refused("refused".into())),
            Some(Manner::Hangs) => (false, DEADLINE, Answer::Lost("no answer".into())),
            Some(Manner::LosesAnswers) => (true, DEADLINE, Answer::Lost("no answer".into())),
            Some(Manner::AnswersLate) => (true, Duration::from_secs(8), Answer::Heard),
            Some(Manner::Postpones) => {
                let wait = Duration::from_secs(3);
                (false, latency, Answer::Later(wait, "too many".into()))
            }
        };
        let error = self
            .telling
            .hazards
            .as_ref()
            .and_then(|hazards| hazards.error(&message));
        let (is_heard, (after, answer)) = (
            is_heard && error.is_none(),
            error.unwrap_or((after, answer)),
        );
        let answered = Call::Alerted(self.world.life(host) - 1, message.id, answer);
        self.world.call_at(at + after, host, answered);
        if is_heard {
            let heard = self.heard.entry(Arc::clone(&message.sink)).or_default();
            heard.push((at, host, message));
        }
    }

    fn judge(mut self) -> Option<(Told, String)> {
        for heard in self.heard.values_mut() {
            heard.sort_by_key(|(at, ..)| *at);
        }
        if self.telling.hazards.is_some() {
            return self.check_hazards();
        }
        for sink in self.telling.manners.keys() {
            let nothing = Vec::new();
            let heard = self.heard.get(sink).unwrap_or(&nothing);
            let is_still = self.telling.course.kind == Kind::Still;
            if let Some(twice) = is_still.then(|| heard_twice(heard)).flatten() {
                return Some((Told::OnceUnlessAFault, format!("{sink}: {twice}")));
            }
            if let Some(untrue) = self.last_word(heard) {
                return Some((Told::LastWordIsTrue, format!("{sink}: {untrue}")));
            }
            if let Some(unheard) = is_still.then(|| self.unheard(heard)).flatten() {
                return Some((Told::LongOutagesAreHeard, format!("{sink}: {unheard}")));
            }
        }
        None
    }

    /// A target of which the last word was not how it is.
    fn last_word(&self, heard: &Heard) -> Option<String> {
        let (_, process) = self.world.nodes().next()?;
        let view = process.node().view();
        let mut last: BTreeMap<&str, Act> = BTreeMap::new();
        for (_, _, message) in heard {
            let items = message.items.iter();
            for item in items.filter(|item| !item.subject.is_node) {
                last.insert(&item.subject.name, message.act);
            }
        }
        for row in view.rows(None) {
            let is_out = row.state() == State::Down;
            let was_told = last.remove(row.name()) == Some(Act::Begins);
            let since = row.since();
            let is_settled = self.world.now() > Time::ZERO + SOON * 2
                && wall(self.world.now() - SOON * 2) > since;
            if is_out != was_told && is_settled && row.state() != State::Unknown {
                let (name, state) = (row.name(), row.state().name());
                return Some(format!(
                    "{name} is {state} since {}, told {was_told}",
                    since.0
                ));
            }
        }
        let gone = last.iter().find(|(_, act)| **act == Act::Begins);
        gone.map(|(name, _)| format!("{name} is gone, and its end was not told"))
    }

    /// An outage of which nobody heard, though it was long.
    fn unheard(&self, heard: &Heard) -> Option<String> {
        let (_, process) = self.world.nodes().next()?;
        let told: BTreeSet<(&str, Wall)> = heard
            .iter()
            .flat_map(|(.., message)| &message.items)
            .map(|item| (&*item.subject.name, item.began))
            .collect();
        for row in process.node().view().rows(None) {
            let status = row.status();
            let is_quiet = |name: &str| {
                let mut silences = self.telling.silences.iter();
                silences.any(|(.., silence)| *silence.of[0].value == *name)
            };
            for pair in status.recent.windows(2) {
                let (down, up) = (pair[0], pair[1]);
                let lasted = u64::try_from(up.at.0 - down.at.0).unwrap_or(0);
                let is_long = u128::from(lasted) > SOON.as_millis();
                let is_whole = down.from == State::Up && down.to == State::Down;
                let is_known = told.contains(&(row.name(), down.at)) || is_quiet(row.name());
                if is_long && is_whole && !is_known {
                    let (name, at) = (row.name(), down.at.0);
                    return Some(format!("{name} was down for {lasted} ms since {at}"));
                }
            }
        }
        None
    }
}

/// What was heard more than once.
fn heard_twice(heard: &Heard) -> Option<String> {
    let mut seen = BTreeSet::new();
    for (at, host, message) in heard {
        for item in &message.items {
            let key = item.key();
            // What nobody could confirm at first is told again when it is certain.
            let is_certain = item.subject.state != State::Unknown;
            let is_new = seen.insert((key.clone(), message.act, is_certain)) || item.times > 0;
            if !is_new && item.kind == Trouble::Outage {
                return Some(format!(
                    "{key} {:?} again at {at} from {}",
                    message.act, host.0
                ));
            }
        }
    }
    None
}
