//! The `domain` probe: the expiry and the status of a registration, from RDAP (RFC 9082 and 9083).
//!
//! Most checks only read a cache. `run.rs` evaluates the documents that `client.rs` provides.

mod bootstrap;
pub(crate) mod client;
mod manual;
mod name;
mod recent;
mod registrar;
mod registration;
mod run;
mod server;
#[cfg(test)]
mod tests;

use base::wire::{DecodeError, Reader, Writer};
use config_reader::{Check, Decoder, Kind, Message, Node, Object, message, put, put_if, term};
use model::ProbeSpec;
use model::codec::put_flag;
use net::{ConnectOptions, ProbeError, parse_tls};
use serde_json::Value;

use crate::http::Http;
use crate::http::config::check_proxy;
use crate::profile::{Address, Scheme};
use crate::{Discovered, Preparer, ProbeKind, Run};
pub use name::public_domain;

const IANA_BOOTSTRAP: &str = "https://data.iana.org/rdap/dns.json";
const NAME: Check = Check::Text(|text| Ok(name::Name::parse(text).map(drop)?));
const DATE: Check = Check::Text(|text| Ok(manual::parse_date(text).map(drop)?));
const URL: Check = Check::Text(check_url);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Domain {
    /// The domain, or a host name in it. May contain `${…}`.
    name: Box<str>,
    /// The URL of the bootstrap file or the RDAP server, with the proxy and the TLS options.
    request: Http,
    /// Whether the URL is that of an RDAP server.
    has_server: bool,
    /// The expiry date, which replaces the lookup. May contain `${…}`.
    expires: Option<Box<str>>,
}

impl Domain {
    fn named(name: &str) -> Self {
        Self {
            name: name.into(),
            request: Http::get(IANA_BOOTSTRAP),
            has_server: false,
            expires: None,
        }
    }
}

fn check_url(text: &str) -> Result<(), Message> {
    Check::URL.run(&config_reader::escape(text), &|_| None)?;
    if text.contains(['@', '?', '#']) {
        Err("the URL must not have credentials, a query or a fragment".into())
    } else {
        Ok(())
    }
}

impl ProbeKind for Domain {
    const NAME: &'static str = "domain";
    const TAGS: &'static [u64] = &[ProbeSpec::DOMAIN_TAG, ProbeSpec::MANUAL_DOMAIN_TAG];
    const SCHEMA: &'static str = include_str!("schema.yaml");
    const LABEL: Option<&'static str> = Some("Domain expiry");
    const RANK: u8 = 70;
    const ADDRESS: Option<Address> = Some(Address::Domain);
    const SCHEMES: &'static [Scheme] = &[Scheme::new("domain")];
    /// A check usually reads a cache.
    const IS_TIMED: bool = false;

    type Prepared = Box<run::PreparedDomain>;

    /// A name, or a mapping.
    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        if matches!(node.kind, Kind::Scalar { .. }) {
            return Some(Self::named(&decoder.text("domain", &node, NAME)?));
        }

        let mut fields = decoder.fields(term::key("domain"), node)?;
        let has_server = fields.has("server");
        if has_server && fields.has("bootstrap") {
            let message = message!(
                "{} replaces {}; remove one of them",
                term::key("server"),
                term::key("bootstrap")
            );
            decoder.error(fields.at, message);
        }
        for key in ["server", "bootstrap", "proxy", "tls"] {
            if fields.has("expires") && fields.has(key) {
                let message = message!(
                    "{} replaces the lookup that uses {}; remove one of them",
                    term::key("expires"),
                    term::key(key)
                );
                decoder.error(fields.at, message);
            }
        }

        let expires = fields.text(decoder, "expires", DATE);
        let name = fields.required_text(decoder, "name", NAME);
        let server = fields.text(decoder, "server", URL);
        let url = server.or(fields.text(decoder, "bootstrap", URL));
        let mut request = Http::get(url.as_deref().unwrap_or(IANA_BOOTSTRAP));
        request.proxy = fields.text(decoder, "proxy", Check::Text(check_proxy));
        let tls = fields.take("tls").and_then(|n| parse_tls(decoder, n));
        request.tls = tls.unwrap_or_default();
        fields.finish(decoder, &[]);

        Some(Self {
            name: name?,
            request,
            has_server,
            expires,
        })
    }

    fn to_json(&self) -> Object {
        let mut out = self.request.to_json();
        out.remove("url");
        put(&mut out, "name", &*self.name);
        if let Some(date) = &self.expires {
            put(&mut out, "expires", &**date);
        }
        let url = model::redact::url(&self.request.url);
        if self.has_server {
            put(&mut out, "server", &*url);
        } else {
            put_if(&mut out, "bootstrap", &*url, IANA_BOOTSTRAP);
        }
        out
    }

    fn reveal(&self, json: &mut Value) {
        for key in ["server", "bootstrap"] {
            if let Some(url) = json.get_mut(key) {
                *url = Value::from(&*self.request.url);
            }
        }
        if let Some(proxy) = &self.request.proxy {
            json["proxy"] = Value::from(&**proxy);
        }
    }

    fn from_url(_: &str, rest: &str) -> Result<Self, &'static str> {
        let name = rest.trim_end_matches('/');
        name::Name::parse(name).map_err(|_| "NAME")?;
        Ok(Self::named(name))
    }

    fn from_discovered(target: &mut Discovered<'_>) -> Result<(&'static str, String), String> {
        Ok(("name", target.host.clone()))
    }

    fn tag(&self) -> u64 {
        match self.expires {
            Some(_) => ProbeSpec::MANUAL_DOMAIN_TAG,
            None => ProbeSpec::DOMAIN_TAG,
        }
    }

    fn encode(&self, w: &mut Writer) {
        w.field_bytes(1, self.name.as_bytes());
        w.field(2, |w| self.request.encode(w));
        put_flag(w, 3, self.has_server);
        if let Some(date) = &self.expires {
            w.field_bytes(4, date.as_bytes());
        }
    }

    fn decode(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut domain = Self::named("");
        while let Some((tag, field)) = r.field()? {
            match tag {
                1 => domain.name = field.rest_text()?.into(),
                2 => domain.request = Http::decode(field)?,
                3 => domain.has_server = true,
                4 => domain.expires = Some(field.rest_text()?.into()),
                _ => {}
            }
        }
        Ok(domain)
    }

    fn address(&self) -> &str {
        &self.name
    }

    fn reads_files(&self) -> bool {
        self.request.reads_files()
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        let (options, prepared) = run::prepare(self, preparer)?;
        Some((options, Box::new(prepared)))
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        run::run(run, prepared).await
    }
}
