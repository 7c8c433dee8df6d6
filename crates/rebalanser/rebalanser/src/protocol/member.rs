//! The state machine of one member.

mod barrier;
mod collect;
mod coordinator;
mod declared;
mod delay;
mod failing;
mod heartbeat_reader;
mod lease;
mod locks;
mod loss;
mod outcome;
mod pending;
mod presence;
mod reconcile;
mod rejections;
mod serving;
mod silent;
mod sync;
#[cfg(test)]
mod tests;
mod writes;

use std::collections::VecDeque;
use std::time::Duration;

use registry::Revision;

use super::heartbeats::Heartbeats;
use super::record::{Keys, Name, SessionId};
use super::sequencer::{SessionEnd, WriteSequencer};
use super::view::View;
use super::{
    BootInfo, Config, ConfigError, Ending, Input, LogEvent, Now, Options, Output, Request,
    Response, Strategy, Ticket, Timing,
};
use barrier::Stage;
use coordinator::Coordinator;
use declared::Declared;
use failing::Failures;
use heartbeat_reader::HeartbeatReader;
use loss::Loss;
use reconcile::{End, Work};
use rejections::{Kind, Rejections};
use serving::Serving;
use sync::ViewSync;

/// The state machine of one member: its resources, the heartbeats that it watches and, on the
/// coordinator, the plan.
#[derive(Debug)]
pub struct Member {
    config: Config,
    options: Options,
    timing: Timing,
    keys: Keys,
    name: Name,
    session: SessionId,
    /// The most recent earlier sessions of this process. A registry that was restored from a backup may still
    /// list one of them under this member's name.
    past_sessions: VecDeque<SessionId>,
    boot_info: BootInfo,
    /// The time of the latest input. `now.long` never runs slow, and is the clock for deadlines.
    /// `now.short` never runs fast, and times the silence of other members.
    now: Now,
    phase: Phase,
    /// The time by which work that was started in the previous session must have stopped.
    previous_lease_end: Duration,
    /// When the member was asked to leave.
    leaving_since: Option<Duration>,
    view: View,
    sequencer: WriteSequencer,
    heartbeats: Heartbeats,
    work: Work,
    serving: Serving,
    failures: Failures,
    declared: Declared,
    loss: Loss,
    rejections: Rejections,
    /// The kind of write at which the round-robin search for the next write begins.
    next_write_kind: Kind,
    /// How far the member has come in the current round of a barrier strategy.
    stage: Stage,
    coordinator: Coordinator,
    reader: HeartbeatReader,
    sync: ViewSync,
    /// The earliest time for the next write, after a failed one.
    retry_at: Duration,
    error_logged_at: Option<Duration>,
    last_ticket: u64,
    outputs: VecDeque<Output>,
}

/// The minimum interval between log messages about registry errors.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(10);
const PAST_SESSIONS: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The member is not in the group, and may not join until `not_before`. For an evicted member,
    /// that is one TTL after the eviction. The member reads the others' heartbeats while it waits,
    /// so that it does not need another TTL to detect a crash.
    Joining { not_before: Duration },
    /// The member is in the group.
    Present,
    /// The member has left permanently.
    Gone,
}

/// A revision of a record, and since when this member has seen the record at that revision.
#[derive(Clone, Copy, Debug)]
struct FirstSeen {
    revision: Revision,
    since: Duration,
}

impl FirstSeen {
    /// Keeps the `earlier` observation if the record still has the same revision, and otherwise starts anew.
    fn observe(earlier: Option<Self>, revision: Revision, now: Duration) -> Self {
        match earlier {
            Some(earlier) if earlier.revision == revision => earlier,
            _ => Self {
                revision,
                since: now,
            },
        }
    }
}

impl Member {
    /// Creates a member that joins its group as soon as the registry responds.
    pub fn new(config: Config, boot_info: BootInfo) -> Result<Self, ConfigError> {
        Self::with_failover(config, boot_info, Duration::ZERO)
    }

    /// Creates a member as [`Self::new`] does, but with heartbeats frequent enough for work to continue while
    /// the registry is unavailable for `failover`.
    pub fn with_failover(
        config: Config,
        boot_info: BootInfo,
        failover: Duration,
    ) -> Result<Self, ConfigError> {
        let options = Options {
            failover,
            ..Options::default()
        };
        Self::with_options(config, boot_info, options)
    }

    /// Creates a member as [`Self::new`] does, with further settings.
    pub fn with_options(
        config: Config,
        boot_info: BootInfo,
        options: Options,
    ) -> Result<Self, ConfigError> {
        let config = config.checked()?;
        let timing = Timing::new(&config, options.failover);
        let keys = Keys::new(&config.group);

        let mut boot_info = boot_info;
        let session = random_session_id(&mut boot_info);
        // A member without a fixed name is named after its session.
        let name = config
            .name
            .clone()
            .unwrap_or_else(|| session.to_string().into());
        let sequencer = WriteSequencer::new(
            &keys,
            session,
            name.clone(),
            config.clone(),
            timing.write_timeout,
            Duration::ZERO,
        );

        let mut member = Self {
            config,
            options,
            timing,
            keys,
            name,
            session,
            past_sessions: VecDeque::new(),
            boot_info,
            now: Now::default(),
            phase: Phase::Joining {
                not_before: Duration::ZERO,
            },
            previous_lease_end: Duration::ZERO,
            leaving_since: None,
            view: View::default(),
            sequencer,
            heartbeats: Heartbeats::default(),
            work: Work::default(),
            serving: Serving::default(),
            failures: Failures::default(),
            declared: Declared::default(),
            loss: Loss::default(),
            rejections: Rejections::default(),
            next_write_kind: 0,
            stage: Stage::default(),
            coordinator: Coordinator::default(),
            reader: HeartbeatReader::default(),
            sync: ViewSync::default(),
            retry_at: Duration::ZERO,
            error_logged_at: None,
            last_ticket: 0,
            outputs: VecDeque::new(),
        };

        // Queue the first read of the registry.
        member.advance();
        Ok(member)
    }

    /// Processes an input. This never fails or blocks; fetch the resulting actions with
    /// [`Self::poll`].
    pub fn handle(&mut self, now: impl Into<Now>, input: Input) {
        self.set_time(now.into());
        if self.phase == Phase::Gone {
            return;
        }

        match input {
            // `advance` does whatever has become due.
            Input::Tick => {}
            Input::Answered(ticket, response) => self.handle_response(ticket, response),
            Input::Events(events) => self.apply_events(&events),
            Input::Gap => self.watch_ended(),
            Input::Prepared(name) => self.handle_prepared(&name),
            Input::Stopped(name, token) => self.handle_work_ended(&name, token, End::Unreported),
            Input::Leave => {
                self.leaving_since.get_or_insert(self.now.long);
            }
        }
        self.advance();
    }

    /// Processes a [`Request`] in the same way as [`Self::handle`] processes an input.
    pub fn request(&mut self, now: impl Into<Now>, request: Request) {
        self.set_time(now.into());
        if self.phase == Phase::Gone {
            return;
        }

        match request {
            Request::Failed(name, token) => self.handle_work_ended(&name, token, End::Failed),
            Request::Completed(name, token) => self.handle_work_ended(&name, token, End::Completed),
            Request::Interrupted(name, token) => {
                self.handle_work_ended(&name, token, End::Interrupted)
            }
            Request::Retry {
                resource,
                token,
                has_failed,
            } => self.handle_retry(&resource, token, has_failed),
            Request::Ready => self.options.awaits_readiness = false,
            Request::Expire(name, token) => self.stop_expired_work(&name, token),
            Request::Replace(session) => self.config.replaces = Some(session),
            Request::Started(name, token) => self.handle_started(&name, token),
            Request::Progress(name, token) => self.handle_progress(&name, token),
            Request::Unserved(name, token) => self.handle_unserved(&name, token),
            Request::Declare(list) => self.declare(list),
        }
        self.advance();
    }

    /// Returns the next action to perform. Call it until it returns `None`.
    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Returns when the next [`Input::Tick`] is due, on the `Now::long` clock. This is always in the future.
    #[must_use]
    pub fn deadline(&self) -> Option<Duration> {
        if self.phase == Phase::Gone {
            return None;
        }

        let deadlines = [
            self.sequencer.deadline(),
            Some(self.sync_due()),
            self.phase_due(),
            self.lease_due(),
            self.work.deadline(self.now.long),
            self.next_write_at(),
            self.heartbeat_read_due(),
        ];
        let soonest = deadlines.into_iter().flatten().min()?;
        Some(soonest.max(self.now.long + Duration::from_millis(1)))
    }

    /// Returns the member's name.
    #[must_use]
    pub const fn name(&self) -> &Name {
        &self.name
    }

    /// Returns the member's current session.
    #[must_use]
    pub const fn session(&self) -> SessionId {
        self.session
    }

    /// Returns the member's view of the group.
    #[must_use]
    pub const fn view(&self) -> &View {
        &self.view
    }

    /// Returns whether the member is the coordinator in its own view.
    #[must_use]
    pub fn is_coordinator(&self) -> bool {
        self.has_joined() && self.view.coordinator() == Some(self.session)
    }

    /// Returns whether the member is in the group and may work.
    #[must_use]
    pub fn may_work(&self) -> bool {
        self.phase == Phase::Present && self.now.long < self.stops_at()
    }

    /// Returns the number of resources that keep failing on this member, and the total number of failures.
    pub(crate) fn failures(&self) -> (usize, u64) {
        (self.failures.count(), self.failures.total)
    }

    /// Returns how often work has missed its progress deadline.
    pub(crate) const fn hangs(&self) -> u64 {
        self.serving.hangs
    }

    pub(crate) fn is_hanging(&self, resource: &str) -> bool {
        self.serving.is_hanging(resource)
    }

    pub(crate) fn has_joined(&self) -> bool {
        self.phase == Phase::Present
    }

    /// Whether the member waits for its application before it joins.
    pub(crate) const fn is_starting(&self) -> bool {
        self.options.awaits_readiness
    }

    /// Whether that has taken longer than a TTL.
    pub(crate) fn is_overdue_to_start(&self) -> bool {
        self.is_starting() && self.now.long > self.config.ttl
    }

    pub(crate) const fn is_leaving(&self) -> bool {
        self.leaving_since.is_some()
    }

    /// Returns the round (plan number) that the member follows. Only barrier strategies use rounds.
    #[must_use]
    pub const fn round(&self) -> u64 {
        self.stage.round()
    }

    /// Does everything that the last input, or the passing of time, has made due.
    fn advance(&mut self) {
        self.sequencer.tick(self.now.long);
        self.sync_view();
        self.enforce_lease();

        // Reconciling depends on the step of a barrier's round, and may also complete that step.
        self.follow_round();
        self.reconcile();
        self.follow_round();

        self.send_next_write();
        self.track_coordinator_record();
        self.read_heartbeats();
        self.finish_leaving_without_registry();
    }

    fn next_ticket(&mut self) -> Ticket {
        self.last_ticket += 1;
        Ticket(self.last_ticket)
    }

    fn log(&mut self, log_event: LogEvent) {
        self.outputs.push_back(Output::Say(log_event));
    }

    /// Logs a registry error, rate-limited because errors may occur many times a second.
    fn log_error(&mut self, why: String) {
        let now = self.now.long;
        let is_due = self
            .error_logged_at
            .is_none_or(|at| now >= at + ERROR_LOG_INTERVAL);
        if is_due {
            self.error_logged_at = Some(now);
            self.log(LogEvent::Trouble(why));
        }
    }

    fn renew_session_id(&mut self) {
        self.past_sessions.push_front(self.session);
        self.past_sessions.truncate(PAST_SESSIONS);
        self.session = random_session_id(&mut self.boot_info);
    }

    /// Resets the state that belongs to one session. The new session may join from `not_before` on.
    fn begin_session(&mut self, not_before: Duration) {
        let name = self.name.clone();
        let config = self.config.clone();
        self.sequencer = WriteSequencer::new(
            &self.keys,
            self.session,
            name,
            config,
            self.timing.write_timeout,
            self.now.long,
        );

        self.failures.reset();
        self.rejections = Rejections::default();
        self.next_write_kind = 0;
        self.heartbeats = Heartbeats::default();
        self.coordinator = Coordinator::default();
        self.stage = Stage::default();
        self.reader = HeartbeatReader::default();
        self.phase = Phase::Joining { not_before };
    }

    /// When the member may join, or when a leaving member stops waiting for an orderly handover.
    fn phase_due(&self) -> Option<Duration> {
        let joins = match self.phase {
            Phase::Joining { not_before } => Some(not_before),
            _ => None,
        };
        let leaves = self.leaving_since.map(|since| since + self.config.ttl / 2);
        let due = [joins, leaves].into_iter().flatten();
        due.filter(|at| *at > self.now.long).min()
    }

    /// Passes a response to the part that sent the request: the view, the heartbeat reader or the sequencer.
    fn handle_response(&mut self, ticket: Ticket, response: Response) {
        if self.sync.is_awaited(ticket) {
            self.handle_sync_response(ticket, response);
        } else if self.reader.is_awaited(ticket) {
            self.handle_read(ticket, response);
        } else {
            self.handle_write_response(ticket, response);
        }
    }

    /// Handles the registry's response to a write: works out what happened, and acts on it.
    fn handle_write_response(&mut self, ticket: Ticket, response: Response) {
        // Log an error even if it arrives so late that the sequencer has forgotten the write.
        let is_forgotten = !self.sequencer.is_unsettled(ticket);
        if is_forgotten && let Response::Failed(why) = &response {
            self.log_error(why.clone());
        }

        let outcome = self
            .sequencer
            .handle_response(self.now.long, ticket, response);
        self.handle_outcome(outcome);

        // Resume the starts that were waiting to learn whether a write had released their locks.
        let are_outcomes_known = !self.sequencer.has_unknown_outcome();
        if are_outcomes_known {
            self.work.resume_after_outcome();
        }
    }

    /// If the group uses another protocol version or strategy, returns that as the reason to leave. The
    /// member then leaves before it does any work.
    fn incompatibility(&self) -> Option<Ending> {
        let settings = self.view.settings()?;
        let ours = super::record::VERSION;
        if settings.version != ours {
            let theirs = settings.version;
            return Some(Ending::OtherVersion { theirs, ours });
        }
        (settings.strategy != self.config.strategy).then(|| Ending::OtherStrategy {
            theirs: settings.strategy.to_string(),
            ours: self.config.strategy.to_string(),
        })
    }

    fn end(&mut self, ending: Ending) {
        self.phase = Phase::Gone;
        self.outputs.push_back(Output::Ended(ending));
    }

    /// Lets a leaving member finish even if it cannot reach the registry, once all its work has stopped.
    fn finish_leaving_without_registry(&mut self) {
        let Some(leaving_since) = self.leaving_since else {
            return;
        };
        if !self.work.is_idle() {
            return;
        }

        let now = self.now.long;
        let may_end = match self.phase {
            Phase::Gone => return,
            // Even before joining, the session may have written a heartbeat. Allow half a TTL for
            // deleting it.
            Phase::Joining { .. } => {
                let may_have_heartbeat =
                    self.sequencer.has_heartbeat() || self.sequencer.has_unknown_outcome();
                let give_up_at = leaving_since + self.config.ttl / 2;
                !may_have_heartbeat || now >= give_up_at
            }
            // Keep trying to leave properly for as long as the lease lasts.
            Phase::Present => now >= self.sequencer.lease_end(),
        };
        if may_end {
            self.end(Ending::Left);
        }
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
fn random_session_id(boot_info: &mut BootInfo) -> SessionId {
    boot_info.seed = boot_info.seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut z = boot_info.seed;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    SessionId(z ^ (z >> 31))
}
