//! Name resolution, following the system's configuration.
//!
//! The hosts file is consulted first, then the name servers in `resolv.conf`. Both files are
//! reloaded when they change, and results are cached for their TTL. While the name servers fail,
//! the last known addresses stay in use, so that a DNS outage is not reported as a target outage.

mod cache;
mod control;
pub mod exchange;
#[cfg(any(test, feature = "testing"))]
pub mod fake;
mod lookup;
pub mod query;
mod servers;
mod system;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use model::{CheckResult, InconclusiveReason, Reason};

use crate::{Family, ProbeError, lock};
use cache::{Cache, Cached};
use control::Control;
use servers::LookupError;
use system::{Stamp, SystemConfig};

pub(crate) use control::test_recursion;
pub(crate) use lookup::name_servers;
pub use lookup::{lookup_host, lookup_host_blocking};
pub(super) use system::Files;

/// How often the files are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Resolver {
    files: Files,
    system: ArcSwapOption<SystemConfig>,
    last_checked: Mutex<Option<(Instant, Stamp)>>,
    v4: Cache,
    v6: Cache,
    control: Control,
    /// Whether it uses one configured server instead of the system's files.
    is_fixed: bool,
}

/// A name server, and whether it is queried over TCP.
type ServerAddress = (SocketAddr, bool);

/// The resolvers for name servers that individual targets specify.
#[derive(Default)]
pub struct Resolvers(Mutex<BTreeMap<ServerAddress, Weak<Resolver>>>);

impl Resolvers {
    /// Returns the resolver for this server. It is dropped with the last target that uses it.
    pub fn get(&self, resolver: ServerAddress) -> Arc<Resolver> {
        let mut known = lock(&self.0);
        if let Some(names) = known.get(&resolver).and_then(Weak::upgrade) {
            return names;
        }
        known.retain(|_, names| names.strong_count() > 0);
        let names = Arc::new(Resolver {
            system: ArcSwapOption::from_pointee(SystemConfig::with_server(resolver)),
            is_fixed: true,
            ..Resolver::default()
        });
        known.insert(resolver, Arc::downgrade(&names));
        names
    }
}

#[derive(Clone, Debug, Default)]
pub struct Addresses {
    /// The addresses with port 0, in order of preference.
    pub list: Arc<[SocketAddr]>,
    /// Whether the other address family has not been queried yet.
    pub(crate) may_have_others: bool,
    /// Why the addresses may be outdated.
    pub(crate) note: Option<Arc<str>>,
}

impl Resolver {
    /// Reads the files from a directory other than `/etc`.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn of(files: Files) -> Self {
        Self {
            files,
            ..Self::default()
        }
    }

    /// Resolves `name` before the deadline `until`.
    pub async fn resolve(
        &self,
        name: &str,
        family: Family,
        until: Instant,
    ) -> Result<Addresses, ProbeError> {
        let system = self.system();
        if !system.is_complete {
            return Err(ProbeError::local(
                InconclusiveReason::NameServer,
                "cannot read hosts, resolv.conf or nsswitch.conf",
            ));
        }
        let here = resolve_locally(&system, name, family);
        if let (Some(found), false) = (&here, system.is_dns_first) {
            return found.clone();
        }
        let asked = self.query_families(&system, name, family, until).await;
        match here {
            Some(found) if asked.is_err() => found,
            _ => asked,
        }
    }

    /// Queries the preferred family, then the other if there is no result. That includes NXDOMAIN,
    /// which some servers return for a name without an IPv6 address.
    async fn query_families(
        &self,
        system: &SystemConfig,
        name: &str,
        family: Family,
        until: Instant,
    ) -> Result<Addresses, ProbeError> {
        let (first, second) = kinds(family);
        let mut found = self.query(system, name, first, until).await;
        let mut may_have_others = second.is_some();
        if let (Some(second), Ok(Cached::NoName | Cached::NoAddress) | Err(_)) = (second, &found) {
            may_have_others = false;
            found = match (found, self.query(system, name, second, until).await) {
                (Err(own), Ok(Cached::Addresses(_, Some(_)))) if own.is_name_specific => Err(own),
                (_, Ok(known @ Cached::Addresses(..))) => Ok(known),
                (Ok(_), Err(failure)) => Err(failure),
                (Ok(Cached::NoAddress), _) => Ok(Cached::NoAddress),
                (Ok(_), other) => other,
                (failure, _) => failure,
            };
        }

        match found {
            Ok(Cached::Addresses(list, note)) => Ok(Addresses {
                list,
                may_have_others,
                note,
            }),
            Ok(Cached::NoAddress) => Err(no_address(name, family)),
            Ok(Cached::NoName) => {
                let detail = format!("{name} does not exist");
                Err(ProbeError::new(Reason::NameNotFound, detail))
            }
            Err(failure) => Err(probe_error(system, name, &failure)),
        }
    }

    /// The addresses of the other family; empty if the lookup fails.
    pub(crate) async fn others(
        &self,
        name: &str,
        family: Family,
        until: Instant,
    ) -> Arc<[SocketAddr]> {
        let (_, Some(second)) = kinds(family) else {
            return Arc::default();
        };
        match self.query(&self.system(), name, second, until).await {
            Ok(Cached::Addresses(list, _)) => list,
            _ => Arc::default(),
        }
    }

    /// Whether the name servers return NXDOMAIN for `domain`; `None` if they give no usable response.
    /// The hosts file and the search list do not apply.
    pub async fn is_nonexistent(&self, domain: &str, until: Instant) -> Option<bool> {
        let system = self.system();
        let name = format!("{domain}.");
        if !system.is_complete || !system.uses_dns {
            return None;
        }
        let query = self.query(&system, &name, false, until);
        let found = tokio::time::timeout_at(until.into(), query).await.ok()?;
        Some(matches!(found.ok()?, Cached::NoName))
    }

    pub fn is_in_hosts_file(&self, name: &str, ip: IpAddr) -> bool {
        let system = self.system();
        let written = system.host(name);
        written.is_some_and(|list| list.iter().any(|at| at.ip() == ip))
    }

    /// Expands `name` with the search list.
    pub(crate) fn full_names(&self, name: &str) -> Vec<String> {
        self.system().full_names(name)
    }

    /// The name servers, in order.
    pub fn servers(&self) -> Vec<SocketAddr> {
        let system = self.system();
        system.servers.iter().map(|server| server.address).collect()
    }

    /// Expires the cached addresses of `name`, because none of them accepted a connection.
    pub(crate) fn invalidate(&self, name: &str) {
        self.v4.invalidate(name);
        self.v6.invalidate(name);
    }

    /// The system configuration, reloaded if its files have changed.
    fn system(&self) -> Arc<SystemConfig> {
        if let (Some(system), true) = (self.system.load_full(), self.is_fixed) {
            return system;
        }

        let mut last_checked = lock(&self.last_checked);
        let is_due = last_checked.is_none_or(|(at, _)| at.elapsed() >= RELOAD_INTERVAL);
        let known = self.system.load_full();
        if let (Some(system), false) = (&known, is_due) {
            return Arc::clone(system);
        }

        let stamp = self.files.stamp();
        let is_same = last_checked.is_some_and(|(_, before)| before == stamp);
        *last_checked = Some((Instant::now(), stamp));
        if let (Some(system), true) = (known, is_same)
            && system.is_complete
        {
            return system;
        }

        let system = Arc::new(SystemConfig::read(&self.files));
        self.system.store(Some(Arc::clone(&system)));
        // Different servers may return different addresses.
        self.v4.expire();
        self.v6.expire();
        system
    }

    async fn query(
        &self,
        system: &SystemConfig,
        name: &str,
        v6: bool,
        until: Instant,
    ) -> Result<Cached, LookupError> {
        let cache = if v6 { &self.v6 } else { &self.v4 };
        if let Some(known) = cache.fresh(name) {
            return Ok(known);
        }
        if !system.uses_dns {
            return Ok(Cached::NoName);
        }
        let query = |since, is_private| {
            (self.control).query(system, (name, v6, is_private), (since, until))
        };
        Box::pin(cache.renew(name, query)).await
    }
}

/// A failure that affects only this name fails the check. Any other is inconclusive.
fn probe_error(system: &SystemConfig, name: &str, failure: &LookupError) -> ProbeError {
    let none = if system.names_servers {
        ""
    } else {
        "; resolv.conf lists no name server"
    };
    ProbeError {
        result: if failure.is_name_specific {
            CheckResult::Failed(Reason::NameServer)
        } else {
            CheckResult::Inconclusive(InconclusiveReason::NameServer)
        },
        detail: Some(format!("{name}: {}{none}", failure.detail).into()),
    }
}

fn no_address(name: &str, family: Family) -> ProbeError {
    let kind = match family {
        Family::OnlyV4 => "IPv4 address",
        Family::OnlyV6 => "IPv6 address",
        Family::Any | Family::PreferV4 | Family::PreferV6 => "address",
    };
    ProbeError::new(Reason::NameNotFound, format!("{name} has no {kind}"))
}

/// Whether the first query is for IPv6, and the same for the second query, if there is one.
const fn kinds(family: Family) -> (bool, Option<bool>) {
    match family {
        Family::Any | Family::PreferV4 => (false, Some(true)),
        Family::PreferV6 => (true, Some(false)),
        Family::OnlyV4 => (false, None),
        Family::OnlyV6 => (true, None),
    }
}

/// Resolves without a name server: IP literals, the hosts file, and loopback for `localhost` and
/// its subdomains (RFC 6761).
fn resolve_locally(
    system: &SystemConfig,
    name: &str,
    family: Family,
) -> Option<Result<Addresses, ProbeError>> {
    let mut known = system.host(name).map(<[SocketAddr]>::to_vec);
    if is_localhost(name) {
        let both = [
            IpAddr::V4(Ipv4Addr::LOCALHOST),
            IpAddr::V6(Ipv6Addr::LOCALHOST),
        ];
        let known = known.get_or_insert_default();
        let both = both.map(|ip| SocketAddr::new(ip, 0));
        // An explicit entry with a different address takes precedence.
        if known.iter().all(|at| at.ip().is_loopback()) {
            known.extend(
                both.into_iter()
                    .filter(|ip| !known.contains(ip))
                    .collect::<Vec<_>>(),
            );
        }
    } else if name.contains('%') {
        known = known.or_else(|| Some(vec![system::parse_ip(name)?]));
    }

    let known = known?;
    let (v6_first, second) = kinds(family);
    let (mut list, others): (Vec<_>, Vec<_>) =
        known.into_iter().partition(|at| at.is_ipv6() == v6_first);
    if second.is_some() {
        list.extend(others);
    }

    // The file lists only the other family, so a name server may still have a result.
    if list.is_empty() && system.uses_dns && !is_localhost(name) {
        return None;
    }
    Some(if list.is_empty() {
        Err(no_address(name, family))
    } else {
        Ok(Addresses {
            list: list.into(),
            ..Addresses::default()
        })
    })
}

fn is_localhost(name: &str) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    let last = name.rsplit('.').next().unwrap_or(name);
    last.eq_ignore_ascii_case("localhost")
}
