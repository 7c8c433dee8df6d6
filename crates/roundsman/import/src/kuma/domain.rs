//! Converts the domain expiry notifications of monitors, which become targets of their own.

use std::time::Duration;

use super::is_listed;
use super::monitor::Monitor;
use crate::domain::{Domains, Usage, registered};
use crate::input::Input;

/// The first notification of Kuma's default settings, in days before the expiry.
const DEFAULT_DAYS: u64 = 21;
const DAYS_MAX: u64 = 3_650;

/// The column with the host, and the types of monitor for which Kuma looks up its domain.
const HOST_COLUMNS: [(&str, &str); 3] = [
    (
        "url",
        "http keyword json-query real-browser websocket-upgrade",
    ),
    (
        "hostname",
        "port ping dns smtp snmp gamedig steam mqtt radius tailscale-ping sip-options",
    ),
    ("grpc_url", "grpc-keyword"),
];

/// Like Kuma, this ignores the setting for an IP address or a private name.
pub(super) fn collect(tables: Input<'_>, monitors: &[Monitor<'_>], domains: &mut Domains) {
    let days = tables.get("setting").get("domainExpiryNotifyDays").items();
    let days = days.into_iter().filter_map(Input::integer).max();
    let period = Duration::from_hours(days.unwrap_or(DEFAULT_DAYS).min(DAYS_MAX) * 24);
    for monitor in monitors {
        let mut columns = HOST_COLUMNS.into_iter();
        if monitor.get("domain_expiry_notification").is_true()
            && let Some((column, _)) = columns.find(|it| is_listed(it.1, &monitor.kind))
            && let Some(domain) = monitor.get(column).peek().as_str().and_then(registered)
        {
            let usage = Usage {
                warnings: Vec::new(),
                enabled: None,
                period,
                sinks: monitor.entry.sinks.clone(),
                is_paused: monitor.is_paused,
            };
            domains.add(domain, usage);
        }
    }
}
