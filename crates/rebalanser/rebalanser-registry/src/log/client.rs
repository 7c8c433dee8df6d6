//! The client of a log: sends requests and watches to the server that [`Router`] chooses.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::router::{Route, Router};
use super::wire::{self, Request, Response};
use super::{Server, identity, statistics, transport};
use crate::feed::{self, Feed};
use crate::{
    Answer, Error, Identity, Key, Op, Refusal, Registry, Reply, Revision, Tls, UrlError, Watch, net,
};

/// A request ends within this time, not counting the first lookup of a name.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// Servers send a message on an idle watch twice a second.
const WATCH_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(50);
/// After this long without a response, later requests try another server of the same rank.
const SLOW: Duration = Duration::from_secs(1);

/// A registry backed by the embedded log. Clones share their connections.
#[derive(Clone)]
pub struct Log {
    router: Arc<Router>,
}

impl Log {
    /// Creates a client for these servers, given as `HOST:PORT`. It connects on first use.
    ///
    /// All addresses must belong to one log; otherwise requests fail with [`Refusal::Handshake`].
    pub fn new(members: impl IntoIterator<Item = String>) -> Self {
        let router = Arc::new(Router::new(members.into_iter().collect(), None));
        Self { router }
    }

    /// Like [`Self::new`], with mutual TLS. Fails if the certificate or key is missing, or a file is unusable.
    pub fn with_tls(members: impl IntoIterator<Item = String>, tls: Tls) -> Result<Self, UrlError> {
        transport::check_client(&tls).map_err(UrlError::Tls)?;
        let router = Arc::new(Router::new(members.into_iter().collect(), Some(tls)));
        Ok(Self { router })
    }

    /// Returns the log's servers, sorted by address. This works without a quorum, but then reports
    /// no leader.
    pub async fn servers(&self) -> Result<Vec<Server>, Error> {
        // The read makes it likely that a working log has a leader to report, and gives it time to elect one.
        match self.submit(identity::read()).await {
            Ok(_) | Err(Error::Refused(Refusal::Unreachable(_))) => {}
            Err(error) => return Err(error),
        }
        let mut statuses = Vec::new();
        for member in self.router.members()? {
            let ping = member.session.while_responsive(member.session.ping()).await;
            let greeting = ping.unwrap_or_else(|_| member.greeting.clone());
            statuses.push((greeting.status, greeting.id));
        }
        let best = statuses
            .iter()
            .max_by_key(|(it, id)| (it.is_ready, it.membership, it.leader == Some(*id)));
        let (status, _) = best.expect("`members` fails without a server");
        Ok(statistics::servers(status))
    }

    /// Permanently removes a server from the log. `address` is [`Server::address`].
    ///
    /// Fails with [`Refusal::Invalid`] if there is no such server, or if the log would lose its
    /// quorum.
    pub async fn remove_server(&self, address: &str) -> Result<(), Error> {
        match self.call(&Request::Remove(address.to_owned())).await?.0 {
            Response::Removed => Ok(()),
            Response::Rejected(why) => Err(Refusal::Invalid(why).into()),
            other => Err(Error::Unknown(other.into_error().to_string())),
        }
    }

    /// Tries servers until one executes the request. Only reads are repeated after an unknown outcome.
    async fn call(&self, request: &Request) -> Result<(Response, Route), Error> {
        let mut deadline = Instant::now() + REQUEST_TIMEOUT;
        let lookup_deadline = Instant::now() + net::LOOKUP_TIMEOUT;
        loop {
            let route = self.route(&mut deadline, lookup_deadline).await?;
            let mut is_sent = false;
            let target = &route.target;
            let attempt = timeout_at(deadline, self.attempt(&route, request, &mut is_sent)).await;
            let timed_out = |_| Err(io::Error::other("the request timed out"));
            let (error, leader) = match attempt.unwrap_or_else(timed_out) {
                Ok(Response::Elsewhere(leader)) => {
                    is_sent = false;
                    (io::Error::other(wire::NO_LEADER), leader)
                }
                // Retrying at once would add to the load.
                Ok(Response::Overloaded(why)) => {
                    return Err(Refusal::Unreachable(format!("{target}: {why}")).into());
                }
                Ok(Response::Failed(why)) => (io::Error::other(why), None),
                Ok(response) => return Ok((response, route)),
                Err(error) => (error, None),
            };

            self.router.redirect(leader.as_deref());
            let why = format!("{target}: {error}");
            if is_sent && !matches!(request, Request::Submit(Op::Read { .. })) {
                return Err(Error::Unknown(why));
            }

            sleep(RETRY).await;
            if Instant::now() >= deadline {
                return Err(Refusal::Unreachable(why).into());
            }
        }
    }

    /// Waits for an eligible server. Time spent on first lookups extends `deadline`, until `lookup_deadline`.
    async fn route(
        &self,
        deadline: &mut Instant,
        lookup_deadline: Instant,
    ) -> Result<Route, Refusal> {
        loop {
            match self.router.choose() {
                Ok(route) => return Ok(route),
                Err(Refusal::Unreachable(_)) if Instant::now() < *deadline => {}
                Err(refusal) => {
                    // Keeps a caller that retries at once from spinning.
                    sleep(RETRY).await;
                    return Err(refusal);
                }
            }
            if self.router.is_resolving() {
                *deadline = Instant::now().min(lookup_deadline) + REQUEST_TIMEOUT;
            }
            self.router.changed().await;
        }
    }

    async fn attempt(
        &self,
        route: &Route,
        request: &Request,
        is_sent: &mut bool,
    ) -> io::Result<Response> {
        let session = &route.contact.session;
        let exchange = async {
            let stream = session.checkout().await?;
            *is_sent = true;
            session.exchange(stream, request).await
        };

        // A server may respond to pings and yet complete no request.
        let slow = async {
            sleep(SLOW).await;
            self.router.redirect(None);
            std::future::pending().await
        };

        tokio::select! {
            biased;
            response = exchange => response,
            error = self.router.abandoned(route) => Err(error),
            never = slow => never,
        }
    }

    /// Resumes the watch on another server whenever necessary. Returns when events were lost.
    async fn feed(self, prefix: Key, mut after: Revision, feed: Feed) {
        let mut generation = None;
        loop {
            let Ok(route) = self.router.choose() else {
                self.router.changed().await;
                continue;
            };
            if *generation.get_or_insert(route.generation) != route.generation {
                return;
            }
            let ended = tokio::select! {
                ended = listen(&route, prefix.clone(), &mut after, &feed) => ended,
                error = self.router.abandoned(&route) => Err(error),
            };
            match ended {
                Ok(Response::Gap) => return,
                Ok(Response::Elsewhere(leader)) => self.router.redirect(leader.as_deref()),
                Ok(_) | Err(_) => self.router.redirect(None),
            }
            sleep(RETRY).await;
        }
    }
}

/// Passes on one server's events until it sends something else. Dropping the future loses no event.
async fn listen(
    route: &Route,
    prefix: Key,
    after: &mut Revision,
    feed: &Feed,
) -> io::Result<Response> {
    let mut stream = route.contact.session.checkout().await?;
    wire::send(
        &mut stream,
        &Request::Watch {
            prefix,
            after: *after,
        },
    )
    .await?;

    loop {
        match timeout(WATCH_TIMEOUT, wire::receive(&mut stream)).await?? {
            Response::Events { upto, events } => {
                if !feed.events(events).await {
                    return Ok(Response::Gap);
                }
                *after = upto;
            }
            other => return Ok(other),
        }
    }
}

impl Registry for Log {
    fn submit(&self, op: Op) -> Answer<'_, Reply> {
        Box::pin(async move {
            op.check()?;
            match self.call(&Request::Submit(op)).await?.0 {
                Response::Reply(reply) => Ok(reply),
                other => Err(Error::Unknown(other.into_error().to_string())),
            }
        })
    }

    /// The election timeout, the election, and the client's move to the new leader.
    fn failover(&self) -> Duration {
        Duration::from_secs(3)
    }

    fn watch(&self, prefix: Key, after: Revision) -> Watch {
        feed::fed(after, |feed| self.clone().feed(prefix, after, feed))
    }

    fn identity(&self) -> Answer<'_, Identity> {
        Box::pin(async {
            let (_, route) = self.call(&Request::Submit(identity::read())).await?;
            let log = route
                .contact
                .log()
                .expect("only servers with an identity are chosen");
            Ok(Identity(log))
        })
    }

    fn warnings(&self) -> Answer<'_, Vec<String>> {
        Box::pin(async { Ok(self.router.warnings().await) })
    }
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Log")
            .field("addresses", &self.router.addresses)
            .finish_non_exhaustive()
    }
}
