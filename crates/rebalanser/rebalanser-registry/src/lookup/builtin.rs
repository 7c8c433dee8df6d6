//! A blocking stub resolver that follows nsswitch.conf(5), hosts(5) and resolv.conf(5).
//!
//! It reads the files for each lookup and caches nothing; `net.rs` does that.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, TcpStream, UdpSocket};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use hickory_proto::op::{Message, MessageType, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use resolv_conf::Config;

/// The C library uses at most this many servers.
const SERVERS_MAX: usize = 3;

pub(super) fn lookup_host(address: &str) -> io::Result<Vec<SocketAddr>> {
    let parts = address.rsplit_once(':');
    let Some((host, Ok(port))) = parts.map(|(host, port)| (host, port.parse())) else {
        let message = "invalid address: expected HOST:PORT";
        return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    };
    let mut found = match parse_ip(host.trim_matches(['[', ']'])) {
        Some(address) => vec![address],
        None => lookup(host)?,
    };
    for address in &mut found {
        address.set_port(port);
    }
    Ok(found)
}

fn lookup(name: &str) -> io::Result<Vec<SocketAddr>> {
    let switch = read("/etc/nsswitch.conf");
    let line = lines(&switch).find_map(|line| line.strip_prefix("hosts:"));
    let words = line.unwrap_or("files dns").split_whitespace();
    let services = words.filter(|word| !word.contains(['[', '=', ']']));
    let mut services: Vec<&str> = services
        .map(|service| match service {
            "files" | "dns" => service,
            _ => "module",
        })
        .collect();
    // Modules come last, because they need a process.
    services.sort_by_key(|service| *service == "module");
    services.dedup();

    let mut failure = io::Error::new(io::ErrorKind::NotFound, "name not found");
    for service in services {
        let found = match service {
            "files" => Ok(in_hosts(&read("/etc/hosts"), name)),
            "dns" => search(&config(), name),
            _ => Ok(getent(name).unwrap_or_default()),
        };
        match found {
            Ok(found) if found.is_empty() => {}
            Ok(found) => return Ok(found),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// A missing file counts as empty.
fn read(path: &str) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

/// The lines without their comments.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().filter_map(|line| line.split('#').next());
    lines.map(str::trim)
}

/// Parses an IP address with an optional zone. The port is 0.
fn parse_ip(text: &str) -> Option<SocketAddr> {
    let Some((ip, zone)) = text.split_once('%') else {
        return Some((text.parse::<IpAddr>().ok()?, 0).into());
    };
    let index = |_| {
        read(&format!("/sys/class/net/{zone}/ifindex"))
            .trim()
            .parse()
    };
    let scope = zone.parse().or_else(index).ok()?;
    Some(SocketAddrV6::new(ip.parse().ok()?, 0, 0, scope).into())
}

fn in_hosts(hosts: &str, name: &str) -> Vec<SocketAddr> {
    let name = name.trim_end_matches('.');
    let addresses = lines(hosts).filter_map(|line| {
        let mut words = line.split_whitespace();
        let address = words.next()?;
        let is_listed = words.any(|it| it.trim_end_matches('.').eq_ignore_ascii_case(name));
        is_listed.then(|| parse_ip(address))?
    });
    addresses.collect()
}

/// Lets the host's own C library load its modules, in another process.
fn getent(name: &str) -> io::Result<Vec<SocketAddr>> {
    let mut command = Command::new("getent");
    command.args(["--", "ahosts", name]).stdin(Stdio::null());
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let text = child.stdout.take().map(io::read_to_string).transpose();
    // This fails in a program that reaps all its children itself.
    drop(child.wait());
    let text = text?.unwrap_or_default();
    let lines = text.lines().filter(|line| line.contains("STREAM"));
    let found = lines.filter_map(|line| parse_ip(line.split_whitespace().next()?));
    Ok(found.collect())
}

fn config() -> Config {
    let host = read("/proc/sys/kernel/hostname");
    // A later `domain` or `search` line overrides the domain of the host's name.
    let domain = host.split_once('.').map(|(_, it)| format!("domain {it}\n"));
    let mut text = domain.unwrap_or_default() + &read("/etc/resolv.conf");
    for (variable, key) in [("LOCALDOMAIN", "search"), ("RES_OPTIONS", "options")] {
        if let Ok(value) = std::env::var(variable) {
            text.push_str(&format!("\n{key} {value}\n"));
        }
    }
    let (mut config, _) = Config::parse_with_errors(text.as_bytes());
    config.nameservers.truncate(SERVERS_MAX);
    if config.nameservers.is_empty() {
        let local = IpAddr::from(Ipv4Addr::LOCALHOST);
        config.nameservers.push(local.into());
    }
    config
}

/// The fully qualified names to try, in order.
fn candidates(config: &Config, name: &str) -> Vec<String> {
    if name.ends_with('.') {
        return vec![name.to_owned()];
    }
    let domains = config.get_last_search_or_domain();
    let domains = domains
        .map(|it| it.trim_matches('.'))
        .filter(|it| !it.is_empty());
    let mut names: Vec<String> = domains.map(|it| format!("{name}.{it}.")).collect();
    let is_first = name.matches('.').count() >= config.ndots as usize;
    names.insert(if is_first { 0 } else { names.len() }, format!("{name}."));
    names
}

/// The addresses of the first candidate that has any.
fn search(config: &Config, name: &str) -> io::Result<Vec<SocketAddr>> {
    let mut result = Ok(Vec::new());
    let names = candidates(config, name).into_iter();
    for name in names.filter_map(|name| Name::from_ascii(name).ok()) {
        let send_query = |kind| query(config, Query::query(name.clone(), kind));
        // Concurrently, so that a dead server delays the lookup only once.
        let both = std::thread::scope(|scope| {
            let v6 =
                std::thread::Builder::new().spawn_scoped(scope, || send_query(RecordType::AAAA))?;
            let v4 = send_query(RecordType::A);
            io::Result::Ok([v4, v6.join().unwrap_or_else(|_| Ok(Vec::new()))])
        })?;
        let found: Vec<SocketAddr> = both.iter().flatten().flatten().copied().collect();
        match both.into_iter().find_map(Result::err) {
            _ if !found.is_empty() => return Ok(found),
            Some(error) if error.kind() == io::ErrorKind::TimedOut => return Err(error),
            Some(error) => result = Err(error),
            None => {}
        }
    }
    result
}

/// The first usable response of a server. The error is `TimedOut` if no server responded at all.
fn query(config: &Config, question: Query) -> io::Result<Vec<SocketAddr>> {
    let mut request = Message::query();
    request.metadata.recursion_desired = true;
    request.add_query(question);
    let timeout = Duration::from_secs(config.timeout.clamp(1, 30).into());
    let mut failure = io::Error::new(io::ErrorKind::TimedOut, "no name server responded");
    let servers = (0..config.attempts.clamp(1, 5)).flat_map(|_| &config.nameservers);
    for mut server in servers.filter_map(|server| parse_ip(&server.to_string())) {
        server.set_port(53);
        let response = if config.use_vc {
            over_tcp(server, &request, timeout)
        } else {
            over_udp(server, &request, timeout)
        };
        let Ok(response) = response else { continue };
        let code = response.metadata.response_code;
        if matches!(code, ResponseCode::NoError | ResponseCode::NXDomain) {
            let ips = response.answers.iter().filter_map(|it| it.data.ip_addr());
            return Ok(ips.map(|ip| (ip, 0).into()).collect());
        }
        failure = io::Error::other(format!("the name server {} returned {code}", server.ip()));
    }
    Err(failure)
}

/// Repeats the query over TCP if the response is truncated.
fn over_udp(server: SocketAddr, request: &Message, timeout: Duration) -> io::Result<Message> {
    let socket = match server {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?,
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?,
    };
    socket.connect(server)?;
    socket.send(&request.to_vec().map_err(io::Error::other)?)?;
    let end = Instant::now() + timeout;
    let mut buffer = [0; 4_096];
    loop {
        // A timeout of zero is an error, which ends the loop.
        socket.set_read_timeout(Some(end.saturating_duration_since(Instant::now())))?;
        let length = socket.recv(&mut buffer)?;
        match response_to(request, &buffer[..length]) {
            Some(response) if response.metadata.truncation => {
                return over_tcp(server, request, timeout);
            }
            Some(response) => return Ok(response),
            None => {}
        }
    }
}

fn over_tcp(server: SocketAddr, request: &Message, timeout: Duration) -> io::Result<Message> {
    let bytes = request.to_vec().map_err(io::Error::other)?;
    let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;
    let mut stream = TcpStream::connect_timeout(&server, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(&[&length.to_be_bytes()[..], &bytes].concat())?;
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut bytes = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut bytes)?;
    response_to(request, &bytes).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Ignores late and forged responses. Some servers omit the question from errors.
fn response_to(request: &Message, bytes: &[u8]) -> Option<Message> {
    Message::from_vec(bytes).ok().filter(|response| {
        response.metadata.id == request.metadata.id
            && response.metadata.message_type == MessageType::Response
            && (response.queries == request.queries || response.queries.is_empty())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_list_comes_first_for_names_with_few_dots() {
        let config = Config::parse("search a.test b.test.\noptions ndots:2").unwrap();
        let names = |name| candidates(&config, name).join(" ");
        assert_eq!(names("x.y"), "x.y.a.test. x.y.b.test. x.y.");
        assert_eq!(names("x.y.z"), "x.y.z. x.y.z.a.test. x.y.z.b.test.");
        assert_eq!(names("x."), "x.");
    }

    #[test]
    fn every_line_of_the_hosts_file_counts() {
        let hosts = "10.0.0.1 a Etcd\n10.0.0.2 b # etcd\nfe80::1%2\tetcd.\n";
        let found = format!("{:?}", in_hosts(hosts, "etcd"));
        assert_eq!(found, "[10.0.0.1:0, [fe80::1%2]:0]");
    }
}
