//! The stored form of a database probe.

use base::wire::{DecodeError, Reader, Writer};
use model::codec::{get_span, put_flag, put_span};
use model::{get_source, put_source};
use net::{FAMILIES, choice_number, get_choice, get_family, get_tls, put_tls};

use super::Settings;
use super::login::SSL_MODES;

pub(crate) fn encode(w: &mut Writer, probe: &Settings) {
    let expect = &probe.expect;
    for (tag, text) in [
        (1, Some(&probe.server)),
        (2, probe.user.as_ref()),
        (3, probe.database.as_ref()),
        (4, Some(&probe.query)),
        (5, expect.value.as_ref()),
        (6, expect.matches.as_ref()),
    ] {
        if let Some(text) = text {
            w.field_bytes(tag, text.as_bytes());
        }
    }

    let sslmode = probe.sslmode.map(|mode| choice_number(&SSL_MODES, mode));
    let family = Some(choice_number(&FAMILIES, probe.family));
    for (tag, number) in [
        (7, expect.rows),
        (8, expect.min_rows),
        (9, sslmode),
        (10, family),
    ] {
        if let Some(number) = number {
            w.field_number(tag, number);
        }
    }

    put_flag(w, 11, !probe.is_url);
    if let Some(source) = &probe.password {
        w.field(12, |w| put_source(w, source));
    }
    if let Some(tls) = &probe.tls {
        w.field(13, |w| put_tls(w, tls));
    }
    if let Some(span) = probe.cert_valid_for {
        put_span(w, 14, span);
    }
}

pub(crate) fn decode(mut r: Reader<'_>) -> Result<Settings, DecodeError> {
    let mut probe = Settings::with_url("");
    while let Some((tag, mut field)) = r.field()? {
        match tag {
            1 => probe.server = field.rest_text()?.into(),
            2 => probe.user = Some(field.rest_text()?.into()),
            3 => probe.database = Some(field.rest_text()?.into()),
            4 => probe.query = field.rest_text()?.into(),
            5 => probe.expect.value = Some(field.rest_text()?.into()),
            6 => probe.expect.matches = Some(field.rest_text()?.into()),
            7 => probe.expect.rows = Some(field.number()?),
            8 => probe.expect.min_rows = Some(field.number()?),
            9 => probe.sslmode = Some(get_choice(&mut field, "sslmode", &SSL_MODES)?),
            10 => probe.family = get_family(field)?,
            11 => probe.is_url = false,
            12 => probe.password = Some(get_source(&mut field)?),
            13 => probe.tls = Some(get_tls(field)?),
            14 => probe.cert_valid_for = Some(get_span(field)?),
            _ => {}
        }
    }
    Ok(probe)
}
