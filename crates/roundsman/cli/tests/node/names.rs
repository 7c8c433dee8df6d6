//! No host name reaches `getaddrinfo`, whose NSS modules crash the static binary.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;

use testkit::{fixtures, free_address};

use crate::support::node::Node;

const NAMES: [&str; 3] = ["in-hosts", "in-dns", "nss-only"];

/// Starts a server, and returns its port.
fn serve(respond: fn(&TcpStream) -> io::Result<()>) -> u16 {
    fixtures::serve(move |stream| drop(respond(&stream))).port()
}

fn http(mut stream: &TcpStream) -> io::Result<()> {
    let mut lines = BufReader::new(stream).lines();
    while lines.next().transpose()?.is_some_and(|it| !it.is_empty()) {}
    stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n")?;
    io::copy(&mut stream, &mut io::sink()).map(drop)
}

/// A SOCKS5 proxy that requires an IPv4 address as the destination, and responds in its place.
fn socks(mut stream: &TcpStream) -> io::Result<()> {
    stream.read_exact(&mut [0; 3])?;
    stream.write_all(&[5, 0])?;
    let mut request = [0; 10];
    stream.read_exact(&mut request)?;
    assert_eq!(request[3..8], [1, 127, 0, 0, 1]);
    stream.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0])?;
    http(stream)
}

fn smtp(mut stream: &TcpStream) -> io::Result<()> {
    stream.write_all(b"220 ready\r\n")?;
    let mut is_body = false;
    for line in BufReader::new(stream).lines() {
        let line = line?;
        is_body = line == "DATA" || is_body && line != ".";
        match &*line {
            "DATA" => stream.write_all(b"354 go on\r\n")?,
            _ if is_body => {}
            _ => stream.write_all(b"250 ok\r\n")?,
        }
    }
    Ok(())
}

#[test]
fn sinks_and_the_command_line_load_no_nss_module() {
    if !testkit::enter_foreign_name_service() {
        return;
    }
    let (http, socks, smtp) = (serve(http), serve(socks), serve(smtp));
    for name in NAMES.into_iter().chain(["unknown"]) {
        let node = Node::start(&format!(
            "alerts:
  - {{ name: direct, webhook: 'http://{name}:{http}/', proxy: none }}
  - {{ name: proxied, webhook: 'http://hooks.test/', proxy: 'http://{name}:{http}' }}
  - {{ name: socks, webhook: 'http://{name}/', proxy: 'socks5://in-dns:{socks}' }}
  - name: mail
    mail: {{ server: '{name}:{smtp}', tls: none, from: a@shop.test, to: b@shop.test }}
"
        ));
        let status = i32::from(name == "unknown");
        for sink in ["direct", "proxied", "socks", "mail"] {
            let output = node.cli(&["alert", "test", sink]);
            assert_eq!(output.code, status, "{name}, {sink}: {output:?}");
        }
        let api = format!("http://{name}:{}", node.address.port());
        let output = node.cli(&["members", "--api", &api]);
        assert_eq!(output.code, status, "{name}: {output:?}");
        assert!(node.try_get("/healthz").is_some(), "{}", node.log());
    }
}

#[test]
fn cluster_addresses_load_no_nss_module() {
    if !testkit::enter_foreign_name_service() {
        return;
    }
    let addresses = NAMES.map(|name| format!("{name}:{}", free_address().port()));
    let join = format!("{},unknown:1", addresses.join(","));
    let secret = transport::fresh_key();
    let nodes = [0, 1, 2].map(|at| {
        let (name, address) = (NAMES[at], &*addresses[at]);
        let own = ["--cluster-listen", address, "--cluster-advertise", address];
        let arguments = [own, ["--node", name, "--join", &join]].concat();
        // Only `localhost` is known to be a loopback name, which needs no key.
        let mut node = Node::prepare(&[], &arguments, "");
        let key = node.write("key", secret.expose());
        node.write_config(&format!("cluster: {{ key_file: {key:?} }}\n"));

        node.spawn();
        node
    });
    for node in &nodes {
        node.wait("all nodes have joined", || {
            NAMES.iter().all(|name| node.shows("/v1/members", name))
        });
    }
}
