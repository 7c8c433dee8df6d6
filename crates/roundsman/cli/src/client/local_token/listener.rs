//! What the kernel reports about the socket that listens at an address of this machine.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};

use url::Url;

/// The state of a listening socket in `/proc/net/tcp`.
const LISTEN: &str = "0A";

#[derive(Debug)]
pub(super) struct Listener {
    address: SocketAddr,
    pub(super) user: u32,
    pub(super) inode: u64,
}

/// The addresses of `base`, if they are on this machine. Host names other than `localhost` do not
/// count, because a name server could resolve them differently for the request.
fn local_addresses(base: &str) -> Option<Vec<SocketAddr>> {
    let url = Url::parse(base).ok()?;
    let port = url.port_or_known_default()?;
    let addresses: Vec<SocketAddr> = match url.host_str()?.trim_matches(['[', ']']) {
        "localhost" => Vec::from_iter(net::resolver::lookup_host_blocking("localhost", port).ok()?),
        host => vec![SocketAddr::new(host.parse().ok()?, port)],
    };
    addresses.iter().all(is_local).then_some(addresses)
}

fn is_local(address: &SocketAddr) -> bool {
    let any: IpAddr = match address {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    // Connecting a UDP socket sends nothing. The route to an own address starts at that address.
    let source = || {
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect(address).and_then(|()| socket.local_addr())
    };
    address.ip().is_loopback() || source().is_ok_and(|it| it.ip() == address.ip())
}

/// The socket that accepts connections to `addresses`. `None` if several users have such a socket.
fn at(addresses: &[SocketAddr]) -> Option<Listener> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"];
    let tables = tables.map(|path| fs::read_to_string(path).unwrap_or_default());
    let all = tables.iter().flat_map(|it| it.lines()).filter_map(parse);
    let mut found = all.filter(|it| addresses.iter().any(|to| it.accepts(to)));
    let first = found.next()?;
    found.all(|it| it.user == first.user).then_some(first)
}

impl Listener {
    /// The socket that accepts connections to the URL `base`, if it is on this machine.
    pub(super) fn find(base: &str) -> Option<Self> {
        at(&local_addresses(base)?)
    }

    /// The directory in `/proc` of a process that has this socket open. The kernel hides those of
    /// other users, and those with capabilities, from all but root.
    pub(super) fn process(&self) -> Option<PathBuf> {
        let socket = PathBuf::from(format!("socket:[{}]", self.inode));
        let mut processes = entries(Path::new("/proc")).filter(|it| is_process(it));
        processes.find(|it| open_files(it).any(|file| file == socket))
    }

    fn accepts(&self, to: &SocketAddr) -> bool {
        let own = self.address.ip();
        let ip = to.ip().to_canonical();
        let is_wildcard = own.is_unspecified() && (own.is_ipv6() || ip.is_ipv4());
        self.address.port() == to.port() && (is_wildcard || own == ip)
    }
}

/// Parses a line of `/proc/net/tcp` or `tcp6`, if it describes a listening socket.
fn parse(line: &str) -> Option<Listener> {
    let fields = Vec::from_iter(line.split_whitespace());
    let [_, address, _, LISTEN, _, _, _, user, _, inode, ..] = fields[..] else {
        return None;
    };
    let (ip, port) = address.split_once(':')?;
    // The address is printed as 32-bit words in the machine's byte order.
    let mut bytes = Vec::new();
    for at in (0..ip.len()).step_by(8) {
        let word = u32::from_str_radix(ip.get(at..at + 8)?, 16).ok()?;
        bytes.extend(word.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(bytes) => IpAddr::from(bytes),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some(Listener {
        address: SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?),
        user: user.parse().ok()?,
        inode: inode.parse().ok()?,
    })
}

/// Empty if the directory is unreadable, as those of other users' processes are.
fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

fn is_process(path: &Path) -> bool {
    let name = path.file_name().and_then(|it| it.to_str());
    name.is_some_and(|it| it.parse::<u32>().is_ok())
}

fn open_files(process: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    entries(&process.join("fd")).filter_map(|it| fs::read_link(it).ok())
}
