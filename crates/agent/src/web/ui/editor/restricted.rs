//! Finds a restricted address before a target is saved, because all of its checks would be denied.
//!
//! This is a convenience. The restrictions are enforced for each connection.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use config_reader::expand::expand;
use health::Definition;
use net::{Family, Guard, Host, Resolver};
use probes::target::target_with_secrets;
use serde_json::Value;
use url::Url;

use super::inputs::{ADDRESS, SETTINGS};
use crate::web::ui::form::Form;

/// The time for all lookups. A name that has not been resolved by then is accepted.
const LOOKUPS_MAX: Duration = Duration::from_secs(2);

/// Records an error for the first host that has only restricted addresses. Names that `current` has too are
/// not looked up again.
pub(super) async fn check(
    form: &mut Form,
    guard: &Guard,
    new: &Definition,
    current: Option<&Definition>,
) {
    let (resolver, until) = (Resolver::default(), Instant::now() + LOOKUPS_MAX);
    let known = current.map(hosts).unwrap_or_default();
    for (field, host) in hosts(new) {
        let addresses = match &host {
            Host::Ip(address) => vec![*address],
            Host::Name(_) if known.iter().any(|it| it.1 == host) => continue,
            Host::Name(name) => resolve(&resolver, name, until).await,
        };
        let refusals: Option<Vec<_>> = addresses.iter().map(|it| guard.check(*it).err()).collect();
        if let Some(why) = refusals.and_then(|all| all.into_iter().next()) {
            let field = if form.get(field).is_empty() {
                SETTINGS.name
            } else {
                field
            };
            return form.fail(field, why);
        }
    }
}

async fn resolve(resolver: &Resolver, name: &str, until: Instant) -> Vec<IpAddr> {
    let lookup = |family| resolver.resolve(name, family, until);
    let (v4, v6) = tokio::join!(lookup(Family::OnlyV4), lookup(Family::OnlyV6));
    let found = [v4, v6].into_iter().flatten();
    found
        .flat_map(|it| it.list.to_vec())
        .map(|it| it.ip())
        .collect()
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
