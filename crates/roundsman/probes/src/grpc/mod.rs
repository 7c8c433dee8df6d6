//! The `grpc` probe: a call of the standard health service.

pub(crate) mod run;
#[cfg(test)]
pub(crate) mod tests;

use base::Duration;
use base::wire::{DecodeError, Reader, Writer};
use config_reader::{Check, Decoder, Kind, Node, Object, choice_name, put, put_if, term};
use model::codec::{get_span, put_span};
use net::{
    Alpn, ConnectOptions, FAMILIES, Family, ProbeError, Tls, choice_number, get_family, get_tls,
    has_port, options, parse_address, put_tls, tls_or_not,
};

use crate::profile::{Address, Scheme, Transport};
use crate::tcp::{cert_valid_for, put_optional_tls};
use crate::{Discovered, Preparer, ProbeKind, Run};

/// A call of `grpc.health.v1.Health/Check`, which must return `SERVING`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grpc {
    /// `host:port`. With TLS, the default port is 443. May contain `${…}`.
    pub address: Box<str>,
    /// The service to check, or empty for the whole server.
    pub service: Box<str>,
    /// The TLS options, or `None` for plaintext.
    pub tls: Option<Tls>,
    pub cert_valid_for: Option<Duration>,
    pub family: Family,
}

impl Grpc {
    /// A plaintext check of the whole server at `address`.
    #[must_use]
    pub fn check(address: &str) -> Self {
        Self {
            address: address.into(),
            service: "".into(),
            tls: None,
            cert_valid_for: None,
            family: Family::Any,
        }
    }
}

impl ProbeKind for Grpc {
    const NAME: &'static str = "grpc";
    const TAGS: &'static [u64] = &[15, 415, 440];
    const SCHEMA: &'static str = include_str!("schema.yaml");
    const LABEL: Option<&'static str> = Some("gRPC");
    const RANK: u8 = 100;
    const ADDRESS: Option<Address> = Some(Address::Socket(&[Transport::Tcp, Transport::Tls]));
    const SCHEMES: &'static [Scheme] = &[
        Scheme::over("grpc", Transport::Tcp),
        Scheme::over("grpcs", Transport::Tls),
    ];
    const HAS_CERTIFICATE: bool = true;

    type Prepared = Box<run::PreparedGrpc>;

    /// `host:port`, or a mapping.
    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        if matches!(node.kind, Kind::Scalar { .. }) {
            let address = decoder.text("grpc", &node, Check::ADDRESS)?;
            return Some(Self::check(&address));
        }

        let mut fields = decoder.fields(term::key("grpc"), node)?;
        let check = if fields.has("tls") {
            Check::ANY_PORT
        } else {
            Check::ADDRESS
        };
        let at = fields.at;
        let address = fields.required_text(decoder, "address", check);
        let service = fields.text(decoder, "service", Check::ANY);
        let tls = fields
            .take("tls")
            .and_then(|node| tls_or_not(decoder, node));
        let cert_valid_for = cert_valid_for(decoder, &mut fields, tls.is_some());
        let family = options::family(decoder, &mut fields);
        fields.finish(decoder, &[]);

        if tls.is_none() && address.as_deref().is_some_and(lacks_port) {
            decoder.error(at, "the address has no port; only TLS has a default port");
        }
        Some(Self {
            address: address?,
            service: service.unwrap_or_default(),
            tls,
            cert_valid_for,
            family,
        })
    }

    fn to_json(&self) -> Object {
        let mut out = Object::new();
        put(&mut out, "address", &*self.address);
        put_if(&mut out, "service", &*self.service, "");
        put_optional_tls(&mut out, self.tls.as_ref(), self.cert_valid_for);
        put_if(&mut out, "ip", choice_name(&FAMILIES, self.family), "any");
        out
    }

    fn from_url(scheme: &str, rest: &str) -> Result<Self, &'static str> {
        let (address, service) = rest.split_once('/').unwrap_or((rest, ""));
        let grpc = Self {
            service: service.into(),
            tls: (scheme == "grpcs").then(Tls::default),
            ..Self::check(address)
        };
        let is_complete = has_port(address) || grpc.tls.is_some() && !address.is_empty();
        is_complete.then_some(grpc).ok_or("HOST:PORT")
    }

    fn from_discovered(target: &mut Discovered<'_>) -> Result<(&'static str, String), String> {
        target.address()
    }

    fn tag(&self) -> u64 {
        if self.tls.is_some() && lacks_port(&self.address) {
            return Self::TAGS[2];
        }
        Self::TAGS[usize::from(self.tls.as_ref().is_some_and(Tls::allows_legacy_versions))]
    }

    fn encode(&self, w: &mut Writer) {
        w.field_bytes(1, self.address.as_bytes());
        w.field_bytes(2, self.service.as_bytes());
        if let Some(tls) = &self.tls {
            w.field(3, |w| put_tls(w, tls));
        }
        if let Some(span) = self.cert_valid_for {
            put_span(w, 4, span);
        }
        w.field_number(5, choice_number(&FAMILIES, self.family));
    }

    fn decode(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut grpc = Self::check("");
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

    fn address(&self) -> &str {
        &self.address
    }

    fn reads_files(&self) -> bool {
        self.tls.as_ref().is_some_and(Tls::reads_files)
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        preparer.hide_variables(&self.service);
        let endpoint = preparer.endpoint(&self.address, self.tls.as_ref().map(|_| 443))?;
        // Routers select the backend by the authority, so it must agree with the TLS name.
        let authority = match self.tls.as_ref().and_then(|tls| tls.server_name.as_deref()) {
            Some(name) => run::host_authority(&preparer.expanded(name)?),
            None => run::authority(&endpoint),
        };
        let prepared = run::PreparedGrpc {
            authority,
            service: preparer.expanded(&self.service)?.into(),
            metadata: Box::default(),
        };
        let tls = self
            .tls
            .as_ref()
            .map(|tls| (tls, self.cert_valid_for, Alpn::Grpc));
        Some((
            preparer.options(endpoint, self.family, tls)?,
            Box::new(prepared),
        ))
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        run::run(run, prepared).await
    }
}

/// Whether an address certainly has no port. A variable may supply one.
fn lacks_port(address: &str) -> bool {
    !address.contains('$') && parse_address(address).is_none()
}
