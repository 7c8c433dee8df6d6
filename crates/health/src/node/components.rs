//! Lends the node's state to its components, and applies their effects.

use std::sync::Arc;

use base::{Duration, Slot, Version};

use super::Node;
use crate::alerts::{self, Key, Plan, Silence};
use crate::config_sync::ConfigSync;
use crate::context::{Context, Targets};
use crate::incidents::{self, Incidents, Presence};
use crate::input::{self, Answer, Request, Write};
use crate::outcome::Reason;
use crate::pause::Pauses;
use crate::scheduler::Scheduler;
use crate::status::State;
use crate::uplink;
use crate::verdicts::{self, Verdicts};

/// Disjoint borrows of a node.
pub(super) struct Parts<'a> {
    pub(super) cx: Context<'a>,
    pub(super) config_sync: &'a mut ConfigSync,
    pub(super) verdicts: &'a mut Verdicts,
    pub(super) incidents: &'a mut Incidents,
    pub(super) pauses: &'a Pauses,
    pub(super) scheduler: &'a mut Scheduler,
}

impl Node {
    pub(super) fn parts(&mut self) -> Parts<'_> {
        Parts {
            cx: Context {
                now: self.now,
                clock: &self.clock,
                cluster: &mut self.cluster,
                active: &mut self.active,
                targets: Targets {
                    rows: &self.rows,
                    catalogue: &self.catalogue,
                    staging: &self.staging,
                    masked: self.zoning.masked_rows(),
                    has_zones: self.zoning.is_used(),
                },
                is_alone: self.config.cluster.is_alone,
                is_booting: self.is_booting,
                defect: self.config.defect,
            },
            config_sync: &mut self.config_sync,
            verdicts: &mut self.verdicts,
            incidents: &mut self.incidents,
            pauses: self.pausing.pauses(),
            scheduler: &mut self.scheduler,
        }
    }

    /// Calls `verdicts` or `incidents`, and applies their effects.
    pub(super) fn with<T>(&mut self, call: impl FnOnce(&mut Parts<'_>) -> T) -> T {
        let result = call(&mut self.parts());
        while let Some(effect) = self.verdicts.poll() {
            self.apply_verdict_effect(effect);
        }
        while let Some(effect) = self.incidents.poll() {
            self.apply_incident_effect(effect);
        }
        result
    }

    pub(super) fn verdicts<T>(
        &mut self,
        call: impl FnOnce(&mut Verdicts, &mut Context<'_>) -> T,
    ) -> T {
        self.with(|it| call(it.verdicts, &mut it.cx))
    }

    pub(super) fn incidents<T>(
        &mut self,
        call: impl FnOnce(&mut Incidents, &mut Context<'_>) -> T,
    ) -> T {
        self.with(|it| call(it.incidents, &mut it.cx))
    }

    fn apply_verdict_effect(&mut self, effect: verdicts::Effect) {
        use verdicts::Effect;
        match effect {
            Effect::Output(output) => self.outputs.push_back(output),
            Effect::Event(notice) => self.notify(notice),
            Effect::RareEvent(notice) => self.say(notice),
            Effect::Probe(check) => {
                self.scheduler.confirmation_started();
                self.begin_check(check);
            }
            Effect::ProbeDelayed => self.scheduler.confirmation_delayed(),
            Effect::CheckSoon(slot) => self.scheduler.check_soon(&mut self.active, slot),
            Effect::CountersReset(slot) => self.scheduler(|it, cx| it.streak_reset(cx, slot)),
            Effect::CountersChanged(slot) => self.scheduler(|it, cx| it.streak_changed(cx, slot)),
            Effect::RoleChanged(slot) => self.update_role(slot, None),
            Effect::GapChanged(slot) => self.incidents.touch(slot),
            Effect::AllGapsChanged => {
                self.rows
                    .iter()
                    .for_each(|(slot, _)| self.incidents.touch(slot));
            }
            Effect::Warnings(slot, warnings) => {
                self.incidents(|it, cx| it.store_warnings(cx, slot, &warnings, Duration::ZERO));
            }
            Effect::Avoid(servers) => self.alert(alerts::Input::Avoid(servers)),
        }
    }

    fn apply_incident_effect(&mut self, effect: incidents::Effect) {
        use incidents::Effect;
        match effect {
            Effect::Output(output) => self.outputs.push_back(output),
            Effect::Heartbeat(target, live) => {
                self.hear_heartbeat(&target, &live);
                self.find_leftovers(&target, false);
            }
            Effect::ServersResponded(servers) => {
                self.verdicts(|it, cx| it.update_uplink(cx.now, uplink::Input::Inherited(servers)));
            }
            Effect::Notified(subject) => self.heartbeats.notified(&subject),
            Effect::Warnings(target) => {
                if let Some(entry) = self.known(&target) {
                    self.verdicts(|it, cx| it.touch_overall_of(cx, entry.slot));
                }
                self.find_leftovers(&target, false);
            }
        }
    }

    pub(super) fn declare(
        &mut self,
        slot: Slot,
        to: State,
        reason: Reason,
        detail: Option<Arc<str>>,
    ) {
        self.verdicts(|it, cx| it.declare(cx, slot, to, reason, detail));
    }

    pub(super) fn alert(&mut self, input: alerts::Input) {
        self.incidents(|it, cx| it.handle(cx, input));
    }

    pub(super) fn keep_entry(&mut self, key: Key, value: Option<Vec<u8>>) -> Version {
        self.incidents(|it, cx| it.write_entry(cx, key, value))
    }

    /// The config of alerts has changed, or is known for the first time.
    pub(super) fn plan_alerts(&mut self, plan: Arc<Plan>) {
        let servers = plan.sinks.iter().flat_map(|sink| sink.servers.clone());
        let servers = uplink::Input::Sinks(servers.collect());
        self.verdicts.update_uplink(self.now, servers);
        self.with(|it| it.incidents.configure(&mut it.cx, it.verdicts, plan));
    }

    /// The response to a message.
    pub(super) fn alerted(&mut self, id: u64, answer: alerts::Answer) {
        if let alerts::Answer::Refused(_) = answer {
            self.verdicts
                .update_uplink(self.now, uplink::Input::Suspicion);
        }
        self.alert(alerts::Input::Answered(id, answer));
    }

    /// Passes the changes of the current input to the incidents.
    pub(super) fn turn_alerts(&mut self) {
        if !self.incidents.is_due(self.now) {
            return;
        }
        if self.incidents.take_member_change() && !self.cluster.is_sole {
            self.update_absences();
            self.incidents(Incidents::update_senders);
        }
        self.with(|it| {
            let fails = |cx: &Context<'_>| it.scheduler.is_any_failing(cx);
            it.incidents
                .turn(&mut it.cx, (it.verdicts, it.pauses), &fails);
        });
    }

    pub(super) fn update_absences(&mut self) {
        let late = self.untold.late_owners().map(|id| self.cluster.name_of(id));
        let lost = self.unreachable_zones().into_iter();
        let presence = Presence {
            suspects: self.scheduler.suspects().iter().cloned().collect(),
            late: late.collect(),
            live_zones: self.zoning.live_zones(),
            lost_zones: lost
                .map(|it| (Arc::clone(it), self.why_unreachable(it)))
                .collect(),
        };
        self.verdicts(|it, cx| it.set_late(cx, &presence.late));
        self.with(|it| {
            it.incidents
                .update_absences(&mut it.cx, it.verdicts, &presence)
        });
    }

    /// Migrates the alert records of an older release's lone node into the store, and looks for
    /// [`input::Key::RESTORED`].
    pub(super) fn restore_alerts(&mut self, records: Vec<(Vec<u8>, Vec<u8>)>) {
        let is_restored = records.iter().any(|(bytes, _)| bytes.is_empty());
        for (bytes, value) in records {
            if let Some(key) = Key::of(&bytes)
                && self.cluster.store.get(&bytes).is_none()
            {
                self.keep_entry(key, Some(value));
            }
            let write = Write::Remove(input::Key::Alert(bytes));
            self.staging.open.writes.push(write);
        }
        if is_restored {
            self.alert(alerts::Input::Restored);
        }
    }

    /// Somebody silences alerts, or changes or ends a silence.
    pub(super) fn silence(&mut self, request: Request, silence: &Silence) {
        let key = Key::Silence(Arc::clone(&silence.id));
        let version = self.keep_entry(key, Some(silence.encode()));
        self.answer_when_safe(version, request, Answer::Accepted);
    }
}
