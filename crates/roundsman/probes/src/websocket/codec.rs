//! The stored form of the `websocket` probe.

use base::wire::{DecodeError, Reader, Writer};

use super::WebSocket;
use crate::ProbeKind;
use crate::dialogue::{get_step, put_dialogue};
use crate::http::Http;

pub(super) fn encode(w: &mut Writer, probe: &WebSocket) {
    w.field(1, |w| probe.handshake.encode(w));
    put_dialogue(w, &probe.steps);
}

pub(super) fn decode(mut r: Reader<'_>) -> Result<WebSocket, DecodeError> {
    let mut handshake = None;
    let mut steps = Vec::new();
    while let Some((tag, field)) = r.field()? {
        match tag {
            1 => handshake = Some(Http::decode(field)?),
            4 | 5 => steps.push(get_step(tag, field)?),
            _ => {}
        }
    }
    Ok(WebSocket {
        handshake: handshake.ok_or(DecodeError::Missing("handshake"))?,
        steps: steps.into(),
    })
}
