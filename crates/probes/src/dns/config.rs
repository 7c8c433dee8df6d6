//! The config keys of the `dns` probe.

use std::str::FromStr;

use config_reader::check::Check;
use config_reader::decode::Decoder;
use config_reader::error::quote;
use config_reader::export::{Object, choice_name, put, put_if, put_object, put_some};
use config_reader::yaml::{Kind, Node};
use hickory_proto::rr::RecordType;
use net::options::{self, FAMILIES};
use net::tls::options::{parse_tls, tls_json};
use serde_json::json;

use super::{Dns, Transport};
use crate::http::config::expect::{patterns, texts};

pub(crate) const TRANSPORTS: [(&str, Transport); 3] = [
    ("udp", Transport::Udp),
    ("tcp", Transport::Tcp),
    ("tls", Transport::Tls),
];

/// The names of the response codes.
pub(crate) const CODES: [(&str, u8); 6] = [
    ("NOERROR", 0),
    ("FORMERR", 1),
    ("SERVFAIL", 2),
    ("NXDOMAIN", 3),
    ("NOTIMP", 4),
    ("REFUSED", 5),
];

/// A name, or a mapping.
pub(super) fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Dns> {
    if matches!(node.kind, Kind::Scalar { .. }) {
        let name = decoder.text("dns", &node, Check::Text(dns_name))?;
        return Some(Dns::query(&name));
    }
    let mut fields = decoder.fields("'dns'", node)?;
    let name = fields
        .require(decoder, "name")
        .text(decoder, "name", Check::Text(dns_name));
    let mut dns = Dns::query(name.as_deref().unwrap_or_default());
    if let Some(kind) = fields.read(decoder, "type", kind) {
        dns.kind = kind;
    }
    dns.server = fields.text(decoder, "server", Check::ANY_PORT);
    let transport = fields.read_at(decoder, "transport", |r, k, n| r.choice(k, n, &TRANSPORTS));
    dns.family = options::family(decoder, &mut fields);
    let tls = fields.take("tls");
    if let Some((transport, at)) = transport {
        dns.transport = transport;
        if transport == Transport::Tls && dns.server.is_none() {
            let message = "'transport: tls' requires a 'server', because system name servers rarely \
                 support TLS";
            decoder.error(at, message);
        }
    }
    if let Some(node) = tls {
        if dns.transport != Transport::Tls {
            decoder.error(node.at, "'tls' requires 'transport: tls'");
        }
        dns.tls = parse_tls(decoder, node).unwrap_or_default();
    }
    if let Some(node) = fields.take("expect") {
        expect(decoder, node, &mut dns);
    }
    fields.finish(decoder, &[]);
    name.map(|_| dns)
}

fn kind(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Box<str>> {
    let text = decoder.expanded(key, node)?.to_ascii_uppercase();
    let known = RecordType::from_str(&text).map_err(|_| {
        let text = quote(&text);
        format!("'{key}' must be a record type such as A, AAAA, MX or TXT, not {text}")
    });
    decoder.value(node.at, known)?;
    Some(text.into())
}

fn expect(decoder: &mut Decoder<'_>, node: Node<'_>, dns: &mut Dns) -> Option<()> {
    let mut fields = decoder.fields("'expect'", node)?;
    let code = fields.read(decoder, "code", |r, k, n| r.choice(k, n, &CODES));
    let absent = fields.read_at(decoder, "absent", Decoder::boolean);
    dns.code = code.unwrap_or(0);
    dns.records = texts(decoder, &mut fields, "records", Check::ANY).into();
    dns.matches = patterns(decoder, &mut fields, "matches").into();
    dns.not_matches = patterns(decoder, &mut fields, "not_matches").into();
    fields.finish(decoder, &[]);
    if let Some((true, at)) = absent {
        dns.absent = true;
        let others = [&dns.records, &dns.matches, &dns.not_matches];
        if code.is_some() || others.iter().any(|list| !list.is_empty()) {
            decoder.error(
                at,
                "'absent' cannot be combined with 'code', 'records', 'matches' or \
                     'not_matches'",
            );
        }
    }
    Some(())
}

pub(super) fn to_json(dns: &Dns) -> Object {
    let mut out = Object::new();
    put(&mut out, "name", &*dns.name);
    put_if(&mut out, "type", &*dns.kind, "A");
    put_some(&mut out, "server", dns.server.as_deref());
    let transport = choice_name(&TRANSPORTS, dns.transport);
    put_if(&mut out, "transport", transport, "udp");
    put_object(&mut out, "tls", tls_json(&dns.tls));
    let mut expect = Object::new();
    if dns.code != 0 {
        put(&mut expect, "code", choice_name(&CODES, dns.code));
    }
    put_if(&mut expect, "absent", dns.absent, false);
    let lists = [
        ("records", &dns.records),
        ("matches", &dns.matches),
        ("not_matches", &dns.not_matches),
    ];
    for (key, list) in lists.into_iter().filter(|(_, list)| !list.is_empty()) {
        put(&mut expect, key, json!(list));
    }
    put_object(&mut out, "expect", expect);
    put_if(&mut out, "ip", choice_name(&FAMILIES, dns.family), "any");
    out
}

/// Validates a domain name.
pub fn dns_name(text: &str) -> Result<(), String> {
    let example = "use a fully qualified name, such as shop.example";
    if text.contains(['/', ':']) {
        return Err(format!(
            "a domain name must not have a scheme or port; {example}"
        ));
    }
    match hickory_proto::rr::Name::from_utf8(text) {
        Ok(_) if !text.is_empty() => Ok(()),
        _ => Err(format!("invalid domain name; {example}")),
    }
}
