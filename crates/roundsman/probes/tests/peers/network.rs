//! An isolated network with only loopback and a name server.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::Command;

use testkit::fixtures::serve_udp;

/// Starts a name server at each address in `/etc/resolv.conf`.
pub(crate) fn prepare() {
    let config = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let servers = config
        .lines()
        .filter_map(|line| line.strip_prefix("nameserver")?.trim().parse().ok());
    let mut servers: Vec<IpAddr> = servers.collect();
    if servers.is_empty() {
        servers.push(Ipv4Addr::LOCALHOST.into());
    }
    for server in servers {
        if !server.is_loopback() {
            let server = server.to_string();
            testkit::run(Command::new("ip").args(["address", "add", &server, "dev", "lo"]));
        }
        serve_udp(&SocketAddr::new(server, 53).to_string(), response);
    }
}

const A: u16 = 1;
const CNAME: u16 = 5;

/// The response code and the addresses for `name`.
fn known(name: &str) -> (u8, &'static [[u8; 4]]) {
    match name {
        "good.test" | "under_score.test" | "alias.test" | "a.b.c.d.e.f.test" => {
            (0, &[[127, 0, 0, 1]])
        }
        "two.test" => (0, &[[127, 0, 0, 1], [127, 0, 0, 1]]),
        "first-refuses.test" => (0, &[[127, 0, 0, 9], [127, 0, 0, 1]]),
        "empty.test" => (0, &[]),
        "failing.test" => (2, &[]),
        "refused.test" => (5, &[]),
        _ => (3, &[]),
    }
}

fn response(query: &[u8]) -> Option<Vec<u8>> {
    let mut name = String::new();
    let mut at = 12;
    while let Some(&length @ 1..) = query.get(at) {
        let label = query.get(at + 1..=at + usize::from(length))?;
        name.push_str(&String::from_utf8_lossy(label).to_lowercase());
        name.push('.');
        at += 1 + usize::from(length);
    }
    let question = query.get(12..at + 5)?;
    let kind = u16::from_be_bytes([query[at + 1], query[at + 2]]);
    let (code, addresses) = known(name.trim_end_matches('.'));
    let mut records = Vec::new();
    // Records belong to the queried name, except those of an alias's target.
    let mut owner = vec![0xc0, 12];
    if name == "alias.test." {
        let target = b"\x04good\x04test\0";
        records.push(record(&owner, CNAME, target));
        owner = target.to_vec();
    }
    if kind == A {
        records.extend(addresses.iter().map(|ip| record(&owner, A, ip)));
    }
    let count = u8::try_from(records.len()).ok()?;
    let mut response = query[..2].to_vec();
    response.extend([0x81, 0x80 | code, 0, 1, 0, count, 0, 0, 0, 0]);
    response.extend_from_slice(question);
    response.extend(records.concat());
    Some(response)
}

fn record(owner: &[u8], kind: u16, data: &[u8]) -> Vec<u8> {
    let length = u16::try_from(data.len()).expect("short");
    let mut record = owner.to_vec();
    record.extend(kind.to_be_bytes());
    record.extend([0, 1, 0, 0, 0, 60]);
    record.extend(length.to_be_bytes());
    record.extend_from_slice(data);
    record
}
