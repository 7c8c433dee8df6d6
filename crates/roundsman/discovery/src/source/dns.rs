//! `dns_sd`: targets from DNS records, as in Prometheus.
//!
//! A name that does not exist has no targets. If a query fails, the previous targets are kept.

use std::collections::BTreeSet;

use base::Duration;
use config_reader::{Check, Decoder, Fields, expand_env, narrow};
use net::resolver::query::{Record, RecordResolver};
use probes::dns::dns_name;

use super::{Listing, Poll, SourceKind, Update};
use crate::parts::ListedTarget;

const TIMEOUT: Duration = Duration::from_secs(10);
const RECORD_TYPES: [&str; 5] = ["SRV", "A", "AAAA", "MX", "NS"];

/// The unexpanded settings of `dns_sd`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DnsSd {
    names: Vec<Box<str>>,
    record_type: &'static str,
    /// The port of the targets, unless the records are SRV.
    port: Option<u16>,
}

impl SourceKind for DnsSd {
    const KEY: &str = "dns_sd";
    const REFRESH: Duration = Duration::from_secs(30);

    type State = RecordResolver;

    fn may_set(&self, label: &str) -> bool {
        label.starts_with("__meta_dns_")
    }

    fn parse(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Option<Self> {
        let names = fields.require(decoder, "names").take("names");
        let types = RECORD_TYPES.map(|it| (it, it));
        let record_type = fields.read(decoder, "type", |r, k, n| r.choice(k, n, &types));
        let record_type = record_type.unwrap_or("SRV");
        let port = fields.read(decoder, "port", |r, k, n| r.integer(k, n, 1..=65_535));
        if record_type == "SRV" && port.is_some() {
            let message = "SRV records include their ports; remove 'port' or set 'type: A'";
            decoder.error(fields.at, message);
        } else if record_type != "SRV" && port.is_none() {
            decoder.error(
                fields.at,
                format!("{record_type} records have no port; set 'port'"),
            );
        }
        let names = decoder.one_or_more("names", names?)?;
        let name = |node| decoder.text("names", node, Check::Text(dns_name));
        Some(Self {
            names: names.iter().filter_map(name).collect(),
            record_type,
            port: port.map(narrow),
        })
    }

    async fn fetch(&self, resolver: &mut RecordResolver, _: Poll) -> Update {
        let mut found = BTreeSet::new();
        let mut error = None;
        for name in &self.names {
            match self.query(resolver, name).await {
                Ok(targets) => found.extend(targets),
                Err(message) => error = Some(message),
            }
        }
        let is_partial = error.is_some();
        let listing = (!found.is_empty() || !is_partial).then_some(Listing {
            found,
            is_partial,
            ..Listing::default()
        });
        Update { listing, error }
    }
}

impl DnsSd {
    async fn query(
        &self,
        resolver: &RecordResolver,
        name: &str,
    ) -> Result<Vec<ListedTarget>, String> {
        let name = expand_env(name)?;
        let records = resolver.query(&name, self.record_type, TIMEOUT).await;
        let records = records.map_err(|error| format!("{name}: {error}"))?;
        let targets = records.iter().filter_map(|record| self.target(record));
        Ok(targets
            .map(|it| it.with_label("__meta_dns_name", &name))
            .collect())
    }

    fn target(&self, record: &Record) -> Option<ListedTarget> {
        let port = record.port.or(self.port)?;
        let host = record.host.trim_end_matches('.');
        let address = if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        };
        let target = ListedTarget {
            address,
            ..ListedTarget::default()
        };
        Some(match self.record_type {
            "SRV" => target
                .with_label("__meta_dns_srv_record_target", &record.host)
                .with_label("__meta_dns_srv_record_port", &port),
            "MX" => target.with_label("__meta_dns_mx_record_target", &record.host),
            "NS" => target.with_label("__meta_dns_ns_record_target", &record.host),
            _ => target,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_have_the_addresses_and_labels_of_prometheus() {
        let srv = "a.example:9 srv_record_port=9 srv_record_target=a.example.";
        let mx = "m:25 mx_record_target=m.";
        let ns = "n:25 ns_record_target=n.";
        for (record_type, host, port, expected) in [
            ("SRV", "a.example.", Some(9), srv),
            ("MX", "m.", None, mx),
            ("NS", "n.", None, ns),
            ("A", "192.0.2.1", None, "192.0.2.1:25"),
            ("AAAA", "fd00::1", None, "[fd00::1]:25"),
        ] {
            let source = DnsSd {
                names: Vec::new(),
                record_type,
                port: Some(25),
            };
            let host = host.to_owned();
            let target = source.target(&Record { host, port }).unwrap();
            let labels = target.labels.iter().map(|(k, v)| format!(" {k}={v}"));
            let labels = labels.collect::<String>().replace("__meta_dns_", "");
            assert_eq!(format!("{}{labels}", target.address), expected);
        }
    }
}
