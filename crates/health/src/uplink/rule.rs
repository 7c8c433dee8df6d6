//! The rule that judges a failed check by the other hosts on its path.

use base::{Duration, Slot, Time};

use super::paths::{Level, Silent};
use super::{Contact, Finding, Host, Input, Output, PathId, Uplink, Witness};
use crate::status::State;

/// A path counts as lossy for this long after a test has lost packets.
const LOSSY_FOR: Duration = Duration::from_mins(1);
/// A target that responds this often in a row while its path seems silent does not depend on that path.
const INDEPENDENT: u8 = 4;
/// Once peers have reached this many targets that timed out here, and no target has responded since, this
/// node's route to the targets is broken, whoever else responds.
const OUTVOTED_MAX: u8 = 5;

/// How a check has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Symptom {
    /// The host did not respond.
    Silence,
    /// The host or the name server responded, so only packet loss could be to blame.
    Stall,
    /// A public address refused the connection, as some routers do while they have no uplink.
    Refusal,
    /// The failure names no host: a plugin's exit status, a proxy's error page or a missed heartbeat.
    Unknown,
}

/// A failed check that this node's network may have caused.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    pub(crate) slot: Slot,
    /// `None` if the check has no address. The node's outermost paths then decide.
    pub(crate) path: Option<(PathId, Host)>,
    pub(crate) symptom: Symptom,
    /// The target's state before this failure.
    pub(crate) state: State,
    pub(crate) started: Time,
    /// Only a response to an attempt that started at or after this time proves the path.
    pub(crate) since: Time,
}

/// How often in a row (`count`) one target has responded during the `silence` with this number.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Responses {
    silence: u16,
    count: u8,
}

/// Whether a failure counts. Of several paths, the first of these decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Proof {
    /// The failure counts.
    Given,
    /// A test must decide. Pass [`Input::Suspicion`], and evaluate again at each [`Output::Progress`].
    Pending,
    /// The path works, but perhaps did not when the check started. The check must be repeated.
    Outdated,
    /// The check is inconclusive.
    Missing,
}

impl Uplink {
    /// Whether a failure counts.
    pub(crate) fn evaluate(
        &mut self,
        now: Time,
        attempt: &Attempt,
        responses: &mut Responses,
    ) -> Proof {
        if let Some((id, host)) = attempt.path {
            self.failed(now, id, host, attempt);
        }
        if attempt.symptom == Symptom::Silence && self.is_contradicted() {
            return Proof::Missing;
        }
        let own = attempt.path.map(|it| it.0);
        let is_silence = attempt.symptom == Symptom::Silence;
        let paths = self.paths_of(own.filter(|it| !is_silence || !self.is_alone(*it)));
        let paths = paths.filter(|it| own.is_none_or(|own| *it == own || it.is_outward()));
        let is_lossy = paths.clone().any(|id| self.paths[id].is_lossy(now));
        let times = (attempt.started, attempt.since);
        let proofs = paths.filter_map(|id| self.prove(now, id, attempt.symptom, times));
        let proof = proofs.min().unwrap_or(Proof::Given);
        if responses.silence != self.silence || responses.count < INDEPENDENT || is_lossy {
            responses.count = 0;
        } else if proof == Proof::Missing {
            return Proof::Given;
        }
        proof
    }

    /// Whether a heartbeat that was due at `due` could have arrived. `previous` is when the last one did.
    pub(crate) fn evaluate_heartbeat(&self, now: Time, due: Time, previous: Option<Time>) -> Proof {
        let prove = |id| match self.prove(now, id, Symptom::Unknown, (now, due))? {
            Proof::Missing if previous > Some(self.paths[id].cut_at) => Some(Proof::Given),
            Proof::Given if self.restored > Some(due) => Some(Proof::Missing),
            proof => Some(proof),
        };
        self.paths_of(None)
            .filter_map(prove)
            .min()
            .unwrap_or(Proof::Given)
    }

    /// What one path says about a failure; `None` if no other host is known on it.
    fn prove(
        &self,
        now: Time,
        id: PathId,
        symptom: Symptom,
        (started, since): (Time, Time),
    ) -> Option<Proof> {
        let path = &self.paths[id];
        let is_explained = match symptom {
            Symptom::Silence | Symptom::Stall if !path.is_lossy(now) => path.level == Level::Lost,
            Symptom::Refusal => path.level == Level::Lost && self.is_refused(id),
            _ => path.is_cut(),
        };
        let can_prove =
            |it: &&Witness| !it.has_failed() || symptom != Symptom::Refusal && !it.is_silent();
        let mut judges = self.judges(id).filter(can_prove);
        let needs_no_test = symptom == Symptom::Refusal
            && (path.responded >= Some(since) || self.on(id).all(|it| it.server().is_none()));
        if is_explained {
            Some(Proof::Missing)
        } else if started < path.counts_from {
            Some(Proof::Outdated)
        } else if needs_no_test
            || path.proven >= Some(since)
            || judges
                .clone()
                .any(|it| it.finding.is_some() && it.tested >= since)
        {
            Some(Proof::Given)
        } else {
            (judges.next().is_some() || self.has_targets(id)).then_some(Proof::Pending)
        }
    }

    /// Records that a target has responded to a check that began at `started`.
    pub(crate) fn responded(&mut self, now: Time, slot: Slot, path: (PathId, Host), started: Time) {
        let (id, host) = path;
        self.paths[id].add_host(host, slot);
        self.paths[id].responded = self.paths[id].responded.max(Some(started));
        if self.is_contradicted() {
            self.outputs.push_back(Output::Cut(false));
        }
        self.outvoted = 0;
        let is_wanted = self.paths[id].is_cut() || self.is_doubted(id);
        if is_wanted && !self.is_overridden(id) && self.paths[id].requested.is_none() {
            self.handle(now, Input::Suspicion(Some(id)));
        }
    }

    /// Counts a response towards the target's independence of a silent path.
    pub(crate) fn count_response(&self, so_far: &mut Responses) {
        let count = so_far.count * u8::from(so_far.silence == self.silence);
        (so_far.silence, so_far.count) = (self.silence, count.saturating_add(1));
    }

    fn failed(&mut self, now: Time, id: PathId, host: Host, attempt: &Attempt) {
        let is_response = attempt.symptom == Symptom::Refusal && !self.may_reset(id);
        let path = &mut self.paths[id];
        match is_response {
            true => path.add_host(host, attempt.slot),
            false => path.remove_host(attempt.slot),
        }
        let is_recent = attempt.state != State::Down && Some(attempt.started) > path.proven;
        let is_error_page = attempt.symptom == Symptom::Unknown && path.is_cut();
        if is_recent && (attempt.symptom == Symptom::Silence || is_error_page) {
            let (slot, was_up) = (attempt.slot, attempt.state == State::Up);
            path.add_silent(Silent { host, slot, was_up });
        }
        let is_reset = is_recent
            && attempt.symptom == Symptom::Refusal
            && self
                .suspects(id)
                .any(|it| it.finding == Some(Finding::Refuses) && it.host != host)
            && self.judges(id).all(Witness::has_failed)
            && !self.has_targets(id);
        match is_reset {
            true => self.raise(now, id, Level::Lost),
            false => self.update(now, id),
        }
    }

    /// Applies the finding of the witness at `index`, whose test has just ended.
    pub(super) fn finish(&mut self, now: Time, id: PathId, index: usize, was_doubted: bool) {
        let witness = &self.witnesses[index];
        let (mut finding, tested) = (witness.finding, witness.tested);
        if finding == Some(Finding::Refuses) && !self.may_reset(id) {
            finding = Some(Finding::Responds);
        }
        if let Contact::Target(slot) = witness.contact {
            let (path, host) = (&mut self.paths[id], witness.host);
            match finding {
                Some(Finding::Responds) => {}
                Some(Finding::Lossy | Finding::Silent) => path.add_silent(Silent {
                    host,
                    slot,
                    was_up: true,
                }),
                Some(Finding::Refuses) | None => path.silent.retain(|it| it.slot != slot),
            }
            if finding != Some(Finding::Responds) {
                path.remove_host(slot);
            }
            path.add_probed(self.witnesses.remove(index));
        } else if !self.is_judge(witness) {
            return;
        }
        if finding == Some(Finding::Lossy) {
            self.paths[id].lossy_until = now + LOSSY_FOR;
        } else if finding == Some(Finding::Responds) {
            self.paths[id].proven = self.paths[id].proven.max(Some(tested));
            if was_doubted {
                self.paths[id].counts_from = now;
            }
            self.witnesses
                .retain(|it| !it.is_target() || it.path != Some(id));
            self.restore(now, id);
        }
    }

    /// Lowers a path's level by the hosts that have failed, unless some host may still prove the path.
    pub(super) fn update(&mut self, now: Time, id: PathId) {
        let path = &self.paths[id];
        if path.silent.is_empty() && !self.judges(id).any(Witness::has_failed) {
            // The hosts that were silent have been removed from the config.
            if path.is_cut() {
                self.restore(now, id);
            }
            return;
        }
        if !self.judges(id).all(Witness::is_silent) || self.has_targets(id) {
            return;
        }
        let witnesses = self.suspects(id).map(|it| (it.host, true));
        let mut silent = witnesses.chain(path.silent.iter().map(|it| (it.host, it.was_up)));
        let first = silent.clone().find(|(_, was_up)| *was_up);
        let are_several = first.is_some_and(move |first| silent.any(|it| it.0 != first.0));
        if are_several || self.is_overridden(id) {
            self.raise(now, id, Level::Lost);
        } else if id.is_outward() && self.suspects(id).next().is_some() {
            self.raise(now, id, Level::Doubtful);
        }
    }

    fn raise(&mut self, now: Time, id: PathId, level: Level) {
        let path = &mut self.paths[id];
        if !path.is_cut() {
            (path.cut_at, self.silence) = (now, self.silence.wrapping_add(1));
        }
        if level > path.level {
            path.level = level;
            self.outputs.extend([Output::Cut(true), Output::Progress]);
        }
    }

    fn restore(&mut self, now: Time, id: PathId) {
        let was_lost = self.paths[id].is_cut();
        let path = &mut self.paths[id];
        (path.level, path.candidates) = (Level::Works, Vec::new());
        let silent = std::mem::take(&mut path.silent);
        if was_lost {
            // A target that is checked rarely would otherwise be no witness of the next loss.
            for it in silent.iter().filter(|it| it.was_up) {
                path.add_host(it.host, it.slot);
            }
            (path.counts_from, self.restored) = (now, Some(now));
            self.outputs.push_back(Output::Cut(false));
        }
    }

    pub(super) fn count_outvoted(&mut self, path: Option<PathId>) {
        self.outvoted = self.outvoted.saturating_add(1);
        if self.outvoted == OUTVOTED_MAX {
            self.outputs.push_back(Output::Cut(true));
        }
        if let Some(id) = path.filter(|it| !it.is_outward()) {
            self.paths[id].is_foreign = true;
        }
    }

    /// Whether peers keep reaching targets that time out here, while no target responds to this node.
    pub(crate) const fn is_contradicted(&self) -> bool {
        self.outvoted >= OUTVOTED_MAX
    }

    /// Whether only peers have ever reached a target on this path, which then belongs to another site.
    pub(crate) fn lacks_route(&self, id: PathId) -> bool {
        self.paths[id].is_foreign && self.paths[id].responded.is_none()
    }

    /// Whether `node.uplink` alone decides. A server that has never responded on a path is no evidence.
    pub(super) fn is_overridden(&self, id: PathId) -> bool {
        self.on(id).any(Witness::overrides)
    }

    pub(super) fn is_judge(&self, witness: &Witness) -> bool {
        witness
            .path
            .is_some_and(|id| witness.overrides() || !self.is_overridden(id))
    }

    /// The witnesses whose results count for a path.
    fn judges(&self, id: PathId) -> impl Iterator<Item = &Witness> + Clone {
        let is_overridden = self.is_overridden(id);
        self.on(id)
            .filter(move |it| !is_overridden || it.overrides())
    }

    /// The witnesses that have begun to fail since the path was last proven.
    fn suspects(&self, id: PathId) -> impl Iterator<Item = &Witness> + Clone {
        let proven = self.paths[id].proven;
        self.judges(id)
            .filter(move |it| it.has_failed() && Some(it.failed) > proven)
    }

    pub(super) fn is_doubted(&self, id: PathId) -> bool {
        self.suspects(id).next().is_some()
    }

    /// Whether a refusal on this path may come from a router, because a server is refused too.
    fn may_reset(&self, id: PathId) -> bool {
        (self.on(id)).any(|it| it.server().is_some() && it.finding == Some(Finding::Refuses))
    }

    fn is_refused(&self, id: PathId) -> bool {
        self.suspects(id)
            .any(|it| it.finding == Some(Finding::Refuses))
    }

    /// Whether no other host can speak for a path that leaves the link. The uplink then does.
    pub(super) fn is_alone(&self, id: PathId) -> bool {
        id.depth() > 0 && !self.is_known(id)
    }

    fn is_known(&self, id: PathId) -> bool {
        self.on(id).next().is_some() || self.has_targets(id) || self.paths[id].is_cut()
    }

    /// Whether a target that has responded could still prove the path.
    fn has_targets(&self, id: PathId) -> bool {
        !self.paths[id].hosts.is_empty() && !self.is_overridden(id)
    }

    /// The given path, or else the outermost paths on which any host is known. Those are "the uplink".
    pub(crate) fn paths_of(
        &self,
        path: Option<PathId>,
    ) -> impl Iterator<Item = PathId> + Clone + use<> {
        let known = self
            .paths
            .ids()
            .filter(|id| path.is_none() && self.is_known(*id));
        let depth = known.map(PathId::depth).max();
        self.paths
            .ids()
            .filter(move |id| path.map_or(Some(id.depth()) == depth, |it| it == *id))
    }

    /// Whether one of the outermost paths is silent, and no host responds on the others.
    pub(crate) fn is_lost(&self) -> bool {
        let is_cut = |id| self.paths[id].is_cut();
        let works =
            |id| !is_cut(id) && (self.has_targets(id) || self.on(id).any(|it| !it.is_silent()));
        self.paths.ids().any(is_cut)
            && self.paths_of(None).any(is_cut)
            && !self.paths_of(None).any(works)
    }

    /// The servers beyond the uplink that have fallen silent while it is lost, with their paths.
    fn lost_servers(&self) -> impl Iterator<Item = (PathId, &Witness)> {
        let is_lost = self.is_lost();
        let outward = self
            .paths_of(None)
            .filter(move |id| is_lost && (id.is_outward() || self.is_overridden(*id)));
        let suspects = outward.flat_map(|id| self.suspects(id).map(move |it| (id, it)));
        suspects.filter(|(_, it)| it.server().is_some())
    }

    /// Whether the uplink is lost by the evidence of a server. Silent peers alone may be dead.
    pub(crate) fn is_disconnected(&self) -> bool {
        self.lost_servers().next().is_some()
    }

    /// Whether the node is disconnected, although some packets get through.
    pub(crate) fn loses_packets(&self, now: Time) -> bool {
        self.lost_servers()
            .any(|(id, _)| self.paths[id].is_lossy(now))
    }

    /// When a path last began to work again; `None` while the uplink is lost.
    pub(crate) fn restored(&self) -> Option<Time> {
        self.restored.filter(|_| !self.is_lost())
    }

    /// The latest time at which notifications resume after the uplink was [restored](Self::restored).
    pub(crate) fn sends_from(&self) -> Option<Time> {
        self.restored().map(|at| at + super::sinks::SETTLE)
    }
}
