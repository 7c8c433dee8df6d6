//! The `tcp`, `unix`, `websocket`, `icmp` and `grpc` sections of a module.

use std::net::IpAddr;

use config_reader::{Decoder, Fields, Node, is_empty, quote};

use super::http::{credentials, header_sources, ip_protocol, tls};
use super::values::{boolean, bytes, integer, list, multimap, regex, text, text_of};
use super::{GrpcModule, IcmpModule, QueryResponse, TcpModule, Warning, WebSocketModule, is_bare};

/// The largest payload of an IPv4 echo request.
const PAYLOAD_MAX: u32 = 65_507;

/// The keys that blackbox_exporter accepts in a WebSocket's `http_config` and never reads.
#[rustfmt::skip]
const UNUSED_BY_WEBSOCKET: [&str; 8] = [
    "oauth2", "proxy_url", "no_proxy", "proxy_from_environment", "proxy_connect_header",
    "http_headers", "follow_redirects", "enable_http2",
];

pub(crate) fn tcp(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    warnings: &mut Vec<Warning>,
) -> TcpModule {
    let Some(mut fields) = decoder.fields("'tcp'", node) else {
        return TcpModule::default();
    };
    TcpModule {
        ip: ip_protocol(decoder, &mut fields, warnings),
        source: source(decoder, &mut fields),
        ..stream(decoder, fields, warnings)
    }
}

pub(crate) fn unix(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    warnings: &mut Vec<Warning>,
) -> TcpModule {
    let fields = decoder.fields("'unix'", node);
    fields.map_or_else(TcpModule::default, |it| stream(decoder, it, warnings))
}

/// The keys that `tcp` and `unix` share.
fn stream(
    decoder: &mut Decoder<'_>,
    mut fields: Fields<'_>,
    warnings: &mut Vec<Warning>,
) -> TcpModule {
    let has_tls_config = fields.has("tls_config");
    let module = TcpModule {
        dialogue: dialogue(decoder, &mut fields, warnings),
        uses_tls: boolean(decoder, &mut fields, "tls").unwrap_or(false),
        tls: tls(decoder, &mut fields),
        ..TcpModule::default()
    };
    if has_tls_config && !module.uses_tls && !module.dialogue.iter().any(|it| it.starts_tls) {
        let message = "'tls_config' has no effect without 'tls: true' or 'starttls'";
        warnings.push((fields.at, message.to_owned()));
    }
    fields.finish(decoder, &[]);
    module
}

pub(crate) fn websocket(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    warnings: &mut Vec<Warning>,
) -> WebSocketModule {
    let Some(mut fields) = decoder.fields("'websocket'", node) else {
        return WebSocketModule::default();
    };
    let mut module = WebSocketModule {
        ip: ip_protocol(decoder, &mut fields, warnings),
        headers: header_sources(decoder, &mut fields, "headers"),
        dialogue: dialogue(decoder, &mut fields, warnings),
        ..WebSocketModule::default()
    };
    let mut unused = |at, key: &str| {
        let message = format!("'{key}' has no effect on a WebSocket, as in blackbox_exporter");
        warnings.push((at, message));
    };
    for entry in &module.dialogue {
        let keys = [
            ("expect_bytes", !entry.expect_bytes.is_empty()),
            ("labels", !entry.labels.is_empty()),
            ("starttls", entry.starts_tls),
        ];
        keys.iter()
            .filter(|it| it.1)
            .for_each(|it| unused(fields.at, it.0));
    }
    let client = fields.take("http_config").filter(|node| !is_bare(node));
    if let Some(mut client) = client.and_then(|node| decoder.fields("'http_config'", node)) {
        let at = client.at;
        module.credentials = credentials(decoder, &mut client, at);
        module.tls = tls(decoder, &mut client);
        for key in UNUSED_BY_WEBSOCKET {
            if let Some(node) = client.take(key).filter(|node| !is_bare(node)) {
                unused(node.at, key);
            }
        }
        client.finish(decoder, &[]);
    }
    fields.finish(decoder, &[]);
    module
}

fn dialogue(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    warnings: &mut Vec<Warning>,
) -> Vec<QueryResponse> {
    let entries = list(decoder, fields, "query_response").into_iter();
    entries
        .filter_map(|node| query_response(decoder, node, warnings))
        .collect()
}

fn query_response(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    warnings: &mut Vec<Warning>,
) -> Option<QueryResponse> {
    if is_bare(&node) {
        return None;
    }
    let mut fields = decoder.fields("an entry of 'query_response'", node)?;
    // An empty pattern is set, and waits for any line.
    let expected = fields.take("expect").filter(|node| !is_empty(node));
    if let Some(node) = &expected
        && text_of(decoder, "expect", node)?.starts_with("^+")
    {
        let message = "'^+' repeats the start of the line instead of matching '+'; use '^\\+'";
        warnings.push((node.at, message.to_owned()));
    }
    let entry = QueryResponse {
        expect: expected.and_then(|node| regex(decoder, "expect", &node)),
        expect_bytes: bytes(decoder, &mut fields, "expect_bytes"),
        labels: labels(decoder, &mut fields),
        send: bytes(decoder, &mut fields, "send"),
        starts_tls: boolean(decoder, &mut fields, "starttls").unwrap_or(false),
    };
    if entry.expect.is_some() && !entry.expect_bytes.is_empty() {
        decoder.error(
            fields.at,
            "'expect' and 'expect_bytes' are both set; remove one",
        );
    }
    fields.finish(decoder, &[]);
    Some(entry)
}

/// An invalid or repeated name would make Prometheus discard the whole scrape.
fn labels(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Vec<(String, String)> {
    let mut labels: Vec<(String, String)> = Vec::new();
    for node in list(decoder, fields, "labels") {
        let Some(mut label) = decoder.fields("a label", node) else {
            continue;
        };
        let [name, value] = ["name", "value"].map(|key| text(decoder, &mut label, key));
        // The exporter's text format replaces these characters too.
        let mut name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        if name.starts_with(|c: char| c.is_ascii_digit()) {
            name.replace_range(..1, "_");
        }
        if name.is_empty() || name.starts_with("__") || labels.iter().any(|it| it.0 == name) {
            let message = format!(
                "the label name {} is empty, reserved or repeated",
                quote(&name)
            );
            decoder.error(label.at, message);
        }
        label.finish(decoder, &[]);
        labels.push((name, value));
    }
    labels.sort();
    labels
}

/// The value of `source_ip_address`. An invalid one has already disabled the module.
pub(crate) fn source(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Option<IpAddr> {
    text(decoder, fields, "source_ip_address").parse().ok()
}

pub(crate) fn icmp(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    warnings: &mut Vec<Warning>,
) -> IcmpModule {
    let at = node.at;
    let Some(mut fields) = decoder.fields("'icmp'", node) else {
        return IcmpModule::default();
    };
    let mut number = |key, most: u32| {
        let value = fields.take(key).and_then(|n| integer(decoder, key, &n));
        let value = value.unwrap_or_default();
        u32::try_from(value)
            .ok()
            .filter(|&v| v <= most)
            .unwrap_or_else(|| {
                decoder.error(at, format!("'{key}' must be from 0 to {most}, not {value}"));
                0
            })
    };
    let (payload, ttl) = (number("payload_size", PAYLOAD_MAX), number("ttl", 255));
    let module = IcmpModule {
        ip: ip_protocol(decoder, &mut fields, warnings),
        source: source(decoder, &mut fields),
        dont_fragment: boolean(decoder, &mut fields, "dont_fragment").unwrap_or(false),
        payload: usize::try_from(payload).unwrap_or_default(),
        ttl,
    };
    fields.finish(decoder, &[]);
    module
}

pub(crate) fn grpc(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    warnings: &mut Vec<Warning>,
) -> GrpcModule {
    let Some(mut fields) = decoder.fields("'grpc'", node) else {
        return GrpcModule::default();
    };
    let module = GrpcModule {
        ip: ip_protocol(decoder, &mut fields, warnings),
        metadata: multimap(decoder, &mut fields, "metadata"),
        service: text(decoder, &mut fields, "service"),
        uses_tls: boolean(decoder, &mut fields, "tls").unwrap_or(false),
        tls: tls(decoder, &mut fields),
    };
    fields.finish(decoder, &[]);
    module
}
