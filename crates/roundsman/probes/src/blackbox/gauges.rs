//! The metrics and the debug log of one probe.
//!
//! Both are filled as the probe proceeds, so a timeout keeps the values measured before it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use super::Found;

/// One metric per line: its name, a space and its help text.
const HELP: &str = "\
probe_dns_additional_rrs Number of records in the additional section
probe_dns_answer_rrs Number of records in the answer section
probe_dns_authority_rrs Number of records in the authority section
probe_dns_duration_seconds Duration of the DNS query by phase
probe_dns_lookup_time_seconds Time spent resolving the target's name
probe_dns_query_succeeded Whether the server responded, with any response code
probe_dns_serial Serial number of the zone
probe_duration_seconds Duration of the whole probe
probe_expect_info Text that was captured by an expect pattern
probe_failed_due_to_bytes Whether the probe failed because of expect_bytes
probe_failed_due_to_cel Whether the probe failed because of a CEL expression
probe_failed_due_to_regex Whether the probe failed because of a regex
probe_grpc_duration_seconds Duration of the gRPC call by phase
probe_grpc_healthcheck_response 1 for the serving status that the health service returned
probe_grpc_ssl Whether the connection used TLS
probe_grpc_status_code gRPC status code; 0 is OK
probe_http_content_length Content-Length of the final response, or -1 if unknown
probe_http_duration_seconds Duration of the HTTP request by phase, summed over redirects
probe_http_last_modified_timestamp_seconds Last-Modified of the final response as a Unix time
probe_http_redirects Number of redirects
probe_http_ssl Whether the final request used TLS
probe_http_status_code Status code of the final response
probe_http_uncompressed_body_length Length of the body after decompression
probe_http_version HTTP version of the final response
probe_icmp_duration_seconds Duration of the ping by phase
probe_icmp_reply_hop_limit TTL of the echo reply
probe_ip_addr_hash Hash of the probed IP address, for detecting changes
probe_ip_protocol IP version of the probed address: 4 or 6
probe_ssl_earliest_cert_expiry Earliest expiry of the presented certificates as a Unix time
probe_ssl_last_chain_expiry_timestamp_seconds Expiry of the verified chain as a Unix time
probe_ssl_last_chain_info Details of the server's certificate
probe_success Whether the probe succeeded
probe_timeout_seconds Time limit of the probe
probe_tls_cipher_info Negotiated TLS cipher suite
probe_tls_version_info Negotiated TLS version
probe_websocket_connection_upgraded Whether the WebSocket handshake succeeded
probe_websocket_duration_seconds Duration of the WebSocket probe by phase
probe_websocket_failed_due_to_regex Whether the exchange of messages failed
probe_websocket_status_code Status code of the handshake response";

/// The log quotes the server, so its size must be limited.
const LOG_LINES_MAX: usize = 100;
const LOG_LINE_MAX: usize = 1_000;

#[derive(Default)]
pub(crate) struct Gauges {
    /// Values that are removed from the log.
    pub(crate) secrets: RefCell<config_reader::secret::Redactor>,
    /// Keyed by name and formatted labels.
    values: RefCell<BTreeMap<(&'static str, String), f64>>,
    log: RefCell<Vec<String>>,
}

impl Gauges {
    pub(crate) fn set(&self, name: &'static str, value: f64) {
        self.label(name, &[], value);
    }

    pub(crate) fn label(&self, name: &'static str, labels: &[(&str, &str)], value: f64) {
        let key = (name, format_labels(labels));
        self.values.borrow_mut().insert(key, value);
    }

    /// Removes the metrics of an earlier TLS connection.
    pub(crate) fn clear_tls(&self) {
        let is_tls = |name: &str| name.starts_with("probe_ssl_") || name.starts_with("probe_tls_");
        self.values
            .borrow_mut()
            .retain(|(name, _), _| !is_tls(name));
    }

    pub(crate) fn add_phase(&self, name: &'static str, phase: &str, time: Duration) {
        let key = (name, format_labels(&[("phase", phase)]));
        *self.values.borrow_mut().entry(key).or_default() += time.as_secs_f64();
    }

    pub(crate) fn log(&self, line: impl Into<String>) {
        let line = line.into();
        let mut log = self.log.borrow_mut();
        log.truncate(LOG_LINES_MAX - 1);
        log.push(line[..line.floor_char_boundary(LOG_LINE_MAX)].to_owned());
    }

    pub(crate) fn finish(&self) -> Found {
        let mut metrics = String::with_capacity(2_048);
        let mut last = "";
        for ((name, labels), value) in &*self.values.borrow() {
            if *name != last {
                let mut lines = HELP.lines();
                let help = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
                let help = help.unwrap_or_default();
                metrics.push_str(&format!("# HELP {name} {help}\n# TYPE {name} gauge\n"));
                last = name;
            }
            metrics.push_str(&format!("{name}{labels} {value}\n"));
        }
        Found {
            metrics,
            log: self
                .log
                .borrow()
                .iter()
                .map(|line| self.secrets.borrow().redact(line))
                .collect(),
        }
    }
}

fn format_labels(labels: &[(&str, &str)]) -> String {
    if labels.is_empty() {
        return String::new();
    }
    let label = |&(name, value): &(&str, &str)| {
        let value = value
            .replace('\\', r"\\")
            .replace('"', r#"\""#)
            .replace('\n', r"\n");
        format!("{name}=\"{value}\"")
    };
    let labels: Vec<String> = labels.iter().map(label).collect();
    format!("{{{}}}", labels.join(","))
}
