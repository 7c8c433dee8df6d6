//! Compiles each target for the probe workers when it is defined.
//!
//! Targets that read files are compiled on a separate thread, because a read may be slow or hang.
//! Their checks are held until the result arrives.

use std::sync::Arc;
use std::sync::mpsc::{SendError, Sender, channel};

use base::{Duration, Slot};
use config_reader::secret::SecretFiles;
use health::{Check, CheckResult, Definition, InconclusiveReason, Outcome, Reason, Source, State};
use net::guard::Trust;
use probes::{Finished, Job, Prepared, Shared};

use super::{Driver, Message};

/// A compiled target, or the reason why this node cannot probe it.
pub(crate) type Compiled = Result<Arc<Prepared>, Arc<str>>;

/// An encoded definition. Its address identifies one call of [`Driver::define`].
pub(crate) type Encoded = Arc<[u8]>;

/// A target that is checked here.
pub(super) struct Defined {
    /// The encoded definition. It is rarely needed, and takes a quarter of the memory this way.
    encoded: Encoded,
    /// In microseconds, which keeps this struct small.
    timeout_micros: u64,
    /// The wire version that the definition needs.
    pub(super) wire_version: u8,
    /// It depends on files, the environment or `api.allow_targets`.
    depends_on_environment: bool,
    reads_files: bool,
    source: Source,
    /// `None` until its files are read.
    compiled: Option<Compiled>,
    /// Its files are being read.
    is_reading_files: bool,
    /// It has failed with an HTTP response, and has not been seen in a state other than down since.
    pub(super) may_be_down: bool,
    /// Its probe needs a [`Job::watch`] in every check.
    needs_watch: bool,
    /// The secret files that were read for it. Most targets have none.
    pub(super) secret_files: Option<Box<SecretFiles>>,
}

/// The thread that reads files.
#[derive(Debug, Default)]
pub(super) struct Preparer {
    /// `None` until the thread is first needed.
    jobs: Option<Sender<(Slot, Encoded)>>,
}

impl Driver {
    /// Adds or replaces the target in `slot`, and compiles it.
    pub(super) fn define(&mut self, slot: Slot, definition: &Definition, source: Source) {
        // A discovered target's probe comes from the config file, so it is trusted like one. API
        // clients cannot set this label. A probe from an annotation or a label is not trusted.
        let is_trusted = crate::handle::found_by(definition).is_some()
            && !discovery::config::is_restricted(definition);
        let source = if is_trusted { Source::File } else { source };

        let previous = self.defined.remove(slot);
        let is_same_probe = previous.as_ref().is_some_and(|previous| {
            let old = previous.definition();
            old.name == definition.name && old.probe == definition.probe
        });
        if !is_same_probe {
            self.handle.statistics().clear(slot);
        }
        self.workers.forget(slot);

        let mut defined = Defined {
            encoded: health::encode_definition(definition).into(),
            timeout_micros: u64::try_from(definition.timeout.as_micros()).unwrap_or(u64::MAX),
            wire_version: definition.wire_version(),
            depends_on_environment: source == Source::Api || probes::reads_outside(definition),
            // Targets created through the API are not allowed to read files.
            reads_files: source == Source::File && probes::Probe::of(definition).reads_files(),
            source,
            compiled: None,
            is_reading_files: false,
            may_be_down: false,
            needs_watch: probes::needs_node(&definition.probe),
            secret_files: None,
        };
        self.prepare(slot, &mut defined, definition);
        self.defined.insert(slot, defined);

        // The node recognizes results that belong to the previous definition.
        for check in self.held_checks.remove(&slot).unwrap_or_default() {
            self.start_check(check);
        }
        self.handle.liveness_monitor().count();
    }

    /// Removes a target. Its held checks end as inconclusive.
    pub(super) fn undefine(&mut self, slot: Slot) {
        let Some(previous) = self.defined.remove(slot) else {
            return;
        };
        for check in self.held_checks.remove(&slot).unwrap_or_default() {
            let timeout = Duration::from_micros(previous.timeout_micros);
            self.complete_as_inconclusive(check, timeout, &"the target was removed".into());
        }
    }

    /// Queues a check for the workers. It is held while its target is not compiled yet, and ends
    /// as inconclusive if the target cannot be compiled.
    pub(super) fn start_check(&mut self, check: Check) {
        let defined = self
            .defined
            .get_mut(check.slot)
            .expect("the node defines a slot before it checks it");

        let mut down_with = Reason::None;
        if defined.may_be_down {
            let row = self.node.view().find(&defined.definition().name);
            match row {
                Some(row) if row.state() == State::Down => down_with = row.status().reason,
                _ => defined.may_be_down = false,
            }
        }

        let timeout = Duration::from_micros(defined.timeout_micros);
        match &defined.compiled {
            None => self.held_checks.entry(check.slot).or_default().push(check),
            Some(Ok(prepared)) => {
                let prepared = Arc::clone(prepared);
                let watch = defined
                    .needs_watch
                    .then(|| self.node.container_watch(check.slot));
                self.unsubmitted_jobs.push(Job {
                    check,
                    timeout,
                    prepared,
                    down_with,
                    watch: watch.flatten().map(Box::new),
                });
            }
            Some(Err(why)) => {
                let why = Arc::clone(why);
                self.complete_as_inconclusive(check, timeout, &why);
                self.recompile_if_reads_files(check.slot);
            }
        }
    }

    /// Completes a check that cannot run as inconclusive.
    fn complete_as_inconclusive(&mut self, check: Check, timeout: Duration, why: &Arc<str>) {
        let mut outcome = Outcome::new(CheckResult::Inconclusive(InconclusiveReason::Unable));
        outcome.detail = Some(Arc::clone(why));
        self.complete_locally(check, outcome, timeout);
    }

    /// Completes a check in this turn, without a worker.
    pub(super) fn complete_locally(&mut self, check: Check, outcome: Outcome, timeout: Duration) {
        let now = self.handle.clock().now();
        self.completed_locally.push(Finished {
            check,
            started: now,
            finished: now,
            outcome,
            late: Duration::ZERO,
            timeout,
            local: true,
            transit: health::Transit::default(),
            container: None,
        });
    }

    /// Compiles a target that was created through the API.
    pub(super) fn compile_from_api(&self, definition: &Definition) -> Compiled {
        compile(
            definition,
            Trust::Api(Arc::clone(&self.target_guard)),
            &self.probe_state,
        )
    }

    /// Compiles a target. If that needs files, the previous result is used until they are read.
    fn prepare(&mut self, slot: Slot, defined: &mut Defined, definition: &Definition) {
        // Only its per-zone checks are probed.
        if definition.is_overall() {
            return;
        }

        // Such a target remains from the time before the node joined a cluster. Any node could own it.
        if self.transport.is_some()
            && probes::needs_node(&definition.probe)
            && definition.node().is_none()
        {
            return defined.set_compiled(Err(probes::target::NEEDS_NODE.into()));
        }

        if defined.reads_files && self.compile_in_background(slot, &defined.encoded) {
            defined.is_reading_files = true;
            return;
        }

        let compiled = match defined.source {
            Source::Api => self.compile_from_api(definition),
            Source::File => compile(definition, Trust::File, &self.probe_state),
        };
        defined.set_compiled(compiled);
    }

    /// Compiles the target again, because a missing file may exist by now.
    fn recompile_if_reads_files(&mut self, slot: Slot) {
        let Some(mut defined) = self.defined.remove(slot) else {
            return;
        };
        if defined.reads_files && !defined.is_reading_files {
            let definition = defined.definition();
            self.prepare(slot, &mut defined, &definition);
        }
        self.defined.insert(slot, defined);
    }

    /// Passes a target to the thread that reads files. Returns `false` if the thread cannot start.
    fn compile_in_background(&mut self, slot: Slot, encoded: &Encoded) -> bool {
        let mut job = (slot, Arc::clone(encoded));
        if let Some(preparer) = &self.preparer.jobs {
            match preparer.send(job) {
                Ok(()) => return true,
                // The thread has ended, so another one is started below.
                Err(SendError(unsent)) => job = unsent,
            }
        }

        let (preparer, jobs) = channel::<(Slot, Encoded)>();
        let shared = Arc::clone(&self.probe_state);
        let queue = self.queue.clone();
        let work = move || {
            for (slot, encoded) in jobs {
                let definition = decode(&encoded);
                let mut files = SecretFiles::default();
                let compiled = files.record(|| compile(&definition, Trust::File, &shared));
                if queue
                    .send(Message::Prepared(slot, encoded, compiled, files))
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
        preparer.send(job).expect("the thread has just started");
        self.preparer.jobs = Some(preparer);
        true
    }

    /// Takes the result of the thread that reads files, and starts the checks that waited for it.
    pub(super) fn handle_prepared(
        &mut self,
        slot: Slot,
        encoded: &Encoded,
        compiled: Compiled,
        files: &SecretFiles,
    ) {
        // The target may have been removed or redefined in the meantime.
        let Some(defined) = self
            .defined
            .get_mut(slot)
            .filter(|defined| Arc::ptr_eq(&defined.encoded, encoded))
        else {
            return;
        };

        if !files.is_empty() {
            defined.secret_files.get_or_insert_default().add(files);
        }
        defined.set_compiled(compiled);
        for check in self.held_checks.remove(&slot).unwrap_or_default() {
            self.start_check(check);
        }
    }

    /// Recompiles the targets that depend on files, the environment or `api.allow_targets`, any of
    /// which may have changed.
    pub(super) fn recompile_for_reload(&mut self) {
        let mut defined = std::mem::take(&mut self.defined);
        for (slot, one) in defined.iter_mut() {
            if one.depends_on_environment {
                self.prepare(slot, one, &one.definition());
            }
        }
        self.defined = defined;
    }
}

impl Defined {
    pub(super) fn definition(&self) -> Definition {
        decode(&self.encoded)
    }

    /// Stores the result of compiling, and logs an error unless it repeats the previous one.
    fn set_compiled(&mut self, compiled: Compiled) {
        self.is_reading_files = false;

        let previous_error = self
            .compiled
            .as_ref()
            .and_then(|previous| previous.as_ref().err());
        if let Err(error) = &compiled
            && Some(error) != previous_error
        {
            let definition = self.definition();
            let (name, zone) = health::split_zone(&definition.name);
            tracing::warn!(event = "probe_unusable", name, zone, %error, "cannot probe the target");
        }
        self.compiled = Some(compiled);
    }
}

fn decode(encoded: &[u8]) -> Definition {
    health::decode_definition(encoded).expect("this process has encoded it")
}

fn compile(definition: &Definition, trust: Trust, shared: &Shared) -> Compiled {
    let prepared = probes::prepare(definition, trust, shared);
    prepared
        .map(Arc::new)
        .map_err(|error| error.to_string().into())
}
