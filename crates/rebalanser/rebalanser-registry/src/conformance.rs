//! The test suite that every implementation of [`Registry`] must pass.
//!
//! Run it against an empty registry that nothing else uses. It writes a few thousand keys and does not remove them.
//!
//! ```
//! use std::sync::Arc;
//!
//! use registry::Memory;
//! use registry::conformance::Suite;
//!
//! # #[tokio::main(flavor = "current_thread")] async fn main() {
//! let memory = Memory::new();
//! let report = Suite::new(move || Arc::new(memory.clone())).run().await;
//! assert!(report.failed.is_empty(), "{report:#?}");
//! # }
//! ```
//!
//! For a registry with a server, use [`Suite::over_tcp`] and [`Suite::with_restart`], which enable the checks of
//! lost connections and restarts. Checks fail by panicking, so the suite requires `panic = "unwind"`.

mod faults;
mod link;
mod steps;
mod watches;
mod writes;

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use self::link::{Link, Mode};
use crate::{Op, Registry};

/// How long one check may take, and how long a server may take to start.
const TIMEOUT: Duration = Duration::from_secs(120);

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;
type Check = (&'static str, Needs, fn(Arc<Subject>) -> Task);

/// The setup that a check needs in addition to two clients.
#[derive(Clone, Copy)]
enum Needs {
    Nothing,
    Tcp,
    Restart,
}

macro_rules! checks {
    ($($needs:ident $module:ident::$name:ident,)*) => {
        &[$((stringify!($name), Needs::$needs, |subject| Box::pin($module::$name(subject))),)*]
    };
}

/// Each check uses its own keys.
const CHECKS: &[Check] = checks![
    Nothing writes::all_changes_are_made_or_none,
    Nothing writes::a_recreated_key_is_not_unchanged,
    Nothing writes::any_text_is_a_key,
    Nothing writes::a_read_returns_all_keys_with_its_prefix_in_order,
    Nothing writes::writers_that_compare_lose_nothing,
    Nothing writes::the_size_limits_are_exact,
    Nothing writes::all_clients_see_one_identity,
    Nothing watches::events_come_in_order_and_whole,
    Nothing watches::a_watch_resumes_where_another_stopped,
    Nothing watches::a_new_folder_is_watched_too,
    Nothing watches::a_watch_from_a_future_revision_ends_with_a_gap,
    Tcp faults::a_lost_response_leaves_the_outcome_unknown,
    Nothing faults::an_abandoned_write_is_void_after_the_next_write,
    Tcp faults::a_watch_outlives_its_connection,
    Restart faults::a_restart_loses_nothing,
    Tcp faults::a_missing_server_is_unreachable,
];

/// The conformance suite for one registry, with its optional fault injection.
pub struct Suite {
    clients: Clients,
    restart: Option<Box<dyn Fn() -> Task + Send + Sync>>,
}

enum Clients {
    Direct(Box<dyn Fn() -> Arc<dyn Registry> + Send + Sync>),
    Tcp(
        SocketAddr,
        Box<dyn Fn(SocketAddr) -> Arc<dyn Registry> + Send + Sync>,
    ),
}

/// The result of [`Suite::run`]. The registry conforms if `failed` is empty.
#[derive(Clone, Debug, Default)]
#[must_use = "a failed check is only reported here"]
#[non_exhaustive]
pub struct Report {
    /// The names of the checks that passed.
    pub passed: Vec<&'static str>,
    /// The checks that need [`Suite::over_tcp`] or [`Suite::with_restart`], and therefore did not run.
    pub skipped: Vec<&'static str>,
    /// The name of each check that failed, and the reason.
    pub failed: Vec<(&'static str, String)>,
}

/// The clients and controls that a check uses.
struct Subject {
    /// Connects through `link`, if there is one.
    registry: Arc<dyn Registry>,
    /// A second client, which is never disturbed.
    other: Arc<dyn Registry>,
    link: Option<Link>,
    suite: Suite,
}

impl Suite {
    /// Tests the registry for which each call of `connect` returns a new client.
    pub fn new(connect: impl Fn() -> Arc<dyn Registry> + Send + Sync + 'static) -> Self {
        Self {
            clients: Clients::Direct(Box::new(connect)),
            restart: None,
        }
    }

    /// Tests the registry whose server listens on `server`.
    ///
    /// `connect` returns a new client for the address that it is given, which may be a proxy of the suite or a
    /// closed port. The client must use only that address, and must not connect before its first request.
    pub fn over_tcp(
        server: SocketAddr,
        connect: impl Fn(SocketAddr) -> Arc<dyn Registry> + Send + Sync + 'static,
    ) -> Self {
        Self {
            clients: Clients::Tcp(server, Box::new(connect)),
            restart: None,
        }
    }

    /// Lets the suite restart the server. `restart` stops it and starts it again with the same address and data.
    #[must_use]
    pub fn with_restart<F>(mut self, restart: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.restart = Some(Box::new(move || Box::pin(restart())));
        self
    }

    /// Runs all checks, one after the other, on the current Tokio runtime.
    ///
    /// # Panics
    ///
    /// If the registry does not respond to a first read within two minutes.
    pub async fn run(self) -> Report {
        let link = match &self.clients {
            Clients::Direct(_) => None,
            Clients::Tcp(server, _) => Some(Link::to(*server).await),
        };
        let subject = Arc::new(Subject {
            registry: self.connect(link.as_ref().map(|link| link.address)),
            other: self.connect(None),
            link,
            suite: self,
        });
        subject.ready().await;

        let mut report = Report::default();
        for &(name, needs, check) in CHECKS {
            if !subject.has(needs) {
                report.skipped.push(name);
                continue;
            }
            match tokio::spawn(timeout(TIMEOUT, check(subject.clone()))).await {
                Ok(Ok(())) => report.passed.push(name),
                Ok(Err(_)) => report
                    .failed
                    .push((name, format!("timed out after {TIMEOUT:?}"))),
                Err(panic) => report.failed.push((name, panic.to_string())),
            }

            if let Some(link) = &subject.link {
                link.set(Mode::Open);
            }
        }
        report
    }

    /// A new client, which connects to `instead` if that is given.
    fn connect(&self, instead: Option<SocketAddr>) -> Arc<dyn Registry> {
        match &self.clients {
            Clients::Direct(connect) => connect(),
            Clients::Tcp(server, connect) => connect(instead.unwrap_or(*server)),
        }
    }
}

impl std::fmt::Debug for Suite {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Suite").finish_non_exhaustive()
    }
}

impl Subject {
    const fn has(&self, needs: Needs) -> bool {
        match needs {
            Needs::Nothing => true,
            Needs::Tcp => self.link.is_some(),
            Needs::Restart => self.suite.restart.is_some(),
        }
    }

    async fn restart(&self) {
        if let Some(restart) = &self.suite.restart {
            restart().await;
            self.ready().await;
        }
    }

    async fn ready(&self) {
        let until = Instant::now() + TIMEOUT;
        let prefix = "ready".into();
        let read = Op::Read { prefix };
        while let Err(error) = self.other.submit(read.clone()).await {
            assert!(Instant::now() < until, "the registry is not ready: {error}");
            sleep(Duration::from_millis(100)).await;
        }
    }
}
