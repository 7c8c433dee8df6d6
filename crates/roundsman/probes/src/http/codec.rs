//! The stored form of the `http` probe.

use base::wire::{DecodeError, Reader, Writer};
use model::codec::{get_span, put_flag, put_pair, put_span};
use net::{Close, FAMILIES, choice_number, get_choice, get_family, get_tls, put_tls};

use super::auth::{get_auth, put_auth};
use super::config::expect::COMPARES;
use super::oauth2::OAuth2;
use super::{BodyRule, Expect, HeaderCondition, HeaderRule, Http, JsonRule};

pub(super) fn encode(w: &mut Writer, http: &Http) {
    w.field_bytes(1, http.url.as_bytes());
    w.field_bytes(2, http.method.as_bytes());
    http.headers
        .iter()
        .for_each(|(name, value)| put_pair(w, 3, name, value));
    if let Some(body) = &http.body {
        w.field_bytes(4, body.as_bytes());
    }
    w.field_number(5, u64::from(http.redirects));
    w.field(6, |w| put_expect(w, &http.expect));
    w.field_number(7, u64::from(http.max_body));
    w.field(8, |w| put_tls(w, &http.tls));
    if let Some(auth) = &http.auth {
        w.field(9, |w| put_auth(w, auth));
    }
    put_flag(w, 10, http.keep_alive);
    w.field_number(11, choice_number(&FAMILIES, http.family));
    put_flag(w, 12, http.close == Close::Fin);
    for (name, path) in &http.header_files {
        put_pair(w, 13, name, path);
    }
    if let Some(proxy) = &http.proxy {
        w.field_bytes(14, proxy.as_bytes());
    }
    put_flag(w, 15, http.http2);
    if let Some(resolver) = &http.resolver {
        w.field_bytes(16, resolver.as_bytes());
    }
    if let Some(oauth2) = &http.oauth2 {
        w.field(17, |w| oauth2.encode(w));
    }
    put_flag(w, 18, http.traceparent);
    put_flag(w, 19, http.stream);
}

pub(super) fn decode(mut r: Reader<'_>) -> Result<Http, DecodeError> {
    let mut http = Http::get("");
    let mut headers = Vec::new();
    let mut files = Vec::new();

    while let Some((tag, mut field)) = r.field()? {
        match tag {
            1 => http.url = field.rest_text()?.into(),
            2 => http.method = field.rest_text()?.into(),
            3 => headers.push((field.text()?.into(), field.text()?.into())),
            4 => http.body = Some(field.rest_text()?.into()),
            5 => http.redirects = field.small("redirects")?,
            6 => http.expect = get_expect(field)?,
            7 => http.max_body = field.small("max_body")?,
            8 => http.tls = get_tls(field)?,
            9 => http.auth = Some(get_auth(field)?),
            10 => http.keep_alive = true,
            11 => http.family = get_family(field)?,
            12 => http.close = Close::Fin,
            13 => files.push((field.text()?.into(), field.text()?.into())),
            14 => http.proxy = Some(field.rest_text()?.into()),
            15 => http.http2 = true,
            16 => http.resolver = Some(field.rest_text()?.into()),
            17 => http.oauth2 = Some(Box::new(OAuth2::decode(field)?)),
            18 => http.traceparent = true,
            19 => http.stream = true,
            _ => {}
        }
    }

    (http.headers, http.header_files) = (headers.into(), files.into());
    Ok(http)
}

fn put_expect(w: &mut Writer, expect: &Expect) {
    for &(from, to) in &expect.status {
        w.field(1, |w| {
            [from, to].into_iter().for_each(|n| w.number(u64::from(n)))
        });
    }

    for rule in &expect.body {
        match rule {
            BodyRule::Matches(pattern) => w.field_bytes(2, pattern.as_bytes()),
            BodyRule::NotMatches(pattern) => w.field_bytes(3, pattern.as_bytes()),
            BodyRule::Json(rule) => w.field(4, |w| {
                w.bytes(rule.path.as_bytes());
                w.number(choice_number(&COMPARES, rule.compare));
                w.bytes(rule.value.as_bytes());
                if rule.any {
                    w.number(1);
                }
            }),
        }
    }

    for rule in &expect.headers {
        w.field(5, |w| {
            w.bytes(rule.name.as_bytes());
            let (kind, pattern) = match &rule.condition {
                HeaderCondition::Present => (0, ""),
                HeaderCondition::Absent => (1, ""),
                HeaderCondition::Matches(pattern) => (2, &**pattern),
                HeaderCondition::NotMatches(pattern) => (3, &**pattern),
            };
            w.number(kind);
            w.bytes(pattern.as_bytes());
        });
    }

    if let Some(span) = expect.cert_valid_for {
        put_span(w, 6, span);
    }
    if let Some(span) = expect.latency {
        put_span(w, 7, span);
    }
}

fn get_expect(mut r: Reader<'_>) -> Result<Expect, DecodeError> {
    let mut status = Vec::new();
    let mut body = Vec::new();
    let mut headers = Vec::new();
    let mut cert_valid_for = None;
    let mut latency = None;

    while let Some((tag, mut field)) = r.field()? {
        match tag {
            1 => status.push((field.small("status")?, field.small("status")?)),
            2 => body.push(BodyRule::Matches(field.rest_text()?.into())),
            3 => body.push(BodyRule::NotMatches(field.rest_text()?.into())),
            4 => body.push(BodyRule::Json(JsonRule {
                path: field.text()?.into(),
                compare: get_choice(&mut field, "comparison", &COMPARES)?,
                value: field.text()?.into(),
                any: !field.is_empty(),
            })),
            5 => headers.push(HeaderRule {
                name: field.text()?.into(),
                condition: get_condition(field)?,
            }),
            6 => cert_valid_for = Some(get_span(field)?),
            7 => latency = Some(get_span(field)?),
            _ => {}
        }
    }

    Ok(Expect {
        status: status.into(),
        body: body.into(),
        headers: headers.into(),
        cert_valid_for,
        latency,
    })
}

fn get_condition(mut r: Reader<'_>) -> Result<HeaderCondition, DecodeError> {
    let kind = r.number()?;
    let pattern = r.text()?;
    match kind {
        0 => Ok(HeaderCondition::Present),
        1 => Ok(HeaderCondition::Absent),
        2 => Ok(HeaderCondition::Matches(pattern.into())),
        3 => Ok(HeaderCondition::NotMatches(pattern.into())),
        value => Err(DecodeError::Unknown {
            what: "header condition",
            value,
        }),
    }
}
