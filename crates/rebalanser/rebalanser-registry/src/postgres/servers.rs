//! Sends each request to the primary, and runs the probes that find it.
//!
//! Waiting requests and watches drive [`Survey`], so a client keeps working when the runtime that used it
//! first is gone. Start reading at [`Servers::request`].

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, broadcast};
use tokio::time::{Instant, timeout};

use super::failure::Failure;
use super::leases::{Leases, group};
use super::request::{Caller, Outcome, Position, Request, Response};
use super::session::Session;
use super::settings::{Settings, is_socket};
use super::survey::{PROBE_TIMEOUT, Report, Survey};
use super::{REQUEST_TIMEOUT, follow, warnings};
use crate::net::{self, Target};
use crate::{Error, Identity, Op, Refusal, Revision};

/// How often a waiting request looks for probes that are due.
const TICK: Duration = Duration::from_millis(50);
/// How often names are looked up while a server is in use.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);
/// A watch that falls further behind fetches its events once without a reason.
const WAKEUPS: usize = 256;

pub(super) struct Servers {
    settings: Settings,
    /// The hexadecimal start of keys that have changed.
    pub(super) wakeups: broadcast::Sender<String>,
    state: Mutex<State>,
    probed: Notify,
}

#[derive(Default)]
struct State {
    survey: Survey,
    leases: Leases,
    /// When the survey's targets were last compared with the resolved names.
    listed: Option<Instant>,
}

impl Servers {
    pub(super) fn new(settings: Settings) -> Arc<Self> {
        Arc::new(Self {
            settings,
            wakeups: broadcast::Sender::new(WAKEUPS),
            state: Mutex::default(),
            probed: Notify::new(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn register_lease(&self, prefix: &str, ttl: Duration) {
        self.state().leases.register(prefix, ttl);
    }

    pub(super) fn periods(&self, epoch: i64) -> Vec<(Option<String>, f64)> {
        self.state().leases.periods(epoch)
    }

    pub(super) fn identity(&self) -> Option<Identity> {
        self.state().survey.known.map(|known| known.identity)
    }

    /// Records a write that a notification has reported, so that the next request detects its loss.
    pub(super) fn notified(&self, position: Position, revision: Revision) {
        let place = |it: &Position| (it.identity, it.system, it.timeline, it.epoch);
        let mut state = self.state();
        if let Some(known) = state
            .survey
            .known
            .as_mut()
            .filter(|it| place(it) == place(&position))
        {
            known.revision = known.revision.max(revision.0.cast_signed());
        }
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        self.state().survey.warnings()
    }

    pub(super) fn caller(&self, keys: &[&str]) -> Caller {
        let state = self.state();
        let known = state.survey.known;
        let ttl = state.leases.ttl(keys);
        Caller { known, ttl }
    }

    /// Executes `request`, and repeats it as long as it cannot have had an effect.
    pub(super) async fn request(self: &Arc<Self>, request: &Request) -> Result<Response, Error> {
        if self.identity().is_none() {
            // The first connection does not count towards the request's time.
            let _ = timeout(net::LOOKUP_TIMEOUT, self.resolve()).await;
            self.primary(Instant::now() + REQUEST_TIMEOUT).await?;
        }

        let until = Instant::now() + REQUEST_TIMEOUT;
        let keys = request.keys();
        loop {
            let (target, session) = self.primary(until).await?;
            let result = session
                .request(request.clone(), self.caller(&keys), until)
                .await;

            let unknown = |why: &str| Error::Unknown(format!("{target}: {why}"));
            match result {
                Ok(response) => {
                    let is_admitted = self.observe(&target, &keys, &response);
                    match response.outcome {
                        Outcome::Rejected => {}
                        _ if is_admitted => {
                            self.wake_after(request, &session);
                            return Ok(response);
                        }
                        _ if request.is_write() => {
                            return Err(unknown("the server has been superseded"));
                        }
                        _ => {}
                    }
                }
                Err(failure) => {
                    let error = match &failure {
                        Failure::Unknown(why) if request.is_write() => Some(unknown(why)),
                        Failure::Refused(denied @ Refusal::Denied(_)) => {
                            Some(denied.clone().into())
                        }
                        _ => None,
                    };
                    self.state().survey.report(&target, failure.into());
                    error.map_or(Ok(()), Err)?;
                }
            }

            if Instant::now() + TICK >= until {
                return Err(self.state().survey.refusal().into());
            }
        }
    }

    /// Without notifications, a client's own write is the best sign that more will follow.
    fn wake_after(&self, request: &Request, session: &Session) {
        if let Request::Op(Op::Write { changes, .. }) = request
            && session.is_pooled()
        {
            for change in changes {
                let _ = self.wakeups.send(follow::head(change.key()));
            }
        }
    }

    /// Records a response, and returns whether its server is still the newest primary.
    fn observe(&self, target: &Target, keys: &[&str], response: &Response) -> bool {
        let mut state = self.state();
        state
            .survey
            .report(target, Report::Primary(response.position));
        let is_admitted = state.survey.admits(&response.position);
        let waiting = response
            .waiting
            .filter(|it| it.elapsed_seconds < it.length_seconds);
        if let (true, Some(waiting), Some(key)) = (is_admitted, waiting, keys.first())
            && state.leases.observe(key, response.position.epoch, waiting)
        {
            drop(state);
            let why = warnings::pause(group(key), waiting.length_seconds);
            let remaining_seconds = (waiting.length_seconds - waiting.elapsed_seconds).ceil();
            let timeline = response.position.timeline;
            tracing::warn!(event = "registry_failover", server = %target, timeline, remaining_seconds, "{why}");
        }
        is_admitted
    }

    async fn resolve(&self) {
        for host in &self.settings.hosts {
            // The probe of this name reports the error.
            let _ = net::resolve(host).await;
        }
    }

    /// Waits for a session with the newest primary.
    pub(super) async fn primary(
        self: &Arc<Self>,
        until: Instant,
    ) -> Result<(Target, Arc<Session>), Refusal> {
        let began = Instant::now();
        loop {
            let probed = self.probed.notified();
            if let Some(result) = self.advance(began, until) {
                return result;
            }
            let _ = timeout(TICK, probed).await;
        }
    }

    /// Starts the probes that are due. Returns `None` if a request that waits since `began` should wait longer.
    fn advance(
        self: &Arc<Self>,
        began: Instant,
        until: Instant,
    ) -> Option<Result<(Target, Arc<Session>), Refusal>> {
        let mut state = self.state();
        let now = Instant::now();
        if state.survey.is_searching() || state.listed.is_none_or(|at| now >= at + LOOKUP_INTERVAL)
        {
            let sockets = self.settings.sockets.iter().cloned();
            let mut targets = net::targets(&self.settings.hosts);
            targets.extend(sockets.map(|server| Target {
                server,
                address: None,
            }));
            state.survey.set_targets(targets);
            state.listed = Some(now);
        }

        let chosen = state.survey.choose(now);
        for session in state.survey.disconnect(now) {
            tokio::spawn(session.evict());
        }
        for (target, session) in state.survey.due(now) {
            tokio::spawn(self.clone().probe(target, session, now));
        }

        let gives_up = chosen.is_none() && (now >= until || state.survey.is_stuck(began));
        chosen
            .map(Ok)
            .or_else(|| gives_up.then(|| Err(state.survey.refusal())))
    }

    async fn probe(
        self: Arc<Self>,
        target: Target,
        mut session: Option<Arc<Session>>,
        started: Instant,
    ) {
        let status = async {
            if target.address.is_none() && !is_socket(&target.server) {
                let resolved = net::resolve(&target.server).await;
                let why =
                    resolved.map_or_else(|error| error.to_string(), |_| "no response".to_owned());
                return Err(Failure::Unknown(why));
            }
            let session = match &mut session {
                Some(session) => session,
                none => {
                    none.insert(Session::open(&self.settings, &target, self.wakeups.clone()).await?)
                }
            };
            session.status(self.caller(&[])).await
        };

        let report = match timeout(PROBE_TIMEOUT, status).await {
            Ok(Ok((response, _))) => Report::Primary(response.position),
            Ok(Err(failure)) => failure.into(),
            Err(_) => Failure::Unknown(format!("no response within {PROBE_TIMEOUT:?}")).into(),
        };

        let random = f64::from(getrandom::u32().unwrap_or(0)) / f64::from(u32::MAX);
        self.state()
            .survey
            .probed(&target, [started, Instant::now()], session, report, random);
        self.probed.notify_waiters();
    }
}
