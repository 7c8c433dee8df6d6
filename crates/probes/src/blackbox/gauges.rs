//! What a probe measures, in the exporter's names, and what it says besides.
//!
//! Filled as the probe goes on: a timeout leaves what was known until then.

use std::cell::RefCell;
use std::collections::BTreeMap;

use super::Found;

/// Every name, and what it tells.
const HELP: &[(&str, &str)] = &[
    (
        "probe_dns_additional_rrs",
        "How many additional records the answer has",
    ),
    (
        "probe_dns_answer_rrs",
        "How many records answer the question",
    ),
    (
        "probe_dns_authority_rrs",
        "How many records of authority the answer has",
    ),
    ("probe_dns_duration_seconds", "How long each phase took"),
    (
        "probe_dns_query_succeeded",
        "Whether the server answered, whatever it said",
    ),
    ("probe_dns_serial", "The serial number of the zone"),
    ("probe_grpc_duration_seconds", "How long each phase took"),
    (
        "probe_grpc_healthcheck_response",
        "1 for what the health service said",
    ),
    ("probe_grpc_ssl", "Whether the answer came over TLS"),
    ("probe_grpc_status_code", "gRPC's own status; 0 is well"),
    ("probe_icmp_duration_seconds", "How long each phase took"),
    (
        "probe_icmp_reply_hop_limit",
        "How many hops the reply had left",
    ),
    (
        "probe_dns_lookup_time_seconds",
        "How long it took to resolve the target's name",
    ),
    ("probe_duration_seconds", "How long the whole probe took"),
    (
        "probe_failed_due_to_regex",
        "Whether a pattern made the probe fail",
    ),
    (
        "probe_http_content_length",
        "The length that the answer gives for its body, -1 without one",
    ),
    (
        "probe_http_duration_seconds",
        "How long each phase took, all redirects together",
    ),
    (
        "probe_http_last_modified_timestamp_seconds",
        "The answer's Last-Modified, as a Unix time",
    ),
    ("probe_http_redirects", "How many redirects there were"),
    ("probe_http_ssl", "Whether the last answer came over TLS"),
    ("probe_http_status_code", "The status of the last answer"),
    (
        "probe_http_uncompressed_body_length",
        "How long the body was, unpacked",
    ),
    ("probe_http_version", "The HTTP version of the last answer"),
    (
        "probe_ip_addr_hash",
        "A hash of the address that was asked: it changes with it",
    ),
    (
        "probe_ip_protocol",
        "4 or 6, for the address that was asked",
    ),
    (
        "probe_ssl_earliest_cert_expiry",
        "When the first certificate that was shown ends, as a Unix time",
    ),
    (
        "probe_ssl_last_chain_expiry_timestamp_seconds",
        "When the verified chain ends, as a Unix time",
    ),
    (
        "probe_ssl_last_chain_info",
        "The certificate that was shown",
    ),
    ("probe_success", "Whether the probe passed"),
    ("probe_tls_version_info", "The TLS version"),
];

/// The log quotes the server, which may send lines without end.
const LOG_LINES_MAX: usize = 100;
const LOG_LINE_MAX: usize = 1_000;

#[derive(Default)]
pub(crate) struct Gauges {
    /// Values that are removed from the log.
    pub(crate) secrets: RefCell<config_reader::secret::Redactor>,
    /// By name and labels, as they are printed.
    values: RefCell<BTreeMap<(&'static str, String), f64>>,
    log: RefCell<Vec<String>>,
}

impl Gauges {
    pub(crate) fn set(&self, name: &'static str, value: f64) {
        self.label(name, &[], value);
    }

    pub(crate) fn label(&self, name: &'static str, labels: &[(&str, &str)], value: f64) {
        let key = (name, written(labels));
        self.values.borrow_mut().insert(key, value);
    }

    pub(crate) fn get(&self, name: &'static str) -> f64 {
        let key = (name, String::new());
        self.values.borrow().get(&key).copied().unwrap_or_default()
    }

    /// Adds `value` to what `phase` took so far.
    pub(crate) fn add_phase(&self, name: &'static str, phase: &str, value: f64) {
        let key = (name, written(&[("phase", phase)]));
        *self.values.borrow_mut().entry(key).or_default() += value;
    }

    pub(crate) fn log(&self, line: impl Into<String>) {
        let (line, mut log) = (line.into(), self.log.borrow_mut());
        log.truncate(LOG_LINES_MAX - 1);
        log.push(line[..line.floor_char_boundary(LOG_LINE_MAX)].to_owned());
    }

    pub(crate) fn finish(&self) -> Found {
        let mut metrics = String::with_capacity(2_048);
        let mut last = "";
        for ((name, labels), value) in &*self.values.borrow() {
            if *name != last {
                let help = HELP.iter().find(|(known, _)| known == name);
                let help = help.map_or("", |(_, help)| help);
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

fn written(labels: &[(&str, &str)]) -> String {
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
