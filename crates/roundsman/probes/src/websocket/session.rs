//! A WebSocket client, shared by the native check and `/probe`.
//!
//! `tungstenite` implements the framing on in-memory buffers, and this module moves their bytes to
//! and from the socket. The library's handshake is not used, because it rejects a `Connection`
//! header with several tokens.

use std::collections::VecDeque;
use std::io::{self, Read, Write};

use model::{Phase, Reason};
use net::connect::{Socket, connect, io_error};
use net::{Close, ProbeError};
use tungstenite::error::ProtocolError;
use tungstenite::handshake::client::generate_key;
use tungstenite::handshake::derive_accept_key;
use tungstenite::protocol::{Role, WebSocketConfig};
use tungstenite::{Bytes, Error, Message, WebSocket};

use crate::Run;
use crate::http::request::Request;
use crate::http::response::HEAD_MAX;

/// The largest message that is read.
const MESSAGE_MAX: usize = 1 << 20;
const HEADERS_MAX: usize = 256;

pub(crate) struct Session {
    socket: Socket,
    frames: WebSocket<Pipe>,
    pub(crate) protocol: Option<String>,
}

/// The next event of a session.
pub(crate) enum Received {
    /// A text or binary message.
    Message(Bytes),
    /// The server closed the WebSocket. The text describes its code, if it sent one.
    Closed(String),
}

impl Session {
    /// Connects and performs the handshake. `request` lacks the WebSocket headers.
    pub(crate) async fn open(run: &Run<'_>, request: &Request) -> Result<Self, ProbeError> {
        let secure = run.options.secure.as_deref();
        let mut socket = connect(run, &run.options.endpoint, secure, true).await?;
        run.enter(Phase::Processing);

        let key = generate_key();
        let mut request = request.clone();
        request.remove("Connection");
        let upgrade = [
            ("Connection", "Upgrade"),
            ("Upgrade", "websocket"),
            ("Sec-WebSocket-Version", "13"),
            ("Sec-WebSocket-Key", &key),
        ];
        let upgrade = upgrade.map(|(name, value)| (name.to_owned(), value.as_bytes().to_vec()));
        request.headers.extend(upgrade);

        let mut pipe = Pipe {
            outgoing: request.bytes().into(),
            ..Pipe::default()
        };

        let protocol = loop {
            pipe.transfer(&mut socket, Phase::Processing).await?;
            if let Some((length, protocol)) = verify(run, pipe.incoming.make_contiguous(), &key)? {
                pipe.incoming.drain(..length);
                break protocol;
            }
            if pipe.is_closed {
                return Err(closed());
            }
            if pipe.incoming.len() > HEAD_MAX {
                let detail = format!("the handshake response exceeds {HEAD_MAX} bytes");
                return Err(ProbeError::new(Reason::TooLarge, detail));
            }
        };

        let config = WebSocketConfig::default()
            .read_buffer_size(4 << 10)
            .max_frame_size(Some(MESSAGE_MAX))
            .max_message_size(Some(MESSAGE_MAX));
        Ok(Self {
            socket,
            frames: WebSocket::from_raw_socket(pipe, Role::Client, Some(config)),
            protocol,
        })
    }

    pub(crate) async fn send(&mut self, text: &[u8]) -> Result<(), ProbeError> {
        let message = Message::text(String::from_utf8_lossy(text).into_owned());
        self.frames.send(message).map_err(failure)?;
        let pipe = self.frames.get_mut();
        pipe.send(&mut self.socket, Phase::Transfer).await
    }

    /// Waits for a message, and responds to pings meanwhile.
    pub(crate) async fn receive(&mut self) -> Result<Received, ProbeError> {
        loop {
            match self.frames.read() {
                Ok(message @ (Message::Text(_) | Message::Binary(_))) => {
                    return Ok(Received::Message(message.into_data()));
                }
                Ok(Message::Close(frame)) => {
                    let code = frame.map(|it| format!(" with code {} {:?}", it.code, &*it.reason));
                    return Ok(Received::Closed(code.unwrap_or_default()));
                }
                Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_)) => {}
                Err(Error::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => {
                    let pipe = self.frames.get_mut();
                    pipe.transfer(&mut self.socket, Phase::Transfer).await?;
                }
                Err(error) => return Err(failure(error)),
            }
        }
    }

    /// The probe has passed at this point, so a failure to close does not count.
    pub(crate) async fn close(mut self) {
        let _ = self.frames.close(None);
        let pipe = self.frames.get_mut();
        let _ = pipe.send(&mut self.socket, Phase::Transfer).await;
        self.socket.close(Close::Fin);
    }
}

/// Checks the handshake response (RFC 6455, section 4.1). Returns its length and the selected
/// subprotocol, or `None` if it is incomplete.
fn verify(
    run: &Run<'_>,
    bytes: &[u8],
    key: &str,
) -> Result<Option<(usize, Option<String>)>, ProbeError> {
    let mut slots = vec![httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut response = httparse::Response::new(&mut slots);
    let parsed = response.parse(bytes).map_err(|error| {
        let detail = format!("invalid handshake response: {error}");
        ProbeError::new(Reason::NotHttp, detail)
    })?;
    let httparse::Status::Complete(length) = parsed else {
        return Ok(None);
    };

    let status = response.code.unwrap_or_default();
    run.trace.record_status(status);
    if status != 101 {
        let detail = format!("the handshake returned status {status}, expected 101");
        return Err(ProbeError::new(Reason::Status(status), detail));
    }

    let tokens = |name: &str| -> Vec<&[u8]> {
        let headers = response.headers.iter();
        let named = headers.filter(|header| header.name.eq_ignore_ascii_case(name));
        let tokens = named.flat_map(|header| header.value.split(|&byte| byte == b','));
        tokens.map(<[u8]>::trim_ascii).collect()
    };
    let unexpected = |detail: &str| Err(ProbeError::new(Reason::Unexpected, detail));
    for (name, token) in [("Upgrade", "websocket"), ("Connection", "upgrade")] {
        let is_token = |found: &&[u8]| found.eq_ignore_ascii_case(token.as_bytes());
        if !tokens(name).iter().any(is_token) {
            return unexpected(&format!("the handshake response lacks '{name}: {token}'"));
        }
    }
    if tokens("Sec-WebSocket-Accept") != [derive_accept_key(key.as_bytes()).as_bytes()] {
        return unexpected("'Sec-WebSocket-Accept' does not match the key of the request");
    }

    let protocol = tokens("Sec-WebSocket-Protocol").pop();
    let protocol = protocol.map(|name| String::from_utf8_lossy(name).into_owned());
    Ok(Some((length, protocol)))
}

fn closed() -> ProbeError {
    ProbeError::new(Reason::ClosedEarly, "the server closed the connection")
}

fn failure(error: Error) -> ProbeError {
    match error {
        Error::Protocol(ProtocolError::ResetWithoutClosingHandshake) => closed(),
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
