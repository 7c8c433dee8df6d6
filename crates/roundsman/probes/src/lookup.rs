//! Finds a probe's kind by its stored tag or URL scheme.

use base::wire::{DecodeError, Reader};
use model::{Definition, ProbeKinds, ProbeSpec, redact};

use crate::kind::Entry;
use crate::missing_secrets::lacks_secret;
use crate::{KINDS, Probe};

/// The table through which a node validates and describes probes.
pub const PROBE_KINDS: ProbeKinds = ProbeKinds {
    canonical: |spec| Some(Probe::decode(spec).ok()?.spec()),
    address: safe_address,
    lacks_secret,
};

fn entry(tag: u64) -> Option<&'static Entry> {
    KINDS.iter().find(|kind| kind.tags.contains(&tag))
}

/// The schemes that [`Probe::from_url`] accepts, with their kinds.
fn url_schemes() -> impl Iterator<Item = (&'static str, &'static Entry)> {
    KINDS
        .iter()
        .filter(|kind| kind.is_url_enough)
        .flat_map(|kind| kind.profile.schemes.iter().map(move |it| (it.name, kind)))
}

/// The name of the kind that is stored under `tag`.
#[must_use]
pub fn kind_of(tag: u64) -> &'static str {
    entry(tag).map_or("unknown", |kind| kind.name)
}

/// Whether a target with this probe belongs to one node of a cluster.
#[must_use]
pub fn needs_node(spec: &ProbeSpec) -> bool {
    entry(spec.tag()).is_some_and(|kind| kind.profile.needs_node)
}

/// The probe's address without secrets, for pages, API responses and notifications.
#[must_use]
pub fn safe_address(spec: &ProbeSpec) -> String {
    let probe = Probe::decode(spec);
    probe.map_or_else(|_| String::new(), |it| redact::url(it.address()).into())
}

impl Probe {
    pub fn decode(spec: &ProbeSpec) -> Result<Self, DecodeError> {
        let what = "probe";
        let value = spec.tag();
        let kind = entry(value).ok_or(DecodeError::Unknown { what, value })?;
        (kind.decode)(Reader::new(spec.bytes()))
    }

    /// The probe of a definition that was parsed from a config or accepted by a node.
    ///
    /// # Panics
    /// If the probe cannot be decoded. A node rejects such definitions through [`PROBE_KINDS`].
    #[must_use]
    pub fn of(definition: &Definition) -> Self {
        Self::decode(&definition.probe).expect("the probe was validated")
    }

    pub fn from_url(url: &str) -> Result<Self, String> {
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let Some((_, kind)) = url_schemes().find(|(name, _)| *name == scheme) else {
            return Err(format!("unsupported URL scheme; use {}", Self::schemes()));
        };
        (kind.from_url)(scheme, rest).map_err(|form| format!("expected {scheme}://{form}"))
    }

    pub fn kinds() -> impl Iterator<Item = &'static str> {
        KINDS.iter().map(|kind| kind.name)
    }

    /// The part of the config's schema that each kind defines.
    pub fn schemas() -> impl Iterator<Item = &'static str> {
        KINDS.iter().map(|kind| kind.schema)
    }

    /// The URL schemes that [`Self::from_url`] accepts, as a list in English.
    #[must_use]
    pub fn schemes() -> String {
        let all: Vec<String> = url_schemes()
            .map(|(scheme, _)| format!("{scheme}://"))
            .collect();
        config_reader::decode::one_of(&all.iter().map(String::as_str).collect::<Vec<_>>())
    }
}
