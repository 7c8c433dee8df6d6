//! Finds a restricted address before a target is saved, because all of its checks would be denied.
//!
//! This is a convenience. The restrictions are enforced for each connection.

use std::time::Duration;

use config_reader::expand::expand;
use health::Definition;
use net::{Guard, Host};
use probes::target::target_with_secrets;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};
use url::Url;

use super::fields::{ADDRESS, SETTINGS};
use crate::ui::common::form::Form;

/// The time for the lookups of all steps. The names that remain are accepted.
const LOOKUPS_MAX: Duration = Duration::from_secs(4);

/// Records an error for the first host that has only restricted addresses. Names that `current` has too are
/// not looked up again.
pub(super) async fn check(
    form: &mut Form,
    guard: &Guard,
    new: &Definition,
    current: Option<&Definition>,
) {
    let known = current.map(hosts).unwrap_or_default();
    let search = async {
        for (field, host) in hosts(new) {
            let verdict = match &host {
                Host::Ip(address) => guard.check(*address),
                Host::Name(_) if known.iter().any(|it| it.1 == host) => Ok(()),
                Host::Name(name) => guard.check_host(name).await,
            };
            verdict.map_err(|why| (field, why))?;
        }
        Ok(())
    };
    if let Ok(Err((field, why))) = tokio::time::timeout(LOOKUPS_MAX, search).await {
        let is_in_yaml = form.get(field).is_empty();
        form.fail(if is_in_yaml { SETTINGS.name } else { field }, why);
    }
}

/// The position of each definition with a restricted address, and the reason.
pub(super) async fn find(guard: &Guard, all: &[Definition]) -> Vec<(usize, String)> {
    let (deadline, mut found) = (Instant::now() + LOOKUPS_MAX, Vec::new());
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

/// The hosts to which the checks connect, each with the field that names it.
fn hosts(definition: &Definition) -> Vec<(&'static str, Host)> {
    let target = target_with_secrets(definition);
    let probe = &target[probes::kind_of(definition.probe.tag())];
    let steps = probe["steps"].as_array().into_iter().flatten();
    let mut hosts = Vec::new();
    for request in steps.chain([probe]) {
        let places = [
            (ADDRESS.name, &request["url"]),
            (ADDRESS.name, &request["address"]),
            ("dns_server", &request["server"]),
            (SETTINGS.name, &request["auth"]["oauth2"]["token_url"]),
            (SETTINGS.name, &request["resolver"]),
            (SETTINGS.name, &request["bootstrap"]),
        ];
        let found = places
            .into_iter()
            .filter_map(|(field, value)| Some((field, host(value)?)));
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
    let text = match text.contains("://") {
        true => Url::parse(&text).ok()?.host_str()?.to_owned(),
        false => text,
    };
    let endpoint =
        || net::parse_address(&text).or_else(|| net::parse_address(&format!("{text}:1")));
    text.parse()
        .ok()
        .map(Host::Ip)
        .or_else(|| Some(endpoint()?.host))
}
