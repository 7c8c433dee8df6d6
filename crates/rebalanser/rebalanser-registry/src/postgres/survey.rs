//! What a client knows about its servers, and which one it may use.
//!
//! A request goes to the newest primary, and only while all other servers have been probed recently. A
//! client therefore leaves an old primary that still accepts writes before the new one's waiting period
//! ends. No sockets; time enters through arguments. Start reading at [`Survey::choose`].
//!
//! Without timelines, a restarted old primary looks like the newest one. Of two such primaries, a client
//! uses only one that it saw promoted; see [`Survey::rival`].
//!
//! An address is not a server: behind a proxy, the next connection may reach another one. A client that
//! finds no usable server therefore keeps no connection; see [`Survey::disconnect`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::failure::Failure;
use super::request::Position;
use super::session::Session;
use crate::Refusal;
use crate::net::Target;

/// A probe ends within this time. Generous, because a server hashes each client's password.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(8);
/// The pause between probes of a server that is not in use.
const PROBE_INTERVAL: Duration = Duration::from_millis(750);
/// The same while no server is usable.
const SEARCH_INTERVAL: Duration = Duration::from_millis(200);
/// The longest time between attempts to reach a failing server. Requests wait if it exceeds [`FRESH`].
const MAX_BACKOFF: Duration = Duration::from_secs(3);
/// How long the result of a probe is valid. Must be below the margin in `rebalanser_wait`.
const FRESH: Duration = Duration::from_secs(4);
/// How long requests wait for a probe before they treat its server as down.
const GRACE: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Survey {
    /// The latest position in the registry that this client stays with.
    pub(super) known: Option<Position>,
    servers: BTreeMap<Target, Server>,
    current: Option<Target>,
}

#[derive(Default)]
struct Server {
    session: Option<Arc<Session>>,
    report: Report,
    /// When the running probe started.
    probing: Option<Instant>,
    /// When the last probe ended.
    probed: Option<Instant>,
    /// Since when all probes have failed or searched in vain, and the earliest time for the next one.
    backoff: Option<(Instant, Instant)>,
    /// When the last probe that found a standby started.
    standby: Option<Instant>,
    /// The epochs of the primaries that lost to this one at its last response. They stay unusable while
    /// it fails, or a single timeout would send the client back to an old primary.
    outranks: Vec<i64>,
}

/// The result of the last request or probe.
#[derive(Default)]
pub(super) enum Report {
    #[default]
    None,
    Primary(Position),
    Standby,
    Failed(Refusal),
}

impl Report {
    const fn position(&self) -> Option<Position> {
        match self {
            Self::Primary(position) => Some(*position),
            _ => None,
        }
    }
}

impl From<Failure> for Report {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Standby => Self::Standby,
            other => Self::Failed(other.into_refusal()),
        }
    }
}

impl Server {
    fn open_session(&self) -> Option<Arc<Session>> {
        self.session.clone().filter(|session| session.is_open())
    }

    const fn position(&self) -> Option<Position> {
        self.report.position()
    }

    fn is_surveyed(&self, now: Instant) -> bool {
        let is_silent = |since| (GRACE..PROBE_TIMEOUT).contains(&(now - since));
        self.probed.is_some_and(|at| now < at + FRESH) || self.probing.is_some_and(is_silent)
    }
}

impl Survey {
    pub(super) fn set_targets(&mut self, targets: Vec<Target>) {
        self.servers.retain(|target, _| targets.contains(target));
        for target in targets {
            self.servers.entry(target).or_default();
        }
    }

    pub(super) const fn is_searching(&self) -> bool {
        self.current.is_none()
    }

    /// Returns the server to use now, if there is one.
    pub(super) fn choose(&mut self, now: Instant) -> Option<(Target, Arc<Session>)> {
        let current = self.current.take();
        self.current =
            current.filter(|it| self.servers.get(it).is_some_and(|it| self.is_usable(it)));
        if !self.is_complete(now) {
            return None;
        }
        if self.current.is_none() {
            self.pin();
            let mut all = self.servers.iter();
            let (target, server) = all.find(|(_, server)| self.is_usable(server))?;
            self.current = Some(target.clone());
            self.adopt(server.position()?);
        }
        let target = self.current.clone()?;
        let server = self.servers.get_mut(&target)?;
        server.backoff = None;
        Some((target, server.session.clone()?))
    }

    /// Whether all servers that are not in use have been probed recently.
    fn is_complete(&self, now: Instant) -> bool {
        let is_current = |target| self.current.as_ref() == Some(target);
        let mut all = self.servers.iter();
        all.all(|(target, server)| is_current(target) || server.is_surveyed(now))
    }

    /// Drops the sessions if [`Self::choose`] has rejected them all, so that the next probes dial again.
    /// Returns those that lead to a standby or to a primary that must not be used.
    ///
    /// While a server is in use, the other sessions stay: they detect a promotion without repeated logins.
    pub(super) fn disconnect(&mut self, now: Instant) -> Vec<Arc<Session>> {
        let mut misdirected = Vec::new();
        if !self.is_searching() || !self.is_complete(now) {
            return misdirected;
        }
        for server in self.servers.values_mut().filter(|it| it.probing.is_none()) {
            let session = server.session.take();
            if matches!(server.report, Report::Primary(_) | Report::Standby) {
                misdirected.extend(session);
            }
        }
        misdirected
    }

    fn is_usable(&self, server: &Server) -> bool {
        let position = server
            .position()
            .filter(|_| server.open_session().is_some());
        position.is_some_and(|position| self.admits(&position))
    }

    /// Whether the position is in the known registry, and its server has no successor or rival.
    pub(super) fn admits(&self, position: &Position) -> bool {
        let known = self
            .known
            .filter(|known| known.identity == position.identity);
        known.is_some_and(|known| !position.is_older(&known)) && self.rival(position).is_none()
    }

    /// A competing primary, unless the one at `position` was seen as a standby later than it.
    fn rival(&self, position: &Position) -> Option<&Target> {
        // All addresses of one server report the same epoch.
        let is_same = |it: &&Server| it.position().is_some_and(|it| it.epoch == position.epoch);
        let addresses = self.servers.values().filter(is_same);
        let standby = addresses.filter_map(|it| it.standby).max();
        let is_rival = |server: &Server| match server.position() {
            Some(other) => other.competes_with(position) && server.standby >= standby,
            None => server.outranks.contains(&position.epoch),
        };
        Some(self.servers.iter().find(|(_, it)| is_rival(it))?.0)
    }

    /// Moves [`Self::known`] forward to an admitted position.
    fn adopt(&mut self, position: Position) {
        let is_behind = |it: Position| it.is_older(&position) || it.revision < position.revision;
        if self.known.is_some_and(is_behind) {
            self.known = Some(position);
        }
    }

    /// Adopts the first identity, or a new one after a wipe, if all primaries agree on it.
    fn pin(&mut self) {
        let all = self.servers.values().filter_map(Server::position);
        let is_unrivalled = |it: &Position| self.rival(it).is_none();
        let all: Vec<Position> = all.filter(is_unrivalled).chain(self.known).collect();
        let is_newest = |it: &Position| !all.iter().any(|other| it.is_older(other));
        let primaries = self.servers.values().filter_map(Server::position);
        let primaries: Vec<Position> = primaries.filter(is_newest).collect();
        let Some(&first) = primaries.iter().find(|it| is_unrivalled(it)) else {
            return;
        };
        // Another database system may be a wrong address that only seems right while the real one is down.
        let may_change = |known: Position| {
            known.identity != first.identity
                && (known.system == first.system || self.all_hosts_respond())
        };
        if primaries.iter().all(|it| it.identity == first.identity)
            && self.known.is_none_or(may_change)
        {
            self.known = Some(first);
        }
    }

    /// One address is enough for a host: a name often has an IPv6 address on which nothing listens.
    fn all_hosts_respond(&self) -> bool {
        self.servers.keys().all(|host| {
            let mut addresses = self
                .servers
                .iter()
                .filter(|(it, _)| it.server == host.server);
            addresses.any(|(_, it)| matches!(it.report, Report::Primary(_) | Report::Standby))
        })
    }

    /// Returns the probes to start now, each with its open session. Each must end in [`Self::probed`].
    pub(super) fn due(&mut self, now: Instant) -> Vec<(Target, Option<Arc<Session>>)> {
        let mut due = Vec::new();
        for (target, server) in &mut self.servers {
            let pause = match (&self.current, &server.report) {
                (Some(current), _) if current == target => continue,
                (None, Report::Standby | Report::Failed(Refusal::Unreachable(_))) => {
                    SEARCH_INTERVAL
                }
                _ => PROBE_INTERVAL,
            };
            // A probe never ends if the runtime that it was started on is blocked or gone.
            let is_idle = server.probing.is_none_or(|at| now >= at + PROBE_TIMEOUT);
            let backs_off = server.backoff.is_some_and(|(_, until)| now < until);
            if is_idle && !backs_off && server.probed.is_none_or(|at| now >= at + pause) {
                server.probing = Some(now);
                due.push((target.clone(), server.open_session()));
            }
        }
        due
    }

    /// Records the end of the probe that [`Self::due`] returned at `started`. `random` is between 0 and 1.
    pub(super) fn probed(
        &mut self,
        target: &Target,
        [started, now]: [Instant; 2],
        session: Option<Arc<Session>>,
        report: Report,
        random: f64,
    ) {
        let backs_off = self.is_searching() || matches!(report, Report::Failed(_));
        if let Some(server) = self
            .servers
            .get_mut(target)
            .filter(|it| it.probing == Some(started))
        {
            (server.probing, server.probed, server.session) = (None, Some(now), session);
            // The delay grows slowly, so that it does not make a short restart outlast the leases.
            server.backoff = backs_off.then(|| {
                let since = server.backoff.map_or(started, |(since, _)| since);
                let delay = ((now - since) / 8).clamp(2 * SEARCH_INTERVAL, MAX_BACKOFF);
                (since, started + delay.mul_f64(0.5 + random / 2.0))
            });
            if matches!(report, Report::Standby) {
                server.standby = Some(started);
                server.outranks.clear();
            }
            self.report(target, report);
        }
    }

    /// Records the result of a request. A server whose request failed is probed before it is used again.
    pub(super) fn report(&mut self, target: &Target, report: Report) {
        let previous = self.servers.get(target).and_then(Server::position);
        let position = report.position();
        if let Some(server) = self.servers.get_mut(target) {
            server.report = report;
        }

        let Some(position) = position.filter(|it| self.admits(it)) else {
            return;
        };
        let others = self.servers.values().filter_map(Server::position);
        let losers = others.filter(|it| it.competes_with(&position));
        let outranks = losers.map(|it| it.epoch).collect();
        if let Some(server) = self.servers.get_mut(target) {
            server.outranks = outranks;
        }

        let may_be_old = self.known.is_some_and(|it| it.competes_with(&position));
        if !may_be_old || self.current.as_ref() == Some(target) {
            self.adopt(position);
        } else if previous.is_none_or(|it| it.epoch != position.epoch) {
            // Adopting an epoch is final, so `choose` must first learn whether there is a rival by now.
            for (_, other) in self.servers.iter_mut().filter(|(it, _)| *it != target) {
                (other.probed, other.backoff) = (None, None);
            }
        }
    }

    /// Whether every server has been probed since `began`, and only an operator can help.
    pub(super) fn is_stuck(&self, began: Instant) -> bool {
        let is_recent = |server: &Server| server.probed.is_some_and(|at| at >= began);
        self.servers.values().all(is_recent) && !matches!(self.refusal(), Refusal::Unreachable(_))
    }

    /// Why no server is usable: the most specific kind of error, with the reason of every address.
    pub(super) fn refusal(&self) -> Refusal {
        type Kind = (u8, fn(String) -> Refusal);
        let mut kind: Kind = (0, Refusal::Unreachable);
        let mut reasons = Vec::new();
        for (target, server) in &self.servers {
            let refusal = match &server.report {
                Report::Primary(position) if !self.admits(position) => {
                    Refusal::Handshake(self.objection(position))
                }
                Report::None | Report::Primary(_) => Refusal::Unreachable("no response".to_owned()),
                Report::Standby => Failure::Standby.into_refusal(),
                Report::Failed(refusal) => refusal.clone(),
            };
            let (other, why): (Kind, String) = match refusal {
                Refusal::Denied(why) => ((3, Refusal::Denied), why),
                Refusal::Invalid(why) => ((2, Refusal::Invalid), why),
                Refusal::Handshake(why) => ((1, Refusal::Handshake), why),
                Refusal::Unreachable(why) => (kind, why),
            };
            kind = if other.0 > kind.0 { other } else { kind };
            reasons.push(format!("{target}: {why}"));
        }
        kind.1(reasons.join("; "))
    }

    /// One warning for each primary that must not be used.
    pub(super) fn warnings(&self) -> Vec<String> {
        let warning = |(target, server): (&Target, &Server)| {
            let position = server
                .position()
                .filter(|position| !self.admits(position))?;
            Some(format!(
                "{target} is not used: {}",
                self.objection(&position)
            ))
        };
        self.servers.iter().filter_map(warning).collect()
    }

    fn objection(&self, position: &Position) -> String {
        if let Some(rival) = self.rival(position) {
            return format!(
                "this server and {rival} have both responded as primaries, and no timeline shows \
                 which is newer; stop the old one, and restart this client if the error remains"
            );
        }

        match self.known.filter(|known| position.is_older(known)) {
            Some(known) if known.timeline == position.timeline => {
                "this primary has been superseded by one that this client has used before; if it \
                 is the current primary, restart this client, and otherwise stop it"
                    .to_owned()
            }
            Some(known) => format!(
                "this primary (timeline {}) has been superseded by another (timeline {}); stop it, \
                 or restart this client if you have restored an older state on purpose",
                position.timeline, known.timeline
            ),
            None => format!(
                "this primary holds registry {}, but another listed host holds or held a different \
                 one; list only one primary and its replicas",
                position.identity
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Identity;

    fn target(name: &str) -> Target {
        Target {
            server: name.into(),
            address: None,
        }
    }

    fn primary(timeline: Option<i64>, epoch: i64) -> Report {
        Report::Primary(Position {
            identity: Identity(1),
            system: 1,
            database: 1,
            timeline: timeline.unwrap_or(0),
            hides_timeline: timeline.is_none(),
            epoch,
            revision: epoch,
        })
    }

    fn hidden(epoch: i64) -> Report {
        primary(None, epoch)
    }

    fn down() -> Report {
        Report::Failed(Refusal::Unreachable("down".to_owned()))
    }

    /// Each step is an address, the result of its probe, and the addresses that are then admitted.
    fn check<const N: usize>(steps: [(&str, Report, &str); N]) -> Survey {
        let mut survey = Survey::default();
        let mut now = Instant::now();
        survey.set_targets(steps.iter().map(|step| target(step.0)).collect());
        for (step, (name, report, expected)) in steps.into_iter().enumerate() {
            now += Duration::from_millis(1);
            survey.servers.get_mut(&target(name)).unwrap().probing = Some(now);
            survey.probed(&target(name), [now, now], None, report, 0.0);
            survey.choose(now);
            let admitted: String = survey
                .servers
                .iter()
                .filter(|(_, it)| it.position().is_some_and(|it| survey.admits(&it)))
                .map(|(it, _)| &*it.server)
                .collect();
            assert_eq!(admitted, expected, "step {step}");
        }
        survey
    }

    #[test]
    fn two_primaries_without_timelines_are_refused_until_one_stops() {
        let survey = check([("a", hidden(3), ""), ("b", hidden(2), "")]);
        let why = survey.refusal().to_string();
        assert!(why.contains("a: this server and b "), "{why}");
        check([
            ("a", down(), ""),
            ("b", hidden(2), "b"),
            ("a", hidden(3), ""),
            ("a", down(), "b"),
        ]);
    }

    #[test]
    fn the_primary_that_was_last_seen_promoted_wins() {
        check([
            ("b", Report::Standby, ""),
            ("a", hidden(1), "a"),
            ("b", hidden(2), "b"),
            ("a", hidden(3), "b"),
            ("b", hidden(2), "b"),
            ("b", down(), ""),
            ("b", hidden(2), "b"),
            // A failback.
            ("a", Report::Standby, "b"),
            ("a", hidden(4), "a"),
            ("b", hidden(5), "a"),
        ]);
    }

    #[test]
    fn a_new_epoch_without_a_timeline_waits_for_new_probes_of_the_other_servers() {
        let survey = check([
            ("b", Report::Standby, ""),
            ("a", hidden(1), "a"),
            ("a", hidden(3), "a"),
        ]);
        assert_eq!(survey.known.unwrap().epoch, 1);
        assert!(!survey.servers[&target("b")].is_surveyed(Instant::now()));
    }

    #[test]
    fn a_server_is_not_its_own_rival_after_a_restart() {
        check([("a", hidden(1), "a"), ("a", hidden(2), "a")]);
        check([
            ("a", hidden(1), ""),
            ("b", hidden(1), "ab"),
            ("a", hidden(2), ""),
            ("b", hidden(2), "ab"),
        ]);
    }

    #[test]
    fn visible_timelines_alone_decide() {
        check([
            ("a", Report::Standby, ""),
            ("a", primary(Some(1), 3), ""),
            ("b", primary(Some(2), 2), "b"),
            ("b", down(), ""),
        ]);
    }

    /// The seconds at which a client connects to a server that is unusable for a minute.
    fn attempts(report: fn() -> Report, random: f64) -> Vec<f64> {
        let mut survey = Survey::default();
        let start = Instant::now();
        survey.set_targets(vec![Target {
            server: "db:5432".into(),
            address: None,
        }]);
        let mut attempts = Vec::new();
        for now in (0..6000).map(|tick| start + Duration::from_millis(10 * tick)) {
            for (target, _) in survey.due(now) {
                survey.probed(&target, [now, now], None, report(), random);
                attempts.push((now - start).as_secs_f64());
            }
        }
        attempts
    }

    #[test]
    fn reconnects_are_prompt_at_first_and_then_slow_down_with_jitter() {
        let standby = || Report::Standby;
        for attempts in [
            attempts(down, 0.0),
            attempts(down, 1.0),
            attempts(standby, 0.5),
        ] {
            assert!(attempts.iter().filter(|at| **at < 4.0).count() >= 8);
            let late = attempts.iter().filter(|at| **at >= 30.0).count();
            assert!((9..=21).contains(&late), "{attempts:?}");
        }
        assert_ne!(attempts(down, 0.2)[1], attempts(down, 0.8)[1]);
    }
}
