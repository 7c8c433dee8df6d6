//! A cheap HTTP server for measuring checkers: one epoll loop on one core.
//!
//! It listens on 0.0.0.0, so every 127.x.y.z is a target of its own. Each request is logged in
//! memory with a monotonic time. A datagram to the control port makes some tenths of the first
//! targets respond with 503 ("fail 3 1000"), or moves the log to a file ("dump PATH").

use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Parser;
use mio::net::{TcpListener, TcpStream, UdpSocket};
use mio::{Events, Interest, Poll, Token};
use roundsman_bench::wire::{CONTROL_PORT, Record, TARGET_PORT, address, is_in_tenths, now_ns};
use rustls::{ServerConfig, ServerConnection};
use socket2::{Domain, Socket, Type};
use testkit::fixtures::Authority;

const LISTENER: Token = Token(usize::MAX - 1);
const CONTROL: Token = Token(usize::MAX - 2);

const KEPT: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Type: text/plain\r\n\r\nok";
const CLOSED: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\nok";
const DOWN: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 4\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\ndown";

/// A cheap HTTP server; every 127.x.y.z is a target.
#[derive(Debug, Parser)]
struct Arguments {
    /// Use TLS 1.3, and write the authority's certificate to this file
    #[arg(long)]
    tls: Option<PathBuf>,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let tls = arguments.tls.as_deref().map(tls_config).transpose()?;
    Server::new(tls)?.run()
}

struct Connection {
    stream: TcpStream,
    address: u32,
    tls: Option<Box<ServerConnection>>,
    request: Vec<u8>,
}

struct Server {
    poll: Poll,
    listener: TcpListener,
    control: UdpSocket,
    /// Indexed by file descriptor.
    connections: Vec<Option<Connection>>,
    /// This many tenths of the first `failing_among` targets respond with 503.
    failing_tenths: u32,
    failing_among: u32,
    log: Vec<Record>,
    tls: Option<Arc<ServerConfig>>,
}

impl Server {
    fn new(tls: Option<Arc<ServerConfig>>) -> Result<Self> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.set_tcp_nodelay(true)?;
        socket.set_nonblocking(true)?;
        let any = SocketAddr::from((Ipv4Addr::UNSPECIFIED, TARGET_PORT));
        socket
            .bind(&any.into())
            .with_context(|| format!("port {TARGET_PORT}"))?;
        socket.listen(65_535)?;
        let mut listener = TcpListener::from_std(socket.into());
        let local = SocketAddr::from((Ipv4Addr::LOCALHOST, CONTROL_PORT));
        let mut control =
            UdpSocket::bind(local).with_context(|| format!("control port {CONTROL_PORT}"))?;
        let poll = Poll::new()?;
        let registry = poll.registry();
        registry.register(&mut listener, LISTENER, Interest::READABLE)?;
        registry.register(&mut control, CONTROL, Interest::READABLE)?;
        Ok(Self {
            poll,
            listener,
            control,
            connections: Vec::new(),
            failing_tenths: 0,
            failing_among: 0,
            log: Vec::with_capacity(1 << 20),
            tls,
        })
    }

    fn run(&mut self) -> Result<()> {
        let mut events = Events::with_capacity(1_024);
        loop {
            match self.poll.poll(&mut events, Some(Duration::from_secs(1))) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error.into()),
                _ => {}
            }
            for event in &events {
                match event.token() {
                    LISTENER => self.accept(),
                    CONTROL => self.receive_commands(),
                    Token(at) => self.serve(at),
                }
            }
        }
    }

    fn accept(&mut self) {
        // The listener is edge-triggered, so accept until the queue or the descriptors run out.
        while let Ok((mut stream, _)) = self.listener.accept() {
            let Ok(SocketAddr::V4(local)) = stream.local_addr() else {
                continue;
            };
            let address = u32::from(*local.ip());
            let at = usize::try_from(stream.as_raw_fd()).expect("descriptors are not negative");
            let registry = self.poll.registry();
            if registry
                .register(&mut stream, Token(at), Interest::READABLE)
                .is_err()
            {
                continue;
            }
            let tls = self.tls.as_ref().map(|config| {
                let new = ServerConnection::new(Arc::clone(config));
                Box::new(new.expect("the config is valid"))
            });
            if self.connections.len() <= at {
                self.connections.resize_with(at + 1, || None);
            }
            self.connections[at] = Some(Connection {
                stream,
                address,
                tls,
                request: Vec::new(),
            });
        }
    }

    fn serve(&mut self, at: usize) {
        let Some(mut connection) = self.connections.get_mut(at).and_then(Option::take) else {
            return;
        };
        if self.respond(&mut connection) {
            self.connections[at] = Some(connection);
        }
    }

    /// Responds to every complete request. Returns whether the connection stays open.
    fn respond(&mut self, connection: &mut Connection) -> bool {
        let mut buffer = [0; 2_048];
        loop {
            let read = match connection.read(&mut buffer) {
                Ok(0) => return false,
                Ok(read) => read,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return true,
                Err(_) => return false,
            };
            connection.request.extend_from_slice(&buffer[..read]);
            while let Some(end) = find(&connection.request, b"\r\n\r\n") {
                let closes = has_close(&connection.request[..end]);
                connection.request.drain(..end + 4);
                if !self.respond_once(connection, closes) {
                    return false;
                }
            }
            if connection.request.len() > 16_384 {
                return false;
            }
            // A short read has emptied the socket, so further bytes cause a new event.
            if connection.tls.is_none() && read < buffer.len() {
                return true;
            }
        }
    }

    fn respond_once(&mut self, connection: &mut Connection, closes: bool) -> bool {
        self.log.push(Record {
            ns: now_ns(),
            address: connection.address,
        });
        let index = connection.address.wrapping_sub(address(0).into());
        let is_failing = index < self.failing_among && is_in_tenths(index, self.failing_tenths);
        let response = match (is_failing, closes) {
            (true, _) => DOWN,
            (false, true) => CLOSED,
            (false, false) => KEPT,
        };
        let is_last = is_failing || closes;
        connection.write(response, is_last).is_ok() && !is_last
    }

    fn receive_commands(&mut self) {
        let mut buffer = [0; 1_024];
        while let Ok((read, from)) = self.control.recv_from(&mut buffer) {
            let response = match self.execute(&String::from_utf8_lossy(&buffer[..read])) {
                Ok(()) => "ok".to_owned(),
                Err(error) => error.to_string(),
            };
            let _ = self.control.send_to(response.as_bytes(), from);
        }
    }

    fn execute(&mut self, command: &str) -> Result<()> {
        match command.split_once(' ') {
            Some(("dump", path)) => {
                let bytes: Vec<u8> = self.log.drain(..).flat_map(Record::to_bytes).collect();
                fs::write(path, bytes)?;
            }
            Some(("fail", share)) => {
                let (tenths, count) = share.split_once(' ').context("expected two numbers")?;
                self.failing_tenths = tenths.parse()?;
                self.failing_among = count.parse()?;
            }
            _ => bail!("unknown command"),
        }
        Ok(())
    }
}

impl Connection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else {
            return self.stream.read(buffer);
        };
        loop {
            match tls.reader().read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                other => return other,
            }
            let read = tls.read_tls(&mut self.stream)?;
            let processed = tls.process_new_packets();
            while tls.wants_write() {
                tls.write_tls(&mut self.stream)?;
            }
            if processed.is_err() || read == 0 {
                return Ok(0);
            }
        }
    }

    /// A response fits into an empty socket buffer. A client that lets it fill up is dropped.
    fn write(&mut self, response: &[u8], last: bool) -> io::Result<()> {
        let Some(tls) = &mut self.tls else {
            return self.stream.write_all(response);
        };
        tls.writer().write_all(response)?;
        if last {
            tls.send_close_notify();
        }
        while tls.wants_write() {
            tls.write_tls(&mut self.stream)?;
        }
        Ok(())
    }
}

fn find(text: &[u8], what: &[u8]) -> Option<usize> {
    text.windows(what.len()).position(|window| window == what)
}

/// Whether the client wants the connection closed.
fn has_close(head: &[u8]) -> bool {
    let head = head.to_ascii_lowercase();
    let is_old = find(&head, b" http/1.0\r\n").is_some();
    (is_old && find(&head, b"\r\nconnection: keep-alive").is_none())
        || find(&head, b"\r\nconnection: close").is_some()
}

/// A leaf for `bench.test` under an authority that is written to `path`.
fn tls_config(path: &std::path::Path) -> Result<Arc<ServerConfig>> {
    let authority = Authority::new("bench authority", None);
    fs::write(path, &authority.pem).with_context(|| path.display().to_string())?;
    let leaf = authority.issue("bench.test");
    let mut config = leaf.config_with(&[&rustls::version::TLS13], None);
    // The benchmark measures full handshakes.
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}
