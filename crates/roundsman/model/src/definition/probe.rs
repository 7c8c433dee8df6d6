//! A probe as the core stores and replicates it: a tag and opaque bytes.
//!
//! Only the `probes` crate can interpret the bytes. The node calls that crate through [`ProbeKinds`]. A node
//! rejects a probe that it cannot decode, because a wrong check is worse than no check.

use std::fmt;

use base::wire::{Reader, Writer};

use crate::redact;

/// An encoded probe.
#[derive(Clone, PartialEq, Eq)]
pub struct ProbeSpec {
    tag: u64,
    bytes: Box<[u8]>,
}

impl ProbeSpec {
    pub const DOCKER_TAG: u64 = 701;
    pub const DOMAIN_TAG: u64 = 500;
    /// The tag of a `domain` probe with `expires`.
    pub const MANUAL_DOMAIN_TAG: u64 = 650;

    #[must_use]
    pub const fn is_domain_tag(tag: u64) -> bool {
        matches!(tag, Self::DOMAIN_TAG | Self::MANUAL_DOMAIN_TAG)
    }

    /// Creates a probe of kind `tag`, whose fields `encode` writes.
    ///
    /// # Panics
    /// If `tag` is not reserved for probes. The reserved tags are 2, 3, 11 to 17, 30 to 32 and 400 to 25,599.
    #[must_use]
    pub fn new(tag: u64, encode: impl FnOnce(&mut Writer)) -> Self {
        assert!(is_probe_tag(tag), "{tag} is not a probe tag");
        let mut w = Writer::new();
        encode(&mut w);
        let bytes = w.finish().into();
        Self { tag, bytes }
    }

    /// Creates an HTTP GET probe with default settings, for code that runs without the `probes` crate.
    #[must_use]
    pub fn http_get(url: &str) -> Self {
        Self::new(2, |w| {
            w.field_bytes(1, url.as_bytes());
            w.field_bytes(2, b"GET");
            w.field_number(5, 10);
            w.field_bytes(6, &[]);
            w.field_number(7, 10 << 20);
            w.field_bytes(8, &[]);
            w.field_number(11, 0);
        })
    }

    #[must_use]
    pub const fn tag(&self) -> u64 {
        self.tag
    }

    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl fmt::Debug for ProbeSpec {
    /// Omits the bytes, which may contain secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ProbeSpec({}, {} bytes)", self.tag, self.bytes.len())
    }
}

pub(super) const fn is_probe_tag(tag: u64) -> bool {
    matches!(tag, 2 | 3 | 11..=17 | 30..=32 | 400..25_600)
}

/// The functions through which the core interprets a [`ProbeSpec`].
#[derive(Clone, Copy, Debug)]
pub struct ProbeKinds {
    /// Returns the probe in canonical form, as this release encodes it; `None` if it is malformed or unknown.
    pub canonical: fn(&ProbeSpec) -> Option<ProbeSpec>,
    /// The probe's address without secrets, for notifications.
    pub address: fn(&ProbeSpec) -> String,
    /// Whether the probe has a placeholder for a secret that this process lacks. The result never changes.
    pub lacks_secret: fn(&ProbeSpec) -> bool,
}

impl ProbeKinds {
    pub fn is_valid(self, probe: &ProbeSpec) -> bool {
        (self.canonical)(probe).is_some()
    }

    /// Whether two probes are equal, even if different releases encoded them.
    pub fn are_equal(self, a: &ProbeSpec, b: &ProbeSpec) -> bool {
        a == b || (self.canonical)(a).is_some_and(|a| Some(a) == (self.canonical)(b))
    }
}

impl Default for ProbeKinds {
    /// Returns functions for simulations. They accept every probe and use its first field as the address.
    fn default() -> Self {
        Self {
            canonical: |probe| Some(probe.clone()),
            address: |probe| {
                let first = Reader::new(probe.bytes()).field().ok().flatten();
                let first = first.filter(|_| !probe.is_push());
                let text = first.and_then(|(_, field)| field.rest_text().ok());
                redact::url(text.unwrap_or_default()).into_owned()
            },
            lacks_secret: |_| false,
        }
    }
}

/// All values compare as equal: function addresses cannot be compared reliably, and a process has only one.
impl PartialEq for ProbeKinds {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for ProbeKinds {}
