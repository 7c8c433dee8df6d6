//! What happens in a run, drawn from a seed.

use base::{Duration, Rng, Time};
use rebalanser::protocol::{Config, Defect, Silence, Strategy};

use world::{DiskAfter, Fault, Host, Link, Plan};

/// What may go wrong, and so what is promised.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Members come and go, resources too; nothing fails.
    Calm,
    /// Everything fails, but pauses and stops stay within the margin.
    Margin,
    /// Pauses and stops last for as long as they like, and a silent member is waited for.
    Waits,
    /// The same, and others take over: only tokens protect.
    Wild,
    /// The registry is wiped, or goes back to a backup.
    Restored,
}

impl Kind {
    /// All of them.
    pub const ALL: [Self; 5] = [
        Self::Calm,
        Self::Margin,
        Self::Waits,
        Self::Wild,
        Self::Restored,
    ];
}

/// How a member's user behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Manners {
    /// The longest that a stop takes.
    pub stops_within: Duration,
    /// How many of a hundred works end by themselves, until all is to be calm.
    pub ends_itself: u64,
}

/// What people do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Deed {
    /// Something fails, or ends failing.
    Fault(Fault),
    /// A resource is removed and made again after a while.
    Renew(u32, Duration),
    /// A resource is removed for good.
    Remove(u32),
    /// A member leaves, and comes back after a while.
    Leave(Host, Duration),
    /// The registry has no leader for a while.
    LoseLeader(Duration),
    /// The registry's state is kept.
    BackUp,
    /// It comes back; or an empty one does.
    Restore(bool),
}

/// One run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Course {
    /// What may go wrong.
    pub kind: Kind,
    /// The world; its own faults are none, all are deeds.
    pub plan: Plan,
    /// How many of its hosts are servers of the registry, the first ones.
    pub servers: u32,
    /// How many resources there are.
    pub resources: u32,
    /// Settings of all members.
    pub config: Config,
    /// Whether members keep their names when they start again.
    pub named: bool,
    /// Whether the last two members have the same name.
    pub namesakes: bool,
    /// Whether the members' wall clocks are up to an hour apart, so that only the registry orders tokens.
    pub skewed: bool,
    /// How their users behave.
    pub manners: Manners,
    /// What people do, in the order of time.
    pub deeds: Vec<(Time, Deed)>,
}

const TTL: Duration = Duration::from_secs(2);
/// Until then things go wrong.
pub(super) const STORMY: Duration = Duration::from_secs(16);
/// The longest that a resource stays away from a member on which it failed: the backoff doubles once during the faults.
const BACKOFF: Duration = Duration::from_secs(24);
/// The registry's servers.
const SERVERS: u32 = 2;

impl Course {
    /// A run in which nothing happens, with these members.
    #[must_use]
    pub fn quiet(seed: u64, members: u32, resources: u32) -> Self {
        let mut config = Config::new("g").with_ttl(TTL);
        config.stop_budget = Duration::from_millis(700);
        config.wary = false;
        config.debounce = Duration::from_millis(50);
        let mut course = Self {
            kind: Kind::Calm,
            plan: Plan::calm(seed, SERVERS + members, STORMY),
            servers: SERVERS,
            resources,
            config,
            named: true,
            namesakes: false,
            skewed: false,
            manners: Manners {
                stops_within: Duration::from_millis(200),
                ends_itself: 0,
            },
            deeds: Vec::new(),
        };
        course.end_after_calm();
        course
    }

    /// A run of any kind.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let kind = match seed % 20 {
            0 => Kind::Calm,
            1..=9 => Kind::Margin,
            10..=13 => Kind::Waits,
            14..=17 => Kind::Wild,
            _ => Kind::Restored,
        };
        Self::of(kind, seed)
    }

    /// A run of one kind.
    #[must_use]
    pub fn of(kind: Kind, seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0x6702_9b5e);
        let members = 2 + u32::try_from(rng.below(3)).expect("small");
        let resources = 1 + u32::try_from(rng.below(6)).expect("small");
        let mut course = Self::quiet(seed, members, resources);
        course.kind = kind;
        course.settle_config(&mut rng);
        for _ in 0..2 + rng.below(8) {
            let latest = micros(STORMY) * 6 / 10;
            let at = Time(200_000 + rng.below(latest));
            if let Some(deed) = course.deed(&mut rng, at) {
                course.deeds.push((at, deed));
            }
        }
        if kind == Kind::Restored {
            let at = Time(rng.below(micros(STORMY) / 4));
            course.deeds.push((at, Deed::BackUp));
            let back = at + Duration::from_micros(rng.below(micros(STORMY) / 2));
            course.deeds.push((back, Deed::Restore(rng.chance(30))));
        }
        course.vary(&mut Rng::new(seed ^ 0x3c1d_77a1));
        for fault in [Fault::Weather(Link::lan()), Fault::Heal] {
            course.deeds.push((Time::ZERO + STORMY, Deed::Fault(fault)));
        }
        course.deeds.sort_by_key(|(at, _)| *at);
        course.end_after_calm();
        course
    }

    /// Draws from a generator of its own, which keeps the faults of the regression seeds as they are.
    fn vary(&mut self, rng: &mut Rng) {
        self.namesakes = self.kind == Kind::Waits && rng.chance(30);
        // After a restore only the clocks order tokens.
        self.skewed = self.kind != Kind::Restored && rng.chance(50);
        if self.manners.ends_itself > 0 && rng.chance(50) {
            self.manners.ends_itself = 80;
        }
        // More members than watch the heartbeats.
        if rng.chance(10) {
            self.plan.hosts += 3;
        }
        if rng.chance(30) {
            let at = Time(rng.below(micros(STORMY) / 2));
            let resource = below(rng, self.resources);
            self.deeds.push((at, Deed::Remove(resource)));
        }
    }

    fn settle_config(&mut self, rng: &mut Rng) {
        self.config.strategy = match rng.below(10) {
            0 | 1 => Strategy::ResourceBarrier,
            2 | 3 => Strategy::GlobalBarrier,
            _ => Strategy::Handover,
        };
        self.config.prepares = rng.chance(30);
        self.config.prepare_budget = Duration::from_secs(1);
        self.config.wary = self.kind == Kind::Restored || rng.chance(10);
        self.named = rng.chance(60);
        self.manners.ends_itself = if rng.chance(20) { 20 } else { 0 };
        if self.named && rng.chance(20) {
            self.config.grace = Duration::from_millis(rng.below(3_000));
        }
        match self.kind {
            Kind::Calm | Kind::Margin | Kind::Restored => {}
            Kind::Waits => {
                self.named = true;
                self.config.silence = Silence::Wait;
                self.manners.stops_within = Duration::from_millis(rng.below(4_000));
            }
            Kind::Wild => {
                let exits = rng.chance(30);
                if exits {
                    self.config.silence = Silence::Exit;
                }
                // Who exits whenever a stop lasts for longer than its time to live never comes to rest.
                let most = if exits { 1_800 } else { 4_000 };
                self.manners.stops_within = Duration::from_millis(rng.below(most));
            }
        }
    }

    fn deed(&self, rng: &mut Rng, at: Time) -> Option<Deed> {
        let left = STORMY.saturating_sub(at.since(Time::ZERO));
        let span = Duration::from_micros(rng.below(micros(left)));
        let member = Host(self.servers + below(rng, self.plan.hosts - self.servers));
        let server = Host(below(rng, self.servers));
        let short = Duration::from_millis(rng.below(4_000)).min(left);
        match rng.below(14) {
            0 | 1 => return Some(Deed::Renew(below(rng, self.resources), short)),
            2 | 3 => return Some(Deed::Leave(member, short)),
            _ if self.kind == Kind::Calm => return None,
            4 | 5 => return Some(Deed::LoseLeader(short)),
            _ => {}
        }
        let fault = match rng.below(9) {
            0 => Fault::Pause(server, short),
            1 => Fault::Crash(server, short, DiskAfter::Kept),
            2 => Fault::Weather(bad_link(rng)),
            3 => Fault::Partition(vec![member], span),
            4 => Fault::OneWay(vec![member], vec![server], span),
            5 => Fault::OneWay(vec![server], vec![member], span),
            6 => Fault::Crash(member, short, DiskAfter::Kept),
            _ => Fault::Pause(member, self.pause(rng)),
        };
        Some(Deed::Fault(fault))
    }

    fn pause(&self, rng: &mut Rng) -> Duration {
        let most = match self.kind {
            Kind::Calm | Kind::Margin | Kind::Restored => 250,
            Kind::Waits | Kind::Wild => 7_000,
        };
        Duration::from_millis(rng.below(most))
    }

    /// How long after the last fault every resource must be served, and evenly.
    ///
    /// A dead member is evicted after its time to live and a look; a lost one comes back after another; then what is
    /// to move has to stop, maybe twice in a row. Work that ended by itself again and again is held back for up to 13 s;
    /// what a restored registry has forgotten is noticed by reading everything, ten times to live later at most.
    #[must_use]
    pub fn bound(&self) -> Duration {
        let opens = if self.config.wary {
            self.config.ttl
        } else {
            Duration::ZERO
        };
        let restored = if self.kind == Kind::Restored { 10 } else { 0 };
        let held_back = if self.manners.ends_itself > 0 { 13 } else { 0 };
        self.config.ttl * (3 + restored)
            + self.manners.stops_within * 3
            + self.config.grace
            + opens
            + Duration::from_secs(held_back)
    }

    fn end_after_calm(&mut self) {
        self.plan.calm_from = Time::ZERO + STORMY;
        // A run ends earlier, as soon as the group has been checked at rest. See `Judge::is_done`.
        self.plan.end = self.plan.calm_from + self.bound() * 2 + BACKOFF;
    }

    /// The same run with a rule broken on purpose.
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
