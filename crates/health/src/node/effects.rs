//! The step after every input: advances the cluster and executes its effects.
//!
//! Start reading at `Node::turn`, and at `Node::carry`, where each effect is one line. Ownership is
//! in `scheduling.rs`, components in `components.rs` and `config.rs`.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use base::{Duration, Time, Version, Way};

use super::Node;
use crate::alerts;
use crate::cluster::{Effect, Kind, Notice, kind_of};
use crate::config_sync::ConfigSync;
use crate::input::{Answer, Batch, Key, Output, Request, Write};
use crate::record;
use crate::scheduler::Scheduler;
use crate::verdicts::Verdicts;

/// How often housekeeping runs.
const HOUSEKEEPING_EVERY: Duration = Duration::from_secs(1);
/// How long an answer waits for a peer to confirm the write before the local disk suffices.
const ACK_PATIENCE: Duration = Duration::from_secs(2);

/// Writes that are not yet durable, and the answers that wait for them.
#[derive(Debug, Default)]
pub(super) struct Flushes {
    /// The store's flushes of the batches that the disk has not confirmed.
    at_disk: VecDeque<(Batch, store::FlushId)>,
    /// The latest flush in the batch that is still open.
    open: Option<store::FlushId>,
    /// Requests that wait for a second disk.
    acks: BTreeMap<Version, (Time, Request, Answer)>,
    /// The members, as the disk remembers them.
    remembered: Vec<u8>,
    /// Membership has changed since `remembered` was encoded.
    are_members_old: bool,
}

impl Node {
    pub(super) fn received(&mut self, from: SocketAddr, way: Way, bytes: &[u8]) {
        self.cluster.received(self.now, from, way, bytes);
        self.verdicts(Verdicts::packet_received);
    }

    pub(super) fn join(&mut self, addresses: Vec<SocketAddr>) {
        self.cluster.join(self.now, addresses);
    }

    pub(super) fn persisted(&mut self, batch: Batch) {
        self.staging.persisted(batch);
        // A confirmed batch implies all earlier ones, so only the last flush is reported.
        let mut flush = None;
        let at_disk = &mut self.flushes.at_disk;
        while let Some((_, last)) = at_disk.pop_front_if(|(first, _)| *first <= batch) {
            flush = Some(last);
        }
        if let Some(flush) = flush {
            self.cluster.persisted(self.now, flush);
        }
    }

    /// Runs after every input: executes pending effects and expired timers.
    pub(super) fn turn(&mut self) {
        let now = self.now;
        let away = now.since(std::mem::replace(&mut self.last_turn, now));
        self.note_stall(away);
        if self.cluster.deadline() <= now {
            self.cluster.tick(now);
        }
        self.carry_all();
        self.review_roles();
        self.after_a_pause(away);
        self.incidents(|it, cx| it.note_stall(cx, away));
        self.allow_for_restart();
        self.verdicts(Verdicts::turn_uplink);
        self.verdicts(Verdicts::decide_votes);
        if !self.is_stopping {
            let (rate, spare) = self.scheduler.capacity();
            self.verdicts(|it, cx| it.make_confirmation_probes(cx, rate, spare));
        }
        self.ask_again();
        self.end_handovers();
        if !self.cluster.is_sole {
            self.apply_revision();
            if now >= self.housekeeping_at {
                self.cluster.advance_first_sync();
                self.carry_all();
            }
            self.config_sync(ConfigSync::choose_files);
        }
        self.continue_loads();
        self.config_sync(ConfigSync::update_sections);
        if now >= self.housekeeping_at {
            self.housekeeping_at = now + HOUSEKEEPING_EVERY;
            self.housekeeping();
        }
        self.apply_pauses();
        self.turn_zones();
        // The steps above may have requested tests of the uplink.
        self.verdicts(Verdicts::turn_uplink);
        self.turn_alerts();
        // The steps above write to the store, which produces further effects.
        self.carry_all();
        self.pass_empty_flushes();
        self.report_loads();
        self.send_all();
    }

    /// Moves the cluster's outgoing packets to the output queue.
    pub(super) fn send_all(&mut self) {
        while let Some((to, way, bytes)) = self.cluster.send() {
            self.outputs.push_back(Output::Send(to, way, bytes));
        }
    }

    /// Completes a flush without writes as soon as the flushes before it are on disk.
    fn pass_empty_flushes(&mut self) {
        while self.staging.open.writes.is_empty() {
            let Some(flush) = self.flushes.open.take() else {
                return;
            };
            match self.flushes.at_disk.back_mut() {
                Some((_, last)) => *last = flush,
                None => self.cluster.persisted(self.now, flush),
            }
            self.carry_all();
        }
    }

    pub(super) fn carry_all(&mut self) {
        while let Some(effect) = self.cluster.poll() {
            self.carry(effect);
        }
    }

    fn carry(&mut self, effect: Effect) {
        match effect {
            Effect::Persist(flush, records) => self.persist(flush, records),
            Effect::Owners(change) => {
                self.readers.are_seats_old = true;
                self.owners_changed(&change);
            }
            Effect::Stored(key) => self.stored(&key),
            Effect::Confirmed(version) => self.confirmed(version),
            Effect::Ask(from, ask) => self.verdicts(|it, cx| it.vote_requested(cx, from, ask)),
            Effect::Streak(streak) => self.scheduler.receive_streak(self.now, streak),
            Effect::Inquire(from, inquire) => self.inquired(from, &inquire),
            Effect::Tell(from, tell) => self.told(from, &tell),
            Effect::History(from, bytes) => self.posted(from, bytes),
            Effect::Seated(name) => self.verdicts(|it, cx| it.member_returned(cx, &name)),
            Effect::Suspect(name, is_suspect) => self.suspect(&name, is_suspect),
            Effect::Members => {
                self.incidents.members_are_old();
                self.zoning.members_changed();
                self.readers.are_seats_old = true;
                self.readers.is_old = true;
                self.flushes.are_members_old = true;
                self.files_changed();
            }
            Effect::FirstSync => {
                // Committed no later than the peer's first entries, so a restart resumes waiting.
                self.flushes.are_members_old = true;
                self.remember_the_members();
                self.files_changed();
            }
            Effect::Watermarks => self.readers.is_old = true,
            Effect::Ready => {
                self.zoning.members_changed();
                self.ready();
                self.alert(alerts::Input::Complete);
            }
            Effect::Forgotten(id, name) => self.forgotten(id, &name),
            Effect::Dropped(name) => self.incidents(|it, cx| it.keep_absence(cx, &name)),
            Effect::Refused(name, at) => self.outputs.push_back(Output::Refused { name, at }),
            Effect::Left => self.outputs.push_back(Output::Left),
            Effect::Notice(notice) => self.say(notice),
        }
    }

    /// Emits a notice without a rate limit; use [`Node::notify`] for those that come in bursts.
    /// Does nothing on a lone node.
    pub(super) fn say(&mut self, notice: Notice) {
        if !self.is_alone() {
            self.outputs.push_back(Output::Notice(Box::new(notice)));
        }
    }

    fn persist(&mut self, flush: store::FlushId, records: Vec<store::Record>) {
        self.flushes.open = Some(flush);
        let open = &mut self.staging.open;
        for store::Record { key, content } in records {
            let key = Key::Store(key);
            open.writes.push(match content {
                Some(content) => Write::Set(key, content),
                None => Write::Remove(key),
            });
        }
    }

    fn stored(&mut self, key: &[u8]) {
        self.readers.is_old = true;
        match kind_of(key) {
            Some(Kind::Definition(source, name)) => {
                self.config_sync(|it, cx| it.definition_stored(cx, source, &name, key))
            }
            Some(Kind::Status(name)) => self.adopt_status(&name),
            Some(Kind::Manifest(part)) => {
                self.config_sync(|it, cx| it.manifest_stored(cx, &part, key))
            }
            Some(Kind::Chunk(sum, index)) => {
                self.config_sync(|it, cx| it.chunk_stored(cx, sum, index))
            }
            Some(Kind::Update(id, update)) => self.update_stored(&id, update, key),
            Some(Kind::Reading(node)) => {
                self.config_sync(|it, cx| it.checksums_stored(cx, node, key))
            }
            Some(Kind::Unable(node, target)) => {
                self.verdicts(|it, cx| it.yield_stored(cx, &node, &target, key))
            }
            Some(Kind::Pause(selector)) => self.pause_stored(selector),
            Some(Kind::Origins(node)) => self.origins_stored(node, key),
            Some(Kind::Gone(node)) => self.gone_stored(node, key),
            Some(Kind::Alerts(key)) => self.incidents(|it, cx| it.entry_stored(cx, key)),
            None => {}
        }
    }

    /// Answers a request once this write is on a second disk, or after [`ACK_PATIENCE`] without one.
    pub(super) fn answer_when_safe(&mut self, version: Version, request: Request, answer: Answer) {
        let until = self.now + ACK_PATIENCE;
        self.flushes.acks.insert(version, (until, request, answer));
    }

    fn confirmed(&mut self, version: Version) {
        self.incidents(|it, cx| it.write_confirmed(cx, version));
        if let Some((_, request, answer)) = self.flushes.acks.remove(&version) {
            self.answer(request, answer);
        }
    }

    /// Closes the open batch and hands its writes to the disk.
    pub(super) fn seal(&mut self) {
        if self.version != self.written && !self.staging.open.writes.is_empty() {
            // The event counter is committed with the events, so no number is reused after a crash.
            let value = record::encode_version(self.version);
            let write = Write::Set(Key::Origin, value);
            self.staging.open.writes.push(write);
            self.written = self.version;
        }
        self.staging.open.announcements = self.announcements.take_changed();
        self.show_the_cluster();
        let version = self.cluster.store.version().unwrap_or_default();
        if let Some(persist) = self.staging.seal(version) {
            if let (Output::Persist { batch, .. }, Some(flush)) =
                (&persist, self.flushes.open.take())
            {
                self.flushes.at_disk.push_back((*batch, flush));
            }
            self.outputs.push_back(persist);
        }
    }

    /// Once a second.
    fn housekeeping(&mut self) {
        if !self.cluster.is_sole {
            self.cluster_housekeeping();
        }
        self.verdicts(Verdicts::retry);
        self.update_absences();
        self.with(|it| it.incidents.review(&mut it.cx, it.verdicts));
        self.scheduler(Scheduler::except_hanging);
        self.retire_earlier_origins();
        self.scheduler(Scheduler::expire_streaks);
        self.scheduler.forget_stopped(self.now);
        self.expire_announcements();
        self.sweep_statuses();
        self.sweep_leftovers();
        self.stamp_jobs();
        self.expire_pauses();
        self.report_overload();
        self.with(|it| {
            it.incidents
                .update_own_warnings(&mut it.cx, it.verdicts.uplink(), it.pauses)
        });
        self.answer_the_late();
        self.go_when_nothing_is_left();
    }

    /// Housekeeping that only a node with present or past peers needs.
    fn cluster_housekeeping(&mut self) {
        self.verdicts(Verdicts::decide_alone);
        // Must precede the watermarks, which make receivers wait for this write.
        self.publish_origins();
        self.with(|it| it.incidents.publish_sinks(&mut it.cx, it.verdicts.uplink()));
        self.scheduler(Scheduler::publish_watermarks);
        self.flush_notices();
        self.verdicts(Verdicts::expire_yields);
        self.speak_for_older();
        self.finish_retirements();
        self.delete_former_identities();
        self.config_sync(ConfigSync::update_cluster_identity);
        self.remember_the_members();
    }

    fn remember_the_members(&mut self) {
        if std::mem::take(&mut self.flushes.are_members_old) {
            let members = self.cluster.remembered();
            if members != self.flushes.remembered {
                self.flushes.remembered.clone_from(&members);
                let write = Write::Set(Key::Members, members);
                self.staging.open.writes.push(write);
            }
        }
    }

    fn answer_the_late(&mut self) {
        let now = self.now;
        let acks = self.flushes.acks.iter();
        let late = acks.filter(|(_, (until, ..))| *until <= now);
        let late: Vec<Version> = late.map(|(version, _)| *version).collect();
        for version in late {
            self.confirmed(version);
        }
    }
}
