//! Upgrades a plain connection to TLS with STARTTLS or the protocol's equivalent.
//!
//! The entry point is [`secured`].

use std::net::IpAddr;

use model::{Phase, Reason};
use net::{ProbeError, Socket, TlsTarget, connect_and_upgrade, io_error};

use super::StartTls;
use super::run::escaped;
use crate::Run;

/// PostgreSQL's SSLRequest message: a length and a code.
pub(crate) const POSTGRES_TLS_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
/// The maximum size of a server's response in bytes.
const HEARD_MAX: usize = 64 << 10;

/// Opens a connection and upgrades it to TLS as `protocol` specifies.
pub(crate) async fn secured(
    run: &Run<'_>,
    protocol: StartTls,
    secure: &TlsTarget,
) -> Result<Socket, ProbeError> {
    let agree = async |socket: &mut Socket| {
        run.enter(Phase::Tls);
        negotiate(socket, protocol).await
    };
    connect_and_upgrade(run, &run.options.endpoint, secure, agree).await
}

async fn negotiate(socket: &mut Socket, protocol: StartTls) -> Result<(), ProbeError> {
    let mut talk = Talk {
        socket,
        heard: Vec::new(),
    };

    match protocol {
        StartTls::Smtp => {
            talk.expect(&["220"], "a greeting").await?;
            let hello = format!("EHLO {}\r\n", literal(talk.socket.local()));
            talk.send(hello.as_bytes()).await?;
            let offers = talk.expect(&["250"], "a response to EHLO").await?;
            if !offers.to_ascii_uppercase().contains("STARTTLS") {
                return Err(not_offered("the server does not offer STARTTLS"));
            }
            talk.upgrade(b"STARTTLS\r\n", "220").await?;
        }
        StartTls::Imap => {
            talk.expect(&["* OK", "* PREAUTH"], "a greeting").await?;
            talk.upgrade(b"a STARTTLS\r\n", "a OK").await?;
        }
        StartTls::Pop3 => {
            talk.expect(&["+OK"], "a greeting").await?;
            talk.upgrade(b"STLS\r\n", "+OK").await?;
        }
        StartTls::Ftp => {
            talk.expect(&["220"], "a greeting").await?;
            talk.upgrade(b"AUTH TLS\r\n", "234").await?;
        }
        StartTls::Postgres => {
            talk.send(&POSTGRES_TLS_REQUEST).await?;
            match talk.byte().await? {
                b'S' => {}
                b'E' => return Err(talk.complaint().await),
                _ => return Err(not_offered("the server does not support TLS")),
            }
        }
    }

    if talk.heard.is_empty() {
        Ok(())
    } else {
        // Data received before the handshake could have been injected by an attacker.
        Err(ProbeError::new(
            Reason::Unexpected,
            "the server sent plain text after accepting the TLS upgrade",
        ))
    }
}

/// Ends the session, because mail servers log an abrupt close as a lost connection.
pub(crate) async fn take_leave(socket: &mut Socket, protocol: StartTls) {
    let words: &[u8] = match protocol {
        StartTls::Smtp | StartTls::Pop3 | StartTls::Ftp => b"QUIT\r\n",
        StartTls::Imap => b"b LOGOUT\r\n",
        // The message that ends a session.
        StartTls::Postgres => return,
    };
    if socket.send(words).await.is_ok() {
        let _ = socket.receive(<[u8]>::len).await;
    }
}

/// The address literal that identifies a client without a name in EHLO (RFC 5321).
fn literal(local: Option<IpAddr>) -> String {
    match local.map(|ip| ip.to_canonical()) {
        Some(IpAddr::V4(ip)) => format!("[{ip}]"),
        Some(IpAddr::V6(ip)) => format!("[IPv6:{ip}]"),
        None => "localhost".to_owned(),
    }
}

fn not_offered(words: &str) -> ProbeError {
    ProbeError::new(Reason::TlsHandshake, words)
}

/// The plain-text exchange before the handshake.
struct Talk<'s> {
    socket: &'s mut Socket,
    heard: Vec<u8>,
}

impl Talk<'_> {
    async fn send(&mut self, bytes: &[u8]) -> Result<(), ProbeError> {
        let sent = self.socket.send(bytes).await;
        sent.map_err(|error| io_error(&error, Phase::Tls))
    }

    /// Sends the command that starts TLS, and reads its confirmation.
    async fn upgrade(&mut self, command: &[u8], confirmation: &str) -> Result<String, ProbeError> {
        self.send(command).await?;
        self.expect(&[confirmation], "confirmation of the TLS upgrade")
            .await
    }

    async fn more(&mut self) -> Result<(), ProbeError> {
        let count = self.socket.receive_into(&mut self.heard).await;
        let count = count.map_err(|error| io_error(&error, Phase::Tls))?;
        self.socket.acknowledge();
        match count {
            0 => Err(ProbeError::new(
                Reason::ClosedEarly,
                "connection closed before the TLS handshake",
            )),
            _ if self.heard.len() > HEARD_MAX => Err(ProbeError::new(
                Reason::TooLarge,
                "received more than 64 KiB before the TLS handshake",
            )),
            _ => Ok(()),
        }
    }

    /// Reads a PostgreSQL error. Its fields are zero-terminated, and `M` is the message.
    async fn complaint(&mut self) -> ProbeError {
        while self.heard.len() < 6 && self.more().await.is_ok() {}
        let text = String::from_utf8_lossy(self.heard.get(4..).unwrap_or_default()).into_owned();
        let mut fields = text.split('\0');
        let told = fields
            .find_map(|field| field.strip_prefix('M'))
            .unwrap_or(&text);
        let told = escaped(told, 120);
        ProbeError::new(Reason::Unexpected, format!("received \"{told}\""))
    }

    async fn byte(&mut self) -> Result<u8, ProbeError> {
        while self.heard.is_empty() {
            self.more().await?;
        }
        Ok(self.heard.remove(0))
    }

    /// Reads a response whose last line begins with one of `starts`. It includes any preceding
    /// continuation lines (`250-…`) and untagged IMAP lines (`* …`).
    async fn expect(&mut self, starts: &[&str], what: &str) -> Result<String, ProbeError> {
        let mut answer = String::new();
        // The code of a multiline response. In FTP, the lines between the first and the last are
        // free text (RFC 959, 4.2).
        let mut open: Option<Vec<u8>> = None;

        loop {
            let Some(end) = self.heard.iter().position(|&b| b == b'\n') else {
                self.more().await?;
                continue;
            };

            let line: Vec<u8> = self.heard.drain(..=end).collect();
            let line = String::from_utf8_lossy(&line).trim_end().to_owned();
            answer.push_str(&line);
            answer.push('\n');

            let bytes = line.as_bytes();
            let is_numbered = bytes.len() >= 3 && bytes[..3].iter().all(u8::is_ascii_digit);
            let is_last = is_numbered && bytes.get(3) != Some(&b'-');
            if is_numbered && !is_last && open.is_none() {
                open = Some(bytes[..3].to_vec());
            }
            let goes_on = match &open {
                Some(code) => !(is_last && bytes.starts_with(code)),
                // "Ready in some minutes", before the greeting.
                None => is_last && bytes.starts_with(b"1"),
            };
            let is_aside =
                line.starts_with("* ") && !starts.iter().any(|start| start.starts_with('*'));
            if goes_on || is_aside {
                continue;
            }

            let line = line.to_ascii_uppercase();
            if starts
                .iter()
                .any(|start| line.starts_with(&start.to_ascii_uppercase()))
            {
                return Ok(answer);
            }

            let told = escaped(answer.trim_end(), 120);
            let detail = format!("expected {what}, received \"{told}\"");
            return Err(ProbeError::new(Reason::Unexpected, detail));
        }
    }
}
