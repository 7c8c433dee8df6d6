//! The `websocket` probe: an opening handshake, an optional message and an optional expected message.

mod codec;
mod config;
mod run;
pub(crate) mod session;
#[cfg(test)]
mod tests;

use base::wire::{DecodeError, Reader, Writer};
use config_reader::decode::Decoder;
use config_reader::expand::escape;
use config_reader::export::Object;
use config_reader::yaml::Node;
use net::connect::ConnectOptions;
use net::options::Close;
use net::trace::ProbeError;

use crate::dialogue::Step;
use crate::discovered::Discovered;
use crate::http::Http;
use crate::prepare::Preparer;
use crate::profile::{Address, Scheme, Transport};
use crate::{ProbeKind, Run};

/// A WebSocket connection (RFC 6455).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebSocket {
    /// The request of the opening handshake, with a `ws://` or `wss://` URL.
    pub handshake: Http,
    /// At most one [`Step::Send`], followed by at most one [`Step::Expect`].
    pub steps: Box<[Step]>,
}

impl WebSocket {
    /// A handshake with `url` and default settings.
    #[must_use]
    pub fn open(url: &str) -> Self {
        Self {
            handshake: Http::get(url),
            steps: Box::default(),
        }
    }
}

/// The HTTP URL to which the handshake of a WebSocket URL is sent.
fn http_url(url: &str) -> Result<String, String> {
    match url.split_once("://") {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("ws") => Ok(format!("http://{rest}")),
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("wss") => Ok(format!("https://{rest}")),
        _ => Err("the URL must start with ws:// or wss://".to_owned()),
    }
}

impl ProbeKind for WebSocket {
    const NAME: &'static str = "websocket";
    const TAGS: &'static [u64] = &[418];
    const SCHEMA: &'static str = include_str!("schema.yaml");
    const LABEL: Option<&'static str> = Some("WebSocket");
    const RANK: u8 = 90;
    const ADDRESS: Option<Address> = Some(Address::Url);
    const SCHEMES: &'static [Scheme] = &[
        Scheme::over("ws", Transport::Tcp),
        Scheme::over("wss", Transport::Tls),
    ];
    const HAS_CERTIFICATE: bool = true;

    type Prepared = Box<run::PreparedWebSocket>;

    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        config::parse(decoder, node)
    }

    fn to_json(&self) -> Object {
        config::to_json(self)
    }

    fn reveal(&self, json: &mut serde_json::Value) {
        self.handshake.reveal(json);
        self.steps.iter().for_each(|step| step.reveal(json));
    }

    fn from_url(scheme: &str, rest: &str) -> Result<Self, &'static str> {
        let url = format!("{scheme}://{rest}");
        config::check_url(&url).map_err(|_| "HOST/PATH")?;
        Ok(Self::open(&url))
    }

    fn from_discovered(target: &mut Discovered<'_>) -> Result<(&'static str, String), String> {
        target.url("ws", "wss")
    }

    fn encode(&self, w: &mut Writer) {
        codec::encode(w, self);
    }

    fn decode(r: Reader<'_>) -> Result<Self, DecodeError> {
        codec::decode(r)
    }

    fn address(&self) -> &str {
        &self.handshake.url
    }

    fn reads_files(&self) -> bool {
        self.handshake.reads_files()
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        let steps = preparer.dialogue(&self.steps);
        preparer.hide_variables(&self.handshake.url);
        let url = http_url(&preparer.expanded(&self.handshake.url)?);
        let url = preparer.value(url)?;
        let http = Http {
            url: escape(&url).into(),
            // Servers log a connection that ends with a reset as an error.
            close: Close::Fin,
            ..self.handshake.clone()
        };
        let (options, base) = preparer.http(&http)?;
        let handshake = preparer.dynamic(&http, base)?;
        Some((
            options,
            Box::new(run::PreparedWebSocket { handshake, steps }),
        ))
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        run::run(run, prepared).await
    }
}
