//! Finds the hosts of targets that are not saved yet, and those that the address rules deny.

use std::time::Duration;

use config_reader::Diagnostic;
use config_reader::expand::expand;
use health::Definition;
use net::{Guard, Host};
use probes::target::target_with_secrets;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};
use url::Url;

/// The time for all lookups of one request. The names that remain are accepted.
pub const LOOKUPS_MAX: Duration = Duration::from_secs(4);

/// The position of each definition with a restricted address, and the reason.
pub async fn restricted(guard: &Guard, all: &[Definition]) -> Vec<(usize, Diagnostic)> {
    let deadline = Instant::now() + LOOKUPS_MAX;
    let mut found = Vec::new();
    for (at, definition) in all.iter().enumerate() {
        for (_, host) in hosts(definition) {
            let verdict = match host {
                Host::Ip(address) => guard.check(address),
                Host::Name(_) if Instant::now() >= deadline => Ok(()),
                Host::Name(name) => {
                    let verdict = timeout_at(deadline, guard.check_host(&name)).await;
                    verdict.unwrap_or(Ok(()))
                }
            };
            found.extend(verdict.err().map(|why| (at, why)));
        }
    }
    found
}

/// The hosts to which the checks connect, each with the key that names it.
pub fn hosts(definition: &Definition) -> Vec<(&'static str, Host)> {
    let target = target_with_secrets(definition);
    let probe = &target[probes::kind_of(definition.probe.tag())];
    let steps = probe["steps"].as_array().into_iter().flatten();
    let mut hosts = Vec::new();
    for request in steps.chain([probe]) {
        let places = [
            ("url", &request["url"]),
            ("address", &request["address"]),
            ("server", &request["server"]),
            ("token_url", &request["auth"]["oauth2"]["token_url"]),
            ("resolver", &request["resolver"]),
            ("bootstrap", &request["bootstrap"]),
        ];
        let found = places
            .into_iter()
            .filter_map(|(key, value)| Some((key, host(value)?)));
        // The request's own name server may give other addresses than this node's.
        hosts.extend(
            found.filter(|it| matches!(it.1, Host::Ip(_)) || request["resolver"].is_null()),
        );
    }
    hosts
}

/// The host of a URL, of `host:port` or of a host alone.
fn host(value: &Value) -> Option<Host> {
    let text = expand(value.as_str()?, &|_| None).ok()?;
    let text = if text.contains("://") {
        Url::parse(&text).ok()?.host_str()?.to_owned()
    } else {
        text
    };
    let endpoint =
        || net::parse_address(&text).or_else(|| net::parse_address(&format!("{text}:1")));
    text.parse()
        .ok()
        .map(Host::Ip)
        .or_else(|| Some(endpoint()?.host))
}
