//! The `dns` probe: a query and conditions on its response.

mod prepare;
pub(crate) mod records;
pub(crate) mod run;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::str::FromStr;

use base::wire::{DecodeError, Reader, Writer};
use config_reader::{
    Check, Decoder, Kind, Message, Node, Object, choice_name, message, put, put_if, put_object,
    put_some, quote, term,
};
use hickory_proto::rr::RecordType;
use model::codec::put_flag;
use net::{
    ConnectOptions, FAMILIES, Family, ProbeError, Tls, choice_number, get_choice, get_family,
    get_tls, options, parse_tls, put_tls, tls_json,
};
use serde_json::json;

use crate::http::config::expect::{patterns, texts};
use crate::profile::{Address, Scheme};
use crate::{Discovered, Preparer, ProbeKind, Run};

/// The values of `transport`, in the order of their stored numbers.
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

/// A DNS query and the conditions on its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dns {
    /// The fully qualified name to query; no search list applies. May contain `${…}`.
    pub name: Box<str>,
    /// The record type, such as `A`, `MX` or `TXT`. Default: `A`.
    pub kind: Box<str>,
    /// `host` or `host:port`. Default: the system's name servers, in order.
    pub server: Option<Box<str>>,
    pub transport: Transport,
    /// The options for [`Transport::Tls`].
    pub tls: Tls,
    /// The expected response code. Default: 0 (NOERROR).
    pub code: u8,
    /// Whether the record must be absent, regardless of whether the name exists.
    pub absent: bool,
    /// If not empty, the exact set of expected records.
    pub records: Box<[Box<str>]>,
    /// Regexes that must each match some record.
    pub matches: Box<[Box<str>]>,
    /// Regexes that must not match any record.
    pub not_matches: Box<[Box<str>]>,
    /// The address family used to reach the server.
    pub family: Family,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Transport {
    /// UDP, with a retry over TCP if the response is truncated.
    #[default]
    Udp,
    Tcp,
    /// DNS over TLS (RFC 7858).
    Tls,
}

impl Dns {
    #[must_use]
    pub fn query(name: &str) -> Self {
        Self {
            name: name.into(),
            kind: "A".into(),
            server: None,
            transport: Transport::Udp,
            tls: Tls::default(),
            code: 0,
            absent: false,
            records: Box::default(),
            matches: Box::default(),
            not_matches: Box::default(),
            family: Family::Any,
        }
    }
}

impl ProbeKind for Dns {
    const NAME: &'static str = "dns";
    const TAGS: &'static [u64] = &[11, 32, 411, 441];
    const SCHEMA: &'static str = include_str!("schema.yaml");
    const LABEL: Option<&'static str> = Some("DNS record");
    const RANK: u8 = 50;
    const ADDRESS: Option<Address> = Some(Address::Record);
    const SCHEMES: &'static [Scheme] = &[Scheme::new("dns")];

    type Prepared = Box<run::PreparedDns>;

    /// A name, or a mapping.
    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        if matches!(node.kind, Kind::Scalar { .. }) {
            let name = decoder.text("dns", &node, Check::Text(dns_name))?;
            return Some(Self::query(&name));
        }

        let mut fields = decoder.fields(term::key("dns"), node)?;
        let name = fields.required_text(decoder, "name", Check::Text(dns_name));
        let mut dns = Self::query(name.as_deref().unwrap_or_default());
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
                let message = message!(
                    "{} requires a {}, because system name servers rarely support TLS",
                    term::setting("transport", "tls"),
                    term::key("server")
                );
                decoder.error(at, message);
            }
        }
        if let Some(node) = tls {
            if dns.transport != Transport::Tls {
                let message = message!(
                    "{} requires {}",
                    term::key("tls"),
                    term::setting("transport", "tls")
                );
                decoder.error(node.at, message);
            }
            dns.tls = parse_tls(decoder, node).unwrap_or_default();
        }

        if let Some(node) = fields.take("expect") {
            expect(decoder, node, &mut dns);
        }
        fields.finish(decoder, &[]);
        name.map(|_| dns)
    }

    fn to_json(&self) -> Object {
        let mut out = Object::new();
        put(&mut out, "name", &*self.name);
        put_if(&mut out, "type", &*self.kind, "A");
        put_some(&mut out, "server", self.server.as_deref());
        let transport = choice_name(&TRANSPORTS, self.transport);
        put_if(&mut out, "transport", transport, "udp");
        put_object(&mut out, "tls", tls_json(&self.tls));

        let mut expect = Object::new();
        if self.code != 0 {
            put(&mut expect, "code", choice_name(&CODES, self.code));
        }
        put_if(&mut expect, "absent", self.absent, false);
        let lists = [
            ("records", &self.records),
            ("matches", &self.matches),
            ("not_matches", &self.not_matches),
        ];
        for (key, list) in lists.into_iter().filter(|(_, list)| !list.is_empty()) {
            put(&mut expect, key, json!(list));
        }
        put_object(&mut out, "expect", expect);

        put_if(&mut out, "ip", choice_name(&FAMILIES, self.family), "any");
        out
    }

    fn from_url(_: &str, rest: &str) -> Result<Self, &'static str> {
        let rest = rest.trim_end_matches('/');
        let (server, name) = rest.split_once('/').unwrap_or(("", rest));
        if name.is_empty() || name.contains([':', '/']) || name.parse::<IpAddr>().is_ok() {
            return Err("SERVER/NAME or dns://NAME");
        }
        let server = (!server.is_empty()).then(|| server.into());
        Ok(Self {
            server,
            ..Self::query(name)
        })
    }

    fn from_discovered(target: &mut Discovered<'_>) -> Result<(&'static str, String), String> {
        let authority = target.authority();
        Ok(
            if target.settings.iter().any(|(key, _)| key.text == "name") {
                ("server", authority)
            } else {
                ("name", target.host.clone())
            },
        )
    }

    fn tag(&self) -> u64 {
        // The earlier tags allow only the type names of the DNS library.
        if RecordType::from_str(&self.kind).is_err() {
            return Self::TAGS[3];
        }
        if self.tls.allows_legacy_versions() {
            return Self::TAGS[2];
        }
        Self::TAGS[usize::from(self.tls.is_newer())]
    }

    fn encode(&self, w: &mut Writer) {
        w.field_bytes(1, self.name.as_bytes());
        w.field_bytes(2, self.kind.as_bytes());
        if let Some(server) = &self.server {
            w.field_bytes(3, server.as_bytes());
        }
        w.field_number(4, choice_number(&TRANSPORTS, self.transport));
        w.field(5, |w| put_tls(w, &self.tls));
        w.field_number(6, u64::from(self.code));
        put_flag(w, 7, self.absent);
        for (tag, list) in [
            (8, &self.records),
            (9, &self.matches),
            (10, &self.not_matches),
        ] {
            list.iter()
                .for_each(|text| w.field_bytes(tag, text.as_bytes()));
        }
        w.field_number(11, choice_number(&FAMILIES, self.family));
    }

    fn decode(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut dns = Self::query("");
        let mut lists = [Vec::new(), Vec::new(), Vec::new()];
        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => dns.name = field.rest_text()?.into(),
                2 => dns.kind = field.rest_text()?.into(),
                3 => dns.server = Some(field.rest_text()?.into()),
                4 => dns.transport = get_choice(&mut field, "transport", &TRANSPORTS)?,
                5 => dns.tls = get_tls(field)?,
                6 => dns.code = field.small("code")?,
                7 => dns.absent = true,
                8 => lists[0].push(field.rest_text()?.into()),
                9 => lists[1].push(field.rest_text()?.into()),
                10 => lists[2].push(field.rest_text()?.into()),
                11 => dns.family = get_family(field)?,
                _ => {}
            }
        }
        [dns.records, dns.matches, dns.not_matches] = lists.map(Into::into);
        Ok(dns)
    }

    fn address(&self) -> &str {
        &self.name
    }

    fn reads_files(&self) -> bool {
        self.tls.reads_files()
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        preparer.dns(self)
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        run::run(run, prepared).await
    }
}

fn kind(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Box<str>> {
    let text = decoder.expanded(key, node)?.to_ascii_uppercase();
    let known = records::type_named(&text).ok_or_else(|| {
        let text = quote(&text);
        message!(
            "{} must be a record type such as A, AAAA, MX or TXT, not {text}",
            term::key(key)
        )
    });
    decoder.value(node.at, known)?;
    Some(text.into())
}

fn expect(decoder: &mut Decoder<'_>, node: Node<'_>, dns: &mut Dns) -> Option<()> {
    let mut fields = decoder.fields(term::key("expect"), node)?;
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
            let message = message!(
                "{} cannot be combined with {}, {}, {} or {}",
                term::key("absent"),
                term::key("code"),
                term::key("records"),
                term::key("matches"),
                term::key("not_matches")
            );
            decoder.error(at, message);
        }
    }
    Some(())
}

pub fn dns_name(text: &str) -> Result<(), Message> {
    let example = "use a fully qualified name, such as shop.example";
    if text.contains(['/', ':']) {
        return Err(message!(
            "a domain name must not have a scheme or port; {example}"
        ));
    }
    match hickory_proto::rr::Name::from_utf8(text) {
        Ok(_) if !text.is_empty() => Ok(()),
        _ => Err(message!("invalid domain name; {example}")),
    }
}
