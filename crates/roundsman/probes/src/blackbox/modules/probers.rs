//! The `tcp`, `unix`, `websocket`, `icmp` and `grpc` sections of a module.

use std::net::IpAddr;

use config_reader::{Node, is_empty, quote};

use super::http::{credentials, header_sources, ip_protocol, tls};
use super::section::{Parser, Section};
use super::{GrpcModule, IcmpModule, QueryResponse, TcpModule, WebSocketModule, is_bare};

/// The largest payload of an IPv4 echo request.
const PAYLOAD_MAX: u32 = 65_507;

/// The keys that blackbox_exporter accepts in a WebSocket's `http_config` and never reads.
#[rustfmt::skip]
const UNUSED_BY_WEBSOCKET: [&str; 8] = [
    "oauth2", "proxy_url", "no_proxy", "proxy_from_environment", "proxy_connect_header",
    "http_headers", "follow_redirects", "enable_http2",
];

pub(super) fn tcp(mut section: Section<'_>) -> TcpModule {
    TcpModule {
        ip: ip_protocol(&mut section),
        source: source(&mut section),
        ..stream(section)
    }
}

/// The `unix` section, whose keys `tcp` has too.
pub(super) fn stream(mut section: Section<'_>) -> TcpModule {
    let has_tls_config = section.fields.has("tls_config");
    let module = TcpModule {
        dialogue: dialogue(&mut section),
        uses_tls: section.flag("tls"),
        tls: tls(&mut section),
        ..TcpModule::default()
    };
    if has_tls_config && !module.uses_tls && !module.dialogue.iter().any(|it| it.starts_tls) {
        let message = "'tls_config' has no effect without 'tls: true' or 'starttls'";
        section.parser.warn(section.at, message);
    }
    section.finish();
    module
}

pub(super) fn websocket(mut section: Section<'_>) -> WebSocketModule {
    let mut module = WebSocketModule {
        ip: ip_protocol(&mut section),
        headers: header_sources(&mut section, "headers"),
        dialogue: dialogue(&mut section),
        ..WebSocketModule::default()
    };

    let unused =
        |key: &str| format!("'{key}' has no effect on a WebSocket, as in blackbox_exporter");
    for entry in &module.dialogue {
        let keys = [
            ("expect_bytes", !entry.expect_bytes.is_empty()),
            ("labels", !entry.labels.is_empty()),
            ("starttls", entry.starts_tls),
        ];
        for (key, _) in keys.iter().filter(|it| it.1) {
            section.parser.warn(section.at, unused(key));
        }
    }

    if let Some(mut client) = section.nested("http_config") {
        module.credentials = credentials(&mut client);
        module.tls = tls(&mut client);
        for key in UNUSED_BY_WEBSOCKET {
            if let Some(node) = client.take(key) {
                client.parser.warn(node.at, unused(key));
            }
        }
        client.finish();
    }

    section.finish();
    module
}

fn dialogue(section: &mut Section<'_>) -> Vec<QueryResponse> {
    let entries = section.list("query_response").into_iter();
    entries
        .filter_map(|node| query_response(section.parser, node))
        .collect()
}

fn query_response(parser: &mut Parser, node: Node<'_>) -> Option<QueryResponse> {
    if is_bare(&node) {
        return None;
    }

    let mut section = parser.open("an entry of 'query_response'", node)?;
    // An empty pattern is set, and waits for any line.
    let expected = section.fields.take("expect").filter(|node| !is_empty(node));
    if let Some(node) = &expected
        && section.text_of("expect", node)?.starts_with("^+")
    {
        let message = "'^+' repeats the start of the line instead of matching '+'; use '^\\+'";
        section.parser.warn(node.at, message);
    }

    let entry = QueryResponse {
        expect: expected.and_then(|node| section.regex("expect", &node)),
        expect_bytes: section.bytes("expect_bytes"),
        labels: labels(&mut section),
        send: section.bytes("send"),
        starts_tls: section.flag("starttls"),
    };

    if entry.expect.is_some() && !entry.expect_bytes.is_empty() {
        section.error("'expect' and 'expect_bytes' are both set; remove one");
    }
    section.finish();
    Some(entry)
}

/// An invalid or repeated name would make Prometheus discard the whole scrape.
fn labels(section: &mut Section<'_>) -> Vec<(String, String)> {
    let mut labels: Vec<(String, String)> = Vec::new();
    for node in section.list("labels") {
        let Some(mut label) = section.parser.open("a label", node) else {
            continue;
        };
        let [name, value] = ["name", "value"].map(|key| label.text(key));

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
            label.error(message);
        }
        label.finish();
        labels.push((name, value));
    }

    labels.sort();
    labels
}

/// The value of `source_ip_address`. An invalid one has already disabled the module.
pub(super) fn source(section: &mut Section<'_>) -> Option<IpAddr> {
    section.text("source_ip_address").parse().ok()
}

pub(super) fn icmp(mut section: Section<'_>) -> IcmpModule {
    let mut number = |key, most: u32| {
        let value = section
            .fields
            .take(key)
            .and_then(|n| section.integer(key, &n));
        let value = value.unwrap_or_default();
        u32::try_from(value)
            .ok()
            .filter(|&v| v <= most)
            .unwrap_or_else(|| {
                section.error(format!("'{key}' must be from 0 to {most}, not {value}"));
                0
            })
    };

    let payload = number("payload_size", PAYLOAD_MAX);
    let ttl = number("ttl", 255);
    let module = IcmpModule {
        ip: ip_protocol(&mut section),
        source: source(&mut section),
        dont_fragment: section.flag("dont_fragment"),
        payload: usize::try_from(payload).unwrap_or_default(),
        ttl,
    };
    section.finish();
    module
}

pub(super) fn grpc(mut section: Section<'_>) -> GrpcModule {
    let module = GrpcModule {
        ip: ip_protocol(&mut section),
        metadata: section.multimap("metadata"),
        service: section.text("service"),
        uses_tls: section.flag("tls"),
        tls: tls(&mut section),
    };
    section.finish();
    module
}
