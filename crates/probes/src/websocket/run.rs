//! The WebSocket check. `tungstenite` implements the protocol on in-memory buffers, and this
//! module moves their bytes to and from the socket.

use std::collections::VecDeque;
use std::io::{self, Read, Write};

use health::{Phase, Reason};
use net::connect::{Socket, connect, io_error};
use net::trace::ProbeError;
use tungstenite::error::ProtocolError;
use tungstenite::handshake::client::generate_key;
use tungstenite::protocol::WebSocketConfig;
use tungstenite::{Error, HandshakeError, Message, WebSocket, http};

use crate::Run;
use crate::dialogue::PreparedStep;
use crate::http::request::Request;
use crate::pattern::Pattern;
use crate::tcp::run::received;

/// The largest message that is read.
const MESSAGE_MAX: usize = 1 << 20;

/// The handshake request without its WebSocket headers, and the steps that follow it.
pub(crate) struct PreparedWebSocket {
    pub(super) request: Request,
    pub(super) steps: Box<[PreparedStep]>,
}

pub(super) async fn run(run: &Run<'_>, probe: &PreparedWebSocket) -> Result<(), ProbeError> {
    let secure = run.options.secure.as_deref();
    let mut socket = connect(run, &run.options.endpoint, secure, true).await?;
    run.enter(Phase::Processing);
    let mut session = handshake(&mut socket, &probe.request).await?;
    run.trace.record_status(101);
    for step in &probe.steps {
        run.enter(Phase::Transfer);
        match step {
            PreparedStep::Send(text) => {
                let message = Message::text(String::from_utf8_lossy(text).into_owned());
                session.send(message).map_err(failure)?;
                session.get_mut().send(&mut socket, Phase::Transfer).await?;
            }
            PreparedStep::Expect(pattern) => {
                expect(run, &mut socket, &mut session, pattern).await?
            }
        }
    }
    // The check has passed, so a failure to close does not count.
    let _ = session.close(None);
    let _ = session.get_mut().send(&mut socket, Phase::Transfer).await;
    socket.close(run.options.close);
    Ok(())
}

async fn handshake(socket: &mut Socket, request: &Request) -> Result<WebSocket<Pipe>, ProbeError> {
    // Only the path of this URI is sent; the Host header is among the others.
    let mut upgrade = http::Request::get(format!("ws://target{}", request.path))
        .header("Connection", "Upgrade")
        .header("Upgrade", "websocket")
        .header("Sec-WebSocket-Version", "13")
        .header("Sec-WebSocket-Key", generate_key());
    for (name, value) in request.headers.iter().filter(|it| it.0 != "Connection") {
        upgrade = upgrade.header(name, &value[..]);
    }
    let upgrade = upgrade.body(()).map_err(|error| failure(error.into()))?;
    let config = WebSocketConfig::default()
        .read_buffer_size(4 << 10)
        .max_frame_size(Some(MESSAGE_MAX))
        .max_message_size(Some(MESSAGE_MAX));
    let mut state = tungstenite::client::client_with_config(upgrade, Pipe::default(), Some(config));
    loop {
        match state {
            Ok((session, _)) => return Ok(session),
            Err(HandshakeError::Failure(error)) => return Err(failure(error)),
            Err(HandshakeError::Interrupted(mut waiting)) => {
                let pipe = waiting.get_mut().get_mut();
                pipe.transfer(socket, Phase::Processing).await?;
                state = waiting.handshake();
            }
        }
    }
}

/// Reads messages until one matches. Servers often send a greeting before the response.
async fn expect(
    run: &Run<'_>,
    socket: &mut Socket,
    session: &mut WebSocket<Pipe>,
    pattern: &Pattern,
) -> Result<(), ProbeError> {
    loop {
        match session.read() {
            Ok(message @ (Message::Text(_) | Message::Binary(_))) => {
                let data = message.into_data();
                if pattern.find(run, &data).await?.is_some() {
                    return Ok(());
                }
                let detail = || format!("no match of {pattern}{}", received(&data));
                run.trace.record_unexpected(detail);
            }
            Ok(Message::Close(frame)) => {
                let code = frame.map(|it| format!(" with code {} {:?}", it.code, &*it.reason));
                let code = code.unwrap_or_default();
                let detail =
                    format!("the server closed the WebSocket{code} before a match of {pattern}");
                return Err(ProbeError::new(Reason::Unexpected, detail));
            }
            Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_)) => {}
            Err(Error::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => {
                session.get_mut().transfer(socket, Phase::Transfer).await?;
            }
            Err(error) => return Err(failure(error)),
        }
    }
}

fn failure(error: Error) -> ProbeError {
    match error {
        Error::Http(response) => {
            let status = response.status().as_u16();
            let detail = format!("the handshake returned status {status}, expected 101");
            ProbeError::new(Reason::Status(status), detail)
        }
        Error::Protocol(
            ProtocolError::HandshakeIncomplete | ProtocolError::ResetWithoutClosingHandshake,
        ) => ProbeError::new(Reason::ClosedEarly, "the server closed the connection"),
        Error::Protocol(ProtocolError::HttparseError(error)) => ProbeError::new(
            Reason::NotHttp,
            format!("invalid handshake response: {error}"),
        ),
        Error::Capacity(error) => ProbeError::new(Reason::TooLarge, error.to_string()),
        other => ProbeError::new(Reason::Unexpected, other.to_string()),
    }
}

/// A non-blocking stream over two buffers. Each holds at most one read or one message.
#[derive(Debug, Default)]
struct Pipe {
    incoming: VecDeque<u8>,
    outgoing: Vec<u8>,
    is_closed: bool,
}

impl Pipe {
    async fn send(&mut self, socket: &mut Socket, phase: Phase) -> Result<(), ProbeError> {
        let sent = socket.send(&std::mem::take(&mut self.outgoing)).await;
        sent.map_err(|error| io_error(&error, phase))
    }

    /// Sends pending bytes, such as a pong, and then waits for more input.
    async fn transfer(&mut self, socket: &mut Socket, phase: Phase) -> Result<(), ProbeError> {
        self.send(socket, phase).await?;
        let read = socket.receive(|bytes| {
            self.incoming.extend(bytes);
            self.is_closed = bytes.is_empty();
        });
        read.await.map_err(|error| io_error(&error, phase))
    }
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.incoming.is_empty() && !self.is_closed {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.incoming.read(buffer)
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.outgoing.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
