//! What forms, lists and the CLI know about a kind of probe without having its settings.

use crate::KINDS;

/// The label, address and capabilities that a kind declares.
#[derive(Debug)]
pub struct Profile {
    /// The key in a target.
    pub name: &'static str,
    /// Its text in the target form; `None` if only a config file may use the kind.
    pub label: Option<&'static str>,
    pub address: Option<Address>,
    /// The URL schemes that select it.
    pub schemes: &'static [Scheme],
    /// Whether a node runs its checks, instead of waiting for reports.
    pub is_checked: bool,
    /// Whether the duration of a check is a latency.
    pub is_timed: bool,
    /// Whether its form offers a warning about an expiring certificate.
    pub has_certificate: bool,
    /// Whether a target belongs to one node of a cluster, which `from` must name.
    pub needs_node: bool,
    pub(crate) rank: u8,
}

impl Profile {
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        KINDS
            .iter()
            .find(|kind| kind.name == name)
            .map(|kind| &kind.profile)
    }

    /// The profile of the kind that is stored under `tag`.
    #[must_use]
    pub fn of_tag(tag: u64) -> Option<&'static Self> {
        Self::named(crate::kind_of(tag))
    }

    /// The profiles of all kinds, in the order of the target form.
    #[must_use]
    pub fn all() -> Vec<&'static Self> {
        let mut all: Vec<_> = KINDS.iter().map(|kind| &kind.profile).collect();
        all.sort_by_key(|profile| profile.rank);
        all
    }

    /// The profile that has this URL scheme, and the scheme's entry.
    #[must_use]
    pub fn with_scheme(name: &str) -> Option<(&'static Self, Scheme)> {
        KINDS.iter().find_map(|kind| {
            let scheme = kind.profile.schemes.iter().find(|it| it.name == name)?;
            Some((&kind.profile, *scheme))
        })
    }
}

/// The form of a kind's address, which determines its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Address {
    /// A URL in `url`. The kind has one scheme for [`Transport::Tcp`] and one for [`Transport::Tls`].
    Url,
    /// A URL in `url`, or `HOST:PORT` in `address`.
    UrlOrSocket,
    /// `HOST:PORT` in `address`, for one of these transports. If they are TCP and TLS, the kind's key
    /// `tls` chooses between them.
    Socket(&'static [Transport]),
    /// A host in `address`.
    Host,
    /// The name of a DNS record in `name`.
    Record,
    /// A host in `name`, which may be taken from any URL.
    Domain,
    /// The name of a container in `container`.
    Container,
}

impl Address {
    /// Every key that [`Self::key`] can return.
    pub const KEYS: [&str; 4] = ["url", "address", "name", "container"];

    /// The probe's key for the address `text`.
    #[must_use]
    pub fn key(self, text: &str) -> &'static str {
        match self {
            Self::Url => "url",
            Self::UrlOrSocket if text.contains("://") => "url",
            Self::UrlOrSocket | Self::Socket(_) | Self::Host => "address",
            Self::Record | Self::Domain => "name",
            Self::Container => "container",
        }
    }
}

/// How a connection starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// TCP without TLS.
    Tcp,
    /// TLS from the first byte.
    Tls,
    Udp,
}

/// A URL scheme that selects a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scheme {
    /// In lower case, without `://`.
    pub name: &'static str,
    /// The transport that it implies. With one, its URLs also suit the kinds with such a socket.
    pub transport: Option<Transport>,
}

impl Scheme {
    /// A scheme that implies no transport.
    pub(crate) const fn new(name: &'static str) -> Self {
        Self {
            name,
            transport: None,
        }
    }

    /// A scheme that implies `transport`.
    pub(crate) const fn over(name: &'static str, transport: Transport) -> Self {
        Self {
            name,
            transport: Some(transport),
        }
    }
}
