//! The PostgreSQL check: logs in, runs the query, and cancels it if it exceeds the timeout.

use std::cell::Cell;
use std::error::Error as _;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use model::{Phase, Reason};
use net::{Connector, Endpoint, Host, ProbeError, Socket, Trace};
use tokio::time::timeout;
use tokio_postgres::{CancelToken, Client, Config, Connection, Error, SimpleQueryMessage};

use super::Postgres;
use super::stream::{Negotiated, Stream, open};
use crate::Run;
use crate::sql::{self, Rows, closed};
use crate::tcp::run::escaped;

/// The time limit for cancelling a query, and again for ending the session.
const CLEANUP_MAX: Duration = Duration::from_secs(2);

type PreparedPostgres = sql::Prepared<Postgres>;

pub(super) async fn run(run: &Run<'_>, probe: &PreparedPostgres) -> Result<(), ProbeError> {
    let mut login = probe.session.clone();
    if let Some(password) = probe.password(run).await {
        login.password(&*password);
    }
    let mut socket = open(run, &run.options.endpoint, probe.requires_tls).await?;
    let response = session(run, &mut socket, &login, probe).await;
    socket.close(run.options.close);
    probe.expect.check::<Postgres>(run, &rows(&response?)).await
}

fn rows(response: &[SimpleQueryMessage]) -> Rows {
    let mut rows = Rows::default();
    for message in response {
        match message {
            SimpleQueryMessage::RowDescription(_) => rows = Rows::default(),
            SimpleQueryMessage::Row(row) => rows.push(row.try_get(0).ok().flatten()),
            _ => {}
        }
    }
    rows
}

async fn session(
    run: &Run<'_>,
    socket: &mut Socket,
    login: &Config,
    probe: &PreparedPostgres,
) -> Result<Vec<SimpleQueryMessage>, ProbeError> {
    run.enter(Phase::Processing);
    let peer = socket.peer().map(|ip| Endpoint {
        host: Host::Ip(ip),
        port: run.options.endpoint.port,
    });

    let failure = Cell::new(None);
    let stream = Stream::new(socket, &failure);
    let login = login.connect_raw(stream, Negotiated).await;
    let (client, connection) = login.map_err(|error| classify(&error, &failure, true))?;

    run.enter(Phase::Transfer);
    let mut driver = Driver {
        connection: Some(connection),
        error: None,
    };
    let peer = peer.as_ref().unwrap_or(&run.options.endpoint);
    let response = match query(run, probe, peer, &client, &mut driver).await {
        Some(response) => response.map_err(|error| {
            let cause = driver.error.as_ref().filter(|_| error.is_closed());
            classify(cause.unwrap_or(&error), &failure, false)
        }),
        None => Err(run.trace.timed_out(run.timeout)),
    };

    // Without a client, the connection sends Terminate and ends.
    drop(client);
    let ended = timeout(CLEANUP_MAX, poll_fn(|cx| driver.poll(cx)));
    let _ = run.trace.untimed(ended).await;
    response
}

/// Returns `None` after a timeout.
async fn query(
    run: &Run<'_>,
    probe: &PreparedPostgres,
    peer: &Endpoint,
    client: &Client,
    driver: &mut Driver<'_>,
) -> Option<Result<Vec<SimpleQueryMessage>, Error>> {
    let mut response = pin!(client.simple_query(&probe.query));
    let mut response = pin!(poll_fn(|cx| {
        let _ = driver.poll(cx);
        response.as_mut().poll(cx)
    }));

    // The check's own timer has the same deadline, but is polled later and waits for untimed work.
    let deadline = run.until + run.trace.untimed_total();
    if let Some(response) = run.trace.until(deadline, response.as_mut()).await {
        return Some(response);
    }

    // The server does not notice a closed connection while it runs a query.
    let cancelled = async {
        cancel(run, probe, peer, &client.cancel_token()).await?;
        Some(response.await)
    };
    let cancelled = run.trace.untimed(timeout(CLEANUP_MAX, cancelled)).await;
    if !matches!(cancelled, Ok(Some(_))) {
        run.trace
            .note("the query could not be cancelled and may still be running");
    }
    None
}

/// Sends a cancel request on a second connection to the same address.
async fn cancel(
    run: &Run<'_>,
    probe: &PreparedPostgres,
    peer: &Endpoint,
    token: &CancelToken,
) -> Option<()> {
    // This connection must not change the phases of the check.
    let trace = Trace::start();
    let connector = Connector {
        trace: &trace,
        until: Instant::now() + CLEANUP_MAX,
        ..**run
    };
    let mut socket = open(&connector, peer, probe.requires_tls).await.ok()?;
    let failure = Cell::new(None);
    let stream = Stream::new(&mut socket, &failure);
    token.cancel_query_raw(stream, Negotiated).await.ok()?;
    // The server closes the connection when it has handled the request.
    let _ = socket.receive(<[u8]>::len).await;
    Some(())
}

/// Polls a connection on the task of the check.
struct Driver<'a> {
    /// Dropped when it ends, which makes a pending query fail.
    connection: Option<Connection<Stream<'a>, Stream<'a>>>,
    error: Option<Error>,
}

impl Driver<'_> {
    /// Ready when the connection has ended. Notices are discarded.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while let Some(connection) = &mut self.connection {
            match ready!(connection.poll_message(cx)) {
                Some(Ok(_)) => {}
                end => (self.connection, self.error) = (None, end.and_then(Result::err)),
            }
        }
        Poll::Ready(())
    }
}

fn classify(error: &Error, failure: &Cell<Option<ProbeError>>, is_login: bool) -> ProbeError {
    if let Some(error) = error.as_db_error() {
        let code = error.code().code();
        // Quotes stay readable, because most messages have some.
        let message = escaped(error.message(), 200).replace("\\\"", "\"");
        let detail = format!("{message} (SQLSTATE {})", escaped(code, 5));
        return ProbeError::new(reason(code, error.message(), is_login), detail);
    }

    if let Some(failure) = failure.take() {
        return failure;
    }
    if error.is_closed() {
        return closed();
    }

    let cause = error.source().map(|cause| escaped(&cause.to_string(), 200));
    // The library does not expose the kind of an error.
    let (reason, detail) = match (&*error.to_string(), cause) {
        ("invalid configuration", _) => (
            Reason::LoginFailed,
            "the server requires a password".to_owned(),
        ),
        ("authentication error", Some(cause)) => (Reason::LoginFailed, cause),
        (kind, Some(cause)) => (Reason::Unexpected, format!("{kind}: {cause}")),
        (kind, None) => (Reason::Unexpected, kind.to_owned()),
    };
    ProbeError::new(reason, detail)
}

/// PgBouncer has one SQLSTATE for all its errors. These mean that it is full or lacks a server.
const POOLER_UNAVAILABLE: [&str; 9] = [
    "no more connections allowed",
    "client connections exceeded",
    "query_wait_timeout",
    "client_login_timeout",
    "cannot connect to server",
    "server login has been failing",
    "server conn crashed",
    "shutting down",
    "is disabled",
];

fn reason(sqlstate: &str, message: &str, is_login: bool) -> Reason {
    // Shutdown or startup; too many connections; a database that accepts no connections.
    let is_unavailable = matches!(sqlstate, "57P01" | "57P02" | "57P03" | "53300")
        || is_login && (sqlstate.starts_with("53") || sqlstate == "55000")
        || sqlstate == "08P01" && POOLER_UNAVAILABLE.iter().any(|it| message.contains(it));
    match (is_unavailable, is_login) {
        (true, _) => Reason::NotServing,
        (false, true) => Reason::LoginFailed,
        (false, false) => Reason::QueryFailed,
    }
}
