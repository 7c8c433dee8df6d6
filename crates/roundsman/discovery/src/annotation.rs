//! The grammar and the restrictions of a Kubernetes annotation or a Docker label that specifies checks.
//!
//! Anyone who can edit an object or publish an image controls this text, so it is untrusted. It is
//! validated here, and the label [`RESTRICTED`] makes the probing node treat the target like one from the API.

use config_reader::secret::is_public_header;
use config_reader::yaml::Reader;
use config_reader::{Decoder, Key, Kind, Node, Position, quote};
use model::definition::FOUND_BY;

use crate::parts::{Annotated, ListedTarget, Probe, RESTRICTED, SHARED, literal, probe_settings};
use crate::relabel::Labels;

const BYTES_MAX: usize = 16 << 10;
/// The maximum number of targets of one object or container.
pub(crate) const TARGETS_MAX: usize = 100;

type Settings = Vec<(Key<'static>, Node<'static>)>;

/// Where the text is written, for errors.
#[derive(Clone, Copy)]
pub(crate) struct Place {
    /// `annotation` or `label`.
    pub(crate) noun: &'static str,
    pub(crate) name: &'static str,
    /// What it is attached to.
    pub(crate) owner: &'static str,
}

/// Fails if a probe whose address an annotation controls would use this node's files, variables or
/// credentials.
pub(crate) fn check_restricted(probe: &Probe) -> Result<(), String> {
    check_settings(&probe.settings)?;
    let is_secret = |(key, node): &&(Key<'_>, Node<'_>)| match (&*key.text, &node.kind) {
        ("headers", Kind::Map(all)) => all.iter().any(|(name, _)| !is_public_header(&name.text)),
        (key, _) => key == "auth",
    };
    match probe.settings.iter().find(is_secret) {
        Some((key, _)) => Err(format!("'{}' may contain credentials", key.text)),
        None => Ok(()),
    }
}

/// Rejects files, variables and proxies, which would bypass the address restrictions.
fn check_settings(settings: &[(Key<'_>, Node<'_>)]) -> Result<(), String> {
    settings.iter().try_for_each(|(key, node)| {
        if key.text.ends_with("_file") || key.text == "file" || key.text == "proxy" {
            return Err(format!("{} is not allowed", quote(&key.text)));
        }
        check_value(node)
    })
}

fn check_value(node: &Node<'_>) -> Result<(), String> {
    match &node.kind {
        Kind::Scalar { text, .. } if text.contains("${") => {
            Err("variables ('${') are not allowed".to_owned())
        }
        Kind::Scalar { .. } | Kind::Refused => Ok(()),
        Kind::List(items) => items.iter().try_for_each(check_value),
        Kind::Map(settings) => check_settings(settings),
    }
}

#[derive(Default)]
pub(crate) struct Annotation {
    /// The kind of probe, or `None` to derive it from the port.
    pub(crate) kind: Option<String>,
    settings: Settings,
    /// Port names or numbers.
    pub(crate) ports: Vec<String>,
    pub(crate) labels: Labels,
    pub(crate) keys: Vec<(&'static str, Node<'static>)>,
}

impl Annotation {
    /// Reads any value except `false`.
    pub(crate) fn parse(text: &str, place: Place) -> Result<Self, String> {
        let Place { noun, name, .. } = place;
        if text.len() > BYTES_MAX {
            return Err(format!("the {noun} is larger than 16 KiB"));
        }
        if text.eq_ignore_ascii_case("true") {
            return Ok(Self::default());
        }

        let text = match text {
            _ if text.starts_with('/') => format!("http: {{ path: {} }}", serde_json::json!(text)),
            _ if probes::Probe::kinds().any(|kind| kind == text) => format!("{text}:"),
            _ => text.to_owned(),
        };

        let mut decoder = Decoder::without_files(&|_| None);
        let usage = || {
            format!(
                "'{name}' must be true, false, a path, a kind of probe or a mapping of settings"
            )
        };
        let mut reader = Reader::open(&text)
            .map_err(|it| it.message)?
            .ok_or_else(usage)?;
        let node = reader.node(&mut decoder.errors).map_err(|it| it.message)?;
        reader.close().map_err(|it| it.message)?;
        if !matches!(node.kind, Kind::Map(_)) {
            return Err(usage());
        }
        check_value(&node)?;

        let annotation = Self::read(&mut decoder, node, place);
        match decoder.errors.into_sorted("").into_iter().next() {
            Some(error) => Err(error.message.into()),
            None => annotation.ok_or_else(usage),
        }
    }

    fn read(decoder: &mut Decoder<'_>, node: Node<'_>, place: Place) -> Option<Self> {
        let noun = place.noun;
        let at = node.at;
        let mut fields = decoder.fields(format!("the {noun}"), node)?;
        let mut this = Self::default();

        for kind in probes::Probe::kinds() {
            let Some(node) = fields.take(kind) else {
                continue;
            };
            if this.kind.replace(kind.to_owned()).is_some() {
                decoder.error(at, format!("the {noun} has more than one probe; keep one"));
            }
            this.settings = probe_settings(decoder, node)?;
        }

        let inner = this.settings.extract_if(.., |(key, _)| key.text == "port");
        for node in inner
            .map(|(_, node)| node)
            .chain(fields.take("port").map(Node::into_owned))
        {
            for port in decoder.one_or_more("port", node)? {
                this.ports.push(decoder.expanded("port", &port)?);
            }
        }

        if let Some(node) = fields.take("labels") {
            for (key, value) in decoder.pairs("'labels'", node)? {
                if key.text.starts_with("__") || [FOUND_BY, RESTRICTED.0].contains(&&*key.text) {
                    decoder.error(
                        key.at,
                        format!("the label {} is reserved", quote(&key.text)),
                    );
                }
                let value = decoder.expanded(&key.text, &value)?;
                this.labels.insert(key.text.into_owned(), value);
            }
        }

        let keys = SHARED
            .into_iter()
            .filter(|key| *key != "labels")
            .chain(["retry_interval", "from"]);
        let keys = keys.filter_map(|key| Some((key, fields.take(key)?.into_owned())));
        this.keys = keys.collect();

        fields.finish(decoder, &[]);
        decoder.value(at, this.check_address(place.owner))?;
        Some(this)
    }

    /// The host always comes from the object, so no setting may replace or extend it.
    fn check_address(&self, owner: &str) -> Result<(), String> {
        let is_scheme = |text| matches!(text, "http" | "https" | "ws" | "wss");
        if self.setting("url").or(self.setting("address")).is_some() {
            Err(format!(
                "the address comes from the {owner}; use 'port', 'scheme' and 'path'"
            ))
        } else if self.setting("path").is_some_and(|it| !it.starts_with('/')) {
            Err("'path' must start with '/'".to_owned())
        } else if self.setting("scheme").is_some_and(|it| !is_scheme(it)) {
            Err("'scheme' must be http, https, ws or wss".to_owned())
        } else {
            Ok(())
        }
    }

    /// The text of a probe setting, which is empty for a list or a mapping.
    pub(crate) fn setting(&self, name: &str) -> Option<&str> {
        let (_, node) = self.settings.iter().find(|(key, _)| key.text == name)?;
        Some(match &node.kind {
            Kind::Scalar { text, .. } => text,
            Kind::List(_) | Kind::Map(_) | Kind::Refused => "",
        })
    }

    pub(crate) fn uses_udp(&self) -> bool {
        let kind = self.kind.as_deref().unwrap_or_default();
        kind == "udp" || kind == "dns" && self.setting("transport").is_none()
    }

    /// The default settings for an address inside a cluster or host.
    pub(crate) fn internal_defaults(&self, kind: &str, uses_tls: bool) -> Settings {
        let mut defaults = scheme(kind, uses_tls);
        let is_secure = |scheme| matches!(scheme, "https" | "wss");
        if has_url(kind) && self.setting("scheme").map_or(uses_tls, is_secure) {
            // As for the kubelet's probes: public CAs do not sign internal names.
            let at = Position::START;
            let text = "tls".into();
            let kind = Kind::Map(vec![setting("verify", "false")]);
            defaults.push((Key { at, text }, Node { at, kind }));
        }
        defaults
    }

    /// The annotation's settings override `defaults`.
    pub(crate) fn target(
        &self,
        name: String,
        listed: ListedTarget,
        kind: &str,
        mut defaults: Settings,
    ) -> Annotated {
        defaults.retain(|(key, _)| self.setting(&key.text).is_none());
        let at = Position::START;
        let text = kind.to_owned().into();
        let probe = Probe {
            kind: Key { at, text },
            settings: [defaults, self.settings.clone()].concat(),
        };
        let keys = self.keys.clone();
        Annotated {
            name,
            listed,
            probe,
            keys,
        }
    }
}

pub(crate) fn has_url(kind: &str) -> bool {
    matches!(kind, "http" | "websocket")
}

/// The `scheme` setting, for the kinds of probe that have one.
pub(crate) fn scheme(kind: &str, uses_tls: bool) -> Settings {
    let scheme = match (kind, uses_tls) {
        ("http", false) => "http",
        ("http", true) => "https",
        ("websocket", false) => "ws",
        ("websocket", true) => "wss",
        _ => return Vec::new(),
    };
    vec![setting("scheme", scheme)]
}

pub(crate) fn setting(key: &'static str, value: &str) -> (Key<'static>, Node<'static>) {
    let at = Position::START;
    let text = key.into();
    (Key { at, text }, literal(at, value))
}
