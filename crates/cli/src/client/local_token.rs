//! Finds the token that a node on this machine has generated, so that the CLI needs no option.
//!
//! The kernel reports which process listens at the address, and the token is beside the store file
//! that this process has open. The listener will receive the token, and may be another user's
//! program. It therefore has no say in which file is read, and the file must be its own.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use ureq::http::Uri;

use super::io_message;

/// The most bytes that are read from the token file.
const TOKEN_MAX: u64 = 4_096;
/// The state of a listening socket in `/proc/net/tcp`.
const LISTEN: &str = "0A";

#[derive(Debug)]
pub(super) enum Lookup {
    Found {
        token: String,
        path: PathBuf,
    },
    /// There may be a token, but it cannot be read for this reason.
    Unreadable(String),
    /// The node is on another machine, or has not generated a token.
    Missing,
}

#[derive(Debug, PartialEq, Eq)]
struct Listener {
    address: SocketAddr,
    user: u32,
    inode: u64,
}

/// Looks for the token of the node at the URL `base`.
pub(super) fn find(base: &str) -> Lookup {
    let Some(listener) = listener(&local_addresses(base).unwrap_or_default()) else {
        return Lookup::Missing;
    };

    let socket = PathBuf::from(format!("socket:[{}]", listener.inode));
    let mut processes = entries(Path::new("/proc")).filter(|it| is_process(it));
    let Some(process) = processes.find(|it| open_files(it).any(|file| file == socket)) else {
        // A process with capabilities is hidden from its own user too.
        let why =
            "this command requires the API token, and cannot inspect the node's process to find it";
        return Lookup::Unreadable(why.to_owned());
    };

    let Some(store) = open_files(&process).find(|it| it.ends_with("store.redb")) else {
        return Lookup::Missing;
    };
    let path = store.with_file_name(service::access::generated_token::TOKEN_FILE);

    // The node may see other mounts than this process, as it does in a container.
    let inside = path.strip_prefix("/").unwrap_or(&path);
    let inside = process.join("root").join(inside);
    match read(&inside, listener.user).or_else(|_| read(&path, listener.user)) {
        Ok(token) => Lookup::Found { token, path },
        Err(error) if error.kind() == ErrorKind::NotFound => Lookup::Missing,
        Err(error) => Lookup::Unreadable(format!(
            "cannot read the node's token file {}: {}",
            path.display(),
            io_message(&error)
        )),
    }
}

/// The addresses of `base`, if they are on this machine. Host names other than `localhost` do not
/// count, because a name server could resolve them differently for the request.
fn local_addresses(base: &str) -> Option<Vec<SocketAddr>> {
    let uri: Uri = base.parse().ok()?;
    let is_https = uri.scheme_str() == Some("https");
    let port = uri.port_u16().unwrap_or(if is_https { 443 } else { 80 });
    let addresses: Vec<SocketAddr> = match uri.host()?.trim_matches(['[', ']']) {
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
fn listener(addresses: &[SocketAddr]) -> Option<Listener> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"];
    let tables = tables.map(|path| fs::read_to_string(path).unwrap_or_default());
    let all = tables.iter().flat_map(|it| it.lines()).filter_map(parse);
    let mut found = all.filter(|it| addresses.iter().any(|to| it.accepts(to)));
    let first = found.next()?;
    found.all(|it| it.user == first.user).then_some(first)
}

impl Listener {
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

fn read(path: &Path, user: u32) -> io::Result<String> {
    // Opening a named pipe would block.
    if !fs::symlink_metadata(path)?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let file = File::open(path)?;
    if file.metadata()?.uid() != user {
        return Err(io::Error::other("not owned by the node's user"));
    }
    let text = io::read_to_string(file.take(TOKEN_MAX))?;
    let token = text.trim();
    if !token.is_empty() && token.bytes().all(|b| b.is_ascii_graphic()) {
        Ok(token.to_owned())
    } else {
        Err(io::Error::other("not a valid token"))
    }
}
