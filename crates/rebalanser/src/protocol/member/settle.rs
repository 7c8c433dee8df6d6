//! The lifecycle of each resource: prepare, acquire, start, stop, release.
//!
//! A resource is re-evaluated whenever anything about it changes, and the next action is derived
//! from the current view.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use registry::Revision;

use super::failing::{FAILURES, SHORT_RUN};
use super::{Member, Phase};
use crate::protocol::record::{Life, Name, Place};
use crate::protocol::{Defect, Output, Said, Silence, Strategy};

/// How long a stopped resource waits for others that were stopped with it, so that one write
/// releases them all.
const GATHERS: Duration = Duration::from_millis(2);

/// The result that work reported when it ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Unreported,
    Failed,
    Completed,
}

/// The state of the application's work on a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Run {
    /// Preparing or prepared for the assignment with this revision.
    Prepares { target: Revision, ready: bool },
    /// Running since the given time.
    Works { token: u64, since: Duration },
    /// Asked to stop at the given time.
    Stops { token: u64, since: Duration },
}

/// The pending write for a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Want {
    Take,
    Give(Option<Life>),
    TellReady,
}

/// The planned owner of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Whose {
    Mine,
    /// No eligible member is assigned, so the current holder continues.
    Open,
    /// Another session is assigned, or the resource must be released without a next owner.
    Others(Option<Life>),
}

#[derive(Debug, Default)]
pub(super) struct Work {
    runs: BTreeMap<Name, Run>,
    /// The token with which each resource was last started here.
    started: BTreeMap<Name, u64>,
    pub(super) wants: BTreeMap<Name, Want>,
    /// The earliest time at which each resource may be started or acquired.
    held_back: BTreeMap<Name, Duration>,
    /// How often in a row work ended by itself.
    ended: BTreeMap<Name, u32>,
    /// Since when each held resource has been assigned to another member.
    moves: BTreeMap<Name, Duration>,
    /// Resources to re-evaluate now.
    unsettled: BTreeSet<Name>,
    all_unsettled: bool,
    /// Resources to re-evaluate once the last write's outcome is known.
    doubted: BTreeSet<Name>,
    /// Resources to re-evaluate at a given time.
    later: BTreeSet<(Duration, Name)>,
    /// No resource is released before this time.
    gathers: Option<Duration>,
    may_work: bool,
}

impl Work {
    /// Whether no work is running or stopping.
    pub(super) fn is_idle(&self) -> bool {
        let mut runs = self.runs.values();
        runs.all(|run| matches!(run, Run::Prepares { .. }))
    }

    pub(super) fn stops_something(&self) -> bool {
        let mut runs = self.runs.values();
        runs.any(|run| matches!(run, Run::Stops { .. }))
    }

    /// Records whether the member may work, and returns whether that changed.
    pub(super) const fn notice(&mut self, may_work: bool) -> bool {
        let changed = self.may_work != may_work;
        self.may_work = may_work;
        changed
    }

    pub(super) fn next(&self, now: Duration) -> Option<Duration> {
        let later = self.later.first().map(|(at, _)| *at);
        let gathers = self.gathers.filter(|at| *at > now);
        later.into_iter().chain(gathers).min()
    }

    /// Whether to delay a write briefly in order to batch releases.
    pub(super) fn gathers(&mut self, now: Duration) -> bool {
        let mut wants = self.wants.values();
        if !wants.any(|want| matches!(want, Want::Give(_))) || !self.stops_something() {
            self.gathers = None;
            return false;
        }
        let until = *self.gathers.get_or_insert(now + GATHERS);
        now < until
    }

    /// How often in a row work on it has ended by itself.
    pub(super) fn restarts(&self, name: &Name) -> u32 {
        self.ended.get(name).copied().unwrap_or(0)
    }

    /// Delays acquiring or starting the resource.
    pub(super) fn hold_back(&mut self, name: &Name, until: Duration) {
        self.held_back.insert(name.clone(), until);
        self.later.insert((until, name.clone()));
    }

    /// Schedules a re-evaluation of the resource.
    pub(super) fn wake_at(&mut self, at: Duration, name: &Name) {
        self.later.insert((at, name.clone()));
    }

    /// The number of per-resource entries in memory.
    #[cfg(test)]
    pub(super) fn entries(&self) -> usize {
        let maps = [self.runs.len(), self.started.len(), self.wants.len()];
        let more = [self.held_back.len(), self.ended.len(), self.moves.len()];
        maps.iter().chain(&more).sum::<usize>() + self.later.len()
    }

    /// Forgets that a held resource was started.
    #[cfg(test)]
    pub(super) fn forget_start(&mut self, name: &Name) {
        self.started.remove(name);
    }

    /// Re-evaluates the resources that waited for the outcome of a write.
    pub(super) fn doubt_ends(&mut self) {
        self.unsettled.append(&mut self.doubted);
    }

    fn wake(&mut self, now: Duration) {
        while self.later.first().is_some_and(|(at, _)| *at <= now) {
            let (_, name) = self.later.pop_first().expect("there is a first");
            self.unsettled.insert(name);
        }
    }
}

impl Member {
    /// Re-evaluates all resources.
    pub(super) const fn settle_all(&mut self) {
        self.work.all_unsettled = true;
    }

    /// Re-evaluates the resource to which a changed key belongs.
    pub(super) fn unsettle(&mut self, key: &str) {
        match self.keys.place(key) {
            Some(
                Place::Lock(name)
                | Place::Target(name)
                | Place::Resource(name)
                | Place::Ready(name),
            ) => {
                self.work.unsettled.insert(name);
            }
            Some(Place::Card(_) | Place::Charter) => self.settle_all(),
            _ => {}
        }
    }

    pub(super) fn settle(&mut self) {
        self.work.wake(self.now.long);
        let mut names = std::mem::take(&mut self.work.unsettled);
        if std::mem::take(&mut self.work.all_unsettled) {
            names.extend(self.work.runs.keys().cloned());
            names.extend(self.view.held_by(self.life).cloned());
            names.extend(self.view.share_of(&self.name).cloned());
            names.extend(self.work.wants.keys().cloned());
        }
        for name in names {
            self.settle_one(&name);
        }
    }

    fn settle_one(&mut self, name: &Name) {
        self.work.wants.remove(name);
        let held = self.holds(name);
        let whose = self.whose(name);
        match self.work.runs.get(name).copied() {
            Some(Run::Works { token, since }) => {
                self.review_running(name, since);
                if !held || !self.may_work() || self.is_due(name, whose) {
                    self.stop(name, token);
                }
                return;
            }
            Some(Run::Stops { token, since }) if !self.is_given_up(name, token, since) => return,
            Some(Run::Prepares { target, .. }) => {
                let planned = self.view.targets.get(name).map(|seen| seen.revision);
                if held {
                    self.work.runs.remove(name);
                } else if whose != Whose::Mine || planned != Some(target) {
                    self.work.runs.remove(name);
                    self.outputs.push_back(Output::Aborted(name.clone()));
                }
            }
            Some(Run::Stops { .. }) | None => {}
        }
        if !held {
            self.work.started.remove(name);
            self.work.moves.remove(name);
        }
        if !held && whose != Whose::Mine {
            self.work.ended.remove(name);
            self.work.held_back.remove(name);
        }
        // A barrier briefly releases all resources, which does not mean that this one moves.
        let target = self.view.targets.get(name).map(|seen| &seen.value.to);
        if !held && (target != Some(&self.name) || !self.view.resources.contains_key(name)) {
            self.review_departed(name);
        }
        if let Some(want) = self.want(name, held, whose) {
            self.work.wants.insert(name.clone(), want);
        }
    }

    /// Returns the write that an idle resource needs, or starts its work if no write is needed.
    fn want(&mut self, name: &Name, held: bool, whose: Whose) -> Option<Want> {
        if self.phase != Phase::Present {
            return None;
        }
        let fresh = |lock: u64| self.work.started.get(name) != Some(&lock);
        if self.config.defect == Some(Defect::NoSecondLook)
            && let Some(token) = self.view.locks.get(name).map(|seen| seen.value.token)
            && held
            && fresh(token)
            && self.may_start()
        {
            self.start(name, token);
            return None;
        }
        match whose {
            Whose::Others(to) if held => Some(Want::Give(to)),
            Whose::Mine if held && self.may_start() && !self.is_held_back(name) => {
                let sure = self.config.defect == Some(Defect::StartsInDoubt);
                if self.pen.may_have_given(name) && !sure {
                    self.work.doubted.insert(name.clone());
                    return None;
                }
                let token = self.view.locks.get(name)?.value.token;
                let again = self.config.defect == Some(Defect::TokenTwice);
                let started = self.work.started.get(name);
                let is_used = started.is_some_and(|started| *started >= token);
                if (is_used || self.is_of_the_past(token)) && !again {
                    return Some(Want::Take);
                }
                self.start(name, token);
                None
            }
            Whose::Mine if !held && self.may_take() && !self.is_held_back(name) => {
                let holder = self.view.locks.get(name).and_then(|seen| seen.value.holder);
                let trusts = self.config.defect == Some(Defect::TakesFromLiving);
                match holder.filter(|life| self.view.lives(*life) && !trusts) {
                    None if self.is_planned_beyond_most() || self.may_miss_floor(name) => {
                        self.work
                            .hold_back(name, self.now.long + self.config.ttl / 50);
                        None
                    }
                    None => Some(Want::Take),
                    Some(_) => self.prepare(name),
                }
            }
            _ => None,
        }
    }

    /// Whether a token is so old that the registry may have been restored since, and other members
    /// may have used newer tokens. Normally work starts as soon as a resource is acquired.
    fn is_of_the_past(&self, token: u64) -> bool {
        let age = self.next_token(token) - token;
        Duration::from_micros(age) > self.config.ttl
    }

    /// Whether the plan was made for an earlier session with a higher resource limit. The member
    /// then waits for the next plan.
    fn is_planned_beyond_most(&self) -> bool {
        let beyond = |most: u32| self.view.share_of(&self.name).nth(most as usize);
        self.config.most.and_then(beyond).is_some()
    }

    /// Whether a response has shown the resource before the watch has, which may not have delivered the floor yet.
    fn may_miss_floor(&self, name: &Name) -> bool {
        let resource = self.view.resources.get(name);
        resource.is_none_or(|resource| resource.revision > self.view.told())
    }

    fn holds(&self, name: &Name) -> bool {
        let lock = self.view.locks.get(name);
        lock.is_some_and(|lock| lock.value.holder == Some(self.life))
    }

    fn whose(&self, name: &Name) -> Whose {
        if !self.view.resources.contains_key(name) || self.is_emptying() || self.clears_for_round()
        {
            return Whose::Others(None);
        }
        let Some(target) = self.view.targets.get(name) else {
            let is_full = |most| self.view.share_size(&self.name) >= most as usize;
            return match self.config.most.is_some_and(is_full) {
                true => Whose::Others(None),
                false => Whose::Open,
            };
        };
        if target.value.to == self.name {
            return Whose::Mine;
        }
        let card = self.view.cards.get(&target.value.to);
        match card.and_then(|card| card.value.life) {
            Some(life) => Whose::Others(Some(life)),
            None => Whose::Open,
        }
    }

    /// Whether work on a resource that is no longer assigned to this member must stop now.
    fn is_due(&mut self, name: &Name, whose: Whose) -> bool {
        let Whose::Others(Some(life)) = whose else {
            self.work.moves.remove(name);
            return whose == Whose::Others(None);
        };
        let to = self
            .view
            .name_of(life)
            .and_then(|name| self.view.cards.get(name));
        if !to.is_some_and(|card| card.value.prepares) {
            return true;
        }
        let target = self.view.targets.get(name).map(|seen| seen.revision.0);
        let ready = self.view.ready.get(name);
        if ready.is_some_and(|ready| ready.value.life == life && Some(ready.value.target) == target)
        {
            return true;
        }
        let since = *self.work.moves.entry(name.clone()).or_insert(self.now.long);
        let until = since + self.config.prepare_budget;
        self.work.later.insert((until, name.clone()));
        self.now.long >= until
    }

    fn is_held_back(&mut self, name: &Name) -> bool {
        let until = self.work.held_back.get(name).copied();
        if until.is_some_and(|until| self.now.long < until) {
            return true;
        }
        self.work.held_back.remove(name);
        false
    }

    fn may_take(&self) -> bool {
        let open = self.view.charter.as_ref().is_some_and(|c| c.value.open);
        open && self.leaving.is_none() && self.may_work() && self.may_take_in_round()
    }

    fn may_start(&self) -> bool {
        self.may_work() && self.may_start_in_round()
    }

    /// Prepares for an incoming resource that another member still holds, if the application uses
    /// preparation.
    fn prepare(&mut self, name: &Name) -> Option<Want> {
        if !self.config.prepares || self.config.strategy != Strategy::Handover {
            return None;
        }
        let target = self.view.targets.get(name)?.revision;
        match self.work.runs.get(name) {
            Some(Run::Prepares { ready, .. }) => {
                let told = self.view.ready.get(name);
                let told = told.is_some_and(|told| {
                    told.value.life == self.life && told.value.target == target.0
                });
                (*ready && !told).then_some(Want::TellReady)
            }
            _ => {
                let ready = false;
                self.work
                    .runs
                    .insert(name.clone(), Run::Prepares { target, ready });
                self.outputs.push_back(Output::Prepare(name.clone()));
                None
            }
        }
    }

    pub(super) fn prepared(&mut self, name: &Name) {
        if let Some(Run::Prepares { ready, .. }) = self.work.runs.get_mut(name) {
            *ready = true;
            self.work.unsettled.insert(name.clone());
        }
    }

    fn start(&mut self, name: &Name, token: u64) {
        let since = self.now.long;
        self.work.started.insert(name.clone(), token);
        self.work
            .runs
            .insert(name.clone(), Run::Works { token, since });
        self.review_running(name, since);
        self.outputs.push_back(Output::Until(self.pen.until()));
        self.outputs.push_back(Output::Start {
            resource: name.clone(),
            token,
        });
    }

    fn stop(&mut self, name: &Name, token: u64) {
        let since = self.now.long;
        let by = since + self.config.stop_timeout();
        self.work
            .runs
            .insert(name.clone(), Run::Stops { token, since });
        self.work.later.insert((by, name.clone()));
        self.outputs.push_back(Output::Stop {
            resource: name.clone(),
            token,
            by,
        });
        if self.config.defect == Some(Defect::ReleasesEarly) {
            self.work.runs.remove(name);
            self.work.unsettled.insert(name.clone());
        }
    }

    /// Whether work has exceeded its stop timeout and is abandoned.
    fn is_given_up(&mut self, name: &Name, token: u64, since: Duration) -> bool {
        let took = self.now.long.saturating_sub(since);
        if took < self.config.stop_timeout() {
            return false;
        }
        match self.config.silence {
            Silence::Fence => {}
            Silence::Exit => {
                self.outputs.push_back(Output::Exit);
                return false;
            }
            Silence::Wait => {
                self.say(Said::Overdue(name.clone(), took));
                let again = self.now.long + self.config.ttl;
                self.work.later.insert((again, name.clone()));
                return false;
            }
        }
        self.work.runs.remove(name);
        self.say(Said::Overdue(name.clone(), took));
        self.outputs.push_back(Output::Abandoned {
            resource: name.clone(),
            token,
        });
        true
    }

    pub(super) fn expire(&mut self, name: &Name, token: u64) {
        if matches!(self.work.runs.get(name), Some(Run::Works { token: of, .. }) if *of == token) {
            self.stop(name, token);
        }
    }

    pub(super) fn stopped(&mut self, name: &Name, token: u64, end: End) {
        let now = self.now.long;
        match self.work.runs.get(name).copied() {
            Some(Run::Works { token: of, since }) if of == token => {
                let ran = now.saturating_sub(since);
                // Work that ends as soon as it begins must not keep the registry busy.
                let ended = self.work.ended.entry(name.clone()).or_default();
                if ran >= SHORT_RUN {
                    *ended = 0;
                }
                let wait = Duration::from_millis(100 << (*ended).min(7));
                *ended += 1;
                let times = *ended;
                self.work.hold_back(name, now + wait);
                if times >= FAILURES {
                    self.say(Said::Ended(name.clone(), times, wait));
                }
                match end {
                    End::Failed => self.failed(name, ran),
                    End::Unreported if ran < SHORT_RUN => self.failed(name, ran),
                    End::Unreported | End::Completed => self.recovered(name),
                }
                if self.config.defect == Some(Defect::EndedStaysEnded) {
                    return;
                }
            }
            Some(Run::Stops { token: of, .. }) if of == token => {
                self.work.ended.remove(name);
            }
            _ => return,
        }
        self.work.runs.remove(name);
        self.work.unsettled.insert(name.clone());
    }
}
