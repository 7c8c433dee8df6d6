//! The `dns` probe of a target.

use std::str::FromStr;

use config_reader::check::Check;
use config_reader::decode::{Decoder, Fields};
use config_reader::error;
use config_reader::export::{Object, put, put_if, put_object, put_some, word};
use config_reader::yaml::{Kind, Node};
use hickory_proto::rr::RecordType;
use net::options::{self, FAMILIES};
use net::tls::options::{parse_tls, tls_json};
use serde_json::json;

use super::{Dns, Transport};
use crate::http::config::expect::patterns;

/// The words for transports.
pub(crate) const TRANSPORTS: [(&str, Transport); 3] = [
    ("udp", Transport::Udp),
    ("tcp", Transport::Tcp),
    ("tls", Transport::Tls),
];

/// The codes that an answer may have.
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
        return Some(Dns::ask(&name));
    }
    let mut fields = decoder.fields("'dns'", node)?;
    if !fields.has("name") {
        decoder.error(fields.at, "'dns' needs a 'name' to ask for");
    }
    let name = fields.read(decoder, "name", |r, k, n| {
        r.text(k, n, Check::Text(dns_name))
    });
    let mut dns = Dns::ask(&name?);
    if let Some(kind) = fields.read(decoder, "type", kind) {
        dns.kind = kind;
    }
    dns.server = fields.read(decoder, "server", |r, k, n| r.text(k, n, Check::ANY_PORT));
    let transport = fields.read_at(decoder, "transport", |r, k, n| r.choice(k, n, &TRANSPORTS));
    dns.family = options::family(decoder, &mut fields);
    let tls = fields.take("tls");
    if let Some((transport, at)) = transport {
        dns.transport = transport;
        if transport == Transport::Tls && dns.server.is_none() {
            let message = "'transport: tls' needs a 'server': the machine's speak it rarely";
            decoder.error(at, message);
        }
    }
    if let Some(node) = tls {
        if dns.transport != Transport::Tls {
            decoder.error(node.at, "'tls' needs 'transport: tls'");
        }
        dns.tls = parse_tls(decoder, node)?;
    }
    if let Some(node) = fields.take("expect") {
        expect(decoder, node, &mut dns)?;
    }
    fields.finish(decoder, &[]);
    Some(dns)
}

fn kind(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Box<str>> {
    let text = decoder.expanded(key, node)?.to_ascii_uppercase();
    let known = RecordType::from_str(&text).map_err(|_| {
        let text = error::shown(&text);
        format!("'{key}' must be a type of record such as A, AAAA, MX or TXT, not {text}")
    });
    decoder.value(node.at, known)?;
    Some(text.into())
}

fn expect(decoder: &mut Decoder<'_>, node: Node<'_>, dns: &mut Dns) -> Option<()> {
    let mut fields = decoder.fields("'expect'", node)?;
    let code = fields.read(decoder, "code", |r, k, n| r.choice(k, n, &CODES));
    let absent = fields.read_at(decoder, "absent", Decoder::boolean);
    dns.code = code.unwrap_or(0);
    dns.records = records(decoder, &mut fields);
    dns.matches = patterns(decoder, &mut fields, "matches").into();
    dns.not_matches = patterns(decoder, &mut fields, "not_matches").into();
    fields.finish(decoder, &[]);
    if let Some((true, at)) = absent {
        dns.absent = true;
        let others = [&dns.records, &dns.matches, &dns.not_matches];
        if code.is_some() || others.iter().any(|list| !list.is_empty()) {
            decoder.error(
                at,
                "'absent' expects no record: nothing else can be expected of it",
            );
        }
    }
    Some(())
}

fn records(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Box<[Box<str>]> {
    let Some(node) = fields.take("records") else {
        return Box::default();
    };
    let items = decoder.one_or_more("records", node).unwrap_or_default();
    let mut texts = items
        .iter()
        .filter_map(|node| decoder.text("records", node, Check::ANY));
    texts.by_ref().collect()
}

/// The probe as a PUT takes it.
pub(super) fn to_json(dns: &Dns) -> Object {
    let mut out = Object::new();
    put(&mut out, "name", &*dns.name);
    put_if(&mut out, "type", &*dns.kind, "A");
    put_some(&mut out, "server", dns.server.as_deref());
    put_if(
        &mut out,
        "transport",
        word(&TRANSPORTS, dns.transport),
        "udp",
    );
    put_object(&mut out, "tls", tls_json(&dns.tls));
    let mut expect = Object::new();
    if dns.code != 0 {
        put(&mut expect, "code", word(&CODES, dns.code));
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
    put_if(&mut out, "ip", word(&FAMILIES, dns.family), "any");
    out
}

pub fn dns_name(text: &str) -> Result<(), String> {
    let example = "write a whole name, such as shop.example";
    if text.contains(['/', ':']) {
        return Err(format!("a name has neither scheme nor port; {example}"));
    }
    match hickory_proto::rr::Name::from_utf8(text) {
        Ok(_) if !text.is_empty() => Ok(()),
        _ => Err(format!(
            "no name server can be asked for this name; {example}"
        )),
    }
}
