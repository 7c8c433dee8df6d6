//! The kinds of probes, and under which tag each is stored.
//!
//! A kind that a node does not know is an error there: better not checked, and said, than checked
//! wrongly. So a probe that asks for what older nodes would leave out lies under a tag of its own.
//! Does not know how any of them is made.

use std::borrow::Cow;

use base::wire::{DecodeError, Reader, Writer};

use super::dns::{get_dns, put_dns};
use super::exec::{get_exec, put_exec};
use super::grpc::{get_grpc, put_grpc};
use super::http::{get_http, put_http};
use super::icmp::{get_icmp, put_icmp};
use super::push::{get_push, put_push};
use super::tcp::{get_tcp, put_tcp};
use super::udp::{get_udp, put_udp};
use super::{Auth, Dns, Exec, Grpc, Http, Icmp, Push, SecretSource, Tcp, Tls, Udp};
use crate::redact;

/// How a target is asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Probe {
    /// An HTTP/1.1 request.
    Http(Box<Http>),
    /// A TCP connection, with a dialogue if wanted.
    Tcp(Box<Tcp>),
    /// A TLS handshake, for the sake of the certificate.
    Tls(Box<Tcp>),
    /// Datagrams.
    Udp(Box<Udp>),
    /// A question to a name server.
    Dns(Box<Dns>),
    /// A ping.
    Icmp(Box<Icmp>),
    /// A question to gRPC's health service.
    Grpc(Box<Grpc>),
    /// A program, such as a Nagios plugin.
    Exec(Box<Exec>),
    /// Nobody is asked: the target tells that it is well.
    Push(Box<Push>),
}

/// The kinds by the tags under which they are stored; tags never change.
const KINDS: [(u64, &str); 12] = [
    (2, "http"),
    (3, "tcp"),
    (11, "dns"),
    (12, "icmp"),
    (13, "tls"),
    (14, "udp"),
    (15, "grpc"),
    (16, "exec"),
    (17, "push"),
    (30, "http"),
    (31, "tcp"),
    (32, "dns"),
];

/// The newest tag of a probe that nodes of every release know.
pub(super) const KNOWN_EVER: u64 = 3;
/// The wire version whose readers know all the others.
pub(crate) const PROBES_SINCE: u8 = 3;

impl Probe {
    /// The probe's kind as in config and API.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        kind_of(self.tag()).expect("every tag has a kind")
    }

    /// The address without secrets, for pages, API responses and notifications.
    #[must_use]
    pub fn safe_address(&self) -> Cow<'_, str> {
        redact::url(self.address())
    }

    /// The URL, `host:port`, name or program, unexpanded; empty for a push target. A URL may
    /// contain credentials, so display [`Self::safe_address`] instead.
    #[must_use]
    pub fn address(&self) -> &str {
        match self {
            Self::Http(http) => &http.url,
            Self::Tcp(tcp) | Self::Tls(tcp) => &tcp.address,
            Self::Udp(udp) => &udp.address,
            Self::Dns(dns) => &dns.name,
            Self::Icmp(icmp) => &icmp.address,
            Self::Grpc(grpc) => &grpc.address,
            Self::Exec(exec) => exec
                .command
                .first()
                .map_or("", |first| redact::program(first)),
            Self::Push(_) => "",
        }
    }

    /// How it speaks TLS, if it may.
    #[must_use]
    pub fn tls(&self) -> Option<&Tls> {
        match self {
            Self::Http(http) => Some(&http.tls),
            Self::Tcp(tcp) | Self::Tls(tcp) => tcp.tls.as_ref(),
            Self::Dns(dns) => Some(&dns.tls),
            Self::Grpc(grpc) => grpc.tls.as_ref(),
            Self::Udp(_) | Self::Icmp(_) | Self::Exec(_) | Self::Push(_) => None,
        }
    }

    /// What it shows, or wants to be shown.
    #[must_use]
    pub fn secret(&self) -> Option<&SecretSource> {
        match self {
            Self::Http(http) => http
                .auth
                .as_ref()
                .map(|(Auth::Basic(_, secret) | Auth::Bearer(secret))| secret),
            Self::Push(push) => push.token.as_ref(),
            _ => None,
        }
    }

    fn tag(&self) -> u64 {
        match self {
            Self::Http(http) if http.is_newer() => 30,
            Self::Tcp(tcp) if tcp.is_newer() => 31,
            Self::Dns(dns) if dns.tls.is_newer() => 32,
            Self::Http(_) => 2,
            Self::Tcp(_) => 3,
            Self::Dns(_) => 11,
            Self::Icmp(_) => 12,
            Self::Tls(_) => 13,
            Self::Udp(_) => 14,
            Self::Grpc(_) => 15,
            Self::Exec(_) => 16,
            Self::Push(_) => 17,
        }
    }
}

/// The kind that is stored under this tag, if it is one of a probe.
pub(super) fn kind_of(tag: u64) -> Option<&'static str> {
    let known = KINDS.iter().find(|(known, _)| *known == tag);
    known.map(|(_, kind)| *kind)
}

pub(super) fn put_probe(w: &mut Writer, probe: &Probe) {
    w.field(probe.tag(), |w| match probe {
        Probe::Http(http) => put_http(w, http),
        Probe::Tcp(tcp) | Probe::Tls(tcp) => put_tcp(w, tcp),
        Probe::Udp(udp) => put_udp(w, udp),
        Probe::Dns(dns) => put_dns(w, dns),
        Probe::Icmp(icmp) => put_icmp(w, icmp),
        Probe::Grpc(grpc) => put_grpc(w, grpc),
        Probe::Exec(exec) => put_exec(w, exec),
        Probe::Push(push) => put_push(w, push),
    });
}

/// The probe in the field with this tag, if it holds one.
pub(super) fn get_probe(tag: u64, field: Reader<'_>) -> Result<Option<Probe>, DecodeError> {
    Ok(Some(match tag {
        2 | 30 => Probe::Http(Box::new(get_http(field)?)),
        3 | 31 => Probe::Tcp(Box::new(get_tcp(field)?)),
        11 | 32 => Probe::Dns(Box::new(get_dns(field)?)),
        12 => Probe::Icmp(Box::new(get_icmp(field)?)),
        13 => Probe::Tls(Box::new(get_tcp(field)?)),
        14 => Probe::Udp(Box::new(get_udp(field)?)),
        15 => Probe::Grpc(Box::new(get_grpc(field)?)),
        16 => Probe::Exec(Box::new(get_exec(field)?)),
        17 => Probe::Push(Box::new(get_push(field)?)),
        _ => return Ok(None),
    }))
}
