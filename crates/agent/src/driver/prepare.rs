//! What workers need of a target, compiled when it is defined.
//!
//! Most is done at once. What reads files is done on a thread of its own, because a file may take long
//! or never answer: a check that comes meanwhile is held until it is ready. Does not know how a
//! definition is compiled.

use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};

use base::{Duration, Slot};
use health::{Check, Definition, Doubt, Finding, Outcome, Source};
use net::guard::Trust;
use probes::{Finished, Job, Prepared, Shared};

use super::{Driver, Message};

/// A compiled target, or why this node can't probe it.
pub(crate) type Outfit = Result<Arc<Prepared>, Arc<str>>;

/// A target that is checked here.
pub(super) struct Defined {
    pub(super) definition: Arc<Definition>,
    source: Source,
    /// None until its files are read.
    outfit: Option<Outfit>,
    /// Its files are being read.
    is_reading: bool,
    /// Checks that came before that.
    held: Vec<Check>,
}

/// The thread that reads files.
#[derive(Debug, Default)]
pub(super) struct Preparer(Option<Sender<(Slot, Arc<Definition>)>>);

impl Driver {
    pub(super) fn define(&mut self, slot: Slot, definition: Arc<Definition>, source: Source) {
        // How it is checked stands in the config file, and whoever writes to the API can't say so.
        let is_found = crate::handle::found_by(&definition).is_some();
        let source = if is_found { Source::File } else { source };
        let known = self.defined.remove(&slot);
        let is_same =
            |old: &Definition| old.name == definition.name && old.probe == definition.probe;
        if !known
            .as_ref()
            .is_some_and(|known| is_same(&known.definition))
        {
            self.handle.statistics.clear(slot, self.handle.clock.now());
        }
        self.workers.forget(slot);
        let mut defined = Defined {
            definition,
            source,
            outfit: None,
            is_reading: false,
            held: Vec::new(),
        };
        self.prepare(slot, &mut defined);
        self.defined.insert(slot, defined);
        // The node takes a check of what was defined before for what it is.
        for check in known.into_iter().flat_map(|known| known.held) {
            self.probe(check);
        }
        self.handle.liveness.count();
    }

    /// Takes a target out; checks of it that were held end undone.
    pub(super) fn undefine(&mut self, slot: Slot) {
        let Some(known) = self.defined.remove(&slot) else {
            return;
        };
        for check in known.held {
            self.give_back(check, known.definition.timeout, &"it was taken away".into());
        }
    }

    pub(super) fn probe(&mut self, check: Check) {
        let defined = self
            .defined
            .get_mut(&check.slot)
            .expect("the node defines a slot before it checks it");
        let timeout = defined.definition.timeout;
        match &defined.outfit {
            None => defined.held.push(check),
            Some(Ok(prepared)) => {
                let prepared = Arc::clone(prepared);
                self.jobs.push(Job {
                    check,
                    timeout,
                    prepared,
                });
            }
            Some(Err(why)) => {
                let why = Arc::clone(why);
                self.give_back(check, timeout, &why);
                self.try_again(check.slot);
            }
        }
    }

    /// A check that can't be made ends at once.
    fn give_back(&mut self, check: Check, timeout: Duration, why: &Arc<str>) {
        let now = self.handle.clock.now();
        let mut outcome = Outcome::new(Finding::Inconclusive(Doubt::Unable));
        outcome.detail = Some(Arc::clone(why));
        self.unable.push(Finished {
            check,
            started: now,
            finished: now,
            outcome,
            late: Duration::ZERO,
            timeout,
            local: true,
        });
    }

    /// What workers need of a target made through the API.
    pub(super) fn outfit(&self, definition: &Definition) -> Outfit {
        outfit(
            definition,
            Trust::Api(Arc::clone(&self.guard)),
            &self.shared,
        )
    }

    /// Prepares a target. If that takes files, what it had counts until they are read.
    fn prepare(&mut self, slot: Slot, defined: &mut Defined) {
        if defined.reads_files() && self.prepare_later(slot, &defined.definition) {
            defined.is_reading = true;
            return;
        }
        defined.take(match defined.source {
            Source::Api => self.outfit(&defined.definition),
            Source::File => outfit(&defined.definition, Trust::File, &self.shared),
        });
    }

    /// A file that was missing may be there by now.
    fn try_again(&mut self, slot: Slot) {
        let Some(mut defined) = self.defined.remove(&slot) else {
            return;
        };
        if defined.reads_files() && !defined.is_reading {
            self.prepare(slot, &mut defined);
        }
        self.defined.insert(slot, defined);
    }

    /// Hands a target to the thread that reads files, if the machine gives one.
    fn prepare_later(&mut self, slot: Slot, definition: &Arc<Definition>) -> bool {
        let mut job = (slot, Arc::clone(definition));
        if let Some(preparer) = &self.preparer.0 {
            match preparer.send(job) {
                Ok(()) => return true,
                Err(unsent) => job = unsent.0,
            }
        }
        let (preparer, jobs) = channel::<(Slot, Arc<Definition>)>();
        let (shared, queue) = (Arc::clone(&self.shared), self.queue.clone());
        let work = move || {
            for (slot, definition) in jobs {
                let outfit = outfit(&definition, Trust::File, &shared);
                if queue
                    .send(Message::Prepared(slot, definition, outfit))
                    .is_err()
                {
                    return;
                }
            }
        };
        let thread = std::thread::Builder::new().name("prepare".into());
        if thread.spawn(work).is_err() {
            return false;
        }
        preparer.send(job).expect("its thread has just begun");
        self.preparer.0 = Some(preparer);
        true
    }

    /// The files of a target were read.
    pub(super) fn prepared(&mut self, slot: Slot, definition: &Arc<Definition>, outfit: Outfit) {
        // It may have been taken away or defined anew meanwhile.
        let Some(defined) = self
            .defined
            .get_mut(&slot)
            .filter(|defined| Arc::ptr_eq(&defined.definition, definition))
        else {
            return;
        };
        defined.take(outfit);
        for check in std::mem::take(&mut defined.held) {
            self.probe(check);
        }
    }

    /// Prepares anew what depends on files, the environment or `api.allow_targets`: a secret may
    /// have been rotated, a range opened or closed.
    pub(super) fn refresh_outside(&mut self) {
        let mut defined = std::mem::take(&mut self.defined);
        for (&slot, one) in &mut defined {
            if one.source == Source::Api || probes::reads_outside(&one.definition) {
                self.prepare(slot, one);
            }
        }
        self.defined = defined;
    }
}

impl Defined {
    /// A target made through the API may not read any.
    fn reads_files(&self) -> bool {
        self.source == Source::File && probes::Probe::of(&self.definition).reads_files()
    }

    fn take(&mut self, outfit: Outfit) {
        self.is_reading = false;
        let known = self.outfit.as_ref().and_then(|known| known.as_ref().err());
        if let Err(error) = &outfit
            && Some(error) != known
        {
            tracing::warn!(name = &*self.definition.name, %error, "can't probe");
        }
        self.outfit = Some(outfit);
    }
}

fn outfit(definition: &Definition, trust: Trust, shared: &Shared) -> Outfit {
    let prepared = probes::prepare(definition, trust, shared);
    prepared
        .map(Arc::new)
        .map_err(|error| error.to_string().into())
}
