//! Compiles each target for the probe workers when it is defined.
//!
//! Targets that read files are compiled on a separate thread, because a read may be slow or hang.
//! Their checks are held until the result arrives.

use std::sync::Arc;
use std::sync::mpsc::{SendError, Sender, channel};

use base::{Duration, Slot};
use config_reader::secret::SecretFiles;
use health::{
    Check, CheckResult, Definition, InconclusiveReason, Outcome, Reason, Source, State, View,
};
use net::guard::Trust;
use probes::{Finished, Job, Prepared, Shared};

use super::{Driver, Message};

/// A compiled target, or the reason why this node cannot probe it.
pub(crate) type Compiled = Result<Arc<Prepared>, Arc<str>>;

/// An encoded definition. If the target reads files, its address identifies one call of
/// [`Driver::define`].
pub(crate) type Encoded = Arc<[u8]>;

/// A target that is checked here.
pub(super) struct Defined {
    /// The encoded definition. It is rarely needed, and usually shares the memory of the node's row.
    encoded: Encoded,
    /// In microseconds, which keeps this struct small.
    timeout_micros: u64,
    /// It depends on files, the environment or `api.allow_targets`.
    depends_on_environment: bool,
    reads_files: bool,
    source: Source,
    /// `None` until its files are read.
    compiled: Option<Compiled>,
    is_reading_files: bool,
    /// Whether each check must look up if the target is down. This is set by a failure with an HTTP
    /// response, and cleared once the target is found in another state.
    pub(super) may_be_down: bool,
    /// Each check needs what this node remembers about the container from earlier checks
    /// ([`Job::watch`]).
    needs_container_watch: bool,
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
        // Keep the statistics only if the slot still has the same target with the same probe.
        let previous = self.defined.remove(slot);
        let statistics = self.handle.statistics();
        match previous.as_ref().map(|previous| previous.definition()) {
            Some(old) if old.name == definition.name && old.probe == definition.probe => {}
            Some(old) if old.name == definition.name => statistics.clear_results(slot),
            Some(_) | None => statistics.clear(slot),
        }

        // Have the workers close the connection that they have kept for the previous definition.
        self.workers.forget(slot);

        let mut defined = Defined::new(definition, source);
        // A target that reads files keeps its own copy, because `Encoded` must identify this call.
        if !defined.reads_files
            && let Some(shared) = self.node.shared_definition(slot, &defined.encoded)
        {
            defined.encoded = shared;
        }
        self.prepare(slot, &mut defined, definition);
        self.defined.insert(slot, defined);

        // Start any checks that were waiting for the previous definition to compile. The node
        // ignores a result that is out of date.
        self.start_held_checks(slot);

        // Loading many targets at startup takes long, so report each target as progress.
        self.handle.liveness_monitor().count();
    }

    /// Starts the checks that were waiting for their target to be compiled.
    fn start_held_checks(&mut self, slot: Slot) {
        for check in self.held_checks.remove(&slot).unwrap_or_default() {
            self.start_check(check);
        }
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

    /// Queues a check for the workers. The check is held back until its target has been compiled
    /// for the first time, and ends as inconclusive if compiling has failed.
    pub(super) fn start_check(&mut self, check: Check) {
        let defined = self
            .defined
            .get_mut(check.slot)
            .expect("the node defines a slot before it checks it");

        // Tell the worker why the target is down, if it is. The worker then saves no response
        // excerpt for another failure with that reason.
        let down_reason = defined.down_reason(self.node.view());
        let timeout = Duration::from_micros(defined.timeout_micros);

        match &defined.compiled {
            None => self.held_checks.entry(check.slot).or_default().push(check),
            Some(Ok(prepared)) => {
                let prepared = Arc::clone(prepared);
                // A container check needs the container's state from earlier checks.
                let watch = if defined.needs_container_watch {
                    self.node.container_watch(check.slot).map(Box::new)
                } else {
                    None
                };
                self.unsubmitted_jobs.push(Job {
                    check,
                    timeout,
                    prepared,
                    down_with: down_reason,
                    watch,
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

    /// Compiles a target into a probe that the workers can run, and stores the result in `defined`.
    /// A target that reads files is compiled in the background, and keeps any previous result
    /// until then.
    fn prepare(&mut self, slot: Slot, defined: &mut Defined, definition: &Definition) {
        // An overall target only combines the results from several zones, and has no probe.
        if definition.is_overall() {
            return;
        }

        // A container exists on one machine only, so in a cluster its target must name the node.
        let must_name_node = self.is_clustered() && probes::needs_node(&definition.probe);
        if must_name_node && definition.node().is_none() {
            defined.set_compiled(Err(probes::target::NEEDS_NODE.into()));
            return;
        }

        // If the background thread cannot start, the files are read on this thread instead.
        if defined.reads_files && self.compile_in_background(slot, &defined.encoded).is_ok() {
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

    /// Passes a target to the thread that reads files, which responds with
    /// [`Message::TargetFilesRead`]. Starts that thread if it is not running, and fails if it
    /// cannot be started.
    fn compile_in_background(&mut self, slot: Slot, encoded: &Encoded) -> std::io::Result<()> {
        let mut job = (slot, Arc::clone(encoded));
        if let Some(jobs) = &self.preparer.jobs {
            match jobs.send(job) {
                Ok(()) => return Ok(()),
                // The thread has ended, so another one is started below.
                Err(SendError(unsent)) => job = unsent,
            }
        }

        let jobs = self.start_preparer()?;
        jobs.send(job).expect("the thread has just started");
        self.preparer.jobs = Some(jobs);
        Ok(())
    }

    /// Starts the thread that compiles the targets that read files, and returns its queue.
    fn start_preparer(&self) -> std::io::Result<Sender<(Slot, Encoded)>> {
        let (sender, jobs) = channel::<(Slot, Encoded)>();
        let probe_state = Arc::clone(&self.probe_state);
        let queue = self.queue.clone();
        let work = move || {
            for (slot, encoded) in jobs {
                let definition = decode(&encoded);
                // Record which secret files are read, so that the driver can test them later.
                let mut files = SecretFiles::default();
                let compiled = files.record(|| compile(&definition, Trust::File, &probe_state));

                let result = Message::TargetFilesRead(slot, encoded, compiled, files);
                if queue.send(result).is_err() {
                    // The driver has stopped.
                    return;
                }
            }
        };

        std::thread::Builder::new()
            .name("prepare".into())
            .spawn(work)?;
        Ok(sender)
    }

    /// Stores a target that was compiled in the background, and starts the checks that were waiting
    /// for the target.
    pub(super) fn handle_target_files_read(
        &mut self,
        slot: Slot,
        encoded: &Encoded,
        compiled: Compiled,
        files: &SecretFiles,
    ) {
        // The target may have been removed or redefined in the meantime.
        let Some(defined) = self.defined.get_mut(slot) else {
            return;
        };
        let is_same_definition = Arc::ptr_eq(&defined.encoded, encoded);
        if !is_same_definition {
            return;
        }

        // Remember the secret files, which are tested periodically for being readable.
        if !files.is_empty() {
            defined.secret_files.get_or_insert_default().add(files);
        }
        defined.set_compiled(compiled);
        self.start_held_checks(slot);
    }

    /// Recompiles the targets that depend on files, the environment or `api.allow_targets`, any of
    /// which may have changed.
    pub(super) fn recompile_for_reload(&mut self) {
        let mut defined = std::mem::take(&mut self.defined);
        for (slot, target) in defined.iter_mut() {
            if target.depends_on_environment {
                self.prepare(slot, target, &target.definition());
            }
        }
        self.defined = defined;
    }
}

/// The source that decides how far a target is trusted. With [`Source::File`] it may read files,
/// and is not subject to `api.allow_targets`.
///
/// Discovery stores its targets as the API does, but their probes normally come from the config
/// file, so they count as the file's. A probe from an annotation or a container label does not.
fn effective_source(definition: &Definition, stored_source: Source) -> Source {
    // API clients cannot forge the label that marks a target as discovered.
    let is_discovered = crate::handle::found_by(definition).is_some();
    let has_probe_from_file = is_discovered && !discovery::config::is_restricted(definition);
    if has_probe_from_file {
        Source::File
    } else {
        stored_source
    }
}

impl Defined {
    /// Describes a target that is not compiled yet.
    fn new(definition: &Definition, stored_source: Source) -> Self {
        // The source decides how far the target is trusted. A discovered target is stored like an
        // API target, but is usually trusted like a target from the file.
        let source = effective_source(definition, stored_source);
        // An API target depends on `api.allow_targets`, which a reload can change.
        let depends_on_environment = source == Source::Api || probes::reads_outside(definition);

        Self {
            encoded: health::encode_definition(definition).into(),
            timeout_micros: u64::try_from(definition.timeout.as_micros()).unwrap_or(u64::MAX),
            depends_on_environment,
            // Targets created through the API are not allowed to read files.
            reads_files: source == Source::File && probes::Probe::of(definition).reads_files(),
            source,
            compiled: None,
            is_reading_files: false,
            may_be_down: false,
            // The only probe that is tied to one node is that of a container.
            needs_container_watch: probes::needs_node(&definition.probe),
            secret_files: None,
        }
    }

    /// Returns why the target is down, or [`Reason::None`] if it is not. The probe then skips the
    /// excerpt of another failure for that reason. Most targets need no lookup, because
    /// `may_be_down` is not set.
    fn down_reason(&mut self, view: &View) -> Reason {
        if !self.may_be_down {
            return Reason::None;
        }
        match view.find(&self.definition().name) {
            Some(row) if row.state() == State::Down => row.status().reason,
            _ => {
                self.may_be_down = false;
                Reason::None
            }
        }
    }

    pub(super) fn definition(&self) -> Definition {
        decode(&self.encoded)
    }

    /// Stores the result of compiling the target. Logs a failure, unless the error is the same as
    /// last time.
    fn set_compiled(&mut self, compiled: Compiled) {
        self.is_reading_files = false;

        let previous_error = match &self.compiled {
            Some(Err(error)) => Some(error),
            Some(Ok(_)) | None => None,
        };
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
