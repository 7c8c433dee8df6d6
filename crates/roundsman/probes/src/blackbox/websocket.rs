//! The `websocket` prober. Unlike a native check, `expect` applies to the very next message.

use std::time::Instant;

use model::Phase;
use net::{Alpn, Trace, endpoint_of};
use url::Url;

use super::http::{USER_AGENT, authorization, check_headers, read_headers};
use super::matching::Subject;
use super::modules::{QueryResponse, WebSocketModule};
use super::tcp::hide_sent;
use super::{Failure, Probing, host_name};
use crate::http::request::Request;
use crate::tcp::run::received;
use crate::websocket::session::{Received, Session};

const DURATION: &str = "probe_websocket_duration_seconds";
const MISMATCH: &str = "probe_websocket_failed_due_to_regex";

pub(super) async fn run(probing: &Probing<'_>, module: &WebSocketModule) -> Result<bool, Failure> {
    let gauges = &probing.gauges;
    gauges.set("probe_websocket_connection_upgraded", 0.0);
    gauges.set("probe_websocket_status_code", 0.0);
    gauges.set(MISMATCH, 0.0);
    hide_sent(gauges, &module.dialogue);

    let url = Url::parse(&probing.request.target).ok();
    let url = url.filter(|url| matches!(url.scheme(), "ws" | "wss"));
    let url = url.ok_or("the target must be a URL that starts with ws:// or wss://")?;
    let target = endpoint_of(&url).ok_or("the target has no host")?;
    let request = request(module, &url)?;
    request.secrets(&mut gauges.secrets.borrow_mut());

    let endpoint = probing
        .resolve(&target, module.ip.0, Some(DURATION))
        .await?;
    let secure = || probing.secure(&module.tls, &host_name(&target), Alpn::Http);
    let options = probing.options(endpoint, (url.scheme() == "wss").then(secure).transpose()?);

    let trace = Trace::start();
    let session = Session::open(&probing.run(&options, &trace), &request).await;

    let outcome = trace.outcome(Ok(()));
    let took = |phase| outcome.phases.get(phase);
    gauges.add_phase(DURATION, "connect", took(Phase::Connect));
    gauges.add_phase(
        DURATION,
        "processing",
        took(Phase::Tls) + took(Phase::Processing),
    );
    gauges.set(
        "probe_websocket_status_code",
        f64::from(outcome.http_status.unwrap_or(0)),
    );

    let mut session = session?;
    gauges.set("probe_websocket_connection_upgraded", 1.0);

    if !module.dialogue.is_empty() {
        // This value remains after an error or a timeout.
        gauges.set(MISMATCH, 1.0);
        let start = Instant::now();
        let result = converse(&mut session, &module.dialogue).await;
        gauges.add_phase(DURATION, "transfer", start.elapsed());
        result?;
        gauges.set(MISMATCH, 0.0);
    }

    session.close().await;
    Ok(true)
}

fn request(module: &WebSocketModule, url: &Url) -> Result<Request, String> {
    if !url.username().is_empty() || url.password().is_some() {
        return Err("a WebSocket URL cannot contain credentials; use 'basic_auth'".to_owned());
    }
    let mut headers = read_headers(&module.headers)?;
    if let Some(credentials) = &module.credentials {
        headers.push(("Authorization".to_owned(), authorization(credentials)?));
    }
    if !headers
        .iter()
        .any(|(name, _)| name.eq_ignore_ascii_case("user-agent"))
    {
        headers.push(("User-Agent".to_owned(), USER_AGENT.to_owned()));
    }
    check_headers(&headers)?;
    Ok(Request::new("GET", url, headers, None, true))
}

async fn converse(session: &mut Session, dialogue: &[QueryResponse]) -> Result<(), Failure> {
    for entry in dialogue {
        let mut reply = entry.send.clone();
        if let Some(regex) = &entry.expect {
            let message = match session.receive().await? {
                Received::Message(message) => message,
                Received::Closed(code) => {
                    return Err(format!("the server closed the WebSocket{code}").into());
                }
            };
            let subject = Subject::new(&message);
            if !subject.matches(regex) {
                return Err(format!("no match of {regex}{}", received(&message)).into());
            }
            reply = subject.expand(regex, &reply);
        }
        if !reply.is_empty() {
            session.send(&reply).await?;
        }
    }
    Ok(())
}
