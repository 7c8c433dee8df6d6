//! A TCP connection and what is said over it, as types and as bytes.
//!
//! Does not know sockets.

use base::Duration;
use base::wire::{DecodeError, Reader, Writer};

use super::codec::{family_number, get_family, get_span, put_flag, put_span};
use super::tls::{get_tls, put_tls};
use super::{Close, Family, Tls};

/// In the order of their stored numbers.
const STARTS: [StartTls; 5] = [
    StartTls::Smtp,
    StartTls::Imap,
    StartTls::Pop3,
    StartTls::Ftp,
    StartTls::Postgres,
];

/// A TCP connection and, if wanted, what is said over it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tcp {
    /// `host:port`, may hold `${…}`.
    pub address: Box<str>,
    /// Speak TLS once connected.
    pub tls: Option<Tls>,
    /// The certificate must hold at least this much longer.
    pub cert_valid_for: Option<Duration>,
    /// Ask for TLS in the words of this protocol, instead of speaking it from the start.
    pub starttls: Option<StartTls>,
    /// What is sent and expected, in turn; empty means that connecting is enough.
    pub dialogue: Box<[Step]>,
    /// Which addresses of a name are used.
    pub family: Family,
    /// How the connection is closed.
    pub close: Close,
}

impl Tcp {
    /// Whether it asks for what older nodes would leave out.
    pub(super) fn is_newer(&self) -> bool {
        let has_bytes = |step: &Step| matches!(step, Step::Bytes(_));
        self.starttls.is_some()
            || self.tls.as_ref().is_some_and(Tls::is_newer)
            || self.dialogue.iter().any(has_bytes)
    }

    /// A connection to `address` with every default.
    #[must_use]
    pub fn connect(address: &str) -> Self {
        Self {
            address: address.into(),
            tls: None,
            cert_valid_for: None,
            starttls: None,
            dialogue: Box::default(),
            family: Family::Any,
            close: Close::Reset,
        }
    }
}

/// A protocol in whose words a client asks for TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartTls {
    /// Mail, from server to server and from clients.
    Smtp,
    /// Mailboxes.
    Imap,
    /// Mailboxes.
    Pop3,
    /// Files.
    Ftp,
    /// PostgreSQL.
    Postgres,
}

/// One step of a dialogue.
#[derive(Clone, PartialEq, Eq)]
pub enum Step {
    /// Send this text as it is (write `\r\n` yourself); `${…}` is expanded.
    Send(Box<str>),
    /// Send these bytes.
    Bytes(Box<[u8]>),
    /// Read until the regex is found in what came since the last step.
    Expect(Box<str>),
}

pub(super) fn put_tcp(w: &mut Writer, tcp: &Tcp) {
    w.field_bytes(1, tcp.address.as_bytes());
    if let Some(tls) = &tcp.tls {
        w.field(2, |w| put_tls(w, tls));
    }
    if let Some(span) = tcp.cert_valid_for {
        put_span(w, 3, span);
    }
    put_dialogue(w, &tcp.dialogue);
    w.field_number(6, family_number(tcp.family));
    put_flag(w, 7, tcp.close == Close::Fin);
    if let Some(protocol) = tcp.starttls {
        w.field_number(8, protocol as u64);
    }
}

pub(super) fn get_tcp(mut r: Reader<'_>) -> Result<Tcp, DecodeError> {
    let mut tcp = Tcp::connect("");
    let mut dialogue = Vec::new();
    while let Some((tag, mut field)) = r.field()? {
        match tag {
            1 => tcp.address = field.rest_text()?.into(),
            2 => tcp.tls = Some(get_tls(field)?),
            3 => tcp.cert_valid_for = Some(get_span(field)?),
            4 | 5 | 9 => dialogue.push(get_step(tag, field)?),
            6 => tcp.family = get_family(field)?,
            7 => tcp.close = Close::Fin,
            8 => {
                let value = field.number()?;
                let at = usize::try_from(value).unwrap_or(usize::MAX);
                let what = "protocol of STARTTLS";
                let known = STARTS.get(at).copied();
                tcp.starttls = Some(known.ok_or(DecodeError::Unknown { what, value })?);
            }
            _ => {}
        }
    }
    tcp.dialogue = dialogue.into();
    Ok(tcp)
}

/// Steps under the tags 4, 5 and 9, in their order.
pub(super) fn put_dialogue(w: &mut Writer, dialogue: &[Step]) {
    for step in dialogue {
        match step {
            Step::Send(text) => w.field_bytes(4, text.as_bytes()),
            Step::Expect(pattern) => w.field_bytes(5, pattern.as_bytes()),
            Step::Bytes(bytes) => w.field_bytes(9, bytes),
        }
    }
}

pub(super) fn get_step(tag: u64, mut field: Reader<'_>) -> Result<Step, DecodeError> {
    Ok(match tag {
        4 => Step::Send(field.rest_text()?.into()),
        5 => Step::Expect(field.rest_text()?.into()),
        _ => Step::Bytes(field.raw(field.left())?.into()),
    })
}
