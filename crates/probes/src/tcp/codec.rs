//! The stored form of the `tcp` probe.

use base::wire::{DecodeError, Reader, Writer};
use health::codec::{get_span, put_flag, put_span};
use net::options::{Close, family_number, get_family};
use net::tls::options::{get_tls, put_tls};

use super::{StartTls, Tcp};
use crate::dialogue::{get_step, put_dialogue};

/// In the order of their stored numbers.
const STARTTLS_PROTOCOLS: [StartTls; 5] = [
    StartTls::Smtp,
    StartTls::Imap,
    StartTls::Pop3,
    StartTls::Ftp,
    StartTls::Postgres,
];

pub(super) fn encode(w: &mut Writer, tcp: &Tcp) {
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

pub(super) fn decode(mut r: Reader<'_>) -> Result<Tcp, DecodeError> {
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
                let what = "STARTTLS protocol";
                let known = STARTTLS_PROTOCOLS.get(at).copied();
                tcp.starttls = Some(known.ok_or(DecodeError::Unknown { what, value })?);
            }
            _ => {}
        }
    }
    tcp.dialogue = dialogue.into();
    Ok(tcp)
}
