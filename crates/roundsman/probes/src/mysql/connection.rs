//! The packets of one connection, with a limit on the bytes that are read, and the server's errors.

use model::{Phase, Reason};
use mysql_common::constants::Command;
use mysql_common::proto::MySerialize;
use net::{Close, ProbeError, Socket, io_error};

use crate::sql::{RESPONSE_MAX, closed, too_large};
use crate::tcp::run::{escaped, received};

/// The first bytes of an OK packet, of an EOF packet and of an error.
pub(super) const OK: u8 = 0x00;
pub(super) const EOF: u8 = 0xfe;
pub(super) const ERROR: u8 = 0xff;

/// A length of three bytes, and a sequence number.
const HEADER: usize = 4;
/// A longer payload would have to be split into several packets.
const PAYLOAD_MAX: usize = 0xff_fffe;

const HOST_IS_BLOCKED: u16 = 1129;
const INSECURE_TRANSPORT: u16 = 3159;
/// The server lacks memory, connections or threads, is shutting down, is offline, has killed the
/// connection, or is a Galera node that is not ready (1047).
const UNAVAILABLE: [u16; 11] = [
    1037, 1040, 1041, 1047, 1053, 1135, 1203, 1226, 1927, 3032, 3169,
];

pub(super) struct Connection {
    socket: Socket,
    /// Everything that was received. Packets before `position` were returned already.
    input: Vec<u8>,
    position: usize,
    /// The number of the next packet in either direction.
    sequence: u8,
}

impl Connection {
    pub(super) const fn new(socket: Socket) -> Self {
        Self::after(socket, 0)
    }

    /// Continues an exchange in which `packets` were sent and received.
    pub(super) const fn after(socket: Socket, packets: u8) -> Self {
        Self {
            socket,
            input: Vec::new(),
            position: 0,
            sequence: packets,
        }
    }

    /// Discards unread bytes, which could have been injected before a TLS handshake.
    pub(super) fn into_socket(self) -> Socket {
        self.socket
    }

    pub(super) const fn is_tls(&self) -> bool {
        matches!(self.socket, Socket::Tls(_))
    }

    /// Returns the payload of the next packet. Cancelling this loses nothing.
    pub(super) async fn read(&mut self) -> Result<Vec<u8>, ProbeError> {
        loop {
            if let Some(payload) = self.take_packet()? {
                return Ok(payload);
            }
            let count = self.socket.receive_into(&mut self.input).await;
            if count.map_err(|error| io_error(&error, Phase::Processing))? == 0 {
                return Err(closed());
            }
        }
    }

    fn take_packet(&mut self) -> Result<Option<Vec<u8>>, ProbeError> {
        let unread = &self.input[self.position..];
        let &[low, middle, high, sequence, ..] = unread else {
            return Ok(None);
        };
        let end = HEADER + u32::from_le_bytes([low, middle, high, 0]) as usize;
        let is_too_large = self.position + end > RESPONSE_MAX;
        // Other protocols' text would pass for a length. A proxy may number its error as a response.
        if self.sequence == 0 && self.position == 0 && (is_too_large || sequence > 2) {
            return Err(not_mysql(unread));
        }
        if is_too_large {
            return Err(too_large());
        }
        let Some(payload) = unread.get(HEADER..end) else {
            return Ok(None);
        };
        self.position += end;
        self.sequence = sequence.wrapping_add(1);
        Ok(Some(payload.to_vec()))
    }

    pub(super) async fn write(&mut self, payload: &[u8]) -> Result<(), ProbeError> {
        if payload.len() > PAYLOAD_MAX {
            let detail = "the request exceeds 16 MiB; shorten the query";
            return Err(ProbeError::new(Reason::QueryFailed, detail));
        }
        let mut packet = payload.len().to_le_bytes()[..3].to_vec();
        packet.push(self.sequence);
        packet.extend_from_slice(payload);
        self.sequence = self.sequence.wrapping_add(1);
        let sent = self.socket.send(&packet).await;
        sent.map_err(|error| io_error(&error, Phase::Processing))
    }

    pub(super) async fn command(&mut self, command: Command, text: &str) -> Result<(), ProbeError> {
        self.sequence = 0;
        self.write(&[&[command as u8], text.as_bytes()].concat())
            .await
    }

    /// Ends a session after a login. The server logs any other end as an aborted connection.
    pub(super) async fn quit(mut self) {
        let _ = self.command(Command::COM_QUIT, "").await;
        self.socket.close(Close::Fin);
    }
}

pub(super) fn serialized(packet: &impl MySerialize) -> Vec<u8> {
    let mut payload = Vec::new();
    packet.serialize(&mut payload);
    payload
}

pub(super) fn not_mysql(bytes: &[u8]) -> ProbeError {
    let detail = format!("not a MySQL server{}", received(bytes));
    ProbeError::new(Reason::Unexpected, detail)
}

pub(super) fn malformed(packet: &[u8]) -> ProbeError {
    let detail = format!("the server sent an invalid packet{}", received(packet));
    ProbeError::new(Reason::Unexpected, detail)
}

/// Converts an error packet. Its reason is `usual`, unless the server is unavailable.
pub(super) fn server_error(packet: &[u8], usual: Reason) -> ProbeError {
    let [ERROR, low, high, rest @ ..] = packet else {
        return malformed(packet);
    };

    let code = u16::from_le_bytes([*low, *high]);
    // An error in place of the greeting has no SQLSTATE.
    let message = match rest {
        [b'#', _, _, _, _, _, message @ ..] => message,
        _ => rest,
    };
    let message = escaped(&String::from_utf8_lossy(message), 200);
    // Quotes stay readable, because most messages have some.
    let message = message.replace("\\'", "'").replace("\\\"", "\"");

    let remedy = match code {
        HOST_IS_BLOCKED => {
            "; clients at this node's address aborted 'max_connect_errors' handshakes: stop any \
             'tcp' check of this port, and run TRUNCATE performance_schema.host_cache on MySQL or \
             FLUSH HOSTS on MariaDB"
        }
        INSECURE_TRANSPORT => "; set 'sslmode: require'",
        _ => "",
    };
    let reason = if UNAVAILABLE.contains(&code) {
        Reason::NotServing
    } else {
        usual
    };
    ProbeError::new(reason, format!("{message} (error {code}){remedy}"))
}
