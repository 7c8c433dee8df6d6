//! A simulated Docker host with one container, and a node that checks it with the default settings.

use base::{Duration, Time, Wall};

use crate::Reason;
use crate::container::{
    Container, EndedBy, Ending, Events, Exit, Finding, Health, HealthCheck, Inspection, Phase,
    Presence, Role, Rules, Watch,
};

pub(super) const DAY: u64 = 86_400;
/// The daemon's time at the second 0, in seconds.
const BEGINNING: u64 = 2 * DAY;
const INTERVAL: u64 = 10;
const FALL: u32 = 3;
const RISE: u32 = 2;
/// How long each scenario lasts.
const SECONDS: u64 = 1_200;

/// Something that happens on the host.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// The process exits with this status. Status 137 stands for a lack of memory.
    Exit(i64),
    /// The same, and the container's policy restarts it at once.
    Crash(i64),
    /// `docker stop`, after which the process exits with this status.
    Stop(i64),
    /// The process exits with this status, some time after a `docker kill`.
    Signal(i64),
    Start,
    Remove,
    /// A new container takes the name, and starts.
    Create,
    Pause,
    Unpause,
    /// The daemon writes this verdict, with this number of failures in a row.
    Verdict(Health, u32),
    /// The daemon stops the container with this status, and goes away with its events.
    Shutdown(i64),
    /// The daemon goes away with its events, and the container keeps running.
    DaemonStop,
    DaemonStart,
    NodeStop,
    NodeStart,
    /// The daemon's clock is set forward by this many seconds.
    ClockJump(u64),
}

/// What a user is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Told {
    Outage(Finding),
    Recovery,
    Crash(Reason),
    Gone,
    /// The warning that it is gone has ended.
    Returned,
}

/// A running container, and what happens to it at which second.
#[derive(Clone, Debug)]
pub(super) struct Scenario {
    pub(super) role: Role,
    pub(super) presence: Presence,
    /// For how many seconds it has run at the second 0. The default is a day.
    pub(super) age: u64,
    pub(super) has_health_check: bool,
    pub(super) is_extra_replica: bool,
    /// A proxy may deny them.
    pub(super) has_events: bool,
    pub(super) steps: Vec<(u64, Step)>,
}

struct Host {
    /// The settings of the container, which may have been removed.
    container: Container,
    exists: bool,
    is_daemon_running: bool,
    has_events: bool,
    /// The time of each death, and what the events say about it.
    events: Vec<(Wall, Ending)>,
    start_event: Option<Wall>,
    clock_offset: u64,
}

#[derive(Default)]
struct Node {
    /// `None` while the node is stopped.
    watch: Option<Watch>,
    stored: Vec<u8>,
    is_down: bool,
    /// The results in a row that contradict the state.
    streak: u32,
    told: Vec<(u64, Told)>,
}

impl Scenario {
    pub(super) fn new(role: Role, steps: &[(u64, Step)]) -> Self {
        Self {
            role,
            presence: Presence::Discovered,
            age: DAY,
            has_health_check: false,
            is_extra_replica: false,
            has_events: true,
            steps: steps.to_vec(),
        }
    }

    /// What the user is told at which second, if the first check is at the second `phase`.
    pub(super) fn run(&self, phase: u64) -> Vec<(u64, Told)> {
        let rules = Rules {
            grace: Duration::from_mins(2),
            presence: self.presence,
        };
        let mut host = Host::new(self);
        let mut node = Node {
            watch: Some(Watch::default()),
            ..Node::default()
        };

        for second in 0..SECONDS {
            for (_, step) in self.steps.iter().filter(|(at, _)| *at == second) {
                match step {
                    Step::NodeStop => node.watch = None,
                    Step::NodeStart => node.watch = Watch::decode(&node.stored).ok(),
                    step => host.apply(*step, host.wall(second)),
                }
            }
            if second % INTERVAL == phase {
                node.check(&host, rules, second);
            }
        }
        node.told
    }
}

impl Host {
    fn new(scenario: &Scenario) -> Self {
        let health_check = HealthCheck {
            health: Health::Healthy,
            failures: 0,
            start_delay: Duration::from_mins(1),
            period: Duration::from_secs(90),
        };
        let started = Wall((BEGINNING - scenario.age).cast_signed() * 1_000);
        let container = Container {
            id: "first".to_owned(),
            name: "web".to_owned(),
            role: scenario.role,
            is_extra_replica: scenario.is_extra_replica,
            created: started,
            started,
            finished: Wall(0),
            phase: Phase::Running,
            exit: exit(0),
            restart_count: 0,
            health_check: scenario.has_health_check.then_some(health_check),
        };

        Self {
            container,
            exists: true,
            is_daemon_running: true,
            has_events: scenario.has_events,
            events: Vec::new(),
            start_event: None,
            clock_offset: 0,
        }
    }

    fn wall(&self, second: u64) -> Wall {
        Wall((BEGINNING + self.clock_offset + second).cast_signed() * 1_000)
    }

    fn apply(&mut self, step: Step, now: Wall) {
        match step {
            Step::Exit(status) => self.end(status, EndedBy::Itself, now),
            Step::Stop(status) => self.end(status, EndedBy::Request, now),
            Step::Signal(status) => self.end(status, EndedBy::Signal, now),
            Step::Crash(status) => {
                self.end(status, EndedBy::Itself, now);
                self.start(self.container.restart_count + 1, now);
            }
            Step::Start => self.start(0, now),
            Step::Remove => self.exists = false,
            Step::Create => {
                self.container.id = format!("created at {}", now.0);
                self.container.created = now;
                self.container.finished = Wall(0);
                self.exists = true;
                self.start(0, now);
            }
            Step::Pause => {
                self.container.phase = Phase::Paused;
                self.set_health(Health::Unhealthy, 0);
            }
            Step::Unpause => self.container.phase = Phase::Running,
            Step::Verdict(health, failures) => self.set_health(health, failures),
            Step::Shutdown(status) => {
                if self.container.phase.is_alive() {
                    self.end(status, EndedBy::Request, now);
                }
                self.apply(Step::DaemonStop, now);
            }
            Step::DaemonStop => {
                self.is_daemon_running = false;
                self.events.clear();
                self.start_event = None;
                self.set_health(Health::Starting, 0);
            }
            Step::DaemonStart => self.is_daemon_running = true,
            Step::ClockJump(seconds) => self.clock_offset += seconds,
            Step::NodeStop | Step::NodeStart => {}
        }
    }

    fn start(&mut self, restart_count: u32, now: Wall) {
        self.container.phase = Phase::Running;
        self.container.started = now;
        self.container.exit = exit(0);
        self.container.restart_count = restart_count;
        self.start_event = Some(now);
        self.set_health(Health::Starting, 0);
    }

    fn end(&mut self, status: i64, by: EndedBy, now: Wall) {
        self.container.phase = Phase::Exited;
        self.container.finished = now;
        self.container.exit = exit(status);

        let ending = Ending {
            id: self.container.id.clone(),
            started: self.start_event,
            exit: exit(status),
            by,
        };
        self.events.push((now, ending));
    }

    fn set_health(&mut self, health: Health, failures: u32) {
        if let Some(check) = &mut self.container.health_check {
            check.health = health;
            check.failures = failures;
        }
    }
}

pub(super) const fn exit(status: i64) -> Exit {
    Exit {
        status,
        has_oom_flag: status == 137,
    }
}

impl Node {
    fn check(&mut self, host: &Host, rules: Rules, second: u64) {
        let Some(watch) = &mut self.watch else {
            return;
        };
        watch.advance(Time::ZERO + Duration::from_secs(second), self.is_down);
        if !host.is_daemon_running {
            return watch.interrupt();
        }

        let found = Inspection {
            now: host.wall(second),
            container: host.exists.then(|| host.container.clone()),
        };
        let mut events = Events::default();
        if let Some(lookup) = watch.lookup(rules, &found).filter(|_| host.has_events) {
            let period = lookup.from..=lookup.until;
            let selected = host.events.iter().filter(|(at, _)| period.contains(at));
            events.endings = selected.map(|(_, ending)| ending.clone()).collect();
            events.are_complete = true;
        }

        let was_gone = watch.is_gone();
        let finding = watch.judge(rules, &found, &events);
        assert!(finding != Finding::Passed || !watch.is_gone());
        let crash = watch.take_crash(finding).map(Told::Crash);
        let gone = match (was_gone, watch.is_gone()) {
            (false, true) => Some(Told::Gone),
            (true, false) => Some(Told::Returned),
            _ => None,
        };
        self.stored = watch.encode();

        let change = self.count(finding);
        let told = [crash, gone, change].into_iter().flatten();
        self.told.extend(told.map(|told| (second, told)));
    }

    fn count(&mut self, finding: Finding) -> Option<Told> {
        let contradicts = match finding {
            Finding::Passed => self.is_down,
            Finding::Waiting(_) | Finding::Gone => false,
            _ => !self.is_down,
        };
        self.streak = if contradicts { self.streak + 1 } else { 0 };

        let (needed, change) = if self.is_down {
            (RISE, Told::Recovery)
        } else {
            (FALL, Told::Outage(finding))
        };
        if self.streak < needed {
            return None;
        }

        self.is_down = !self.is_down;
        self.streak = 0;
        Some(change)
    }
}
