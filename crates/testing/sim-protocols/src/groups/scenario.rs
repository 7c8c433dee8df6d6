//! Generates the scenario of a run from a seed.

use base::{Duration, Rng, Time};
use rebalanser::protocol::{Config, Defect, Silence, Strategy};

use world::{DiskAfter, Fault, Host, Link, Plan};

/// The faults that a scenario may contain, which determine the invariants that apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Members and resources are added and removed, but nothing fails.
    NoFaults,
    /// Any fault may occur, but pauses and stops stay within the stop budget.
    ShortPauses,
    /// Pauses and stops may exceed the TTL, and members use [`Silence::Wait`].
    WaitPolicy,
    /// Pauses and stops may exceed the TTL, and other members take over. Only tokens ensure safety.
    LongPauses,
    /// The registry is wiped, or restored from a backup.
    Restored,
}

impl Kind {
    pub const ALL: [Self; 5] = [
        Self::NoFaults,
        Self::ShortPauses,
        Self::WaitPolicy,
        Self::LongPauses,
        Self::Restored,
    ];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkBehaviour {
    pub stops_within: Duration,
    /// The percentage of runs of work that end by themselves, until the faults end.
    pub ends_itself: u64,
    /// The longest time until the application acknowledges a start.
    pub starts_within: Duration,
    /// The percentage of runs of work that hang, until the faults end. If it is not 0, members have a progress
    /// deadline.
    pub hangs: u64,
}

/// A fault or an operator's action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// A fault begins or ends.
    Fault(Fault),
    /// A resource is removed, and added again after this delay.
    Recreate(u32, Duration),
    /// A resource is removed permanently.
    Remove(u32),
    /// A member leaves, and rejoins after this delay.
    Leave(Host, Duration),
    /// A member's watch silently delivers nothing for this long, which may outlast the other faults.
    StallWatch(Host, Duration),
    /// The registry has no leader for a while.
    LoseLeader(Duration),
    BackUp,
    /// The registry is restored from the backup, or wiped if the flag is set.
    Restore(bool),
}

/// The lists of resources that the members declare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lists {
    /// Only the operator changes the resources.
    Undeclared,
    /// All members declare the same list.
    Equal,
    /// The first member declares another list than the rest, as in a rollout that never ends.
    Different,
}

/// The settings and actions of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scenario {
    /// The faults that may occur.
    pub kind: Kind,
    /// The hosts and the duration. It has no faults, because those are in `actions`.
    pub plan: Plan,
    /// The number of registry servers, which run on the first hosts.
    pub servers: u32,
    pub resources: u32,
    pub config: Config,
    /// Whether members keep their names across restarts.
    pub named: bool,
    /// Whether the last two members have the same name.
    pub duplicate_names: bool,
    /// Whether the members' wall clocks are up to an hour apart, so that only the registry orders tokens.
    pub skewed: bool,
    /// How long the coordinator waits after a change of members before it rebalances.
    pub rebalance_delay: Duration,
    /// What the members declare.
    pub lists: Lists,
    pub work: WorkBehaviour,
    /// The faults and operator actions, ordered by time.
    pub actions: Vec<(Time, Action)>,
}

const TTL: Duration = Duration::from_secs(2);
/// The length of the initial phase, in which faults occur.
pub(super) const FAULT_PHASE: Duration = Duration::from_secs(16);
/// The longest that a resource stays away from a member on which it failed: the backoff doubles once during the faults.
const BACKOFF: Duration = Duration::from_secs(24);
/// It exceeds the TTL, so a pause that makes healthy work miss it has also ended the lease.
pub(super) const PROGRESS_DEADLINE: Duration = Duration::from_secs(3);
const SERVERS: u32 = 2;

impl Scenario {
    /// Returns a scenario without faults or actions.
    #[must_use]
    pub fn idle(seed: u64, members: u32, resources: u32) -> Self {
        let mut config = Config::new("g").with_ttl(TTL);
        config.stop_budget = Duration::from_millis(700);
        config.wary = false;
        config.debounce = Duration::from_millis(50);

        let mut scenario = Self {
            kind: Kind::NoFaults,
            plan: Plan::fault_free(seed, SERVERS + members, FAULT_PHASE),
            servers: SERVERS,
            resources,
            config,
            named: true,
            duplicate_names: false,
            skewed: false,
            rebalance_delay: Duration::ZERO,
            lists: Lists::Undeclared,
            work: WorkBehaviour {
                stops_within: Duration::from_millis(200),
                ends_itself: 0,
                starts_within: Duration::ZERO,
                hangs: 0,
            },
            actions: Vec::new(),
        };
        scenario.set_end();
        scenario
    }

    #[must_use]
    pub fn generate(seed: u64) -> Self {
        let kind = match seed % 20 {
            0 => Kind::NoFaults,
            1..=9 => Kind::ShortPauses,
            10..=13 => Kind::WaitPolicy,
            14..=17 => Kind::LongPauses,
            _ => Kind::Restored,
        };
        Self::of(kind, seed)
    }

    #[must_use]
    pub fn of(kind: Kind, seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0x6702_9b5e);
        let members = 2 + u32::try_from(rng.below(3)).expect("small");
        let resources = 1 + u32::try_from(rng.below(6)).expect("small");
        let mut scenario = Self::idle(seed, members, resources);
        scenario.kind = kind;
        scenario.randomize_config(&mut rng);

        for _ in 0..2 + rng.below(8) {
            let latest = micros(FAULT_PHASE) * 6 / 10;
            let at = Time(200_000 + rng.below(latest));
            if let Some(action) = scenario.action(&mut rng, at) {
                scenario.actions.push((at, action));
            }
        }

        if kind == Kind::Restored {
            let at = Time(rng.below(micros(FAULT_PHASE) / 4));
            scenario.actions.push((at, Action::BackUp));
            let back = at + Duration::from_micros(rng.below(micros(FAULT_PHASE) / 2));
            scenario
                .actions
                .push((back, Action::Restore(rng.chance(30))));
        }

        scenario.vary(&mut Rng::new(seed ^ 0x3c1d_77a1));
        for fault in [Fault::DefaultLink(Link::lan()), Fault::Heal] {
            scenario
                .actions
                .push((Time::ZERO + FAULT_PHASE, Action::Fault(fault)));
        }

        scenario.actions.sort_by_key(|(at, _)| *at);
        scenario.set_end();
        scenario
    }

    /// Adds variations from a separate generator, so that the regression seeds keep their faults.
    fn vary(&mut self, rng: &mut Rng) {
        self.duplicate_names = self.kind == Kind::WaitPolicy && rng.chance(30);
        // After a restore only the clocks order tokens.
        self.skewed = self.kind != Kind::Restored && rng.chance(50);
        if self.work.ends_itself > 0 && rng.chance(50) {
            self.work.ends_itself = 80;
        }

        // Add members beyond the three that watch the heartbeats.
        if rng.chance(10) {
            self.plan.hosts += 3;
        }
        if rng.chance(30) {
            let at = Time(rng.below(micros(FAULT_PHASE) / 2));
            let resource = below(rng, self.resources);
            self.actions.push((at, Action::Remove(resource)));
        }

        self.work.starts_within = Duration::from_millis(rng.below(2) * rng.below(1_000));
        if rng.chance(15) {
            self.work.hangs = 30;
        }
        if rng.chance(25) {
            self.lists = if rng.chance(50) {
                Lists::Equal
            } else {
                Lists::Different
            };
        }

        let stalls = if rng.chance(25) { 70 } else { 0 };
        for host in self.servers..self.plan.hosts {
            if rng.chance(stalls) {
                let at = Time(rng.below(micros(FAULT_PHASE)));
                let span = Duration::from_secs(if rng.chance(50) { 3_600 } else { rng.below(8) });
                self.actions
                    .push((at, Action::StallWatch(Host(host), span)));
            }
        }
        if rng.chance(25) {
            self.rebalance_delay = Duration::from_millis(rng.below(5_000));
        }
    }

    /// The resources that the member on `host` declares. No list has the operator's first resource.
    pub(super) fn list(&self, host: Host) -> Option<Vec<String>> {
        let own = match self.lists {
            Lists::Undeclared => return None,
            Lists::Different if host.0 == self.servers => "new",
            Lists::Equal | Lists::Different => "old",
        };
        let common = (1..self.resources).map(|at| format!("r{at}"));
        Some(common.chain([own.to_owned()]).collect())
    }

    fn randomize_config(&mut self, rng: &mut Rng) {
        self.config.strategy = match rng.below(10) {
            0 | 1 => Strategy::ResourceBarrier,
            2 | 3 => Strategy::GlobalBarrier,
            _ => Strategy::Handover,
        };
        self.config.prepares = rng.chance(30);
        self.config.prepare_budget = Duration::from_secs(1);
        self.config.wary = self.kind == Kind::Restored || rng.chance(10);
        self.named = rng.chance(60);
        self.work.ends_itself = if rng.chance(20) { 20 } else { 0 };
        if self.named && rng.chance(20) {
            self.config.grace = Duration::from_millis(rng.below(3_000));
        }

        match self.kind {
            Kind::NoFaults | Kind::ShortPauses | Kind::Restored => {}
            Kind::WaitPolicy => {
                self.named = true;
                self.config.silence = Silence::Wait;
                self.work.stops_within = Duration::from_millis(rng.below(4_000));
            }
            Kind::LongPauses => {
                let exits = rng.chance(30);
                if exits {
                    self.config.silence = Silence::Exit;
                }
                // With `Exit`, stops that outlast the TTL would restart the process forever.
                let most = if exits { 1_800 } else { 4_000 };
                self.work.stops_within = Duration::from_millis(rng.below(most));
            }
        }
    }

    fn action(&self, rng: &mut Rng, at: Time) -> Option<Action> {
        let left = FAULT_PHASE.saturating_sub(at.since(Time::ZERO));
        let span = Duration::from_micros(rng.below(micros(left)));
        let member = Host(self.servers + below(rng, self.plan.hosts - self.servers));
        let server = Host(below(rng, self.servers));
        let short = Duration::from_millis(rng.below(4_000)).min(left);

        match rng.below(14) {
            0 | 1 => return Some(Action::Recreate(below(rng, self.resources), short)),
            2 | 3 => return Some(Action::Leave(member, short)),
            _ if self.kind == Kind::NoFaults => return None,
            4 | 5 => return Some(Action::LoseLeader(short)),
            _ => {}
        }

        let fault = match rng.below(9) {
            0 => Fault::Pause(server, short),
            1 => Fault::Crash(server, short, DiskAfter::Kept),
            2 => Fault::DefaultLink(bad_link(rng)),
            3 => Fault::Partition(vec![member], span),
            4 => Fault::OneWay(vec![member], vec![server], span),
            5 => Fault::OneWay(vec![server], vec![member], span),
            6 => Fault::Crash(member, short, DiskAfter::Kept),
            _ => Fault::Pause(member, self.pause(rng)),
        };
        Some(Action::Fault(fault))
    }

    fn pause(&self, rng: &mut Rng) -> Duration {
        let most = match self.kind {
            Kind::NoFaults | Kind::ShortPauses | Kind::Restored => 250,
            Kind::WaitPolicy | Kind::LongPauses => 7_000,
        };
        Duration::from_millis(rng.below(most))
    }

    /// How long after the last fault every resource must be served and the load must be even.
    ///
    /// A dead member is evicted after its TTL and one heartbeat read. An evicted member rejoins
    /// after another TTL. Moving resources must then stop, possibly twice in a row. Work that
    /// repeatedly ended by itself is delayed for up to 13 s. Writes that a restored registry has
    /// lost are detected by a full read, within ten TTLs. A stalled watch is detected within a TTL, and
    /// polling slows down each step. Work may hang for its progress deadline.
    #[must_use]
    pub fn bound(&self) -> Duration {
        let opens = if self.config.wary {
            self.config.ttl
        } else {
            Duration::ZERO
        };
        let restored = if self.kind == Kind::Restored { 10 } else { 0 };
        let held_back = if self.work.ends_itself > 0 { 13 } else { 0 };
        let mut actions = self.actions.iter();
        let stalls = actions.any(|(_, action)| matches!(action, Action::StallWatch(..)));
        self.config.ttl * (3 + restored + 2 * u32::from(stalls))
            + PROGRESS_DEADLINE * 2 * u32::from(self.work.hangs > 0)
            + self.work.starts_within
            + self.rebalance_delay
            + self.work.stops_within * 3
            + self.config.grace
            + opens
            + Duration::from_secs(held_back)
    }

    fn set_end(&mut self) {
        self.plan.healthy_from = Time::ZERO + FAULT_PHASE;
        // A run ends earlier, once the stable group has been checked. See `Checker::is_done`.
        self.plan.end = self.plan.healthy_from + self.bound() * 2 + BACKOFF;
    }

    #[must_use]
    pub const fn with(mut self, defect: Option<Defect>) -> Self {
        self.config.defect = defect;
        self
    }
}

fn bad_link(rng: &mut Rng) -> Link {
    let mut link = Link::lan();
    link.delay.1 = Duration::from_millis(2 + rng.below(150));
    link.loss = rng.below(200);
    link
}

fn below(rng: &mut Rng, bound: u32) -> u32 {
    u32::try_from(rng.below(u64::from(bound))).expect("below a u32")
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).expect("a short span")
}
