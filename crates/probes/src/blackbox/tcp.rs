//! The `tcp` prober: a connection, and a dialogue line by line.

use net::connect::{Socket, connect};
use net::endpoint::{Endpoint, Host, parse_address};
use net::tls::{self, Alpn, Handshake};
use net::trace::Trace;
use regex::bytes::Regex;

use super::Probing;
use super::modules::{Exchange, TcpModule};
use crate::Run;

/// The longest line that is read.
const LINE_MAX: usize = 64 << 10;

pub(crate) async fn run(probing: &Probing<'_>, module: &TcpModule) -> Result<bool, String> {
    let gauges = &probing.gauges;
    gauges.set("probe_failed_due_to_regex", 0.0);
    let target = &*probing.wish.target;
    for exchange in &module.dialogue {
        gauges.secrets.borrow_mut().line(&exchange.send);
    }
    let endpoint = parse_address(target);
    let endpoint = endpoint.ok_or_else(|| format!("the target {target:?} is not host:port"))?;
    let ip = probing.resolve(&endpoint.host, module.addresses).await;
    let ip = ip.ok_or("the target has no address")?;
    let name = match &endpoint.host {
        Host::Name(name) => name.to_string(),
        Host::Ip(ip) => ip.to_string(),
    };
    let endpoint = Endpoint {
        host: Host::Ip(ip),
        port: endpoint.port,
    };
    let prepared = probing.prepared(endpoint.clone());
    let trace = Trace::start();
    let run = probing.run(&prepared, &trace);
    let secure = module
        .speaks_tls
        .then(|| probing.secure(&module.tls, &name, Alpn::Own))
        .transpose()?;
    let socket = connect(&run, &endpoint, secure.as_ref(), true).await;
    let socket = socket.map_err(|fault| fault.words())?;
    gauges.log("connected");
    probing.certified(&socket, !module.tls.skips_verification);
    let mut talk = Talk {
        probing,
        run: &run,
        module,
        name: &name,
        socket: Some(socket),
        heard: Vec::new(),
        is_closed: false,
    };
    for exchange in &module.dialogue {
        talk.exchange(exchange).await?;
    }
    Ok(true)
}

/// A dialogue under way.
struct Talk<'a> {
    probing: &'a Probing<'a>,
    run: &'a Run<'a>,
    module: &'a TcpModule,
    name: &'a str,
    /// Gone only while it changes to TLS.
    socket: Option<Socket>,
    heard: Vec<u8>,
    is_closed: bool,
}

impl Talk<'_> {
    async fn exchange(&mut self, exchange: &Exchange) -> Result<(), String> {
        let mut answer = exchange.send.as_bytes().to_vec();
        if let Some(regex) = &exchange.expect {
            answer = self.expect(regex, &answer).await?;
        }
        if !answer.is_empty() {
            answer.push(b'\n');
            let sent = self.socket()?.send(&answer).await;
            sent.map_err(|error| format!("sending: {error}"))?;
        }
        if exchange.starts_tls {
            self.start_tls().await?;
        }
        Ok(())
    }

    fn socket(&mut self) -> Result<&mut Socket, String> {
        self.socket
            .as_mut()
            .ok_or_else(|| "the connection is gone".to_owned())
    }

    /// Reads lines until one matches, and fills its groups into `answer`.
    async fn expect(&mut self, regex: &Regex, answer: &[u8]) -> Result<Vec<u8>, String> {
        loop {
            let Some(line) = self.line().await? else {
                self.probing.gauges.set("probe_failed_due_to_regex", 1.0);
                return Err(format!("closed before a line matched {regex}"));
            };
            let shown = String::from_utf8_lossy(&line).into_owned();
            self.probing.gauges.log(format!("read line {shown:?}"));
            if let Some(groups) = regex.captures(shown.as_bytes()) {
                let mut filled = Vec::new();
                groups.expand(answer, &mut filled);
                return Ok(filled);
            }
        }
    }

    /// The next line without its end; none once the peer has closed.
    async fn line(&mut self) -> Result<Option<Vec<u8>>, String> {
        loop {
            let end = self.heard.iter().position(|&b| b == b'\n');
            if let Some(end) = end {
                let mut line: Vec<u8> = self.heard.drain(..=end).collect();
                line.truncate(end);
                if line.last() == Some(&b'\r') {
                    line.pop();
                }
                return Ok(Some(line));
            }
            if self.is_closed {
                let rest = std::mem::take(&mut self.heard);
                return Ok((!rest.is_empty()).then_some(rest));
            }
            if self.heard.len() > LINE_MAX {
                return Err("a line longer than 64 KiB".to_owned());
            }
            let heard = &mut self.heard;
            let socket = self.socket.as_mut().ok_or("the connection is gone")?;
            let received = socket.receive(|bytes| {
                heard.extend_from_slice(bytes);
                bytes.len()
            });
            let count = received
                .await
                .map_err(|error| format!("reading: {error}"))?;
            socket.acknowledge();
            self.is_closed = count == 0;
        }
    }

    async fn start_tls(&mut self) -> Result<(), String> {
        let Some(Socket::Plain(stream)) = self.socket.take() else {
            return Err("the connection speaks TLS already".to_owned());
        };
        let secure = self
            .probing
            .secure(&self.module.tls, self.name, Alpn::Own)?;
        let address = stream.peer_addr().map_err(|error| error.to_string())?;
        let shaken = tls::handshake(self.run, stream, &secure, address).await;
        match shaken.map_err(|fault| fault.words())? {
            Handshake::Secured(socket) => self.socket = Some(socket),
            Handshake::Stale => return Err("the session that was resumed is stale".to_owned()),
        }
        self.heard.clear();
        if let Some(socket) = &self.socket {
            self.probing
                .certified(socket, !self.module.tls.skips_verification);
        }
        Ok(())
    }
}
