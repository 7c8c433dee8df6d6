//! The `icmp` probe: echo requests and a limit on their loss.

pub(crate) mod run;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use base::wire::{DecodeError, Reader, Writer};
use config_reader::{
    Check, Decoder, Kind, Message, Node, Object, choice_name, message, narrow, put, put_if,
    put_some, term,
};
use net::{
    ConnectOptions, FAMILIES, Family, Local, ProbeError, choice_number, get_family, options,
};

use crate::profile::{Address, Scheme};
use crate::{Discovered, Preparer, ProbeKind, Run};

/// ICMP echo requests and the acceptable packet loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Icmp {
    /// A host without a port. May contain `${…}`.
    pub address: Box<str>,
    /// The number of requests per check. Default: 1.
    pub packets: u8,
    /// The maximum packet loss in percent. Default: 0.
    pub max_loss: u8,
    pub family: Family,
    /// The source address, which also determines the address family. May contain `${…}`.
    pub source: Option<Box<str>>,
    /// The TTL or hop limit, or 0 for the system's default.
    pub ttl: u8,
}

impl Icmp {
    /// One echo request to `address`.
    #[must_use]
    pub fn ping(address: &str) -> Self {
        Self {
            address: address.into(),
            packets: 1,
            max_loss: 0,
            family: Family::Any,
            source: None,
            ttl: 0,
        }
    }
}

fn source_address(text: &str) -> Result<IpAddr, Message> {
    text.parse().map_err(|_| {
        message!(
            "{} must be an IP address of the node, without a port",
            term::key("source")
        )
    })
}

impl ProbeKind for Icmp {
    const NAME: &'static str = "icmp";
    const TAGS: &'static [u64] = &[12, 512];
    const SCHEMA: &'static str = include_str!("schema.yaml");
    const LABEL: Option<&'static str> = Some("Ping");
    const RANK: u8 = 30;
    const ADDRESS: Option<Address> = Some(Address::Host);
    const SCHEMES: &'static [Scheme] = &[Scheme::new("icmp"), Scheme::new("ping")];

    type Prepared = run::PreparedIcmp;

    /// A host, or a mapping.
    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        if matches!(node.kind, Kind::Scalar { .. }) {
            let address = decoder.text("icmp", &node, Check::HOST)?;
            return Some(Self::ping(&address));
        }
        let mut fields = decoder.fields(term::key("icmp"), node)?;
        let address = fields.required_text(decoder, "address", Check::HOST);
        let packets = fields.read(decoder, "packets", |r, k, n| r.integer(k, n, 1..=100));
        let max_loss = fields.read(decoder, "max_loss", |r, k, n| r.integer(k, n, 0..=99));
        let source = Check::Text(|text| source_address(text).map(drop));
        let source = fields.text(decoder, "source", source);
        let ttl = fields.read(decoder, "ttl", |r, k, n| r.integer(k, n, 1..=255));
        let family = options::family(decoder, &mut fields);
        fields.finish(decoder, &[]);
        Some(Self {
            address: address?,
            packets: packets.map_or(1, narrow),
            max_loss: max_loss.map_or(0, narrow),
            family,
            source,
            ttl: ttl.map_or(0, narrow),
        })
    }

    fn to_json(&self) -> Object {
        let mut out = Object::new();
        put(&mut out, "address", &*self.address);
        put_if(&mut out, "packets", self.packets, 1);
        put_if(&mut out, "max_loss", self.max_loss, 0);
        put_some(&mut out, "source", self.source.as_deref());
        put_if(&mut out, "ttl", self.ttl, 0);
        put_if(&mut out, "ip", choice_name(&FAMILIES, self.family), "any");
        out
    }

    fn from_url(_: &str, rest: &str) -> Result<Self, &'static str> {
        let host = rest.trim_end_matches('/').trim_matches(['[', ']']);
        let is_host = !host.is_empty() && !host.contains('/');
        is_host.then(|| Self::ping(host)).ok_or("HOST")
    }

    fn from_discovered(target: &mut Discovered<'_>) -> Result<(&'static str, String), String> {
        Ok(("address", target.host.trim_matches(['[', ']']).to_owned()))
    }

    fn tag(&self) -> u64 {
        Self::TAGS[usize::from(self.source.is_some() || self.ttl > 0)]
    }

    fn encode(&self, w: &mut Writer) {
        w.field_bytes(1, self.address.as_bytes());
        w.field_number(2, u64::from(self.packets));
        w.field_number(3, u64::from(self.max_loss));
        w.field_number(4, choice_number(&FAMILIES, self.family));
        if let Some(source) = &self.source {
            w.field_bytes(5, source.as_bytes());
        }
        if self.ttl > 0 {
            w.field_number(6, u64::from(self.ttl));
        }
    }

    fn decode(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut icmp = Self::ping("");
        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => icmp.address = field.rest_text()?.into(),
                2 => icmp.packets = field.small("packets")?,
                3 => icmp.max_loss = field.small("max_loss")?,
                4 => icmp.family = get_family(field)?,
                5 => icmp.source = Some(field.rest_text()?.into()),
                6 => icmp.ttl = field.small("ttl")?,
                _ => {}
            }
        }
        Ok(icmp)
    }

    fn address(&self) -> &str {
        &self.address
    }

    fn reads_files(&self) -> bool {
        false
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        // The address parser requires a port, but ICMP has none.
        let mut endpoint = preparer.endpoint(&self.address, Some(1))?;
        endpoint.port = 0;
        let allowed_loss = u16::from(self.packets) * u16::from(self.max_loss) / 100;
        let prepared = run::PreparedIcmp {
            packets: self.packets,
            needed: self.packets - u8::try_from(allowed_loss).unwrap_or(0),
            ttl: self.ttl,
        };
        let mut options = preparer.options(endpoint, self.family, None)?;
        if let Some(source) = &self.source {
            let source = source_address(&preparer.expanded(source)?);
            let source = preparer.value(source)?;
            options.family = match source {
                IpAddr::V4(_) => Family::OnlyV4,
                IpAddr::V6(_) => Family::OnlyV6,
            };
            options.local = Some(Box::new(Local::Source(source)));
        }
        Some((options, prepared))
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        run::run(run, prepared).await
    }
}
