//! The `tcp` probe: a connection, with optional TLS and dialogue.

pub(crate) mod run;
pub(crate) mod starttls;
#[cfg(test)]
mod tests;

use base::Duration;
use base::wire::{DecodeError, Reader, Writer};
use config_reader::{
    Check, Decoder, Fields, Kind, Node, Object, choice_name, message, put, put_duration, put_some,
    term,
};
use model::codec::{get_span, put_flag, put_span};
use net::{
    Alpn, Close, ConnectOptions, FAMILIES, Family, ProbeError, Tls, choice_number, get_choice,
    get_family, get_tls, has_port, options, put_tls, tls_json, tls_or_not,
};

use crate::dialogue::{Step, dialogue, dialogue_json, get_step, put_dialogue};
use crate::profile::{Address, Scheme, Transport};
use crate::{Discovered, Preparer, ProbeKind, Run};

/// The values of `starttls`, in the order of their stored numbers.
pub(crate) const STARTTLS_PROTOCOLS: [(&str, StartTls); 5] = [
    ("smtp", StartTls::Smtp),
    ("imap", StartTls::Imap),
    ("pop3", StartTls::Pop3),
    ("ftp", StartTls::Ftp),
    ("postgres", StartTls::Postgres),
];

/// A TCP connection with optional TLS and dialogue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tcp {
    /// `host:port`. May contain `${…}`.
    pub address: Box<str>,
    /// The TLS options, or `None` for plaintext.
    pub tls: Option<Tls>,
    pub cert_valid_for: Option<Duration>,
    /// The protocol that negotiates the upgrade to TLS, or `None` to start with TLS.
    pub starttls: Option<StartTls>,
    /// The steps to perform. If empty, a successful connection passes the check.
    pub dialogue: Box<[Step]>,
    pub family: Family,
    pub close: Close,
}

impl Tcp {
    /// Whether the probe has settings that its first tag lacks.
    pub(crate) fn is_newer(&self) -> bool {
        let has_bytes = |step: &Step| matches!(step, Step::Bytes(_));
        self.starttls.is_some()
            || self.tls.as_ref().is_some_and(Tls::is_newer)
            || self.dialogue.iter().any(has_bytes)
    }

    /// A connection to `address` with default settings.
    #[must_use]
    pub fn connect(address: &str) -> Self {
        Self {
            address: address.into(),
            tls: None,
            cert_valid_for: None,
            starttls: None,
            dialogue: Box::default(),
            family: Family::Any,
            close: Close::Reset,
        }
    }
}

/// A protocol that can upgrade a connection to TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartTls {
    Smtp,
    Imap,
    Pop3,
    Ftp,
    Postgres,
}

impl ProbeKind for Tcp {
    const NAME: &'static str = "tcp";
    const TAGS: &'static [u64] = &[3, 31, 403];
    const SCHEMA: &'static str = include_str!("schema.yaml");
    const LABEL: Option<&'static str> = Some("TCP port");
    const RANK: u8 = 20;
    const ADDRESS: Option<Address> = Some(Address::Socket(&[Transport::Tcp, Transport::Tls]));
    const SCHEMES: &'static [Scheme] = &[Scheme::over("tcp", Transport::Tcp)];
    const HAS_CERTIFICATE: bool = true;

    type Prepared = Box<run::PreparedTcp>;

    /// `host:port`, or a mapping.
    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        if matches!(node.kind, Kind::Scalar { .. }) {
            let address = decoder.text("tcp", &node, Check::ADDRESS)?;
            return Some(Self::connect(&address));
        }

        let mut fields = decoder.fields(term::key("tcp"), node)?;
        let address = fields.required_text(decoder, "address", Check::ADDRESS);
        let is_disabled =
            |node: &Node<'_>| matches!(&node.kind, Kind::Scalar { text, .. } if text == "false");
        let tls = fields
            .take("tls")
            .map(|node| (node.at, is_disabled(&node), tls_or_not(decoder, node)));
        let starttls = fields.read(decoder, "starttls", |r, k, n| {
            r.choice(k, n, &STARTTLS_PROTOCOLS)
        });
        let has_tls = starttls.is_some() || matches!(tls, Some((_, _, Some(_))));
        let cert_valid_for = cert_valid_for(decoder, &mut fields, has_tls);
        let dialogue = fields.take("dialogue").and_then(|n| dialogue(decoder, n));
        let family = options::family(decoder, &mut fields);
        let close = options::close(decoder, &mut fields);
        fields.finish(decoder, &[]);

        let tls = match tls {
            Some((at, true, _)) if starttls.is_some() => decoder.fail(
                at,
                message!(
                    "{} conflicts with {}; remove one",
                    term::key("starttls"),
                    term::setting("tls", "false")
                ),
            ),
            Some((_, _, tls)) => tls,
            None => None,
        };
        let tls = tls.or_else(|| starttls.map(|_| Tls::default()));
        Some(Self {
            address: address?,
            tls,
            cert_valid_for,
            starttls,
            dialogue: dialogue.unwrap_or_default(),
            family,
            close,
        })
    }

    fn to_json(&self) -> Object {
        let mut out = Object::new();
        put(&mut out, "address", &*self.address);
        put_optional_tls(&mut out, self.tls.as_ref(), self.cert_valid_for);
        let starttls = self.starttls.map(|it| choice_name(&STARTTLS_PROTOCOLS, it));
        put_some(&mut out, "starttls", starttls);
        if !self.dialogue.is_empty() {
            put(&mut out, "dialogue", dialogue_json(&self.dialogue));
        }
        options::put_connection(&mut out, self.family, self.close);
        out
    }

    fn reveal(&self, json: &mut serde_json::Value) {
        crate::dialogue::reveal_dialogue(&self.dialogue, json.get_mut("dialogue"));
    }

    fn from_url(_: &str, rest: &str) -> Result<Self, &'static str> {
        let address = rest.trim_end_matches('/');
        has_port(address)
            .then(|| Self::connect(address))
            .ok_or("HOST:PORT")
    }

    fn from_discovered(target: &mut Discovered<'_>) -> Result<(&'static str, String), String> {
        target.address()
    }

    fn tag(&self) -> u64 {
        if self.tls.as_ref().is_some_and(Tls::allows_legacy_versions) {
            return Self::TAGS[2];
        }
        Self::TAGS[usize::from(self.is_newer())]
    }

    fn encode(&self, w: &mut Writer) {
        w.field_bytes(1, self.address.as_bytes());
        if let Some(tls) = &self.tls {
            w.field(2, |w| put_tls(w, tls));
        }
        if let Some(span) = self.cert_valid_for {
            put_span(w, 3, span);
        }
        put_dialogue(w, &self.dialogue);
        w.field_number(6, choice_number(&FAMILIES, self.family));
        put_flag(w, 7, self.close == Close::Fin);
        if let Some(protocol) = self.starttls {
            w.field_number(8, choice_number(&STARTTLS_PROTOCOLS, protocol));
        }
    }

    fn decode(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut tcp = Self::connect("");
        let mut dialogue = Vec::new();
        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => tcp.address = field.rest_text()?.into(),
                2 => tcp.tls = Some(get_tls(field)?),
                3 => tcp.cert_valid_for = Some(get_span(field)?),
                4 | 5 | 9 => dialogue.push(get_step(tag, field)?),
                6 => tcp.family = get_family(field)?,
                7 => tcp.close = Close::Fin,
                8 => {
                    tcp.starttls = Some(get_choice(
                        &mut field,
                        "STARTTLS protocol",
                        &STARTTLS_PROTOCOLS,
                    )?)
                }
                _ => {}
            }
        }
        tcp.dialogue = dialogue.into();
        Ok(tcp)
    }

    fn address(&self) -> &str {
        &self.address
    }

    fn reads_files(&self) -> bool {
        self.tls.as_ref().is_some_and(Tls::reads_files)
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        let endpoint = preparer.endpoint(&self.address, self.tls.as_ref().map(|_| 443));
        let lines = preparer.dialogue(&self.dialogue);
        let tls = self
            .tls
            .as_ref()
            .map(|tls| (tls, self.cert_valid_for, Alpn::None));
        let mut options = preparer.options(endpoint?, self.family, tls)?;
        // Mail servers log clients that end a STARTTLS session with a reset.
        options.close = self.starttls.map_or(self.close, |_| Close::Fin);
        let starttls = self.starttls;
        Some((options, Box::new(run::PreparedTcp { starttls, lines })))
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        run::run(run, prepared).await
    }
}

/// Reads `cert_valid_for` of a probe whose TLS is optional.
pub(crate) fn cert_valid_for(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    has_tls: bool,
) -> Option<Duration> {
    let (valid_for, at) = fields.read_at(decoder, "cert_valid_for", Decoder::duration)?;
    if !has_tls {
        let message = message!(
            "{} requires {}",
            term::key("cert_valid_for"),
            term::setting("tls", "true")
        );
        decoder.error(at, message);
    }
    Some(valid_for)
}

/// Exports `tls` and `cert_valid_for` of a probe whose TLS is optional.
pub(crate) fn put_optional_tls(out: &mut Object, tls: Option<&Tls>, valid_for: Option<Duration>) {
    match tls.map(tls_json) {
        Some(options) if options.is_empty() => put(out, "tls", true),
        Some(options) => put(out, "tls", options),
        None => {}
    }
    put_duration(out, "cert_valid_for", valid_for);
}
