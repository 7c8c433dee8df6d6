//! The state machine of one member.

mod barrier;
mod collect;
mod failing;
mod lead;
mod look;
mod outcome;
mod pending;
mod rejections;
mod settle;
mod silent;
#[cfg(test)]
mod tests;
mod wish;

use std::collections::VecDeque;
use std::time::Duration;

use registry::{Event, Op, Reply, Revision};

use super::beats::Beats;
use super::pen::Pen;
use super::record::{Keys, Life, Name};
use super::view::{Touched, View};
use super::{
    Answer, Birth, Config, ConfigError, Ending, Input, Now, Output, Request, Said, Silence,
    Strategy, Ticket, Timing,
};
use barrier::Stage;
use failing::Failures;
use lead::Lead;
use look::Look;
use pending::Pending;
use rejections::Rejections;
use settle::{End, Work};

/// The state machine of one member: its resources, the heartbeats that it watches and, on the
/// coordinator, the plan.
#[derive(Debug)]
pub struct Member {
    config: Config,
    timing: Timing,
    keys: Keys,
    name: Name,
    life: Life,
    /// The latest earlier sessions of this process. A restored registry may list one under its
    /// name.
    past_lives: VecDeque<Life>,
    birth: Birth,
    now: Now,
    phase: Phase,
    /// The deadline for the work of the previous session.
    over: Duration,
    /// When the member was asked to leave.
    leaving: Option<Duration>,
    view: View,
    pen: Pen,
    beats: Beats,
    work: Work,
    failures: Failures,
    rejections: Rejections,
    stage: Stage,
    lead: Lead,
    look: Look,
    sync: Sync,
    /// The earliest time for the next write, after a failed one.
    rests: Duration,
    complained: Option<Duration>,
    tickets: u64,
    outputs: VecDeque<Output>,
}

/// The minimum interval between log messages about registry errors.
const COMPLAINS: Duration = Duration::from_secs(10);
const PAST_LIVES: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Not in the group yet. An evicted member rejoins only after a TTL. It watches the others
    /// meanwhile, so that it detects a crash without further delay.
    Entering { after: Duration },
    /// In the group.
    Present,
    /// Has left permanently.
    Gone,
}

/// Whether the view follows the registry.
#[derive(Clone, Debug, Default)]
struct Sync {
    watching: bool,
    /// Each attempt notes the latest revision that was known when it was sent.
    pending: Pending<Revision>,
    not_before: Duration,
    read: Duration,
}

impl Member {
    /// Creates a member that joins its group as soon as the registry responds.
    pub fn new(config: Config, birth: Birth) -> Result<Self, ConfigError> {
        Self::with_failover(config, birth, Duration::ZERO)
    }

    /// Like [`Self::new`], with heartbeats frequent enough for work to continue while the registry is unavailable
    /// for `failover`.
    pub fn with_failover(
        config: Config,
        birth: Birth,
        failover: Duration,
    ) -> Result<Self, ConfigError> {
        let config = config.checked()?;
        let timing = Timing::new(&config, failover);
        let keys = Keys::new(&config.group);
        let mut birth = birth;
        let life = draw(&mut birth);
        let name = config
            .name
            .clone()
            .unwrap_or_else(|| life.to_string().into());
        let pen = Pen::new(
            &keys,
            life,
            name.clone(),
            config.clone(),
            timing.write_timeout,
            Duration::ZERO,
        );
        let mut member = Self {
            config,
            timing,
            keys,
            name,
            life,
            past_lives: VecDeque::new(),
            birth,
            now: Now::default(),
            phase: Phase::Entering {
                after: Duration::ZERO,
            },
            over: Duration::ZERO,
            leaving: None,
            view: View::default(),
            pen,
            beats: Beats::default(),
            work: Work::default(),
            failures: Failures::default(),
            rejections: Rejections::default(),
            stage: Stage::default(),
            lead: Lead::default(),
            look: Look::default(),
            sync: Sync::default(),
            rests: Duration::ZERO,
            complained: None,
            tickets: 0,
            outputs: VecDeque::new(),
        };
        member.go_on();
        Ok(member)
    }

    /// Processes an input. This never fails or blocks; fetch the resulting actions with
    /// [`Self::poll`].
    pub fn handle(&mut self, now: impl Into<Now>, input: Input) {
        self.now = now.into();
        if self.phase == Phase::Gone {
            return;
        }
        match input {
            Input::Tick => {}
            Input::Answered(ticket, answer) => self.answered(ticket, answer),
            Input::Events(events) => self.noted(&events),
            Input::Gap => self.sync.watching = false,
            Input::Prepared(name) => self.prepared(&name),
            Input::Stopped(name, token) => self.stopped(&name, token, End::Unreported),
            Input::Leave => self.leaving = self.leaving.or(Some(self.now.long)),
        }
        self.go_on();
    }

    /// Like [`Self::handle`], for a [`Request`].
    pub fn request(&mut self, now: impl Into<Now>, request: Request) {
        self.now = now.into();
        if self.phase == Phase::Gone {
            return;
        }
        match request {
            Request::Failed(name, token) => self.stopped(&name, token, End::Failed),
            Request::Completed(name, token) => self.stopped(&name, token, End::Completed),
            Request::Expire(name, token) => self.expire(&name, token),
            Request::Replace(life) => self.config.replaces = Some(life),
        }
        self.go_on();
    }

    /// Returns the next action to perform. Call it until it returns `None`.
    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Returns when the next [`Input::Tick`] is due, on the longer clock. The time is always in the
    /// future.
    #[must_use]
    pub fn deadline(&self) -> Option<Duration> {
        if self.phase == Phase::Gone {
            return None;
        }
        let next = [
            self.pen.deadline(),
            self.sync_due(),
            self.phase_due(),
            self.lease_due(),
            self.work.next(self.now.long),
            self.write_due(),
            self.look_due(),
        ];
        let soonest = next.into_iter().flatten().min()?;
        Some(soonest.max(self.now.long + Duration::from_millis(1)))
    }

    /// Returns the member's name.
    #[must_use]
    pub const fn name(&self) -> &Name {
        &self.name
    }

    /// Returns the member's current session.
    #[must_use]
    pub const fn life(&self) -> Life {
        self.life
    }

    /// Returns the member's view of the group.
    #[must_use]
    pub const fn view(&self) -> &View {
        &self.view
    }

    /// Returns whether the member is the coordinator in its own view.
    #[must_use]
    pub fn is_coordinator(&self) -> bool {
        let lead = self.view.lead.as_ref();
        self.phase == Phase::Present && lead.is_some_and(|lead| lead.value.life == self.life)
    }

    /// Returns whether the member is in the group and may work.
    #[must_use]
    pub fn may_work(&self) -> bool {
        self.phase == Phase::Present && self.now.long < self.stops_at()
    }

    /// How many resources keep failing here, and how many failures there have been.
    pub(crate) fn failures(&self) -> (usize, u64) {
        (self.failures.count(), self.failures.total)
    }

    pub(crate) fn has_joined(&self) -> bool {
        self.phase == Phase::Present
    }

    pub(crate) const fn is_leaving(&self) -> bool {
        self.leaving.is_some()
    }

    /// Returns the round of the latest plan that the member follows. Only the barrier strategies
    /// use rounds.
    #[must_use]
    pub const fn round(&self) -> u64 {
        self.stage.round()
    }

    fn go_on(&mut self) {
        self.pen.tick(self.now.long);
        self.read_along();
        let oldest_read = self.sync.pending.oldest().copied();
        self.view
            .forget_deletions(oldest_read.unwrap_or(self.view.told()));
        self.keep_time();
        self.follow_round();
        self.settle();
        self.follow_round();
        self.write();
        self.look();
        self.end_without_registry();
    }

    fn ticket(&mut self) -> Ticket {
        self.tickets += 1;
        Ticket(self.tickets)
    }

    fn say(&mut self, said: Said) {
        self.outputs.push_back(Output::Say(said));
    }

    /// Logs a registry error, rate-limited because errors may occur many times a second.
    fn complain(&mut self, why: String) {
        let now = self.now.long;
        if self.complained.is_none_or(|at| now >= at + COMPLAINS) {
            self.complained = Some(now);
            self.say(Said::Trouble(why));
        }
    }

    /// When work must be asked to stop, unless a write is acknowledged first.
    pub(crate) fn stops_at(&self) -> Duration {
        let margin = match self.config.defect {
            Some(super::Defect::NoMargin) => Duration::ZERO,
            _ => self.config.stop_budget,
        };
        self.pen.until().saturating_sub(margin)
    }

    /// Ends the session: all work stops, and no resource is acquired for a TTL.
    fn lose(&mut self, went_back: bool) {
        let rests = self.config.ttl;
        if self.phase == Phase::Present {
            self.over = self.pen.until();
            self.say(Said::Lost { went_back, rests });
        }
        self.live_again();
        if self.config.name.is_none() {
            self.name = self.life.to_string().into();
        }
        self.begin_life(self.now.long + rests);
        self.view = View::default();
        self.sync = Sync::default();
        self.settle_all();
        self.settle();
    }

    fn live_again(&mut self) {
        self.past_lives.push_front(self.life);
        self.past_lives.truncate(PAST_LIVES);
        self.life = draw(&mut self.birth);
    }

    fn begin_life(&mut self, after: Duration) {
        let (name, config) = (self.name.clone(), self.config.clone());
        self.pen = Pen::new(
            &self.keys,
            self.life,
            name,
            config,
            self.timing.write_timeout,
            self.now.long,
        );
        self.failures.reset();
        self.rejections = Rejections::default();
        self.beats = Beats::default();
        self.lead = Lead::default();
        self.stage = Stage::default();
        self.look = Look::default();
        self.phase = Phase::Entering { after };
    }

    /// The time of the next periodic full read, staggered across members. A restored registry may
    /// omit events from a watch.
    fn reads_again(&self) -> Duration {
        let often = u32::try_from(self.life.0 % 5).expect("below 5");
        self.sync.read + self.config.ttl * (6 + often)
    }

    /// Reads all watched keys when the watch has ended, the coordinator is silent, or the periodic
    /// read is due.
    fn read_along(&mut self) {
        let now = self.now.long;
        if self.sync.pending.timeout().is_some_and(|at| now < at) {
            return;
        }
        let alone = now >= self.sync.read + self.config.ttl * 2 && self.is_leaderless();
        let overdue = alone || now >= self.reads_again();
        if (self.sync.watching && !overdue) || now < self.sync.not_before {
            return;
        }
        let ticket = self.ticket();
        let timeout = now + self.config.ttl / 5;
        self.sync.pending.send(ticket, timeout, self.view.told());
        let prefix = self.keys.shared();
        self.outputs
            .push_back(Output::Submit(ticket, Op::Read { prefix }));
    }

    fn sync_due(&self) -> Option<Duration> {
        match self.sync.pending.timeout().filter(|at| *at > self.now.long) {
            Some(timeout) => Some(timeout),
            None if self.sync.watching => {
                let again = self.sync.read + self.config.ttl * 2;
                let again = again.max(self.leaderless_from()).min(self.reads_again());
                Some(again.max(self.sync.not_before))
            }
            None => Some(self.sync.not_before),
        }
    }

    fn phase_due(&self) -> Option<Duration> {
        let joins = match self.phase {
            Phase::Entering { after } => Some(after),
            _ => None,
        };
        let goes = self.leaving.map(|since| since + self.config.ttl / 2);
        let due = [joins, goes].into_iter().flatten();
        due.filter(|at| *at > self.now.long).min()
    }

    fn answered(&mut self, ticket: Ticket, answer: Answer) {
        let succeeded = matches!(answer, Answer::Reply(_));
        if let Some(known) = self.sync.pending.finish(ticket, succeeded) {
            self.read(answer, known);
        } else if self.look.is_awaited(ticket) {
            self.looked(ticket, answer);
        } else {
            // An unreachable registry reports its error only after the request has timed out here.
            if let Answer::Failed(why) = &answer
                && !self.pen.knows(ticket)
            {
                self.complain(why.clone());
            }
            let outcome = self.pen.answered(self.now.long, ticket, answer);
            self.learn(outcome);
            if !self.pen.doubts() {
                self.work.doubt_ends();
            }
        }
    }

    /// Applies a snapshot of all watched keys.
    fn read(&mut self, answer: Answer, known: Revision) {
        let Answer::Reply(Reply::Entries { revision, entries }) = answer else {
            if let Answer::Failed(why) = answer {
                self.complain(why);
            }
            self.sync.not_before = self.now.long + self.config.ttl / 20;
            return;
        };
        if revision < known {
            self.lose(true);
            return;
        }
        self.view.renew(&self.keys, &entries, revision);
        self.pen.saw(revision);
        self.sync.watching = true;
        self.sync.read = self.now.long;
        let prefix = self.keys.shared();
        self.outputs.push_back(Output::Watch(prefix, revision));
        self.settle_all();
        self.heed(Touched::Gain);
    }

    fn noted(&mut self, events: &[Event]) {
        // Remaining events of the old watch may come from a registry that has been replaced.
        if !self.sync.watching {
            return;
        }
        let mut most = Touched::Nothing;
        for event in events {
            most = most.max(self.view.note(&self.keys, event));
            self.unsettle(event.key());
        }
        self.pen.saw(self.view.told());
        self.heed(most);
    }

    /// Returns an incompatibility with the group, which makes the member leave before it does any
    /// work.
    fn disagreement(&self) -> Option<Ending> {
        let charter = &self.view.charter.as_ref()?.value;
        let ours = super::record::VERSION;
        if charter.version != ours {
            let theirs = charter.version;
            return Some(Ending::OtherVersion { theirs, ours });
        }
        (charter.strategy != self.config.strategy).then(|| Ending::OtherStrategy {
            theirs: charter.strategy.to_string(),
            ours: self.config.strategy.to_string(),
        })
    }

    fn end(&mut self, ending: Ending) {
        self.phase = Phase::Gone;
        self.outputs.push_back(Output::Ended(ending));
    }

    /// Ends a leaving member that cannot reach the registry, once all its work has stopped.
    fn end_without_registry(&mut self) {
        let Some(since) = self.leaving.filter(|_| self.work.is_idle()) else {
            return;
        };
        let now = self.now.long;
        let gone = match self.phase {
            Phase::Gone => return,
            Phase::Entering { .. } => {
                let is_unknown = !self.pen.doubts() && !self.pen.is_begun();
                is_unknown || now >= since + self.config.ttl / 2
            }
            Phase::Present => now >= self.pen.until(),
        };
        if gone {
            self.end(Ending::Left);
        }
    }

    /// Enforces the lease on running work.
    fn keep_time(&mut self) {
        let may_work = self.may_work();
        if self.phase == Phase::Present && self.work.notice(may_work) {
            let silent = self.now.long.saturating_sub(self.pen.renewed());
            self.say(if may_work {
                Said::Heard
            } else {
                Said::Silent(silent)
            });
            self.settle_all();
        }
        let over = self.now.long >= self.works_until();
        if over && self.config.silence == Silence::Exit && !self.work.is_idle() {
            self.outputs.push_back(Output::Exit);
        }
    }

    /// The deadline for running work, unless a write is acknowledged first.
    fn works_until(&self) -> Duration {
        match self.phase {
            Phase::Present => self.pen.until(),
            _ => self.over,
        }
    }

    fn lease_due(&self) -> Option<Duration> {
        (!self.work.is_idle())
            .then(|| [self.stops_at(), self.works_until()])?
            .into_iter()
            .find(|at| *at > self.now.long)
    }
}

impl std::fmt::Display for Strategy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Handover => "handover",
            Self::ResourceBarrier => "resource_barrier",
            Self::GlobalBarrier => "global_barrier",
        })
    }
}

/// Returns the next random session id, using SplitMix64 (Steele, Lea, Flood 2014).
fn draw(birth: &mut Birth) -> Life {
    birth.seed = birth.seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut z = birth.seed;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    Life(z ^ (z >> 31))
}
