//! The rule that keeps a client on one registry. Two registries would each hand out every resource.
//!
//! Pure: no sockets, clocks or threads. A backend drives it as follows:
//!
//! 1. Pass [`crate::net::targets`] to [`Pinning::set_targets`], at first and whenever they may have changed.
//! 2. Probe [`Pinning::unverified`] concurrently, and again in the background. Pass the result of each probe,
//!    and of the first exchange on every new connection, to [`Pinning::report`] or [`Pinning::report_failure`].
//! 3. Send an operation only if [`Pinning::verdict`] is `Ready` and [`Pinning::admits`] the connection's identity.
//! 4. End watches with a gap when [`Pinning::generation`] changes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::net::Target;
use crate::{Identity, Refusal};

/// How long a new client waits for the other addresses after the first response.
const GRACE: Duration = Duration::from_secs(1);
/// The same after the response of a standalone server, beside which no other server should exist.
const STANDALONE_GRACE: Duration = Duration::from_millis(2500);

/// What a server reports about its registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    /// `None` if etcd is too full to store one. Such a server is used without verification.
    pub(crate) identity: Option<Identity>,
    /// Whether the registry is known to consist of this server only.
    pub(crate) is_standalone: bool,
}

/// Whether operations may be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Yes, on connections that [`Pinning::admits`].
    Ready,
    /// Not yet. Evaluate again after the next report, and on a short timer, because a grace period may end.
    Pending,
    /// No. Keep probing, because the operator may fix the cause.
    Refused(Refusal),
}

/// What a client knows about its addresses, and the identity that it stays with.
#[derive(Debug, Default)]
pub(crate) struct Pinning {
    targets: BTreeMap<Target, Probed>,
    pinned: Option<Identity>,
    /// A majority of the addresses has reported the pinned identity at some time.
    had_majority: bool,
    first_response: Option<Instant>,
    generation: u64,
}

#[derive(Debug, Default)]
struct Probed {
    /// The last response. A pinned client keeps it while the address is down, so that an outage changes no count.
    report: Option<Report>,
    has_failed: bool,
    /// The number of servers in its registry, or 0 if that is unknown.
    size: usize,
}

impl Probed {
    fn identity(&self) -> Option<Identity> {
        self.report?.identity
    }

    fn size(&self) -> Option<usize> {
        let size = if self.report?.is_standalone {
            1
        } else {
            self.size
        };
        (size > 0).then_some(size)
    }

    fn is_standalone(&self) -> bool {
        self.report.is_some_and(|report| report.is_standalone)
    }
}

impl Pinning {
    /// Replaces the set of addresses. Reports of those that remain are kept.
    pub(crate) fn set_targets(&mut self, targets: &[Target]) {
        self.targets.retain(|target, _| targets.contains(target));
        for target in targets {
            self.targets.entry(target.clone()).or_default();
        }
    }

    /// Records a response. Addresses outside the set, such as a leader learned from a redirect, have no vote.
    pub(crate) fn report(&mut self, now: Instant, target: &Target, report: Report) {
        if let Some(probed) = self.targets.get_mut(target) {
            (probed.report, probed.has_failed) = (Some(report), false);
            self.first_response.get_or_insert(now);
        }
    }

    /// Records the number of servers in the registry of `target`, for backends whose wiped servers can join each other.
    #[cfg(any(test, feature = "log"))]
    pub(crate) fn report_size(&mut self, target: &Target, size: usize) {
        if let Some(probed) = self.targets.get_mut(target) {
            probed.size = size;
        }
    }

    /// Records that a probe failed or timed out.
    pub(crate) fn report_failure(&mut self, target: &Target) {
        if let Some(probed) = self.targets.get_mut(target) {
            probed.has_failed = true;
            // Stopping the wrong server is a valid remedy for a client that has not started yet.
            if self.pinned.is_none() {
                probed.report = None;
            }
        }
    }

    /// Decides whether operations may be sent, and pins or replaces the identity when the reports allow it.
    pub(crate) fn verdict(&mut self, now: Instant) -> Verdict {
        let Some(pinned) = self.pinned else {
            return self.first_verdict(now);
        };
        let ours = self.count(|probed| probed.identity() == Some(pinned));
        let others = self.identities().count() - ours;
        self.had_majority |= 2 * ours > self.targets.len();
        // In a tie, only a client that once had a majority continues: two such clients cannot disagree.
        if others == 0 || others < ours || (others == ours && self.had_majority) {
            return Verdict::Ready;
        }
        let first = self.identities().next();
        if self.count(|probed| probed.identity() == first) == self.targets.len() {
            self.pinned = first;
            self.generation += 1;
            return Verdict::Ready;
        }
        refused(format!(
            "this client uses registry {pinned}, but its addresses now report different registries: {}; \
             make sure that all addresses belong to the same registry, or correct the list and restart this client",
            self.describe()
        ))
    }

    fn first_verdict(&mut self, now: Instant) -> Verdict {
        let first = self.identities().next();
        if self.identities().any(|other| Some(other) != first) {
            return refused(format!(
                "the addresses belong to different registries: {}; list the servers of one registry only, \
                 and if a server has lost its data, stop it and make it rejoin the others",
                self.describe()
            ));
        }

        let is_complete = self.count(|probed| probed.report.is_none() && !probed.has_failed) == 0;
        let grace = match self.count(Probed::is_standalone) {
            0 => GRACE,
            _ => STANDALONE_GRACE,
        };
        let is_late = self.first_response.is_some_and(|at| now >= at + grace);
        if self.count(|probed| probed.report.is_some()) == 0 || !(is_complete || is_late) {
            return Verdict::Pending;
        }

        match self.suspect() {
            Some(_) if !is_complete => Verdict::Pending,
            Some((target, size)) => Verdict::Refused(Refusal::Unreachable(format!(
                "{target} reports a registry of {} while most addresses do not respond, so it may have \
                 lost its data: {}; start the other servers, or remove their addresses from the list",
                if size == 1 {
                    "one server".to_owned()
                } else {
                    format!("{size} servers")
                },
                self.describe()
            ))),
            None => {
                self.pinned = first;
                self.had_majority = 2 * self.identities().count() > self.targets.len();
                Verdict::Ready
            }
        }
    }

    /// A server whose whole registry is outnumbered by silent addresses looks like a wiped server of a larger one.
    fn suspect(&self) -> Option<(&Target, usize)> {
        // A name often has an IPv6 address on which nothing listens; that is no further server.
        let family = |target: &Target| target.address.map(|address| address.is_ipv4());
        let responding = self.count(|probed| probed.report.is_some());
        self.targets.iter().find_map(|(suspect, probed)| {
            let size = probed.size()?;
            let silent = self.targets.iter().filter(|(target, probed)| {
                probed.report.is_none()
                    && (target.address.is_none() || family(target) == family(suspect))
            });
            (silent.count() > size.max(responding)).then_some((suspect, size))
        })
    }

    /// Whether a connection that reported `identity` may be used, provided that the verdict is `Ready`.
    pub(crate) fn admits(&self, identity: Option<Identity>) -> bool {
        identity.is_none() || identity == self.pinned
    }

    /// The addresses that have not confirmed the pinned identity; all of them before there is one.
    pub(crate) fn unverified(&self) -> Vec<Target> {
        let is_verified = |it: &Probed| self.pinned.is_some() && it.identity() == self.pinned;
        let targets = self.targets.iter().filter(|(_, it)| !is_verified(it));
        targets.map(|(target, _)| target.clone()).collect()
    }

    /// The identity that this client stays with.
    pub(crate) const fn pinned(&self) -> Option<Identity> {
        self.pinned
    }

    /// Whether `target` last reported another identity than the pinned one.
    pub(crate) fn is_foreign(&self, target: &Target) -> bool {
        let identity = self.targets.get(target).and_then(Probed::identity);
        self.pinned.is_some() && !self.admits(identity)
    }

    /// How often the pinned identity was replaced. Revisions of different generations are unrelated.
    pub(crate) const fn generation(&self) -> u64 {
        self.generation
    }

    /// One warning for each address that belongs to another registry.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let warning = |(target, probed): (&Target, &Probed)| {
            let pinned = self.pinned?;
            let other = probed.identity()?;
            (other != pinned).then(|| {
                format!(
                    "{target} belongs to registry {other} instead of {pinned} and is not used; \
                     make that server rejoin the others, or remove its address from the list"
                )
            })
        };
        self.targets.iter().filter_map(warning).collect()
    }

    fn identities(&self) -> impl Iterator<Item = Identity> {
        self.targets.values().filter_map(Probed::identity)
    }

    fn count(&self, matches: impl Fn(&Probed) -> bool) -> usize {
        self.targets.values().filter(|it| matches(it)).count()
    }

    fn describe(&self) -> String {
        let describe = |(target, probed): (&Target, &Probed)| match probed.identity() {
            None if probed.report.is_none() => format!("{target} does not respond"),
            None => format!("{target} did not report a registry identity"),
            Some(identity) if probed.has_failed => format!("{target} last reported {identity}"),
            Some(identity) => format!("{target} reports {identity}"),
        };
        let all: Vec<String> = self.targets.iter().map(describe).collect();
        all.join(", ")
    }
}

/// Not `Invalid` or `Denied`: callers must try again later.
const fn refused(why: String) -> Verdict {
    Verdict::Refused(Refusal::Handshake(why))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(n: usize) -> Target {
        let server = format!("10.0.0.{n}:1");
        let address = server.parse().ok();
        Target { server, address }
    }

    /// One character per address: a letter is a registry (upper case if standalone), `-` a failure, `.` no news.
    fn feed(pinning: &mut Pinning, now: Instant, reports: &str) -> Verdict {
        pinning.set_targets(&(0..reports.len()).map(target).collect::<Vec<_>>());
        for (n, letter) in reports.bytes().enumerate() {
            let report = Report {
                identity: (letter != b'?').then(|| id(letter)),
                is_standalone: letter.is_ascii_uppercase(),
            };
            match letter {
                b'.' => {}
                b'-' => pinning.report_failure(&target(n)),
                _ => pinning.report(now, &target(n), report),
            }
        }
        pinning.verdict(now)
    }

    fn id(letter: u8) -> Identity {
        Identity(letter.to_ascii_lowercase().into())
    }

    fn after(steps: &[&str]) -> (Pinning, Verdict) {
        let mut pinning = Pinning::default();
        let mut verdict = Verdict::Pending;
        let start = Instant::now();
        for (n, step) in (0..).zip(steps) {
            verdict = feed(&mut pinning, start + GRACE * n, step);
        }
        (pinning, verdict)
    }

    fn is_refused(steps: &[&str]) -> bool {
        matches!(after(steps).1, Verdict::Refused(_))
    }

    #[test]
    fn a_new_client_refuses_addresses_that_disagree_until_they_agree() {
        let Verdict::Refused(refusal) = after(&["Baa"]).1 else {
            panic!("the client accepted two registries");
        };
        for (n, letter) in [(0, b'b'), (1, b'a'), (2, b'a')] {
            let part = format!("{} reports {}", target(n), id(letter));
            assert!(refusal.to_string().contains(&part), "{refusal}");
        }
        assert_eq!(after(&["Baa", "a.."]).1, Verdict::Ready);
        assert_eq!(after(&["Baa", "-.."]).1, Verdict::Ready);
    }

    #[test]
    fn a_silent_address_delays_a_new_client_by_the_grace_period_only() {
        assert_eq!(after(&["aa."]).1, Verdict::Pending);
        assert_eq!(after(&["aa.", "..."]).1, Verdict::Ready);
        assert_eq!(after(&["aa-"]).1, Verdict::Ready);
        assert_eq!(after(&["---", "..."]).1, Verdict::Pending);
    }

    #[test]
    fn a_standalone_server_is_not_trusted_while_most_addresses_are_silent() {
        assert_eq!(after(&["A..", "...", "...", "..."]).1, Verdict::Pending);
        assert_eq!(after(&["A.", ".."]).1, Verdict::Pending);
        assert_eq!(after(&["A.", "..", "..", ".."]).1, Verdict::Ready);
        assert!(is_refused(&["A--"]));
        assert_eq!(after(&["a--"]).1, Verdict::Ready);
        assert_eq!(after(&["A-"]).1, Verdict::Ready);
    }

    #[test]
    fn a_registry_is_not_trusted_while_more_addresses_are_silent_than_it_has_servers() {
        for (reports, size, is_trusted) in
            [("aa---", 2, false), ("aa---", 5, true), ("aa--", 2, true)]
        {
            let mut pinning = Pinning::default();
            let now = Instant::now();
            feed(&mut pinning, now, &".".repeat(reports.len()));
            pinning.report_size(&target(0), size);
            let verdict = feed(&mut pinning, now, reports);
            assert_eq!(
                verdict == Verdict::Ready,
                is_trusted,
                "{reports}, {size}: {verdict:?}"
            );
        }
    }

    #[test]
    fn a_pinned_client_avoids_and_reports_an_address_of_another_registry() {
        let (pinning, verdict) = after(&["aaa", "B.-"]);
        assert_eq!(verdict, Verdict::Ready);
        assert!(pinning.admits(Some(id(b'a'))) && !pinning.admits(Some(id(b'b'))));
        assert_eq!(pinning.unverified(), [target(0)]);
        assert!(matches!(&pinning.warnings()[..], [one] if one.starts_with("10.0.0.0:1 ")));
    }

    #[test]
    fn a_pinned_client_stops_in_the_minority_and_in_a_tie_unless_it_had_a_majority() {
        assert!(is_refused(&["a--", ".bb"]));
        assert!(is_refused(&["A-", ".B"]));
        assert_eq!(after(&["aa", ".B"]).1, Verdict::Ready);
    }

    #[test]
    fn a_new_identity_is_adopted_only_when_all_addresses_report_it() {
        assert!(is_refused(&["aaa", "bb-"]));
        assert!(is_refused(&["aaa", "bbc"]));
        let (pinning, verdict) = after(&["aaa", "bb-", "..b"]);
        assert_eq!((verdict, pinning.generation()), (Verdict::Ready, 1));
        assert!(pinning.admits(Some(id(b'b'))) && !pinning.admits(Some(id(b'a'))));
    }

    #[test]
    fn servers_without_an_identity_are_used_and_the_first_identity_is_pinned() {
        assert_eq!(after(&["???"]).1, Verdict::Ready);
        let (pinning, verdict) = after(&["???", "a.."]);
        assert_eq!((verdict, pinning.generation()), (Verdict::Ready, 0));
        assert!(pinning.admits(None) && !pinning.admits(Some(id(b'b'))));
    }
}
