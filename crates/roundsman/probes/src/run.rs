//! One check in progress, and the state that all checks share.

use std::cell::RefCell;
use std::ops::Deref;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base::Slot;
use config_reader::secret::ENVIRONMENT;
use model::container::Report;
use model::{CheckResult, InconclusiveReason, Outcome, Reason};
use net::{ConnectOptions, Connector, ProbeError, Trace, resolver, tls};

use crate::capacity::Capacity;
use crate::docker::{Clients, Daemons};
use crate::domain::client::Registries;
use crate::exec::run::Programs;
use crate::http::idle::Idle;
use crate::http::oauth2::cache::Client;
use crate::http::secret_file::SecretFile;
use crate::http::{Http, excerpt};
use crate::pattern::Patterns;
use crate::weak_map::WeakMap;
use crate::{Prepared, PreparedKind, ProbeKind};

/// State shared by all probes of a process: name cache, TLS configurations, patterns.
#[derive(Default)]
pub struct Shared {
    pub(crate) names: resolver::Resolver,
    pub(crate) resolvers: resolver::Resolvers,
    pub(crate) tls: tls::TlsConfigs,
    pub(crate) patterns: Mutex<Patterns>,
    pub(crate) programs: Programs,
    pub(crate) capacity: Capacity,
    pub(crate) oauth2_clients: WeakMap<Client>,
    pub(crate) secret_files: WeakMap<SecretFile>,
    pub(crate) registries: Registries,
    pub(crate) docker: Clients,
    /// If set, it is notified when a check begins to wait for an excerpt.
    #[cfg(test)]
    pub(crate) awaits_excerpt: std::sync::OnceLock<Arc<tokio::sync::Notify>>,
}

impl Shared {
    /// Nothing is read or allocated until the first probe needs it.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Allows or forbids `exec` probes. They are forbidden by default.
    pub fn allow_programs(&self, are_allowed: bool) {
        self.programs.are_allowed.store(are_allowed, Relaxed);
    }

    /// Sets the only daemons that `docker` probes can reach. There are none by default.
    pub fn set_daemons(&self, daemons: &Daemons) {
        self.docker.set(daemons);
    }
}

/// Runs one probe now, on the calling task; for `roundsman check`.
///
/// Keeps no connection. The future is not `Send`: drive it with `block_on`, or on a `LocalSet`.
pub async fn probe_once(prepared: &Prepared, shared: &Shared, timeout: Duration) -> Outcome {
    let trace = Trace::start();
    let run = Run::new(&prepared.options, shared, &trace, Instant::now(), timeout);
    let found = trace
        .until(run.until, std::pin::pin!(prepared.run(&run)))
        .await;
    prepared.outcome(
        &trace,
        found.unwrap_or_else(|| Err(trace.timed_out(timeout))),
    )
}

/// One check in progress. It dereferences to its [`Connector`].
pub(crate) struct Run<'a> {
    connector: Connector<'a>,
    pub(crate) shared: &'a Shared,
    pub(crate) timeout: Duration,
    /// The pool of idle connections, and the slot and identity of this target in it.
    pub(crate) idle: Option<(&'a Idle, Slot, &'a Arc<Prepared>)>,
    /// See [`crate::Job::down_with`].
    pub(crate) down_with: Reason,
    /// The memory of a container's target, which the probe updates. A single check has none.
    pub(crate) container: Option<&'a RefCell<Report>>,
}

impl<'a> Deref for Run<'a> {
    type Target = Connector<'a>;

    fn deref(&self) -> &Connector<'a> {
        &self.connector
    }
}

impl<'a> Run<'a> {
    pub(crate) fn new(
        options: &'a ConnectOptions,
        shared: &'a Shared,
        trace: &'a Trace,
        started: Instant,
        timeout: Duration,
    ) -> Self {
        let connector = Connector {
            options,
            system_names: &shared.names,
            trace,
            until: started + timeout,
        };
        Self {
            connector,
            shared,
            timeout,
            idle: None,
            down_with: Reason::None,
            container: None,
        }
    }

    /// Whether `error` is the cause of the current outage, so that it needs no excerpt.
    pub(crate) fn is_known(&self, error: &ProbeError) -> bool {
        error.reason() == Some(self.down_with)
    }

    pub(crate) const fn with_options(&self, options: &'a ConnectOptions) -> Self {
        let connector = Connector {
            options,
            ..self.connector
        };
        Self { connector, ..*self }
    }

    /// The same check with a later deadline.
    pub(crate) fn extended(&self, by: Duration) -> Self {
        let connector = Connector {
            until: self.until + by,
            ..self.connector
        };
        Self { connector, ..*self }
    }
}

impl Prepared {
    /// Performs the check, without a timeout.
    pub(crate) async fn run(&self, run: &Run<'_>) -> Result<(), ProbeError> {
        let period = self
            .cert_naming_hours
            .map(u64::from)
            .map(Duration::from_hours);
        run.trace.cert_naming_period.set(period);

        loop {
            let result = match &self.kind {
                // The most common kind runs without a further allocation.
                PreparedKind::Http(http) => Http::run(run, http).await,
                other => other.run(run).await,
            };
            if !result
                .as_ref()
                .is_err_and(|error| run.retries_with_openssl(error))
            {
                return result;
            }
        }
    }

    /// Every outcome passes through here, so this is where echoed secrets are removed.
    pub(crate) fn outcome(&self, trace: &Trace, found: Result<(), ProbeError>) -> Outcome {
        let mut outcome = trace.outcome(found);

        if outcome.result == CheckResult::Failed(Reason::Denied) {
            // The address was never contacted, so nothing is known about it.
            outcome.result = CheckResult::Inconclusive(InconclusiveReason::Denied);
        }
        if let CheckResult::Failed(_) = outcome.result {
            outcome.excerpt = excerpt::of(trace, self.secrets.as_deref());
        }
        if let Some(remarks) = trace.recorded_remarks() {
            remarks.apply(&mut outcome, self.secrets.as_deref());
            return outcome;
        }
        let inherited = self.kind.is_local().then(|| &*ENVIRONMENT);
        let own = self.secrets.as_deref();
        for secrets in own.into_iter().chain(inherited) {
            outcome.detail = outcome.detail.map(|detail| secrets.redact(&detail).into());
            outcome.cert_name = outcome.cert_name.map(|name| secrets.redact(&name).into());
        }
        outcome
    }
}
