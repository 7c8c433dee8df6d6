//! The servers and peers whose responses prove the uplink, and the tests that contact them.
//!
//! Witnesses are tested at startup, and then mostly on demand, such as after a timeout.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time};

use model::alerting::Sink;

use super::{Connection, Location, Scope};

/// The least time between two rounds of tests.
const ROUND_EVERY: Duration = Duration::from_secs(1);
const URGENT_ROUND_EVERY: Duration = Duration::from_millis(150);
/// How often the servers of `node.uplink`, and witnesses that have failed, are tested without a request.
const RETEST_EVERY: Duration = Duration::from_secs(5);
/// How long peers have to respond.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);
/// After packet loss, this many passed tests in a row count as slow, because a test may pass by chance.
const PROBATION: u8 = 2;
/// After an outage of at least this length ends, a server gets no notifications for [`SETTLE`].
const OUTAGE_MIN: Duration = Duration::from_secs(5);
/// The time that a reconnected node needs to find its peers and to check its targets again.
pub(super) const SETTLE: Duration = Duration::from_secs(20);
/// If the uplink fails again during the [`SETTLE`] wait, the next wait is halved, down to this minimum.
const SETTLE_MIN: Duration = Duration::from_secs(5);
/// A failed test adds this to the score in `Tests::losses`, and a slow test subtracts 1. The score grows on a
/// link that loses most packets, and stays near zero on a link that loses a quarter of its packets.
const LOSS_PER_FAILURE: u8 = 3;
const LOSSES_MAX: u8 = 12;
/// Servers behind a lossy link are avoided (`Avoided::lossy`) for at most this long, because there may be no
/// better link over which to notify them.
const LOSSY_MAX: Duration = Duration::from_mins(5);

/// The servers to which notifications must not be sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Avoided {
    /// Servers that cannot be reached now, with their errors.
    pub(crate) unreachable: BTreeMap<Arc<str>, Arc<str>>,
    /// Servers behind a link that loses most packets. They get no alerts about the gaps (times without check
    /// results) that this link causes.
    pub(crate) lossy: BTreeSet<Arc<str>>,
}

impl Avoided {
    /// Why a sink cannot be reached, if none of its servers can.
    pub(crate) fn error(&self, sink: &Sink) -> Option<Arc<str>> {
        let errors = sink.servers.iter().map(|it| self.unreachable.get(it));
        errors.collect::<Option<Vec<_>>>()?.pop().cloned()
    }

    pub(crate) fn is_lossy(&self, sink: &Sink) -> bool {
        sink.servers.iter().any(|it| self.lossy.contains(it))
    }
}

/// A server or a set of peers whose response proves that the uplink works.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Witness {
    /// The `host:port` of a sink, or of `node.uplink`.
    Server(Arc<str>),
    /// Any node of another zone.
    OtherZone,
    /// Enough nodes to form a majority with this one.
    Quorum,
    /// Any other node.
    Peer,
}

impl Witness {
    /// The witnesses that consist of nodes.
    pub(crate) const NODES: [Self; 3] = [Self::OtherZone, Self::Quorum, Self::Peer];
}

/// The strength of a witness's evidence, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Peer,
    PrivateSink,
    Quorum,
    OtherZone,
    PublicSink,
    Configured,
}

impl Rank {
    pub(super) const fn is_server(self) -> bool {
        matches!(
            self,
            Self::PrivateSink | Self::PublicSink | Self::Configured
        )
    }
}

/// Whether a server accepts connections. Used to detect a router that resets all connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Acceptance {
    /// The server is not known to accept connections across the uplink. A refusal counts as a response,
    /// because the server itself refuses connections or is on this side of the uplink.
    Unknown,
    /// The server accepts connections. This is also the initial state, so that a router which is already
    /// resetting connections at startup is detected.
    Accepts,
    /// Connections have been refused since this time, either by the server or by the router.
    Refuses(Time),
    /// A public target responded at this time, while this server was refusing connections. Either the uplink
    /// is back, or the server itself refuses and not the router. The next test tells these cases apart.
    Contradicted(Time),
}

/// The test results of one witness.
#[derive(Debug)]
pub(super) struct Tests {
    /// The witness's rank, or `None` for a server on this machine, which proves nothing about the uplink.
    rank: Option<Rank>,
    /// The start of the test in progress.
    running: Option<Time>,
    /// The start of the latest test that passed, which means that the witness responded promptly.
    pub(super) proven: Option<Time>,
    /// The start of the latest test that was the witness's first, or that followed a passed one.
    series: Option<Time>,
    pub(super) last: Option<Connection>,
    acceptance: Acceptance,
    has_accepted: bool,
    /// How many more passed tests are treated as slow because the link was lossy; see [`PROBATION`].
    probation: u8,
    /// The link's loss score; see [`LOSS_PER_FAILURE`].
    losses: u8,
    /// Since when, and until when, the link counts as lossy: it loses most packets, but not all.
    lossy: Option<(Time, Time)>,
    /// If the latest test failed, when the first test in that series of failures started.
    failing_since: Option<Time>,
    /// After an outage, the time until which the server gets no notifications, and the outage's last error.
    settling: Option<(Time, Arc<str>)>,
    /// The end and the length of the latest `settling` period.
    settled: Option<(Time, Duration)>,
}

impl Tests {
    pub(super) fn is_server(&self) -> bool {
        self.rank.is_some_and(Rank::is_server)
    }

    /// Whether this witness's tests can reveal a router that resets all connections.
    pub(super) fn shows_resets(&self) -> bool {
        match self.acceptance {
            Acceptance::Unknown => false,
            Acceptance::Accepts => self.is_prompt() || self.last.is_none(),
            Acceptance::Refuses(_) | Acceptance::Contradicted(_) => true,
        }
    }

    /// The start of the latest passed test, unless the server is refusing connections.
    pub(super) fn accepted(&self) -> Option<Time> {
        self.proven
            .filter(|_| matches!(self.acceptance, Acceptance::Accepts | Acceptance::Unknown))
    }

    /// Whether this witness stopped responding in a round between two consecutive passed tests of its path.
    /// No witness passed in such a round.
    pub(super) fn missed_between(&self, earlier: Option<Time>, later: Time) -> bool {
        self.series > earlier && self.series.is_some_and(|at| later.since(at) >= ROUND_EVERY)
    }

    pub(super) const fn is_lossy(&self) -> bool {
        self.lossy.is_some()
    }

    pub(super) const fn is_prompt(&self) -> bool {
        matches!(self.last, Some(Connection::Prompt(_)))
    }
}

/// All witnesses with their test results, and the timers of the next tests.
#[derive(Debug, Default)]
pub(super) struct Witnesses {
    all: BTreeMap<Witness, Tests>,
    /// If a round of tests is requested, the minimum time between the previous round and the requested round.
    requested: Option<Duration>,
    last_round: Option<Time>,
    retest_at: Time,
    /// Whether a public target has refused a connection, with no other response from a public target since.
    is_target_refused: bool,
}

impl Witnesses {
    /// Replaces the witnesses. New ones are tested at once, because a witness that never responds must be
    /// recognized before a target fails.
    pub(super) fn replace(&mut self, new: BTreeMap<Witness, Rank>) {
        self.all.retain(|witness, tests| {
            let was_configured = tests.rank == Some(Rank::Configured);
            new.get(witness)
                .is_some_and(|rank| (*rank == Rank::Configured) == was_configured)
        });
        for (witness, rank) in new {
            self.all.entry(witness).or_insert_with(|| {
                self.requested.get_or_insert(ROUND_EVERY);
                Tests {
                    rank: Some(rank),
                    running: None,
                    proven: None,
                    series: None,
                    last: None,
                    acceptance: match rank.is_server() {
                        true => Acceptance::Accepts,
                        false => Acceptance::Unknown,
                    },
                    has_accepted: false,
                    probation: 0,
                    losses: 0,
                    lossy: None,
                    failing_since: None,
                    settling: None,
                    settled: None,
                }
            });
        }
    }

    /// The lowest rank of witness that proves the path to a location; `None` if no witness ranks that high.
    pub(super) fn needed(&self, location: Location) -> Option<Rank> {
        let best = self.all.values().filter_map(|tests| tests.rank).max()?;
        let needed = match location {
            _ if best == Rank::Configured => best,
            Location::Site => Rank::Peer,
            Location::Private if self.all.contains_key(&Witness::OtherZone) => Rank::OtherZone,
            Location::Routed if best >= Rank::OtherZone => Rank::OtherZone,
            Location::Private | Location::Routed => Rank::PrivateSink,
            // Only the highest rank counts, because lower-ranked witnesses may be on this side of the uplink.
            Location::Public => best.max(Rank::Quorum),
        };
        (best >= needed).then_some(needed)
    }

    /// The witnesses that count for a location.
    pub(super) fn of(&self, location: Location) -> impl Iterator<Item = &Tests> + Clone {
        let needed = self.needed(location);
        let counts = move |tests: &&Tests| needed.is_some() && tests.rank >= needed;
        self.all.values().filter(counts)
    }

    pub(super) fn request(&mut self) {
        self.requested.get_or_insert(ROUND_EVERY);
    }

    pub(super) const fn request_urgently(&mut self) {
        self.requested = Some(URGENT_ROUND_EVERY);
    }

    /// The start of the test of `witness` that is in progress.
    pub(super) fn running(&self, witness: &Witness) -> Option<Time> {
        self.all.get(witness)?.running
    }

    /// Starts the tests that are due.
    pub(super) fn start(&mut self, now: Time) -> Vec<Witness> {
        let is_round = self.round_at().is_some_and(|at| at <= now);
        if !is_round && now < self.retest_at {
            return Vec::new();
        }
        self.retest_at = now + RETEST_EVERY;
        if is_round {
            (self.requested, self.last_round) = (None, Some(now));
        }
        let mut started = Vec::new();
        for (witness, tests) in &mut self.all {
            let is_due = is_round || !tests.is_prompt() || tests.rank == Some(Rank::Configured);
            if is_due && tests.rank.is_some() && tests.running.is_none() {
                tests.running = Some(now);
                if tests.is_prompt() || tests.last.is_none() {
                    tests.series = Some(now);
                }
                started.push(witness.clone());
            }
        }
        started
    }

    fn round_at(&self) -> Option<Time> {
        let pause = self.requested?;
        Some(self.last_round.map_or(Time::ZERO, |at| at + pause))
    }

    /// Records that a public target refused a connection, so refusals by servers may come from the router.
    pub(super) const fn suspect_refusals(&mut self) {
        self.is_target_refused = true;
    }

    /// Records that a check that began at `started` reached a public address, so the router was not resetting
    /// connections. Returns whether a witness server was refusing connections at that time.
    pub(super) fn contradict_refusals(&mut self, now: Time, started: Time) -> bool {
        self.is_target_refused = false;
        let mut is_contradicted = false;
        for tests in self.all.values_mut() {
            if matches!(tests.acceptance, Acceptance::Refuses(since) if since <= started) {
                (tests.acceptance, is_contradicted) = (Acceptance::Contradicted(now), true);
            }
        }
        is_contradicted
    }

    /// Ends the running test of `witness`, and records `connection` as its result.
    pub(super) fn finish(&mut self, now: Time, witness: &Witness, connection: Connection) {
        let Some(tests) = self.all.get_mut(witness) else {
            return;
        };
        let Some(started) = tests.running.take() else {
            return;
        };
        let was_prompt = tests.is_prompt();
        let was_slow = matches!(tests.last, Some(Connection::Slow(_)));
        let scope = match &connection {
            Connection::Prompt(scope) | Connection::Refused(scope) | Connection::Slow(scope) => {
                Some(*scope)
            }
            Connection::Failed(scope, _) => *scope,
        };
        if let (Some(Rank::PrivateSink | Rank::PublicSink), Some(scope)) = (tests.rank, scope) {
            tests.rank = match scope {
                Scope::Local => None,
                Scope::Private => Some(Rank::PrivateSink),
                Scope::Public => Some(Rank::PublicSink),
            };
        }
        let is_beyond = tests.rank >= Some(Rank::PublicSink);
        if !is_beyond {
            tests.acceptance = Acceptance::Unknown;
        }
        let connection = match (connection, tests.acceptance) {
            (Connection::Refused(scope), Acceptance::Unknown) => Connection::Prompt(scope),
            (Connection::Refused(scope), Acceptance::Contradicted(at)) if at <= started => {
                (tests.acceptance, tests.failing_since) = (Acceptance::Unknown, None);
                Connection::Prompt(scope)
            }
            (Connection::Refused(scope), acceptance) => {
                if acceptance == Acceptance::Accepts {
                    tests.acceptance = Acceptance::Refuses(now);
                }
                match self.is_target_refused || tests.failing_since.is_some() {
                    true => Connection::Failed(Some(scope), "connection refused".into()),
                    false => Connection::Prompt(scope),
                }
            }
            // The server's name could not be resolved. The router may still be resetting connections, so
            // update `acceptance` as for a refusal.
            (connection @ Connection::Failed(None, _), acceptance) => {
                tests.acceptance = match acceptance {
                    Acceptance::Accepts => Acceptance::Refuses(now),
                    Acceptance::Contradicted(at) if at <= started => Acceptance::Unknown,
                    _ => acceptance,
                };
                connection
            }
            (connection, acceptance) => {
                let accepts = is_beyond && matches!(connection, Connection::Prompt(_));
                // The connection was not refused, so the router is not resetting connections: such a router
                // refuses at once. `acceptance` therefore becomes `Accepts` or `Unknown` below.
                tests.has_accepted |= accepts;
                let is_expected =
                    accepts || tests.has_accepted && acceptance != Acceptance::Unknown;
                tests.acceptance = match is_expected {
                    true => Acceptance::Accepts,
                    false => Acceptance::Unknown,
                };
                connection
            }
        };
        if let Connection::Failed(..) = connection {
            tests.failing_since.get_or_insert(started);
        } else if let Some(since) = tests.failing_since.take()
            && now.since(since) >= OUTAGE_MIN
            && let Some(Connection::Failed(_, error)) = tests.last.take()
            // After a server's outage, its notifications are held back for a time (`settling`). On a lossy
            // link (`probation > 0`), one failed test is not an outage, so require several. Do not restart a
            // running wait on such a link, or repeated failures would prolong the wait forever.
            && (tests.probation == 0 || tests.losses > LOSS_PER_FAILURE && tests.settling.is_none())
        {
            // `wait` is how long notifications are held back. Halve it if the uplink failed again during the
            // previous wait. A failure is noticed only when a check times out, so also count a failure that
            // is noticed up to `SETTLE_MIN` after the previous wait ended.
            let interrupted = tests.settled.filter(|(end, _)| since <= *end + SETTLE_MIN);
            let wait = interrupted.map_or(SETTLE, |(_, wait)| SETTLE_MIN.max(wait / 2));
            (tests.settling, tests.settled) = (Some((now + wait, error)), Some((now + wait, wait)));
        }
        tests.last = Some(match connection {
            Connection::Prompt(scope) if tests.probation > 0 => {
                tests.probation -= 1;
                Connection::Slow(scope)
            }
            Connection::Prompt(_) => connection,
            _ => {
                let is_lossy =
                    was_slow || tests.probation > 0 || matches!(connection, Connection::Slow(_));
                if is_lossy && !was_prompt {
                    tests.probation = PROBATION;
                }
                connection
            }
        });
        tests.losses = match tests.last {
            Some(Connection::Failed(..)) => LOSSES_MAX.min(tests.losses + LOSS_PER_FAILURE),
            Some(Connection::Slow(_)) => tests.losses.saturating_sub(1),
            _ => 0,
        };
        if tests.probation > 0 && tests.losses > LOSS_PER_FAILURE {
            tests.lossy = Some((tests.lossy.map_or(now, |it| it.0), now + SETTLE));
        }
        if tests.is_prompt() {
            tests.proven = Some(started);
        }
    }

    /// Fails the tests of peers that have timed out, and ends expired `settling` and `lossy` periods. Returns
    /// whether anything has changed.
    pub(super) fn expire(&mut self, now: Time) -> bool {
        let mut has_changed = false;
        for witness in Witness::NODES {
            if self.peer_deadline(&witness).is_some_and(|at| at <= now) {
                self.finish(now, &witness, Connection::Failed(None, "".into()));
                has_changed = true;
            }
        }
        for tests in self.all.values_mut() {
            has_changed |= tests.settling.take_if(|(until, _)| *until <= now).is_some();
            has_changed |= tests.lossy.take_if(|(_, until)| *until <= now).is_some();
        }
        has_changed
    }

    fn peer_deadline(&self, witness: &Witness) -> Option<Time> {
        Some(self.running(witness)? + PEER_TIMEOUT)
    }

    pub(super) fn avoided(&self, now: Time) -> Avoided {
        let lossy = self
            .all
            .iter()
            .filter_map(|(witness, tests)| match witness {
                Witness::Server(server) if now.since(tests.lossy?.0) < LOSSY_MAX => {
                    Some(Arc::clone(server))
                }
                _ => None,
            });
        let unreachable = self.all.iter().filter_map(|(witness, tests)| {
            let Witness::Server(server) = witness else {
                return None;
            };
            let error = match &tests.last {
                Some(Connection::Failed(_, error)) => error,
                _ => &tests.settling.as_ref()?.1,
            };
            // A server without a rank is on this machine and is never retested. Skip such a server, or it
            // would be avoided forever.
            tests.rank?;
            Some((Arc::clone(server), Arc::clone(error)))
        });
        Avoided {
            unreachable: unreachable.collect(),
            lossy: lossy.collect(),
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let peers = Witness::NODES.map(|it| self.peer_deadline(&it));
        let settling = self.all.values().map(|it| Some(it.settling.as_ref()?.0));
        let retest = (!self.all.is_empty()).then_some(self.retest_at);
        let all = peers.into_iter().chain(settling);
        all.chain([retest, self.round_at()]).flatten().min()
    }
}
