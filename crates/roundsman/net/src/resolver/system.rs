//! The system's resolver configuration: `hosts`, `resolv.conf` and `nsswitch.conf`.
//!
//! Parsing follows resolv.conf(5) and nsswitch.conf(5), with the limits of the C library.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use resolv_conf::{Config, ScopedIp};

use crate::lock;

/// The C library uses at most this many servers.
const SERVERS_MAX: usize = 3;
/// A server that has not responded for this long is considered dead rather than slow.
const DEAD_AFTER: Duration = Duration::from_secs(30);

/// The directory of the files, and the port of the name servers.
#[derive(Clone, Debug)]
pub(crate) struct Files {
    pub(crate) folder: PathBuf,
    pub(crate) port: u16,
}

impl Default for Files {
    fn default() -> Self {
        Self {
            folder: "/etc".into(),
            port: 53,
        }
    }
}

/// Detects changes to the files without reading them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stamp([Option<FileStamp>; 3]);

/// Device, inode, seconds and nanoseconds of the last change, length.
type FileStamp = (u64, u64, i64, i64, u64);

impl Files {
    pub(crate) fn stamp(&self) -> Stamp {
        Stamp(["hosts", "resolv.conf", "nsswitch.conf"].map(|name| {
            let file = std::fs::metadata(self.folder.join(name)).ok()?;
            let seconds = file.mtime();
            let nanos = file.mtime_nsec();
            Some((file.dev(), file.ino(), seconds, nanos, file.len()))
        }))
    }

    /// Reads a file. Invalid UTF-8 affects only its own line.
    fn text(&self, name: &str, is_complete: &mut bool) -> String {
        let bytes = std::fs::read(self.folder.join(Path::new(name)));
        *is_complete &= !bytes
            .as_ref()
            .is_err_and(config_reader::files::is_transient);
        let bytes = bytes.unwrap_or_default();
        config_reader::encoding::decode_lossy(&bytes).into_owned()
    }
}

#[derive(Debug)]
pub(crate) struct SystemConfig {
    hosts: HashMap<Box<str>, Vec<SocketAddr>>,
    /// Name servers in their order.
    pub(crate) servers: Vec<Server>,
    /// Whether `resolv.conf` lists a server. If not, localhost is queried.
    pub(crate) names_servers: bool,
    search: Vec<String>,
    dots: usize,
    pub(crate) timeout: Duration,
    /// How often the list of servers is tried.
    pub(crate) attempts: usize,
    pub(crate) rotate: bool,
    pub(crate) by_tcp: bool,
    pub(crate) uses_dns: bool,
    /// Whether name servers take precedence over the hosts file.
    pub(crate) is_dns_first: bool,
    /// Whether `nsswitch.conf` lists a service that only the C library can use.
    pub(crate) has_modules: bool,
    /// No file was missed because of a transient error.
    pub(crate) is_complete: bool,
}

/// A name server, and since when it has not responded.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    silent_since: Mutex<Option<Instant>>,
}

impl Server {
    fn new(address: SocketAddr) -> Self {
        Self {
            address,
            silent_since: Mutex::new(None),
        }
    }

    pub(crate) fn record_response(&self, is_heard: bool) {
        let mut since = lock(&self.silent_since);
        *since = match (is_heard, *since) {
            (true, _) => None,
            (false, since) => since.or_else(|| Some(Instant::now())),
        };
    }

    /// Whether it has been unresponsive for so long that the next server's NXDOMAIN is trusted.
    pub(crate) fn is_dead(&self) -> bool {
        lock(&self.silent_since).is_some_and(|since| since.elapsed() > DEAD_AFTER)
    }
}

impl SystemConfig {
    pub(crate) fn read(files: &Files) -> Self {
        let mut is_complete = true;
        // Like the C library, skip lines that cannot be parsed.
        let mut text = files.text("resolv.conf", &mut is_complete);
        for (variable, key) in [("LOCALDOMAIN", "search"), ("RES_OPTIONS", "options")] {
            if let Ok(value) = std::env::var(variable) {
                text.push_str(&format!("\n{key} {value}\n"));
            }
        }

        let (config, _) = Config::parse_with_errors(text.as_bytes());
        let named = config.nameservers.iter().take(SERVERS_MAX);
        let mut servers: Vec<_> = named
            .map(|server| Server::new(place(server, files.port)))
            .collect();
        let names_servers = !servers.is_empty();
        if !names_servers {
            let local = SocketAddr::from((Ipv4Addr::LOCALHOST, files.port));
            servers.push(Server::new(local));
        }

        let switch = files.text("nsswitch.conf", &mut is_complete);
        let services = services(&switch);
        let (uses_hosts, uses_dns, is_dns_first) = order(&services);
        let hosts = if uses_hosts {
            hosts(&files.text("hosts", &mut is_complete))
        } else {
            HashMap::new()
        };

        Self {
            hosts,
            servers,
            names_servers,
            search: search(&config),
            dots: config.ndots.min(15) as usize,
            timeout: Duration::from_secs(config.timeout.clamp(1, 30).into()),
            attempts: config.attempts.clamp(1, 5) as usize,
            rotate: config.rotate,
            by_tcp: config.use_vc,
            uses_dns,
            is_dns_first,
            has_modules: services.iter().any(|it| !matches!(*it, "files" | "dns")),
            is_complete,
        }
    }

    /// A configuration with one name server that ignores the system's files.
    pub(crate) fn with_server((server, by_tcp): (SocketAddr, bool)) -> Self {
        Self {
            hosts: HashMap::new(),
            servers: vec![Server::new(server)],
            names_servers: true,
            search: Vec::new(),
            dots: 1,
            timeout: Duration::from_secs(5),
            attempts: 2,
            rotate: false,
            by_tcp,
            uses_dns: true,
            is_complete: true,
            is_dns_first: false,
            has_modules: false,
        }
    }

    /// Whether `name` has one label, a top-level domain for local use, or a domain of the search list.
    pub(crate) fn is_local(&self, name: &str) -> bool {
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        let usual = "local localdomain lan home home.arpa corp internal".split(' ');
        let mut domains = self.search.iter().map(String::as_str).chain(usual);
        !name.contains('.') || domains.any(|it| name.ends_with(&format!(".{it}")))
    }

    pub(crate) fn host(&self, name: &str) -> Option<&[SocketAddr]> {
        let name = name.strip_suffix('.').unwrap_or(name);
        if let Some(found) = self.hosts.get(name) {
            return Some(found);
        }
        let is_lower = !name.bytes().any(|byte| byte.is_ascii_uppercase());
        let found = (!is_lower).then(|| self.hosts.get(&*name.to_ascii_lowercase()));
        found.flatten().map(Vec::as_slice)
    }

    /// The fully qualified candidates for `name`, in query order.
    pub(crate) fn full_names(&self, name: &str) -> Vec<String> {
        if name.ends_with('.') {
            return vec![name.to_owned()];
        }
        let as_is = format!("{name}.");
        let searched = self.search.iter().map(|domain| match domain.as_str() {
            "" => as_is.clone(),
            domain => format!("{name}.{domain}."),
        });
        let mut names: Vec<String> = searched.collect();
        let is_first = name.matches('.').count() >= self.dots;
        if is_first {
            names.retain(|other| *other != as_is);
            names.insert(0, as_is);
        } else if !names.contains(&as_is) {
            names.push(as_is);
        }
        names
    }
}

/// The last `search` or `domain` line, or else the domain of the host's own name.
fn search(config: &Config) -> Vec<String> {
    let mut domains: Vec<String> = config
        .get_last_search_or_domain()
        .map(|domain| domain.trim_matches('.').to_owned())
        .collect();
    if domains.is_empty() {
        let host = rustix::system::uname();
        let host = host.nodename().to_string_lossy();
        let domain = host.split_once('.').map(|(_, domain)| domain.to_owned());
        domains.extend(domain.filter(|domain| !domain.is_empty()));
    }
    domains
}

/// The address of a server. A link-local address includes its interface.
fn place(server: &ScopedIp, port: u16) -> SocketAddr {
    match server {
        ScopedIp::V4(ip) => (*ip, port).into(),
        ScopedIp::V6(ip, zone) => {
            let scope = zone.as_deref().and_then(zone_index).unwrap_or(0);
            SocketAddrV6::new(*ip, port, 0, scope).into()
        }
    }
}

/// The number of an interface: `eth0`, or the number itself.
fn zone_index(zone: &str) -> Option<u32> {
    let number = || {
        let path = format!("/sys/class/net/{zone}/ifindex");
        std::fs::read_to_string(path).ok()?.trim().parse().ok()
    };
    zone.parse().ok().or_else(number)
}

/// Parses an IP address with an optional zone.
pub(crate) fn parse_ip(text: &str) -> Option<SocketAddr> {
    if let Some((ip, zone)) = text.split_once('%') {
        let scope = zone_index(zone)?;
        return Some(SocketAddrV6::new(ip.parse().ok()?, 0, 0, scope).into());
    }
    let ip: IpAddr = text.parse().ok()?;
    Some((ip, 0).into())
}

fn hosts(text: &str) -> HashMap<Box<str>, Vec<SocketAddr>> {
    let mut hosts = HashMap::<Box<str>, Vec<SocketAddr>>::new();
    for line in text.lines() {
        let line = line.split('#').next().unwrap_or_default();
        let mut words = line.split_whitespace();
        let Some(address) = words.next().and_then(parse_ip) else {
            continue;
        };
        for name in words {
            let name = name.strip_suffix('.').unwrap_or(name);
            let known = hosts.entry(name.to_ascii_lowercase().into()).or_default();
            if !known.contains(&address) {
                known.push(address);
            }
        }
    }
    hosts
}

/// The services for host names, without actions such as `[NOTFOUND=return]`.
fn services(switch: &str) -> Vec<&str> {
    let lines = switch.lines().map(|line| line.split('#').next());
    let mut lines = lines.flatten().map(str::trim);
    let line = lines.find_map(|line| line.strip_prefix("hosts:"));
    let words = line.unwrap_or("files dns").split_whitespace();
    words
        .filter(|word| !word.contains(['[', '=', ']']))
        .collect()
}

/// Whether the hosts file is used, whether name servers are used, and whether they come first.
fn order(services: &[&str]) -> (bool, bool, bool) {
    let place = |wanted: &[&str]| services.iter().position(|it| wanted.contains(it));
    let files = place(&["files"]);
    let servers = place(&["dns", "resolve"]);
    let is_reversed = matches!((files, servers), (Some(files), Some(servers)) if servers < files);
    (files.is_some(), servers.is_some(), is_reversed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn system(resolv: &str, hosts: &str, switch: &str) -> SystemConfig {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text);
        write("resolv.conf", resolv).unwrap();
        write("hosts", hosts).unwrap();
        write("nsswitch.conf", switch).unwrap();
        SystemConfig::read(&Files {
            folder: folder.path().into(),
            port: 53,
        })
    }

    #[test]
    fn names_are_expanded_with_the_search_list() {
        let of = |resolv: &str, name: &str| system(resolv, "", "").full_names(name).join(" ");
        let both = "domain old.test\nsearch a.test b.test.\n";
        assert_eq!(of(both, "db"), "db.a.test. db.b.test. db.");
        assert_eq!(of(both, "db.x"), "db.x. db.x.a.test. db.x.b.test.");
        assert_eq!(of(both, "db.x."), "db.x.");
        // The configuration of a Kubernetes pod.
        let five = "search ns.svc.cluster.local\noptions ndots:5 timeout:2 attempts:3 rotate\n";
        assert_eq!(of(five, "api.x"), "api.x.ns.svc.cluster.local. api.x.");
        assert_eq!(of("search a.test\ndomain b.test\n", "db"), "db.b.test. db.");
        assert_eq!(of("search .\n", "db"), "db.");
        let read = system(five, "", "");
        assert_eq!((read.timeout.as_secs(), read.attempts), (2, 3));
        assert!(read.rotate);
    }

    #[test]
    fn servers_keep_their_order_and_default_to_localhost() {
        let of = |resolv: &str| {
            let read = system(resolv, "", "");
            let all = read.servers.iter().map(|server| server.address.to_string());
            (all.collect::<Vec<_>>().join(" "), read.names_servers)
        };
        let four = "nameserver 10.0.0.2\nnameserver ::1\nnonsense\nnameserver fe80::1%1\n\
                    nameserver 10.0.0.5\n";
        assert_eq!(
            of(four),
            ("10.0.0.2:53 [::1]:53 [fe80::1%1]:53".to_owned(), true)
        );
        assert_eq!(of(""), ("127.0.0.1:53".to_owned(), false));
    }

    #[test]
    fn the_hosts_file_gives_all_addresses_of_a_name_in_any_case() {
        let hosts = "\u{feff}10.0.0.1 Shop my_shop # 10.0.0.9 other\n::1 shop\nrubbish x\n";
        let read = system("", hosts, "hosts: files dns\n");
        let shop = read.host("shop").unwrap();
        assert_eq!(shop.len(), 2);
        assert_eq!(read.host("SHOP.").unwrap(), shop);
        assert!(read.host("my_shop").is_some() && read.host("other").is_none());
        assert!(system("", hosts, "hosts: dns\n").host("shop").is_none());
    }

    #[test]
    fn nsswitch_selects_and_orders_the_sources() {
        let fedora = "passwd: files\nhosts: files myhostname resolve [!UNAVAIL=return] dns\n";
        let order = |switch| order(&services(switch));
        assert_eq!(order(fedora), (true, true, false));
        assert_eq!(order("hosts:\tdns files\n"), (true, true, true));
        assert_eq!(order("hosts: files # dns\n"), (true, false, false));
        assert_eq!(order("#hosts: dns\n"), (true, true, false));
    }
}
