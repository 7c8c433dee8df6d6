//! One life of the process: the node, its checks under way, and what the agent does around it.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Origin, Slot, Wall};
use health::{Definition, Event, Explanation, Input, Output, Reason, Record, State};
use world::{DiskAfter, EPOCH_MS, Fault, Happened, Node, Step};

use super::flight::Flight;
use super::promises::Promise;
use super::reference::Reading;
use super::subject::{Errand, Subject};
use super::{HOST, Run};

/// What the agent keeps beside the node, and loses with it.
#[derive(Debug, Default)]
pub(super) struct Process {
    pub(super) flights: BTreeMap<u64, Flight>,
    pub(super) flown: u64,
    pub(super) names: BTreeMap<Slot, Arc<Definition>>,
    pub(super) judged_slot: Option<Slot>,
    /// Ticks in a row after which the node was due again at once.
    idle_ticks: u32,
    view_changed: bool,
    /// Under which its events are counted.
    origin: Origin,
    /// What it restored is on the disk as it is now, and so shown.
    is_settled: bool,
}

impl Run {
    fn boot(&mut self) {
        self.process = Some(Process::default());
        self.disturb(Duration::ZERO);
        self.watches.clear();
        let stored = self.world.disk(HOST).read().into_iter();
        self.give(Input::Restored(
            stored.filter_map(Record::from_bytes).collect(),
        ));
        self.tell_clock();
        self.give(Input::Load(self.file.clone().into()));
        self.resume_readings();
    }

    /// The wall clock keeps the world's time, from which the machine's own clock drifts away.
    fn tell_clock(&mut self) {
        let true_ms = (EPOCH_MS + self.now().0 / 1_000).cast_signed();
        self.give(Input::WallClock(Wall(true_ms + self.jumped_ms)));
        self.for_node(self.now() + Duration::from_secs(1), Errand::WallClock);
    }

    fn explain(&self, slot: Slot) -> Option<Explanation> {
        self.world.node(HOST)?.explain(slot)
    }

    /// Readings go on from what the restarted node says; after an orderly stop that is the same.
    fn resume_readings(&mut self) {
        let Some(process) = &self.process else { return };
        let farewell = std::mem::take(&mut self.farewell);
        for (&slot, definition) in &process.names {
            let Some(explained) = self.explain(slot) else {
                continue;
            };
            if let Some(reading) = self.readings.get_mut(&definition.name) {
                reading.resume(&explained);
            }
            let counters = |e: &Explanation| (e.state, e.failures, e.successes, e.window);
            // A reload that the stop overtook takes effect at boot: another definition may pause.
            let told = farewell.get(&definition.name);
            if let Some((_, before)) = told.filter(|(old, _)| old == definition) {
                let same = counters(before) == counters(&explained);
                self.ledger.claim(Promise::HonestDisk, same, || {
                    let name = &definition.name;
                    format!("{name}: stopped with {before:?}, came back with {explained:?}")
                });
            }
        }
    }

    pub(super) fn end_process(&mut self) {
        self.process = None;
        self.report.restarts += 1;
        let away = Duration::from_millis(50);
        self.world
            .inflict(Fault::Crash(HOST, away, DiskAfter::Kept));
    }

    /// Stops in order: the disk gets all that waits, then the process ends.
    pub(super) fn stop_process(&mut self) {
        self.disturb(Duration::from_millis(1_200));
        self.for_node(self.now(), Errand::Give(Input::Stop));
    }

    fn farewell(&mut self) {
        let Some(process) = &self.process else { return };
        let explained = process.names.iter().filter_map(|(&slot, definition)| {
            let told = (Arc::clone(definition), self.explain(slot)?);
            Some((Arc::clone(&definition.name), told))
        });
        self.farewell = explained.collect();
        self.world.disk_mut(HOST).flush();
        self.end_process();
    }

    /// The process stands still for so long from now on.
    pub(super) fn stall(&mut self, span: Duration) {
        let now = self.now();
        if let Some(process) = self.process.as_mut() {
            let more = (now + span).since(self.world.paused_until(HOST).max(now));
            self.world.inflict(Fault::Pause(HOST, span));
            for flight in process.flights.values_mut() {
                flight.late += more;
            }
        }
    }

    /// The process has had the processor for one input.
    pub(super) fn stepped(&mut self, step: Step<Subject>) {
        match step.what {
            Happened::Booted => self.boot(),
            Happened::Called(Errand::WallClock) => self.tell_clock(),
            Happened::Called(Errand::Reply(id)) => self.reply(id),
            Happened::Called(Errand::Give(input)) => self.ask(input),
            what => {
                self.note(|| format!("> {what:?}"));
                self.take_all(step.observed);
                if matches!(what, Happened::Ticked) {
                    self.rests();
                }
            }
        }
        if self.now() < self.starve_until {
            let span = Duration::from_micros(self.rng.below(80_000));
            self.stall(span);
        }
    }

    /// What an operator asks of the node.
    fn ask(&mut self, input: Input) {
        match &input {
            Input::Put(request, definition) => {
                let (name, wanted) = (Arc::clone(&definition.name), Arc::clone(definition));
                self.ledger.asked(request.0, name, Some(wanted));
            }
            Input::Delete(request, name) => self.ledger.asked(request.0, Arc::clone(name), None),
            _ => {}
        }
        let stops = input == Input::Stop;
        self.give(input);
        if stops {
            self.farewell();
        }
    }

    /// Gives the node one input and does what it asks for.
    fn give(&mut self, input: Input) {
        self.note(|| match &input {
            Input::Load(file) => {
                let targets = file.targets.as_ref();
                let count = targets.map_or(0, |targets| targets.definitions.len());
                format!("> Load of {count}")
            }
            Input::Restored(records) => format!("BOOT with {} records", records.len()),
            Input::Put(_, definition) => format!("> Put {}", definition.name),
            other => format!("> {other:?}"),
        });
        let outputs = self.world.act(HOST, |node, now| node.handle(now, input));
        self.take_all(outputs);
    }

    pub(super) fn take_all(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            self.take(output);
        }
        self.after_drain();
    }

    fn take(&mut self, output: Output) {
        match output {
            Output::Probe(check) => self.start(check),
            Output::Past(version, mut events) => {
                // That a target is gone is no verdict: nobody judges it.
                events.retain(|event| event.transition.reason != Reason::Deleted);
                self.ledger.past(&events);
                if let Some(process) = self.process.as_mut() {
                    process.origin = version.origin;
                }
            }
            Output::Judged(..)
            | Output::Alert(_)
            | Output::Board(_)
            | Output::Heartbeat(..)
            | Output::ZoneEvent(_)
            | Output::Overall(..)
            | Output::Warned(..) => {}
            Output::Send(..) | Output::Notice(_) | Output::Refused { .. } | Output::Left => {
                unreachable!("a node alone has nobody to talk to")
            }
            Output::Inquired(..) | Output::Told(..) | Output::Posted(..) => {
                unreachable!("nobody asks here")
            }
            Output::Define(slot, definition, _) => self.defined(slot, definition),
            Output::Undefine(slot) => {
                let process = self.process.as_mut().expect("it has just spoken");
                if let Some(definition) = process.names.remove(&slot) {
                    self.ledger.removed(&definition.name);
                    self.watches.remove(&definition.name);
                    self.readings.remove(&definition.name);
                }
                self.fleet();
            }
            Output::Persist { .. } => unreachable!("the world has taken it to the disk"),
            Output::Answer(request, answer) => {
                self.note(|| format!("< {request:?} {answer:?}"));
                self.ledger.answer(request.0, answer, self.world.disk(HOST));
            }
            Output::ReadFile | Output::Section(..) => {
                unreachable!("a node alone has its own file in effect, and no sections here")
            }
            Output::Loaded(diff) => self.note(|| format!("< {diff:?}")),
            Output::Event(event) if event.transition.reason == Reason::Deleted => {}
            Output::Event(event) => self.event(&event),
            Output::View(_) => {
                if let Some(process) = self.process.as_mut() {
                    process.view_changed = true;
                }
            }
        }
    }

    fn event(&mut self, event: &Event) {
        let transition = event.transition;
        self.note(|| {
            let (from, to) = (transition.from.name(), transition.to.name());
            format!("< {} {} {from} > {to}", event.target, transition.number)
        });
        self.report.downs += u64::from(transition.to == State::Down);
        let process = self.process.as_ref().expect("it has just spoken");
        self.ledger
            .event(process.origin, event, self.world.disk(HOST));
    }

    fn defined(&mut self, slot: Slot, definition: Arc<Definition>) {
        let explained = self.explain(slot);
        let process = self.process.as_mut().expect("it has just spoken");
        let before = process.names.insert(slot, Arc::clone(&definition));
        let name = Arc::clone(&definition.name);
        let state = explained.map_or(State::Unknown, |e| e.state);
        let reading = self
            .readings
            .entry(name)
            .or_insert_with(|| Reading::new(definition.rule, state));
        let asked_otherwise = before.as_ref().is_some_and(|before| {
            before.probe != definition.probe
                || before.rule != definition.rule
                || before.paused != definition.paused
        });
        if asked_otherwise {
            reading.reset(definition.rule, state);
        }
        reading.rule = definition.rule;
        if definition.paused {
            reading.state = State::Paused;
        }
        self.define(definition);
        self.fleet();
    }

    fn fleet(&mut self) {
        let process = self.process.as_ref().expect("it has just spoken");
        let fleet: Vec<&Definition> = process.names.values().map(AsRef::as_ref).collect();
        self.ledger.fleet(&fleet);
    }

    /// What must hold once the node has said all.
    fn after_drain(&mut self) {
        let idle = self.world.disk(HOST).is_idle();
        let now = self.now();
        let (Some(process), Some(subject)) = (self.process.as_mut(), self.world.node(HOST)) else {
            return;
        };
        let tally = subject.tally();
        let (flights, most) = (process.flights.len(), self.in_flight_max);
        self.ledger.claim(
            Promise::Room,
            tally.in_flight as usize == flights && tally.in_flight <= most,
            || format!("{tally:?} with {flights} under way of at most {most}"),
        );
        if tally.in_flight == most {
            self.crowded_at = now;
            self.disturbed_until = self.disturbed_until.max(now + Duration::from_secs(1));
        }
        if std::mem::take(&mut process.view_changed) {
            self.ledger
                .view(subject.view(), self.world.disk(HOST), idle);
        }
        if idle && !std::mem::replace(&mut process.is_settled, true) {
            self.ledger.rebooted(subject.view());
        }
        let slot = process.judged_slot.take();
        if let Some((slot, definition)) = slot.and_then(|s| Some((s, process.names.get(&s)?)))
            && let Some(explained) = subject.explain(slot)
        {
            let read = self.readings.get(&definition.name).map(|r| r.state);
            let resumed = read == Some(State::Paused) && explained.state == State::Unknown;
            self.ledger.claim(
                Promise::PlainVerdict,
                read == Some(explained.state) || resumed,
                || format!("{}: {explained:?}, plainly read {read:?}", definition.name),
            );
        }
    }

    /// A node that is due again right after its tick, time after time, would spin.
    fn rests(&mut self) {
        let deadline = self.world.node(HOST).and_then(Subject::deadline);
        let is_due = deadline.is_some_and(|due| due <= self.world.local_time(HOST));
        let process = self.process.as_mut().expect("it has just ticked");
        process.idle_ticks = if is_due { process.idle_ticks + 1 } else { 0 };
        self.ledger
            .claim(Promise::Rest, process.idle_ticks < 20, || {
                format!("asks for a tick at {deadline:?} again and again")
            });
    }
}
