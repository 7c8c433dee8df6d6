//! The WebSocket check.

use model::{Phase, Reason};
use net::trace::ProbeError;

use super::session::{Received, Session};
use crate::Run;
use crate::dialogue::PreparedStep;
use crate::http::dynamic::Dynamic;
use crate::http::request::Request;
use crate::pattern::Pattern;
use crate::tcp::run::{escaped, received};

/// The handshake request without its WebSocket headers, and the steps that follow it.
pub(crate) struct PreparedWebSocket {
    pub(super) handshake: Dynamic,
    pub(super) steps: Box<[PreparedStep]>,
}

pub(super) async fn run(run: &Run<'_>, probe: &PreparedWebSocket) -> Result<(), ProbeError> {
    let send = async |request: &Request| converse(run, request, &probe.steps).await;
    let request = probe.handshake.request.clone();
    probe.handshake.run(run, request, send).await
}

async fn converse(
    run: &Run<'_>,
    request: &Request,
    steps: &[PreparedStep],
) -> Result<(), ProbeError> {
    let mut session = Session::open(run, request).await?;
    check_protocol(request, session.protocol.as_deref())?;
    for step in steps {
        run.enter(Phase::Transfer);
        match step {
            PreparedStep::Send(text) => session.send(text).await?,
            PreparedStep::Expect(pattern) => expect(run, &mut session, pattern).await?,
        }
    }
    session.close().await;
    Ok(())
}

/// The server must select one of the offered subprotocols, and none if none was offered.
fn check_protocol(request: &Request, selected: Option<&str>) -> Result<(), ProbeError> {
    let offered = String::from_utf8_lossy(request.header("Sec-WebSocket-Protocol"));
    let detail = match selected {
        None if offered.is_empty() => return Ok(()),
        Some(name) if offered.split(',').any(|it| it.trim() == name) => return Ok(()),
        None => "the server selected none of the offered subprotocols".to_owned(),
        Some(name) => {
            let name = escaped(name, 80);
            format!("the server selected the subprotocol \"{name}\", which was not offered")
        }
    };
    Err(ProbeError::new(Reason::Unexpected, detail))
}

/// Reads messages until one matches. Servers often send a greeting before the response.
async fn expect(run: &Run<'_>, session: &mut Session, pattern: &Pattern) -> Result<(), ProbeError> {
    loop {
        match session.receive().await? {
            Received::Message(data) => {
                if pattern.find(run, &data).await?.is_some() {
                    return Ok(());
                }
                let detail = || format!("no match of {pattern}{}", received(&data));
                run.trace.record_unexpected(detail);
            }
            Received::Closed(code) => {
                let detail =
                    format!("the server closed the WebSocket{code} before a match of {pattern}");
                return Err(ProbeError::new(Reason::Unexpected, detail));
            }
        }
    }
}
