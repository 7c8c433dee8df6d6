//! The MySQL check: logs in, runs the query and quits, and avoids aborting a handshake.
//!
//! After `max_connect_errors` aborted handshakes, the server blocks every client at the node's
//! address. Only a successful login resets that count, but a rejected one does not raise it. A check
//! that must not or cannot log in therefore ends with [`Greeted::decline`], if necessary after its
//! timeout.

use std::cell::RefCell;
use std::pin::{Pin, pin};
use std::time::{Duration, Instant};

use model::Phase;
use net::connect::{connect, upgrade};
use net::{ProbeError, TlsTarget};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::connection::Connection;
use super::login::{Account, Greeted, Greeting};
use super::{MySql, query};
use crate::Run;
use crate::sql::{DEFAULT_QUERY, Prepared, no_tls};

/// How long a check that has its result waits for the end of its connection.
const CLEANUP_MAX: Duration = Duration::from_secs(1);
/// How long a connection then stays open in the background. A stalled server counts each closed
/// connection in its backlog when it continues.
const LINGER_MAX: Duration = Duration::from_hours(1);
/// Limits the descriptors that such connections take from the process.
static LINGERING: Semaphore = Semaphore::const_new(256);

pub(super) async fn run(run: &Run<'_>, probe: &Prepared<MySql>) -> Result<(), ProbeError> {
    let password = probe.password(run).await.unwrap_or_default();
    let greeted = open(run, probe).await?;
    let is_mariadb = greeted.greeting.is_mariadb();

    run.enter(Phase::Processing);
    let mut login = Box::pin(greeted.log_in(probe.session.clone(), password));
    let mut connection = match in_time(run, login.as_mut()).await {
        Ok(result) => result?,
        Err(timed_out) => {
            let ending = async move {
                if let Ok(connection) = login.await {
                    connection.quit().await;
                }
            };
            finish(run, ending).await;
            return Err(timed_out);
        }
    };

    run.enter(Phase::Transfer);
    let statements = async {
        if &*probe.query == DEFAULT_QUERY {
            return query::execute(&mut connection, &probe.query).await;
        }

        query::limit_time(&mut connection, is_mariadb, run.timeout).await?;
        let started = Instant::now();
        let rows = query::execute(&mut connection, &probe.query).await;

        // The server's limit can expire before the check's own timer is polled. A function that it
        // interrupts, such as `BENCHMARK`, still returns a row, which must not pass the check.
        if started.elapsed() >= run.timeout {
            return Err(run.trace.timed_out(run.timeout));
        }
        rows
    };
    let rows = in_time(run, pin!(statements)).await.flatten();

    let _ = run
        .trace
        .untimed(timeout(CLEANUP_MAX, connection.quit()))
        .await;
    probe.expect.check::<MySql>(run, &rows?).await
}

/// Connects, and starts TLS if the target has TLS options and the server supports it.
async fn open(run: &Run<'_>, probe: &Prepared<MySql>) -> Result<Greeted, ProbeError> {
    let account = &probe.session;
    let greeted = greet(run, account).await?;
    match run.options.secure.as_deref() {
        Some(secure) if greeted.greeting.offers_tls() => {
            start_tls(run, secure, greeted, account).await
        }
        Some(_) if probe.requires_tls => {
            finish(run, greeted.decline(account.clone())).await;
            Err(no_tls())
        }
        _ => Ok(greeted),
    }
}

async fn greet(run: &Run<'_>, account: &Account) -> Result<Greeted, ProbeError> {
    let socket = connect(run, &run.options.endpoint, None, true).await?;
    let mut connection = Connection::new(socket);

    run.enter(Phase::Processing);
    let greeting = in_time(run, pin!(Greeting::read(&mut connection))).await;
    let timed_out = match greeting {
        Ok(greeting) => {
            return greeting.map(|greeting| Greeted {
                connection,
                greeting,
            });
        }
        Err(timed_out) => timed_out,
    };

    let account = account.clone();
    let ending = async move {
        if let Ok(greeting) = Greeting::read(&mut connection).await {
            Greeted {
                connection,
                greeting,
            }
            .decline(account)
            .await;
        }
    };
    finish(run, ending).await;
    Err(timed_out)
}

async fn start_tls(
    run: &Run<'_>,
    secure: &TlsTarget,
    greeted: Greeted,
    account: &Account,
) -> Result<Greeted, ProbeError> {
    let socket = greeted
        .greeting
        .request_tls(greeted.connection, account)
        .await?;

    // The fallback to OpenSSL opens another connection, whose greeting has another nonce.
    let latest = RefCell::new(greeted.greeting);
    let reopen = async || {
        let socket = connect(run, &run.options.endpoint, None, true).await?;
        let mut connection = Connection::new(socket);
        let greeting = Greeting::read(&mut connection).await?;
        latest.replace(greeting.clone());
        greeting.request_tls(connection, account).await
    };

    let mut handshake = pin!(upgrade(run, secure, socket, reopen));
    let (socket, error) = match in_time(run, handshake.as_mut()).await {
        Ok(Ok(socket)) => return Ok(Greeted::secured(socket, latest.borrow().clone())),
        Ok(Err(error)) => (None, error),
        Err(timed_out) => {
            // The handshake borrows from the check, so it cannot continue in the background.
            let late = run.trace.untimed(timeout(CLEANUP_MAX, handshake)).await;
            (late.ok().and_then(Result::ok), timed_out)
        }
    };

    if let Some(socket) = socket.or_else(|| run.trace.take_rejected()) {
        let greeted = Greeted::secured(socket, latest.borrow().clone());
        finish(run, greeted.decline(account.clone())).await;
    }
    Err(error)
}

/// Polls `step` until the check's deadline. Unlike the check's own timer, which is polled later,
/// this leaves the connection open.
async fn in_time<F: Future>(run: &Run<'_>, step: Pin<&mut F>) -> Result<F::Output, ProbeError> {
    let deadline = run.until + run.trace.untimed_total();
    let output = run.trace.until(deadline, step).await;
    output.ok_or_else(|| run.trace.timed_out(run.timeout))
}

/// Runs the end of a handshake outside the check's time, and in the background if it is slow.
async fn finish(run: &Run<'_>, ending: impl Future<Output = ()> + Send + 'static) {
    let mut ending = Box::pin(ending);
    let waited = run.trace.untimed(timeout(CLEANUP_MAX, &mut ending)).await;
    if waited.is_err()
        && let Ok(permit) = LINGERING.try_acquire()
    {
        tokio::spawn(async move {
            let _ = timeout(LINGER_MAX, ending).await;
            drop(permit);
        });
    }
}
