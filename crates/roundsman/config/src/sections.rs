//! The `node`, `api`, `cluster` and `metrics` sections. Absent keys keep their defaults.

pub(crate) mod api_access;
pub(crate) mod oidc;
pub mod public_paths;
pub(crate) mod settings;
pub mod tls;
pub(crate) mod tokens;

use std::sync::Arc;

use config_reader::secret::Secret;
use config_reader::values::check_node_name;
use config_reader::yaml::{Container, Node as Tree, Reader, SyntaxError};
use config_reader::{Decoder, message, narrow, network, quote, term};
use probes::docker::Daemons;
use probes::target::defaults::{Defaults, defaults};
use transport::{Address, Keyring, KeyringError};

use crate::{Api, Cluster, Metrics, Node};
use public_paths::without_login;

/// Keys of `cluster` that are reserved for future versions.
const LATER_CLUSTER: [&str; 1] = ["drain_timeout"];
const JOIN_MAX: usize = 256;
/// The maximum length of the cluster label in characters.
const LABEL_MAX: usize = 200;

/// The machine's host name, or `node` if that is not a valid node name.
#[must_use]
pub fn host_name() -> Arc<str> {
    let system = rustix::system::uname();
    let name = system.nodename().to_string_lossy();
    match check_node_name(&name) {
        Ok(()) => name.into(),
        Err(_) => "node".into(),
    }
}

/// Applies the stricter length limits of a cluster, where every packet carries the name and zone.
pub fn check_cluster_node(node: &Node) -> Result<(), String> {
    let bounded = [
        ("name", &node.name, model::NODE_NAME_MAX),
        ("zone", &node.zone, model::ZONE_MAX),
    ];
    for (key, text, limit) in bounded {
        if text.len() > limit {
            return Err(format!(
                "node.{key} has {} bytes (limit in a cluster: {limit}); shorten it",
                text.len()
            ));
        }
    }
    Ok(())
}

pub(crate) fn node(decoder: &mut Decoder<'_>, tree: Tree<'_>, node: &mut Node) {
    let Some(mut fields) = decoder.fields("'node'", tree) else {
        return;
    };

    let node_name = |r: &mut Decoder<'_>, key: &str, node: &Tree<'_>| -> Option<Arc<str>> {
        r.parsed(key, node, |text| {
            check_node_name(text).map(|()| text.into())
        })
    };
    let name = fields.read(decoder, "name", node_name);
    let zone = fields.read(decoder, "zone", node_name);
    let weight = fields.read(decoder, "weight", |r, k, n| r.integer(k, n, 1..=1_000));
    let exec = fields.read(decoder, "exec", Decoder::boolean);
    let retention = fields.read(decoder, "retention_months", |r, k, n| {
        r.integer(k, n, 1..=120)
    });

    if let Some(tree) = fields.take("uplink") {
        node.uplink = uplink(decoder, tree);
    }
    if let Some(tree) = fields.take("docker") {
        node.docker = Daemons::read(decoder, tree);
    }
    fields.finish(decoder, &[]);

    node.name = name.unwrap_or_else(|| Arc::clone(&node.name));
    node.zone = zone.unwrap_or_else(|| Arc::clone(&node.zone));
    node.weight = weight.map_or(node.weight, narrow);
    node.retention_months = retention.map_or(node.retention_months, narrow);
    node.exec = exec.unwrap_or(node.exec);
}

/// Each server is tested every few seconds, so there should be few.
const UPLINKS_MAX: usize = 8;

fn uplink(decoder: &mut Decoder<'_>, tree: Tree<'_>) -> Vec<Arc<str>> {
    let at = tree.at;
    let items = decoder.one_or_more("uplink", tree).unwrap_or_default();
    decoder.at_most(at, "uplink", items.len(), "servers", UPLINKS_MAX);
    let read = |item: &Tree<'_>| decoder.parsed("uplink", item, uplink_server);
    items.iter().filter_map(read).collect()
}

fn uplink_server(text: &str) -> Result<Arc<str>, String> {
    let forms = [
        text.to_owned(),
        format!("{text}:443"),
        format!("[{text}]:443"),
    ];
    let net::Endpoint { host, port } = (forms.iter().find_map(|it| net::parse_address(it)))
        .ok_or_else(|| {
            format!("invalid server '{text}' in 'uplink'; expected HOST or HOST:PORT")
        })?;
    match host {
        net::Host::Ip(ip) if model::Scope::of(ip) != model::Scope::Local => {
            Ok(std::net::SocketAddr::new(ip, port).to_string().into())
        }
        net::Host::Name(name) if &*name != "localhost" => Ok(format!("{name}:{port}").into()),
        _ => Err(format!(
            "'{text}' is on this machine; 'uplink' needs a server beyond the uplink"
        )),
    }
}

pub(crate) fn api(decoder: &mut Decoder<'_>, tree: Tree<'_>, api: &mut Api) {
    let Some(mut fields) = decoder.fields("'api'", tree) else {
        return;
    };

    let listen = fields.read(decoder, "listen", Decoder::socket);
    api.token = tokens::secret(decoder, &mut fields);
    let has_url = fields.has("url");
    let written = fields.read(decoder, "url", written_url);
    api.public_listen = fields.read(decoder, "public_listen", Decoder::socket);

    if let Some(node) = fields.take("read") {
        api_access::read(decoder, node, api);
    }
    if let Some(node) = fields.take("tokens") {
        tokens::read(decoder, node, api);
    }
    if let Some(node) = fields.take("oidc") {
        if !has_url {
            let message =
                "'oidc' requires 'api.url', the address to which the provider sends users back";
            decoder.error(node.at, message);
        }
        api.oidc = oidc::read(decoder, node).map(Arc::new);
    }
    if let Some(node) = fields.take("tls") {
        api.tls = api_access::tls(decoder, node);
    }
    if let Some(node) = fields.take("allow_targets") {
        for item in decoder.list("allow_targets", node).unwrap_or_default() {
            api.allow_targets.extend(network(decoder, &item));
        }
    }
    fields.finish(decoder, &[]);

    api.listen = listen.unwrap_or(api.listen);
    api.url = written.as_deref().map(without_login);
    api.url_with_login = written
        .filter(|written| api.url.as_deref() != Some(written.as_str()))
        .map(|written| Secret::new(&written));
}

/// Reads the address at which browsers reach a node or a page. Links to it go to visitors, so the caller must
/// remove any login.
pub(crate) fn written_url(decoder: &mut Decoder<'_>, key: &str, node: &Tree<'_>) -> Option<String> {
    let text = decoder.expanded(key, node)?;
    // The normalized form is safe to embed in links.
    let parsed = url::Url::parse(&text).ok();
    let parsed = parsed.filter(|url| matches!(url.scheme(), "http" | "https"));
    let parsed = parsed.filter(|url| url.query().is_none() && url.fragment().is_none());
    let message = || {
        message!(
            "{} must be an http:// or https:// URL without a query or fragment, such as \
             https://status.example.org",
            term::key("url")
        )
    };
    let url = parsed.map(|url| url.as_str().trim_end_matches('/').to_owned());
    let url = decoder.value(node.at, url.ok_or_else(message))?;

    let public = without_login(&url);
    if *public != *url {
        let warning = "the login in 'url' is not used in links, because visitors would see it; \
             remove it from this address";
        decoder.warnings.add(warning, &public);
    }

    Some(url)
}

pub(crate) fn cluster(decoder: &mut Decoder<'_>, tree: Tree<'_>, cluster: &mut Cluster) {
    let Some(mut fields) = decoder.fields("'cluster'", tree) else {
        return;
    };

    cluster.listen = fields.read(decoder, "listen", |r, k, n| {
        r.parsed(k, n, Address::parse_listen)
    });
    cluster.advertise = fields.read(decoder, "advertise", |r, k, n| {
        r.parsed(k, n, Address::parse_advertised)
    });
    if let Some(node) = fields.take("join") {
        cluster.join = join(decoder, node);
    }
    cluster.forget_unlisted_after = fields.read(decoder, "forget_unlisted_after", |r, k, n| {
        let after = r.duration(k, n)?;
        let is_valid = (5_000..=86_400_000).contains(&after.as_millis());
        let message = || format!("'{k}' must be from 5s to 24h");
        r.value(n.at, is_valid.then_some(after).ok_or_else(message))
    });
    let ring = fields.read(decoder, "key_file", keyring);
    cluster.keyring = ring.unwrap_or_default();
    let label = fields.read(decoder, "label", label);
    cluster.label = label.unwrap_or_default();

    fields.finish(decoder, &LATER_CLUSTER);
}

fn join(decoder: &mut Decoder<'_>, node: Tree<'_>) -> Vec<Address> {
    let at = node.at;
    let mut found: Vec<Address> = Vec::new();
    for item in decoder.list("join", node).unwrap_or_default() {
        found.extend(decoder.parsed("join", &item, str::parse::<Address>));
    }
    if found.len() > JOIN_MAX {
        let message = format!(
            "'join' has {} addresses (limit: {JOIN_MAX}); a few reliable nodes are enough",
            found.len()
        );
        decoder.error(at, message);
    }
    found
}

fn keyring(decoder: &mut Decoder<'_>, key: &str, node: &Tree<'_>) -> Option<Keyring> {
    let written = decoder.written(key, node)?;
    if decoder.skips_file(node.at, written) {
        return Keyring::parse(transport::fresh_key().expose()).ok();
    }
    let path = decoder.expanded(key, node)?;
    let ring = Keyring::load(&path).map_err(|error| match error {
        KeyringError::Unreadable(error) => error.to_string(),
        other => format!("key file {}: {other}", quote(&path)),
    });
    decoder.value(node.at, ring)
}

fn label(decoder: &mut Decoder<'_>, key: &str, node: &Tree<'_>) -> Option<Box<str>> {
    let text = decoder.expanded(key, node)?;
    let fits = text.chars().count() <= LABEL_MAX && !text.contains(char::is_control);
    let message =
        format!("'label' must have at most {LABEL_MAX} characters and no control characters");
    decoder.value(node.at, fits.then(|| text.into()).ok_or(message))
}

pub(crate) fn metrics(decoder: &mut Decoder<'_>, tree: Tree<'_>, metrics: &mut Metrics) {
    let Some(mut fields) = decoder.fields("'metrics'", tree) else {
        return;
    };
    let given = fields.read(decoder, "per_target", Decoder::boolean);
    if let Some(node) = fields.take("labels") {
        for item in decoder.one_or_more("labels", node).unwrap_or_default() {
            let label = decoder.expanded("labels", &item);
            metrics.labels.extend(label.map(String::into_boxed_str));
        }
    }
    fields.finish(decoder, &[]);
    metrics.per_target = given.unwrap_or(metrics.per_target);
}

/// Looks ahead for `defaults` in a file that lists its targets first. Errors are ignored here,
/// because the main pass reports them.
pub(crate) fn defaults_ahead(text: &str, main: &Decoder<'_>) -> Defaults {
    let mut decoder = Decoder::with_stand_ins(main.env(), main.stand_ins());
    match find_defaults(text, &mut decoder) {
        Ok(Some(node)) => defaults(&mut decoder, node),
        Ok(None) | Err(_) => Defaults::built_in(),
    }
}

fn find_defaults<'a>(
    text: &'a str,
    decoder: &mut Decoder<'_>,
) -> Result<Option<Tree<'a>>, SyntaxError> {
    let errors = &mut decoder.errors;
    let Some(mut reader) = Reader::open(text)? else {
        return Ok(None);
    };
    reader.allow_anchors();
    if !matches!(reader.enter(errors)?, (Container::Map, _)) {
        return Ok(None);
    }
    while !reader.ends()? {
        match reader.key(errors)? {
            Some(key) if key.text == "defaults" => {
                return Ok(Some(reader.node(errors)?).filter(|it| !config_reader::is_empty(it)));
            }
            Some(key) if key.text == "targets" => reader.skip()?,
            // Other sections may define anchors that the defaults use.
            Some(_) | None => drop(reader.node(errors)?),
        }
    }
    Ok(None)
}
