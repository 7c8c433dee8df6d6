//! From a definition to a [`Prepared`] probe: text expanded, secrets read, patterns compiled.
//!
//! Done once per definition, so that a check does nothing of it. A hundred thousand prepared
//! targets are normal: the plain ones take about 300 bytes each, and what is rare is boxed.
//! Start reading at [`prepare`].
//! Does not know sockets.

mod dns;
mod exec;
mod grpc;
mod http;
mod icmp;
mod secrets;
mod tcp;
mod udp;

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use health::{
    Close, Definition, Family, Probe, SecretSource, StartTls, Step, Tls, encode_definition,
};
use rustls::pki_types::ServerName;
use thiserror::Error;
use url::Url;

use crate::files::patiently;
use crate::{expand, secret};

use super::connect::{Endpoint, Host};
use super::dns::AskDns;
use super::exec::AskExec;
use super::expect::Pattern;
use super::grpc::AskGrpc;
use super::icmp::AskIcmp;
use super::names::Names;
use super::proxy::Proxy;
use super::tls::{Secure, Speech, Terms};
use super::{Guard, Shared, Trust};

pub(super) use http::AskHttp;

/// One target's probe, ready to run: address, request bytes, patterns, TLS settings.
pub struct Prepared {
    pub(super) endpoint: Endpoint,
    pub(super) family: Family,
    pub(super) close: Close,
    /// Whether the first connection is secured; a redirect may need `secure` also without.
    pub(super) starts_secure: bool,
    pub(super) secure: Option<Box<Secure>>,
    pub(super) guard: Option<Arc<Guard>>,
    pub(super) proxy: Option<Box<Proxy>>,
    /// What its own name server knows, if it has one.
    pub(super) names: Option<Arc<Names>>,
    pub(super) secrets: Option<Box<secret::Redactor>>,
    pub(super) ask: Ask,
}

impl Prepared {
    /// What asks nobody over a network.
    const fn here(ask: Ask) -> Self {
        Self {
            endpoint: Endpoint {
                host: Host::Ip(IpAddr::V4(Ipv4Addr::LOCALHOST)),
                port: 0,
            },
            family: Family::Any,
            close: Close::Reset,
            starts_secure: false,
            secure: None,
            guard: None,
            proxy: None,
            names: None,
            secrets: None,
            ask,
        }
    }
}

impl fmt::Debug for Prepared {
    /// Request bytes hold secrets: only the address is shown.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Prepared")
            .field("endpoint", &self.endpoint)
            .finish_non_exhaustive()
    }
}

/// What is asked once connected.
pub(super) enum Ask {
    Http(AskHttp),
    Tcp(Box<AskTcp>),
    Dns(Box<AskDns>),
    Icmp(AskIcmp),
    Udp(Box<[Line]>),
    Grpc(Box<AskGrpc>),
    Exec(Box<AskExec>),
    Push,
}

/// What is said over a TCP connection, and how TLS is asked for.
#[derive(Default)]
pub(super) struct AskTcp {
    pub(super) starttls: Option<StartTls>,
    pub(super) lines: Box<[Line]>,
}

/// One step of a dialogue.
pub(super) enum Line {
    Send(Box<[u8]>),
    Expect(Pattern),
}

/// Why a definition can't be probed on this node; one sentence per fault.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{}", .0.join("; "))]
pub struct PrepareError(pub Vec<String>);

/// Compiles `definition` for probing on this node. Changes nothing but caches in `shared`.
pub fn prepare(
    definition: &Definition,
    trust: Trust,
    shared: &Shared,
) -> Result<Prepared, PrepareError> {
    let mut work = Work {
        is_trusted: matches!(trust, Trust::File),
        shared,
        faults: Vec::new(),
    };
    let guard = match trust {
        Trust::File => definition
            .networks
            .as_deref()
            .map(Guard::only)
            .map(Arc::new),
        Trust::Api(guard) => Some(guard),
    };
    let prepared = match &definition.probe {
        Probe::Http(http) => work.http(http, guard),
        Probe::Tcp(tcp) | Probe::Tls(tcp) => work.tcp(tcp, guard),
        Probe::Udp(udp) => work.udp(udp, guard),
        Probe::Dns(dns) => work.dns(dns, guard),
        Probe::Icmp(icmp) => work.icmp(icmp, guard),
        Probe::Grpc(grpc) => work.grpc(grpc, guard),
        Probe::Exec(exec) => work.exec(&definition.name, exec),
        Probe::Push(_) => Some(Prepared::here(Ask::Push)),
    };
    match prepared {
        Some(prepared) if work.faults.is_empty() => Ok(Prepared {
            secrets: work.secrets(&definition.probe, &prepared.ask),
            ..prepared
        }),
        _ => Err(PrepareError(work.faults)),
    }
}

const UNTRUSTED: &str = "a target made through the API can't read this node's environment or \
                         files; define it in the config file";

/// A compilation under way; goes on after a fault to find them all.
struct Work<'a> {
    /// Whoever wrote the definition may read this node's environment and files. Who may only
    /// write through the API may not: the probe could carry what it reads anywhere.
    is_trusted: bool,
    shared: &'a Shared,
    faults: Vec<String>,
}

impl Work<'_> {
    /// `host:port`, or a host where there is a usual port.
    fn endpoint(&mut self, written: &str, port: Option<u16>) -> Option<Endpoint> {
        let text = self.expanded(written)?;
        let with_port = || {
            let port = port?;
            let host = text.parse::<IpAddr>().ok().map(Host::Ip);
            let bare = host.map(|host| Endpoint { host, port });
            bare.or_else(|| parse_address(&format!("{text}:{port}")))
        };
        let endpoint = parse_address(&text).or_else(with_port);
        if endpoint.is_none() {
            let written = health::redact::url(written);
            self.fault(format!("address {written:?} is not host:port"));
        }
        endpoint
    }

    pub(super) fn line(&mut self, step: &Step) -> Option<Line> {
        match step {
            Step::Send(text) => {
                let text = self.expanded(text)?;
                Some(Line::Send(text.into_bytes().into()))
            }
            Step::Bytes(bytes) => Some(Line::Send(bytes.clone())),
            Step::Expect(pattern) => {
                let compiled = patterns(self.shared).line(pattern, &self.expander());
                compiled
                    .map_err(|fault| self.fault(fault))
                    .ok()
                    .map(Line::Expect)
            }
        }
    }

    fn secure(
        &mut self,
        tls: &Tls,
        host: &Host,
        valid_for: Option<Duration>,
        speech: Speech,
    ) -> Option<Secure> {
        let ca = match &tls.ca_file {
            Some(path) => Some(self.file(path)?),
            None => None,
        };
        let name = match &tls.server_name {
            Some(name) => {
                let name = self.expanded(name)?;
                ServerName::try_from(name).ok()
            }
            None => name_of(host),
        };
        if name.is_none() {
            self.fault("the server name is not a name that a certificate could have".to_owned());
        }
        let client = match &tls.client {
            Some(client) => Some((self.file(&client.0)?, self.file(&client.1)?)),
            None => None,
        };
        let setup = self.shared.tls.of(Terms {
            ca,
            client,
            verify: tls.verify,
            speech,
        });
        let setup = setup.map_err(|error| {
            let place = tls
                .ca_file
                .as_deref()
                .unwrap_or("the machine's certificates");
            self.fault(format!("{place}: {error}"));
        });
        Some(Secure {
            setup: setup.ok()?,
            name: name?,
            valid_for,
            min_version: tls.min_version,
        })
    }

    /// What a file in PEM holds.
    fn file(&mut self, path: &str) -> Option<Vec<u8>> {
        if !self.is_trusted {
            self.fault(format!("file {path}: {UNTRUSTED}"));
            return None;
        }
        let path = self.expanded(path)?;
        let read = patiently(&path, |path| std::fs::read(path)).flatten();
        read.map_err(|error| self.fault(format!("file {path}: {error}")))
            .ok()
    }

    fn expanded(&mut self, text: &str) -> Option<String> {
        let expanded = self.expander()(text);
        expanded.map_err(|fault| self.fault(fault)).ok()
    }

    /// What replaces variables, as far as whoever wrote the definition may read them.
    fn expander(&self) -> impl Fn(&str) -> Result<String, String> + 'static {
        let is_trusted = self.is_trusted;
        move |text| {
            if is_trusted {
                return expand(text);
            }
            expand::expand(text, &|_| None).map_err(|error| format!("{error}; {UNTRUSTED}"))
        }
    }

    fn secret(&mut self, source: &SecretSource) -> Option<String> {
        match source {
            SecretSource::Text(text) => self.expanded(text),
            SecretSource::File(_) if !self.is_trusted => {
                self.fault(format!("secret in a file: {UNTRUSTED}"));
                None
            }
            SecretSource::File(_) => secret(source).map_err(|fault| self.fault(fault)).ok(),
        }
    }

    fn fault(&mut self, sentence: String) {
        self.faults.push(sentence);
    }
}

fn patterns(shared: &Shared) -> std::sync::MutexGuard<'_, super::Patterns> {
    shared
        .patterns
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn basic(user: &str, password: &str) -> String {
    format!(
        "Basic {}",
        BASE64_STANDARD.encode(format!("{user}:{password}"))
    )
}

/// Where a URL leads; `None` if it has no host or port.
pub(super) fn endpoint_of(url: &Url) -> Option<Endpoint> {
    let host = match url.host()? {
        url::Host::Ipv4(ip) => Host::Ip(ip.into()),
        url::Host::Ipv6(ip) => Host::Ip(ip.into()),
        url::Host::Domain(name) => Host::Name(name.into()),
    };
    let port = url.port_or_known_default().filter(|&port| port != 0)?;
    Some(Endpoint { host, port })
}

/// The name that a certificate must be for when `host` is connected to.
pub(super) fn name_of(host: &Host) -> Option<ServerName<'static>> {
    match host {
        Host::Ip(ip) => Some(ServerName::IpAddress((*ip).into())),
        Host::Name(name) => {
            let name = name.strip_suffix('.').unwrap_or(name);
            let name = name.split_once('%').map_or(name, |(ip, _)| ip);
            ServerName::try_from(name.to_owned()).ok()
        }
    }
}

pub(super) fn parse_address(text: &str) -> Option<Endpoint> {
    let text = text.strip_prefix("tcp://").unwrap_or(text);
    let (host, port) = text.rsplit_once(':')?;
    let port = port.parse().ok().filter(|&port| port != 0)?;
    let bare = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    let host = match bare.unwrap_or(host).parse::<IpAddr>() {
        Ok(IpAddr::V6(_)) if bare.is_none() => return None,
        Ok(ip) => Host::Ip(ip),
        // A link-local address with its interface: `[fe80::1%eth0]:22`.
        Err(_) if bare.is_some_and(is_zoned) => Host::Name(bare?.into()),
        Err(_) if bare.is_some() => return None,
        Err(_) => match url::Host::parse(host).ok()? {
            url::Host::Domain(name) => Host::Name(name.into()),
            url::Host::Ipv4(ip) => Host::Ip(ip.into()),
            url::Host::Ipv6(ip) => Host::Ip(ip.into()),
        },
    };
    Some(Endpoint { host, port })
}

fn is_zoned(text: &str) -> bool {
    let parts = text.split_once('%');
    parts.is_some_and(|(ip, zone)| ip.parse::<std::net::Ipv6Addr>().is_ok() && !zone.is_empty())
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

pub(super) fn expand(text: &str) -> Result<String, String> {
    expand::expand(text, &variable).map_err(|error| error.to_string())
}

fn secret(source: &SecretSource) -> Result<String, String> {
    let secret = secret::resolve(source, &variable).map_err(|error| error.to_string())?;
    Ok(secret.expose().to_owned())
}

/// Whether a probe needs files of this machine: they may take long to read, or never answer.
#[must_use]
pub fn reads_files(definition: &Definition) -> bool {
    let probe = &definition.probe;
    let has_file = |tls: &Tls| tls.ca_file.is_some() || tls.client.is_some();
    let has_headers = matches!(probe, Probe::Http(http) if !http.header_files.is_empty());
    has_headers
        || matches!(probe.secret(), Some(SecretSource::File(_)))
        || probe.tls().is_some_and(has_file)
}

/// Whether a probe depends on more than its definition: files or environment variables, which
/// a reload reads anew.
#[must_use]
pub fn reads_outside(definition: &Definition) -> bool {
    // Every text of a probe lies in its bytes as it is written.
    let has_variable = |bytes: &[u8]| bytes.windows(2).any(|pair| pair == b"${");
    reads_files(definition) || has_variable(&encode_definition(definition))
}
