//! The stored form of the `grpc` probe.

use base::wire::{DecodeError, Reader, Writer};
use health::codec::{get_span, put_span};
use net::options::{family_number, get_family};
use net::tls::options::{get_tls, put_tls};

use super::Grpc;

pub(super) fn encode(w: &mut Writer, grpc: &Grpc) {
    w.field_bytes(1, grpc.address.as_bytes());
    w.field_bytes(2, grpc.service.as_bytes());
    if let Some(tls) = &grpc.tls {
        w.field(3, |w| put_tls(w, tls));
    }
    if let Some(span) = grpc.cert_valid_for {
        put_span(w, 4, span);
    }
    w.field_number(5, family_number(grpc.family));
}

pub(super) fn decode(mut r: Reader<'_>) -> Result<Grpc, DecodeError> {
    let mut grpc = Grpc::check("");
    while let Some((tag, field)) = r.field()? {
        match tag {
            1 => grpc.address = field.rest_text()?.into(),
            2 => grpc.service = field.rest_text()?.into(),
            3 => grpc.tls = Some(get_tls(field)?),
            4 => grpc.cert_valid_for = Some(get_span(field)?),
            5 => grpc.family = get_family(field)?,
            _ => {}
        }
    }
    Ok(grpc)
}
