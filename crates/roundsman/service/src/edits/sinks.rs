//! Validates sinks from the API, and sends test notifications.

use std::sync::Arc;

use agent::handle::NodeHandle;
use base::Duration;
use config::items::node_of;
use config::replicated::ALERTS;
use config_reader::{ConfigError, Node};
use health::alerting::{Answer, Message};
use net::Guard;
use net::http_client::HttpClient;
use notify::{SinkConfig, recovery_of, test_message};
use serde_json::Value;
use tokio::task::{JoinSet, spawn_blocking};

use crate::error::{Error, ErrorKind};
use crate::state::Service;

/// A browser or proxy would not wait for the longest timeouts.
const TIMEOUT_MAX: Duration = Duration::from_secs(30);

/// Returns the sink and the settings to store, with the stored secrets in place of `***`.
pub async fn parse(
    handle: &NodeHandle,
    name: &str,
    node: Node<'static>,
) -> Result<(SinkConfig, Value), Vec<ConfigError>> {
    let stored = handle.items().get(ALERTS, name).cloned();
    let name = name.to_owned();
    let validate = move || {
        let stored = stored.as_ref().map(|it| &it.settings);
        config::items::sink::validate(&name, node, stored)
    };
    let validated = spawn_blocking(validate).await;
    validated.expect("the parser does not panic")
}

/// Rejects a sink that could not connect to one of its hosts because of the address rules.
pub async fn check_addresses(handle: &NodeHandle, sink: &SinkConfig) -> Result<(), Error> {
    let checks = sink.hosts.iter().cloned().map(|host| {
        let guard = handle.sink_guard();
        async move { guard.check_host(&host).await }
    });
    let mut results = JoinSet::from_iter(checks).join_all().await.into_iter();
    results.try_for_each(|it| it.map_err(|why| Error::refused(vec![why])))
}

/// [`parse`] and [`check_addresses`] for the body of a request.
pub async fn admit(
    handle: &NodeHandle,
    name: &str,
    settings: &Value,
) -> Result<(SinkConfig, Value), Error> {
    let parsed = parse(handle, name, node_of(settings)).await;
    let (sink, settings) = parsed.map_err(Error::refused)?;
    check_addresses(handle, &sink).await?;
    Ok((sink, settings))
}

/// Sends a test notification through an unsaved sink.
pub async fn trial(service: &Service, sink: SinkConfig) -> Result<(), Error> {
    let permit = Arc::clone(&service.trials)
        .try_acquire_owned()
        .map_err(|_| {
            let limit = Service::TRIALS_MAX;
            let detail = format!("too many tests are running (limit: {limit}); try again");
            Error::new(ErrorKind::Busy, detail)
        })?;

    let name = Arc::clone(&sink.sink.name);
    let origin = service.handle.origin();
    let guard = service.handle.sink_guard();

    // A template blocks while it is rendered. The thread keeps the permit even if the client disconnects.
    let answer = spawn_blocking(move || {
        let _permit = permit;
        let runtime = tokio::runtime::Handle::current();
        let client = Arc::new(HttpClient::new().restricted(Some(guard)));
        let timeout = sink.sink.deadline.min(TIMEOUT_MAX);
        let send = |message: &Message| {
            let delivery = sink.deliver(message, &origin, &client);
            let answer = runtime.block_on(tokio::time::timeout(timeout, delivery));
            answer
                .unwrap_or_else(|_| Answer::Lost(format!("no response within {timeout:?}").into()))
        };

        let test = test_message(&sink.sink.name, origin.now);
        let answer = send(&test);
        if sink.channel.keeps_open() && matches!(answer, Answer::Delivered | Answer::Lost(_)) {
            send(&recovery_of(&test));
        }
        answer
    });

    let panicked = |_| Answer::Lost("internal error; see the log".into());
    delivered(&name, answer.await.unwrap_or_else(panicked))
}

/// Sends a test notification through a sink in effect.
pub async fn test_sink(handle: &NodeHandle, name: &str) -> Result<(), Error> {
    match handle.test_alert(name).await? {
        None => Err(Error::not_found(format!("there is no sink '{name}'"))),
        Some(answer) => delivered(name, answer),
    }
}

fn delivered(name: &str, answer: Answer) -> Result<(), Error> {
    let why = match answer {
        Answer::Delivered => return Ok(()),
        Answer::Refused(why)
        | Answer::Lost(why)
        | Answer::Rejected(why)
        | Answer::Doubtful(_, why)
        | Answer::Partial(_, why) => why.to_string(),
        Answer::Later(wait, why) => format!("{why}; retry after {wait:?}"),
    };
    let detail = format!("delivery to '{name}' failed: {why}");
    let error = Error::new(ErrorKind::Undelivered, detail);
    match Guard::remedy_of(&why) {
        Some(remedy) => Err(error.with_remedy(remedy)),
        None => Err(error),
    }
}
