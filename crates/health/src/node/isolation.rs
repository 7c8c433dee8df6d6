//! A node that cannot reach targets which its peers can reach gives its targets away.
//!
//! When no target responds, a few samples (`uplink.rs`) are put to the vote. If the peers reach
//! them, this node is *isolated*: it drains itself and probes the samples every few seconds until
//! one responds. If the peers fail too, the outage is real and the withheld failures count. Drive
//! it with [`Node::count_sample_ruling`] and, once a second, [`Node::probe_while_isolated`]. Does not know why a probe is
//! silent.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Slot, Time};

use super::Node;
use super::active_checks::Role;
use crate::cluster::{Notice, Ruling};
use crate::outcome::{Doubt, Finding};
use crate::status::State;
use crate::uplink::Uplink;

/// How many samples must get the same ruling.
const ENOUGH: usize = Uplink::AT_LEAST / 2;
/// How often an isolated node probes, and how many targets at a time.
const LOOK_EVERY: Duration = Duration::from_secs(5);
const LOOKS: usize = 3;
/// How many slots one search for substitute samples scans.
const GONE_THROUGH: usize = 100;
/// The shortest isolation. It doubles with each relapse within [`EPISODE_MAX`], which is also the
/// cap.
const EPISODE_MIN: Duration = Duration::from_secs(10);
const EPISODE_MAX: Duration = Duration::from_mins(10);

/// The rulings on the samples, and the current isolation if any.
#[derive(Debug, Default)]
pub(super) struct Isolation {
    /// The start of the uplink failure that `ruled` belongs to.
    cut: Option<Time>,
    /// Samples that were ruled on: whether others see them answer.
    ruled: BTreeMap<Arc<str>, bool>,
    episode: Option<Episode>,
    /// How many spells have followed each other, and when the last ended.
    episodes: u32,
    ended: Time,
}

/// One period of isolation.
#[derive(Debug)]
struct Episode {
    began: Time,
    /// The earliest end.
    until: Time,
    look_at: Time,
    /// The samples that the peers could reach.
    watched: Vec<Arc<str>>,
    next: usize,
    /// The cursor of the search for substitute samples.
    through: usize,
    /// One of the latest probes got a response.
    sees: bool,
}

impl Isolation {
    /// Whether this node has given its targets away because it cannot reach them.
    pub(super) const fn is_isolated(&self) -> bool {
        self.episode.is_some()
    }

    /// Whether it is isolated and its latest probes got no response.
    fn sees_nothing(&self) -> bool {
        self.episode.as_ref().is_some_and(|episode| !episode.sees)
    }

    /// The samples that it probes.
    #[cfg(test)]
    pub(super) fn watched(&self) -> Vec<Arc<str>> {
        let episode = self.episode.iter();
        episode
            .flat_map(|episode| episode.watched.clone())
            .collect()
    }

    fn hear(&mut self, cut: Time, name: Arc<str>, answers: bool) -> (usize, usize) {
        if self.cut.replace(cut) != Some(cut) {
            // Rulings from an earlier uplink failure say nothing about this one.
            self.ruled.clear();
        }
        self.ruled.insert(name, answers);
        let answering = self.ruled.values().filter(|answers| **answers).count();
        (answering, self.ruled.len() - answering)
    }

    fn begin(&mut self, now: Time) -> Duration {
        let is_next = self.episodes > 0 && now.since(self.ended) < EPISODE_MAX;
        self.episodes = if is_next { self.episodes + 1 } else { 1 };
        let span =
            (EPISODE_MIN * 2_u32.saturating_pow((self.episodes - 1).min(16))).min(EPISODE_MAX);
        let ruled = std::mem::take(&mut self.ruled).into_iter();
        self.episode = Some(Episode {
            began: now,
            until: now + span,
            look_at: now + LOOK_EVERY,
            watched: ruled
                .filter(|(_, answers)| *answers)
                .map(|(n, _)| n)
                .collect(),
            next: 0,
            through: 0,
            sees: false,
        });
        span
    }

    /// The samples that are due for a probe, round robin.
    fn turn(&mut self, now: Time) -> Vec<Arc<str>> {
        let Some(episode) = self
            .episode
            .as_mut()
            .filter(|episode| now >= episode.look_at)
        else {
            return Vec::new();
        };
        (episode.look_at, episode.sees) = (now + LOOK_EVERY, false);
        let watched = episode.watched.iter().cycle().skip(episode.next);
        let now: Vec<Arc<str>> = watched
            .take(LOOKS.min(episode.watched.len()))
            .cloned()
            .collect();
        episode.next = (episode.next + now.len()) % episode.watched.len().max(1);
        now
    }

    /// Whether the isolation can end. If no other node takes targets (`is_needed`), the back-off is
    /// ignored.
    fn is_over(&self, now: Time, is_needed: bool) -> bool {
        self.episode.as_ref().is_some_and(|episode| {
            let until = if is_needed {
                episode.until.min(episode.began + EPISODE_MIN)
            } else {
                episode.until
            };
            now >= until && (episode.sees || episode.watched.is_empty())
        })
    }
}

impl Node {
    /// Whether the uplink is suspect and this target could be put to a vote with a quorum. Called
    /// for every outcome.
    #[inline]
    pub(super) fn is_heard(&self, slot: Slot) -> bool {
        let cut = self.uplink.cut_since();
        cut.is_some_and(|cut| self.is_heard_since(slot, cut))
    }

    fn is_heard_since(&self, slot: Slot, cut: Time) -> bool {
        let is_mine = self.active[slot.index()].role == Role::Owner;
        is_mine && self.quorum_of(slot).is_met(cut, 0) && self.must_ask(slot)
    }

    /// Counts the ruling on a sample towards isolation or a real outage.
    pub(super) fn count_sample_ruling(&mut self, slot: Slot, ruling: Ruling) {
        let Some(cut) = self.uplink.cut_since() else {
            return;
        };
        let answers = match ruling {
            Ruling::Down => false,
            Ruling::Outvoted => true,
            Ruling::Unconfirmed | Ruling::Alone => return,
        };
        if !self.uplink.is_sample(slot) {
            return;
        }
        let name = self.row(slot).title();
        let (answering, failing) = self.isolation.hear(cut, name, answers);
        // Passes take precedence: peers that fail may share this node's broken uplink.
        if answering >= ENOUGH && !self.isolation.is_isolated() {
            self.uplink.believe(false);
            self.be_isolated();
        } else if failing >= ENOUGH {
            self.uplink.believe(true);
        }
    }

    fn be_isolated(&mut self) {
        let now = self.now;
        let span = self.isolation.begin(now);
        self.cluster.isolation(now, true);
        self.notify(Notice::Isolation { span });
    }

    /// Once a second: ends the isolation or probes the next samples.
    pub(super) fn probe_while_isolated(&mut self) {
        let now = self.now;
        let cut = self.uplink.cut_since();
        // Samples are voted on only with a quorum, so have the cluster call silent members.
        self.cluster.wanted = cut;
        let is_needed = !self.cluster.is_anybody_usable();
        if self.isolation.is_over(now, is_needed) {
            self.isolation.episode = None;
            self.isolation.ended = now;
            self.cluster.isolation(now, false);
            self.uplink.answered(now);
            return self.notify(Notice::Sees);
        }
        let me = self.cluster.me;
        let mut names = self.isolation.turn(now);
        if !names.is_empty() {
            names.extend(self.others_up());
        }
        self.renew_samples();
        for name in names {
            let slot = self.known(&name).map(|entry| entry.slot);
            match slot.filter(|slot| self.may_probe(*slot)) {
                Some(slot) => self.probe_for(me, 0, slot),
                None => self.unwatch(&name),
            }
        }
    }

    /// A few other targets that are up, to probe when none of the samples is up any more.
    fn others_up(&mut self) -> Vec<Arc<str>> {
        let Some(episode) = &self.isolation.episode else {
            return Vec::new();
        };
        let is_up = |name: &Arc<str>| {
            let entry = self.known(name);
            entry.is_some_and(|entry| self.row(entry.slot).state() == State::Up)
        };
        if episode.watched.iter().any(is_up) {
            return Vec::new();
        }
        let (all, from) = (self.rows.room(), episode.through);
        let slot = |i| Slot(u32::try_from((from + i) % all).expect("slots are 32 bits"));
        let next = (0..all.min(GONE_THROUGH)).filter_map(|i| self.rows.get(slot(i)));
        let up = next.filter(|row| row.state() == State::Up && self.may_probe(row.slot));
        let names = up.take(LOOKS).map(|row| row.title()).collect();
        if let Some(episode) = &mut self.isolation.episode {
            episode.through = (from + GONE_THROUGH) % all.max(1);
        }
        names
    }

    /// Drops samples that can no longer be voted on, so that others replace them.
    fn renew_samples(&mut self) {
        let is_one = |slot: &Slot| {
            let is_mine = self.is_live(*slot) && self.active[slot.index()].role == Role::Owner;
            let is_asked = is_mine && !self.row(*slot).is_paused();
            is_asked && self.row(*slot).state() != State::Down && self.must_ask(*slot)
        };
        let samples = self.uplink.samples().iter().copied();
        let samples = samples.filter(is_one).collect();
        if self.uplink.cut_since().is_some() {
            self.uplink.keep(samples);
        }
    }

    fn unwatch(&mut self, name: &str) {
        if let Some(episode) = &mut self.isolation.episode {
            episode.watched.retain(|watched| **watched != *name);
        }
    }

    /// Records the result of an isolated node's own probe.
    pub(super) fn saw(&mut self, finding: Finding) {
        if let Some(episode) = &mut self.isolation.episode {
            episode.sees |= match finding {
                // Even a refusal proves that the uplink works.
                Finding::Failed(reason) => !reason.is_silent(),
                Finding::Passed => true,
                Finding::Inconclusive(_) => false,
            };
        }
    }

    /// Turns a silent failure into an abstention while this node is isolated.
    pub(super) fn as_told(&self, finding: Finding) -> Finding {
        let is_isolated = self.isolation.sees_nothing();
        match finding {
            Finding::Failed(reason) if is_isolated && reason.is_silent() => {
                Finding::Inconclusive(Doubt::NothingAnswers)
            }
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spells_grow_while_they_follow_each_other_and_are_short_again_later() {
        let mut isolation = Isolation::default();
        let mut now = Time(1_000_000_000);
        let mut spans = Vec::new();
        for _ in 0..9 {
            let span = isolation.begin(now);
            spans.push(span.as_secs());
            now += span;
            (isolation.episode, isolation.ended) = (None, now);
            now += Duration::from_secs(5);
        }
        assert_eq!(spans, [10, 20, 40, 80, 160, 320, 600, 600, 600]);
        assert_eq!(isolation.begin(now + EPISODE_MAX), EPISODE_MIN);
    }

    #[test]
    fn what_others_see_answer_is_looked_at_in_turn_until_one_answers() {
        let mut isolation = Isolation::default();
        for at in 0..6 {
            let name = format!("t{at}").into();
            isolation.hear(Time(1), name, at != 3);
        }
        assert_eq!(isolation.hear(Time(1), "t0".into(), true), (5, 1));
        isolation.begin(Time(1));
        let mut seen = Vec::new();
        let mut now = Time(1);
        for _ in 0..3 {
            now += LOOK_EVERY;
            assert!(isolation.turn(Time(now.0 - 1)).is_empty());
            seen.extend(isolation.turn(now));
        }
        let seen: Vec<&str> = seen.iter().map(|name| &**name).collect();
        assert_eq!(seen, ["t0", "t1", "t2", "t4", "t5", "t0", "t1", "t2", "t4"]);
        assert!(!isolation.is_over(now, false));
        isolation.episode.as_mut().expect("it has begun").sees = true;
        assert!(isolation.is_over(now, false));
        // Another cut is another question.
        assert_eq!(isolation.hear(Time(9), "t3".into(), false), (0, 1));
    }
}
