//! The interface of a probe kind, and the macro that registers the kinds.

use base::Duration;
use base::wire::{DecodeError, Reader, Writer};
use config_reader::{Decoder, Node, Object};
use net::{ConnectOptions, ProbeError};
use serde_json::Value;

use crate::profile::{Address, Profile, Scheme};
use crate::target::defaults::Defaults;
use crate::{Discovered, Preparer, Run};

/// A kind of probe, implemented by the type that holds its settings as written in the config.
///
/// Settings keep `${…}` and file names unexpanded, so that secrets are never stored or replicated.
pub(crate) trait ProbeKind: Sized {
    /// The key in a target, and the kind's name in the API.
    const NAME: &'static str;
    /// The tags under which it is stored; see [`model::ProbeSpec::new`]. Tags never change.
    const TAGS: &'static [u64];
    /// Its keys for `roundsman schema`, from the `schema.yaml` in its folder.
    const SCHEMA: &'static str;
    /// Its text in the target form; `None` if only a config file may use the kind.
    const LABEL: Option<&'static str>;
    /// Its position in the form's list of kinds. Kinds of equal rank keep their registered order.
    const RANK: u8 = u8::MAX;
    const ADDRESS: Option<Address>;
    /// The URL schemes that select it in forms, lists and the CLI.
    const SCHEMES: &'static [Scheme] = &[];
    /// Whether a URL describes a whole probe, so that the kind implements [`Self::from_url`].
    const IS_URL_ENOUGH: bool = true;
    /// Whether a node runs its checks, instead of waiting for reports.
    const IS_CHECKED: bool = true;
    /// Whether the duration of a check is a latency.
    const IS_TIMED: bool = Self::IS_CHECKED;
    /// The default of a target's `timeout`, unless its interval is shorter.
    const TIMEOUT: Duration = Defaults::TIMEOUT;
    /// Whether its form offers a warning about an expiring certificate.
    const HAS_CERTIFICATE: bool = false;
    /// Whether it examines the node's own machine, so that other nodes cannot confirm a failure.
    const IS_LOCAL: bool = false;
    /// Whether its subject exists on only one machine, so that a target belongs to one node of a cluster.
    const NEEDS_NODE: bool = false;

    /// The probe with variables expanded, files read and patterns compiled. Every target holds one,
    /// so a large type should be boxed.
    type Prepared;

    /// Reads the value of the key [`Self::NAME`]. Errors go to `decoder`.
    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self>;

    /// The inverse of [`Self::parse`], with secrets hidden.
    fn to_json(&self) -> Object;

    /// Writes the values that [`Self::to_json`] hides into its result. Without this, a target with
    /// secrets cannot be edited in the web UI.
    fn reveal(&self, _json: &mut Value) {}

    /// The probe for `roundsman check SCHEME://REST`. The error is the expected form of `REST`.
    fn from_url(_scheme: &str, _rest: &str) -> Result<Self, &'static str> {
        Err("")
    }

    /// The config key and value that point the probe at a discovered target.
    fn from_discovered(_target: &mut Discovered<'_>) -> Result<(&'static str, String), String> {
        Err(format!(
            "'{}' has no address and cannot check discovered targets",
            Self::NAME
        ))
    }

    /// Part of the checksum that nodes compare, so equal settings must keep their tag.
    fn tag(&self) -> u64 {
        Self::TAGS[0]
    }

    fn encode(&self, w: &mut Writer);

    /// Reads the stored form. Unknown fields are skipped; unknown values are errors.
    fn decode(r: Reader<'_>) -> Result<Self, DecodeError>;

    /// The URL, address, name or program, unexpanded. A URL may contain credentials.
    fn address(&self) -> &str;

    /// Whether [`Self::prepare`] reads files. Reading can block, so it happens on another thread.
    fn reads_files(&self) -> bool;

    /// Runs once per definition. Errors and the secrets to redact from outcomes go to `preparer`.
    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)>;

    /// Performs one check. The caller enforces the timeout.
    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError>;
}

/// The static parts of a [`ProbeKind`], for lookups by name, tag or scheme.
pub(crate) struct Entry {
    pub(crate) name: &'static str,
    pub(crate) tags: &'static [u64],
    pub(crate) schema: &'static str,
    pub(crate) profile: Profile,
    pub(crate) is_url_enough: bool,
    pub(crate) parse: fn(&mut Decoder<'_>, Node<'_>) -> Option<crate::Probe>,
    pub(crate) decode: fn(Reader<'_>) -> Result<crate::Probe, DecodeError>,
    pub(crate) from_url: fn(&str, &str) -> Result<crate::Probe, &'static str>,
    pub(crate) from_discovered: fn(&mut Discovered<'_>) -> Result<(&'static str, String), String>,
}

/// Generates `Probe`, `PreparedKind` and `KINDS` from a list of `Variant(Type)`.
macro_rules! probe_kinds {
    ($($variant:ident($kind:ty),)*) => {
        /// The settings of a probe of any kind.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Probe {
            $(#[doc = concat!("See [`", stringify!($kind), "`].")] $variant(Box<$kind>),)*
        }

        enum PreparedKind {
            $($variant(<$kind as ProbeKind>::Prepared),)*
        }

        static KINDS: &[kind::Entry] = &[$(kind::Entry {
            name: <$kind>::NAME,
            tags: <$kind>::TAGS,
            schema: <$kind>::SCHEMA,
            profile: profile::Profile {
                name: <$kind>::NAME,
                label: <$kind>::LABEL,
                address: <$kind>::ADDRESS,
                schemes: <$kind>::SCHEMES,
                is_checked: <$kind>::IS_CHECKED,
                is_timed: <$kind>::IS_TIMED,
                has_certificate: <$kind>::HAS_CERTIFICATE,
                needs_node: <$kind>::NEEDS_NODE,
                rank: <$kind>::RANK,
            },
            is_url_enough: <$kind>::IS_URL_ENOUGH,
            parse: |decoder, node| Some(Probe::$variant(<$kind>::parse(decoder, node)?.into())),
            decode: |r| Ok(Probe::$variant(<$kind>::decode(r)?.into())),
            from_url: |scheme, rest| Ok(Probe::$variant(<$kind>::from_url(scheme, rest)?.into())),
            from_discovered: <$kind>::from_discovered,
        },)*];

        impl Probe {
            /// The name of the probe's kind.
            #[must_use]
            pub const fn kind(&self) -> &'static str {
                match self { $(Self::$variant(_) => <$kind>::NAME,)* }
            }

            /// The stored form.
            #[must_use]
            pub fn spec(&self) -> model::ProbeSpec {
                match self {
                    $(Self::$variant(it) => model::ProbeSpec::new(it.tag(), |w| it.encode(w)),)*
                }
            }

            /// The unexpanded address. It may contain credentials; display [`safe_address`] instead.
            #[must_use]
            pub fn address(&self) -> &str {
                match self { $(Self::$variant(it) => it.address(),)* }
            }

            /// Whether preparing the probe reads files, which can block.
            #[must_use]
            pub fn reads_files(&self) -> bool {
                match self { $(Self::$variant(it) => it.reads_files(),)* }
            }

            const fn default_timeout(&self) -> base::Duration {
                match self { $(Self::$variant(_) => <$kind>::TIMEOUT,)* }
            }

            const fn is_local(&self) -> bool {
                match self { $(Self::$variant(_) => <$kind>::IS_LOCAL,)* }
            }

            const fn needs_node(&self) -> bool {
                match self { $(Self::$variant(_) => <$kind>::NEEDS_NODE,)* }
            }

            fn to_json(&self) -> config_reader::export::Object {
                match self { $(Self::$variant(it) => it.to_json(),)* }
            }

            fn reveal(&self, json: &mut serde_json::Value) {
                match self { $(Self::$variant(it) => it.reveal(json),)* }
            }

            fn prepare(
                &self,
                preparer: &mut prepare::Preparer<'_>,
            ) -> Option<(net::connect::ConnectOptions, PreparedKind)> {
                match self {
                    $(Self::$variant(it) => {
                        let (options, prepared) = it.prepare(preparer)?;
                        Some((options, PreparedKind::$variant(prepared)))
                    })*
                }
            }
        }

        impl PreparedKind {
            const fn is_local(&self) -> bool {
                match self { $(Self::$variant(_) => <$kind>::IS_LOCAL,)* }
            }

            fn run<'a>(
                &'a self,
                run: &'a Run<'a>,
            ) -> std::pin::Pin<Box<dyn Future<Output = Result<(), net::trace::ProbeError>> + 'a>> {
                match self { $(Self::$variant(it) => Box::pin(<$kind>::run(run, it)),)* }
            }
        }
    };
}

pub(crate) use probe_kinds;
