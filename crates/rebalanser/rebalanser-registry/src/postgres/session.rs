//! One connection to PostgreSQL or to a pooler, which carries all requests and notifications.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use tokio::sync::{Mutex, Semaphore, broadcast};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_postgres::types::Type;
use tokio_postgres::{AsyncMessage, Client};

use super::REQUEST_TIMEOUT;
use super::connect::{announced_process, log_in};
use super::failure::Failure;
use super::install::{Home, Schema};
use super::migrations::{self, VERSION};
use super::request::{Caller, Request, Response};
use super::settings::Settings;
use crate::net::Target;
use crate::{Identity, Refusal};

/// The most statements in flight on a direct connection.
const PIPELINE: usize = 16;

pub(super) struct Session {
    client: Client,
    home: Arc<Home>,
    is_pooled: AtomicBool,
    /// The registry whose channel this connection listens on.
    listening: Mutex<Option<Identity>>,
    in_flight: Arc<Semaphore>,
    connection: AbortHandle,
}

impl Session {
    /// Sends the payload of each notification to `wakeups`.
    pub(super) async fn open(
        settings: &Settings,
        target: &Target,
        wakeups: broadcast::Sender<String>,
    ) -> Result<Arc<Self>, Failure> {
        let login = log_in(settings, target).await;
        let (client, mut connection) = login.map_err(Failure::Refused)?;

        let connection = tokio::spawn(async move {
            while let Some(Ok(message)) = poll_fn(|cx| connection.poll_message(cx)).await {
                if let AsyncMessage::Notification(notification) = message {
                    let identity = notification.channel().trim_start_matches("rebalanser_");
                    let _ = wakeups.send(format!("{} @{identity}", notification.payload()));
                }
            }
        });

        let session = Arc::new(Self {
            client,
            home: settings.home.clone(),
            is_pooled: AtomicBool::new(true),
            listening: Mutex::default(),
            // A pooler may reassign its server connection after any response, so it gets no pipeline.
            in_flight: Arc::new(Semaphore::new(1)),
            connection: connection.abort_handle(),
        });

        let process = session.run(Instant::now() + REQUEST_TIMEOUT, |session| async move {
            let row = session
                .client
                .query_typed_one("SELECT pg_backend_pid()", &[])
                .await?;
            Ok(row.try_get::<_, i32>(0)?)
        });
        let process = process.await?;
        let announced = announced_process(&session.client).await;
        if announced == Some(process) {
            session.is_pooled.store(false, Relaxed);
            session.in_flight.add_permits(PIPELINE - 1);
        }
        Ok(session)
    }

    /// Behind a pooler, each statement may run in another server process, so LISTEN does not work.
    pub(super) fn is_pooled(&self) -> bool {
        self.is_pooled.load(Relaxed)
    }

    pub(super) fn is_open(&self) -> bool {
        !self.client.is_closed() && !self.in_flight.is_closed()
    }

    /// Makes a pooler close one of its server connections, which it would otherwise keep offering.
    ///
    /// A pooler cannot reuse a connection whose client has left in the middle of a transaction.
    pub(super) async fn evict(self: Arc<Self>) {
        if !self.is_pooled() {
            return;
        }
        let begin = |session: Arc<Self>| async move {
            // No request may run inside this transaction.
            session.in_flight.close();
            Ok(session.client.batch_execute("BEGIN").await?)
        };
        let _ = self.run(Instant::now() + REQUEST_TIMEOUT, begin).await;
    }

    pub(super) async fn request(
        self: &Arc<Self>,
        request: Request,
        caller: Caller,
        until: Instant,
    ) -> Result<Response, Failure> {
        self.run(until, |session| async move {
            let is_watch = matches!(request, Request::Events(..) | Request::MoreEvents(..));
            let channel = caller.known.filter(|_| is_watch && !session.is_pooled());
            let listens = channel.is_some();
            if let Some(known) = channel {
                session.listen(known.identity).await?;
            }
            let schema = session.home.locate(&session.client).await?;
            request
                .call(&session.client, &schema, caller, listens)
                .await
        })
        .await
    }

    async fn listen(&self, identity: Identity) -> Result<(), Failure> {
        let mut listening = self.listening.lock().await;
        if *listening != Some(identity) {
            let statement = format!("UNLISTEN *; LISTEN rebalanser_{identity}");
            self.client.batch_execute(&statement).await?;
            *listening = Some(identity);
        }
        Ok(())
    }

    /// Queries the server's position, creates the tables if they are missing, and migrates older routines.
    ///
    /// Older routines still work, so a failed migration only adds a warning to the response.
    pub(super) async fn status(
        self: &Arc<Self>,
        caller: Caller,
    ) -> Result<(Response, Option<String>), Failure> {
        let until = || Instant::now() + REQUEST_TIMEOUT;
        let locate = |session: Arc<Self>| async move { session.home.locate(&session.client).await };
        let schema = self.run(until(), locate).await?;

        let status = |session: Arc<Self>| {
            let schema = schema.clone();
            async move {
                Request::Status
                    .call(&session.client, &schema, caller, false)
                    .await
            }
        };
        let mut response = self.run(until(), status).await;

        if matches!(response, Err(Failure::Missing(_))) {
            let installed = self
                .run(until(), |it| it.install(schema.clone(), caller))
                .await;
            // If this client failed, another one may have succeeded.
            let second = self.run(until(), status).await;
            response = second.map_err(|failure| installed.err().unwrap_or(failure));
        }
        let response = response?;
        self.home.schema.get_or_init(|| schema.clone());

        let Some(from) = response.version.filter(|it| *it < VERSION) else {
            return Ok((response, None));
        };
        let migrate = |it: Arc<Self>| async move { it.home.install(&it.client, &schema).await };
        let migrated = self.run(until(), migrate).await;
        Ok((response, migrations::report(from, migrated)))
    }

    async fn install(self: Arc<Self>, schema: Schema, caller: Caller) -> Result<(), Failure> {
        if let Some(known) = caller.known {
            self.home.yield_to_restore(&self.client, known).await?;
        }
        self.home.install(&self.client, &schema).await
    }

    /// Describes each bloated table.
    pub(super) async fn bloat(self: &Arc<Self>) -> Result<Vec<String>, Failure> {
        self.run(Instant::now() + REQUEST_TIMEOUT, |session| async move {
            let schema = session.home.locate(&session.client).await?;
            let query = format!("SELECT {}", schema.qualify("rebalanser_bloat($1)"));
            let home = schema.search_path();
            let rows = session
                .client
                .query_typed(&query, &[(&home, Type::TEXT)])
                .await?;
            rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
        })
        .await
    }

    /// Runs a statement in its own task, so that it counts as in flight even if the caller has given up.
    async fn run<T, F>(
        self: &Arc<Self>,
        until: Instant,
        statement: impl FnOnce(Arc<Self>) -> F,
    ) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        let unsent = |why: &str| Failure::Refused(Refusal::Unreachable(why.to_owned()));
        let late = || Failure::Unknown("the request timed out".to_owned());
        let permit = timeout_at(until, self.in_flight.clone().acquire_owned()).await;
        let permit = permit.map_err(|_| unsent("earlier requests have not finished"))?;
        let permit = permit.ok().filter(|_| self.is_open());
        let permit = permit.ok_or_else(|| unsent("the connection is closed"))?;

        let session = self.clone();
        let statement = statement(self.clone());
        let task = tokio::spawn(async move {
            let result = timeout(REQUEST_TIMEOUT, statement).await;
            if result.is_err() {
                session.in_flight.close();
                session.connection.abort();
            }
            drop(permit);
            result.ok()
        });

        let result = timeout_at(until, task).await.ok().and_then(Result::ok);
        result.flatten().unwrap_or_else(|| Err(late()))
    }
}
