//! The replacement for `getaddrinfo`, for every name that is not a probe's: sinks, proxies,
//! discovery servers, other nodes and the command line.
//!
//! `getaddrinfo` loads the NSS modules in `nsswitch.conf`, which crashes a statically linked
//! program. Names that only such a module knows are resolved by `getent`, in its own process.
//! Results are not cached, because callers need to see changes and failures.

use std::net::SocketAddr;
use std::pin::pin;
use std::process::Stdio;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use hickory_proto::op::Query;
use hickory_proto::rr::{Name, RecordType};
use tokio::time::timeout;

use super::servers::{Answer, LookupError, Trust, query_in_order};
use super::system::{SystemConfig, parse_ip};
use super::{Resolver, resolve_locally};
use crate::Family;

/// The time for all queries of one lookup. It leaves a sink time to send within its default timeout.
const DNS_TIMEOUT: Duration = Duration::from_secs(8);
/// How long the addresses of one family wait for those of the other. Some servers ignore AAAA queries.
const OTHER_FAMILY_TIMEOUT: Duration = Duration::from_secs(1);
const GETENT_TIMEOUT: Duration = Duration::from_secs(6);

/// Shared, so that all lookups know which name servers are dead.
static RESOLVER: LazyLock<Resolver> = LazyLock::new(Resolver::default);

pub(crate) fn name_servers() -> Vec<SocketAddr> {
    RESOLVER.servers()
}

/// Returns all addresses of a name or IP address, IPv4 first, and at least one.
///
/// # Errors
/// Why there is none. The message does not repeat the name.
pub async fn lookup_host(host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
    let host = host.trim_matches(['[', ']']);
    let mut found = match parse_ip(host) {
        Some(address) => vec![address],
        None => RESOLVER.lookup(host).await?,
    };
    for address in &mut found {
        address.set_port(port);
    }
    Ok(found)
}

/// Like [`lookup_host`], for a thread that does not run asynchronous tasks.
///
/// # Errors
/// Why there is no address.
pub fn lookup_host_blocking(host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().map_err(|it| it.to_string())?;
    runtime.block_on(lookup_host(host, port))
}

impl Resolver {
    async fn lookup(&self, name: &str) -> Result<Vec<SocketAddr>, String> {
        let system = self.system();
        if !system.is_complete {
            return Err("cannot read hosts, resolv.conf or nsswitch.conf".to_owned());
        }
        let local = resolve_locally(&system, name, Family::Any).and_then(Result::ok);
        let local = local.map(|addresses| addresses.list.to_vec());
        let found = match local {
            Some(local) if system.is_dns_first => search(&system, name).await.or(Ok(local)),
            Some(local) => Ok(local),
            None => search(&system, name).await,
        };
        match found {
            Err(error) if system.has_modules => getent(name).await.ok_or(error),
            found => found,
        }
    }
}

/// The addresses of the first candidate of the search list that has any.
async fn search(system: &SystemConfig, name: &str) -> Result<Vec<SocketAddr>, String> {
    let until = Instant::now() + DNS_TIMEOUT;
    let mut failure = None;
    for candidate in system.full_names(name).iter().filter(|_| system.uses_dns) {
        match both_families(system, candidate, until).await {
            Ok(found) if found.is_empty() => {}
            Ok(found) => return Ok(found),
            Err(error) if error.is_answered => failure = Some(error.detail),
            Err(error) => return Err(error.detail),
        }
    }
    Err(failure.unwrap_or_else(|| "name not found".to_owned()))
}

async fn both_families(
    system: &SystemConfig,
    name: &str,
    until: Instant,
) -> Result<Vec<SocketAddr>, LookupError> {
    let Ok(name) = Name::from_ascii(name) else {
        return Ok(Vec::new());
    };

    let query = async |kind| {
        let question = Query::query(name.clone(), kind);
        match query_in_order(system, &question, Trust::AnyServer, until).await? {
            (Answer::Addresses(list), _) => Ok(list.into_vec()),
            _ => Ok::<_, LookupError>(Vec::new()),
        }
    };

    let mut v4 = pin!(query(RecordType::A));
    let mut v6 = pin!(query(RecordType::AAAA));
    let (first, other) = tokio::select! {
        first = &mut v4 => (first, v6),
        first = &mut v6 => (first, v4),
    };

    match first {
        Ok(mut found) if !found.is_empty() => {
            if let Ok(Ok(more)) = timeout(OTHER_FAMILY_TIMEOUT, other).await {
                found.extend(more);
            }
            found.sort_by_key(SocketAddr::is_ipv6);
            Ok(found)
        }
        first => match other.await? {
            found if found.is_empty() => first,
            found => Ok(found),
        },
    }
}

/// The addresses according to the host's own C library; `None` if there are none, or no `getent`.
async fn getent(name: &str) -> Option<Vec<SocketAddr>> {
    let mut command = tokio::process::Command::new("getent");
    command.args(["--", "ahosts", name]);
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = timeout(GETENT_TIMEOUT, output).await.ok()?.ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let lines = text.lines().filter(|line| line.contains("STREAM"));
    let found = lines.filter_map(|line| parse_ip(line.split_whitespace().next()?));
    Some(found.collect::<Vec<_>>()).filter(|found| !found.is_empty())
}

#[cfg(test)]
mod tests {
    use super::super::fake::{Behavior, FakeDns, give};

    #[tokio::test]
    async fn a_lookup_returns_the_current_addresses_of_one_candidate() {
        let dns = FakeDns::with_records(&[
            ("db.b.test.", &["fd00::1", "10.0.0.1"]),
            ("db.", &["fd00::2"]),
        ]);
        dns.write(
            "resolv.conf",
            "search a.test b.test\nnameserver 127.0.0.1\n",
        );
        dns.write("hosts", "10.0.0.9 mail\n");
        dns.set(0, "db.a.test.", Behavior::Fail);
        let resolver = dns.names();
        let lookup = async |name| match resolver.lookup(name).await {
            Ok(found) => format!("{found:?}"),
            Err(error) => error,
        };
        assert_eq!(lookup("db").await, "[10.0.0.1:0, [fd00::1]:0]");
        dns.set(0, "db.b.test.", give(&["10.0.0.2"]));
        assert_eq!(lookup("db").await, "[10.0.0.2:0]");
        assert_eq!(lookup("mail").await, "[10.0.0.9:0]");
        assert_eq!(lookup("web").await, "name not found");
    }

    #[tokio::test]
    async fn the_search_continues_while_the_first_name_server_is_down() {
        let dns = FakeDns::new(2);
        let servers = "nameserver 127.0.0.1\nnameserver 127.0.0.2\n";
        dns.write("resolv.conf", &format!("search a.test b.test\n{servers}"));
        for name in ["db.a.test.", "db.b.test."] {
            dns.set(0, name, Behavior::Silence);
        }
        dns.set(1, "db.b.test.", give(&["10.0.0.1"]));
        let found = dns.names().lookup("db").await;
        assert_eq!(format!("{found:?}"), "Ok([10.0.0.1:0])");
    }
}
