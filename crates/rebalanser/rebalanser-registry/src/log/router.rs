//! Chooses the server for a client's next request. Start reading at [`Router::choose`].
//!
//! A server is eligible if it is responsive, is ready, and belongs to the log that [`Pinning`] has settled on.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use super::link::{Contact, Links, View, Views};
use super::lock;
use super::wire::NO_LEADER;
use crate::net::Target;
use crate::pinning::{Pinning, Report, Verdict};
use crate::{Identity, Refusal, Tls};

/// The choice also changes with time, and with the results of name lookups.
const RECHECK: Duration = Duration::from_millis(100);
/// How long a request may continue after its session's control connection was closed.
const CLOSE_GRACE: Duration = Duration::from_secs(1);
/// How long a request for warnings waits for connections.
const FIRST_CONTACT: Duration = Duration::from_secs(1);

pub(super) struct Router {
    pub(super) addresses: Vec<String>,
    links: Links,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    pinning: Pinning,
    /// The leader's address, if the list does not name the leader.
    learned: Option<String>,
    /// Rotates among equally ranked servers.
    turn: usize,
}

/// The server to use.
pub(super) struct Route {
    pub(super) target: Target,
    pub(super) contact: Arc<Contact>,
    /// See [`Pinning::generation`].
    pub(super) generation: u64,
}

impl Router {
    pub(super) fn new(addresses: Vec<String>, tls: Option<Tls>) -> Self {
        Self {
            addresses,
            links: Links::new(tls, None),
            state: Mutex::default(),
        }
    }

    /// Resolves when the choice may have changed.
    pub(super) async fn changed(&self) {
        let _ = timeout(RECHECK, self.links.subscribe().changed()).await;
    }

    /// The warnings about the addresses, and those that the servers report about their disks.
    pub(super) async fn warnings(&self) -> Vec<String> {
        // Members request warnings when they start, and then only once a minute.
        let connected = async {
            while matches!(self.choose(), Err(Refusal::Unreachable(_)))
                || self
                    .addresses
                    .iter()
                    .any(|it| self.links.views().is_connecting(it))
            {
                self.changed().await;
            }
        };
        let _ = timeout(FIRST_CONTACT, connected).await;

        let state = lock(&self.state);
        let views = self.links.views();
        let mut warnings = state.pinning.warnings();
        let mut seen = BTreeSet::new();
        for (target, contact) in state.admitted(&views) {
            if seen.insert(contact.greeting.id) {
                let reported = contact.status().disk.warnings.iter();
                warnings.extend(reported.map(|warning| format!("{target}: {warning}")));
            }
        }
        warnings
    }

    /// Whether a name has not had its first lookup result yet.
    pub(super) fn is_resolving(&self) -> bool {
        let views = self.links.views();
        let mut unresolved = views
            .0
            .iter()
            .filter(|(target, _)| target.address.is_none());
        unresolved.any(|(_, view)| matches!(view, View::Connecting))
    }

    /// Records where the leader is believed to be. `None` makes the next request try another server.
    pub(super) fn redirect(&self, leader: Option<&str>) {
        let mut state = lock(&self.state);
        match leader {
            Some(leader) if self.addresses.iter().any(|it| it == leader) => {}
            Some(leader) => state.learned = Some(leader.to_owned()),
            None => state.turn = state.turn.wrapping_add(1),
        }
    }

    /// The best server now. Waiting may help if the refusal is `Unreachable`.
    pub(super) fn choose(&self) -> Result<Route, Refusal> {
        let (views, mut state) = self.verify()?;
        let leads = |(_, it): &(_, &Arc<Contact>)| it.status().leader == Some(it.greeting.id);
        let mut eligible: Vec<_> = state
            .admitted(&views)
            .filter(|(_, it)| it.is_ready())
            .collect();
        if eligible.iter().any(leads) {
            eligible.retain(leads);
        }
        let Some((target, contact)) = eligible.get(state.turn % eligible.len().max(1)) else {
            return Err(explain(&views));
        };

        let route = Route {
            target: (*target).clone(),
            contact: (*contact).clone(),
            generation: state.pinning.generation(),
        };

        // Knowing the leader saves a hop, and keeps the client working if the only listed server fails.
        let status = contact.status();
        if !views
            .contacts()
            .any(|(_, it)| Some(it.greeting.id) == status.leader)
            && let Some(leader) = status
                .servers
                .iter()
                .find(|it| Some(it.id) == status.leader)
        {
            state.learned = Some(leader.address.clone());
        }
        Ok(route)
    }

    /// All responsive servers of the log, including those without a quorum.
    pub(super) fn members(&self) -> Result<Vec<Arc<Contact>>, Refusal> {
        let (views, state) = self.verify()?;
        let members: Vec<_> = state.admitted(&views).map(|(_, it)| it.clone()).collect();
        if members.is_empty() {
            return Err(explain(&views));
        }
        Ok(members)
    }

    /// Resolves when a request on `route` should be abandoned, with the reason.
    pub(super) async fn abandoned(&self, route: &Route) -> io::Error {
        let session = &route.contact.session;
        loop {
            tokio::select! {
                () = self.changed() => {}
                () = session.closed() => {
                    // Unless the session timed out, the request's own connection may be intact.
                    if !*session.is_late.borrow() {
                        sleep(CLOSE_GRACE).await;
                    }
                    return super::session::closed();
                }
            }

            let why = match self.choose() {
                Ok(other) if other.generation != route.generation => {
                    "the log was replaced".to_owned()
                }
                // Without an alternative, a slow server is better than none.
                Ok(_) if *session.is_late.borrow() => super::session::UNRESPONSIVE.to_owned(),
                Err(Refusal::Handshake(why)) => why,
                Ok(_) | Err(_) => continue,
            };
            return io::Error::other(why);
        }
    }

    /// Passes the current views to the pinning rule, and returns them if the rule allows requests.
    fn verify(&self) -> Result<(Views, std::sync::MutexGuard<'_, State>), Refusal> {
        let mut state = lock(&self.state);
        let now = Instant::now();
        let addresses = [&self.addresses[..], state.learned.as_slice()].concat();
        self.links.maintain(&addresses);
        let views = self.links.views();

        let listed = || {
            views
                .0
                .iter()
                .filter(|(it, _)| self.addresses.contains(&it.server))
        };
        let targets: Vec<Target> = listed().map(|(target, _)| target.clone()).collect();
        state.pinning.set_targets(&targets);
        for (target, view) in listed() {
            if let Some(status) = view.contact().map(|contact| contact.status()) {
                state.pinning.report_size(target, status.servers.len());
            }
            match view.contact().and_then(|contact| report(contact)) {
                Some(report) => state.pinning.report(now, target, report),
                None if matches!(view, View::Connecting) => {}
                None => state.pinning.report_failure(target),
            }
        }

        match state.pinning.verdict(now) {
            Verdict::Ready => Ok((views, state)),
            Verdict::Pending => Err(explain(&views)),
            Verdict::Refused(refusal) => Err(refusal),
        }
    }
}

impl State {
    fn admitted<'a>(
        &self,
        views: &'a Views,
    ) -> impl Iterator<Item = (&'a Target, &'a Arc<Contact>)> {
        let is_ours = |log: u128| self.pinning.admits(Some(Identity(log)));
        views
            .contacts()
            .filter(move |(_, it)| it.log().is_some_and(is_ours))
    }
}

fn report(contact: &Contact) -> Option<Report> {
    Some(Report {
        identity: Some(Identity(contact.log()?)),
        is_standalone: contact.status().servers.len() == 1,
    })
}

/// Why no server is eligible, for each address.
fn explain(views: &Views) -> Refusal {
    let describe = |(target, view): &(Target, View)| {
        let why = view.contact().map_or_else(
            || view.error(),
            |contact| match contact.status().problem.clone() {
                Some(problem) => problem,
                None if contact.is_ready() && contact.log().is_some() => "not verified".to_owned(),
                None => NO_LEADER.to_owned(),
            },
        );
        format!("{target}: {why}")
    };
    let why = views.0.iter().map(describe).collect::<Vec<_>>().join("; ");

    let error = |(_, view): &(Target, View)| match view {
        View::Down(error) => Some(error.kind()),
        View::Connecting | View::Up(_) => None,
    };
    match views.0.iter().map(error).collect::<Option<Vec<_>>>() {
        Some(errors) if errors.is_empty() => {
            Refusal::Unreachable("no server was specified".to_owned())
        }
        Some(errors) if errors.contains(&io::ErrorKind::InvalidData) => Refusal::Handshake(why),
        _ => Refusal::Unreachable(why),
    }
}
