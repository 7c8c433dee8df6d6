//! Scripted name servers on loopback, for tests.
#![expect(clippy::unwrap_used, reason = "test support")]
#![cfg_attr(
    not(test),
    expect(dead_code, reason = "only this crate's tests use all of it")
)]

use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::{IpAddr, TcpListener, UdpSocket};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use hickory_proto::op::{Message, MessageType, OpCode, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, CNAME};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use tempfile::TempDir;

use super::{Files, Resolver};

/// How a server responds to a query.
#[derive(Clone, Debug)]
pub(super) enum Behavior {
    Give(Vec<IpAddr>, u32),
    /// Returns the addresses through a CNAME.
    Alias(Vec<IpAddr>),
    /// Truncates the response over UDP.
    TooMuch(IpAddr),
    Fail,
    Silence,
}

/// A server's records by fully qualified name. Other names have the record `*`, or else do not exist.
pub(super) type Zone = Arc<Mutex<HashMap<&'static str, Behavior>>>;

/// Name servers on 127.0.0.1, 127.0.0.2 and so on, with one port, and the files that list them.
pub struct FakeDns {
    pub(super) files: TempDir,
    pub(super) port: u16,
    pub(super) zones: Vec<Zone>,
    pub(super) asked: Arc<AtomicUsize>,
}

impl FakeDns {
    pub(super) fn new(servers: usize) -> Self {
        let asked = Arc::new(AtomicUsize::new(0));
        let zones: Vec<Zone> = (0..servers).map(|_| Zone::default()).collect();
        let port = loop {
            let sockets = bind(servers);
            let Some((port, sockets)) = sockets else {
                continue;
            };
            for ((udp, tcp), zone) in sockets.into_iter().zip(&zones) {
                answer(udp, tcp, zone, &asked);
            }
            break port;
        };
        let net = Self {
            files: tempfile::tempdir().unwrap(),
            port,
            zones,
            asked,
        };
        let lines = (1..=servers).map(|n| format!("nameserver 127.0.0.{n}\n"));
        net.write("resolv.conf", &lines.collect::<String>());
        net
    }

    pub fn with_records(names: &[(&'static str, &[&str])]) -> Self {
        let net = Self::new(1);
        for (name, ips) in names {
            net.set(0, name, give(ips));
        }
        net
    }

    /// Replaces a file atomically.
    pub(super) fn write(&self, name: &str, text: &str) {
        let aside = self.files.path().join("aside");
        std::fs::write(&aside, text).unwrap();
        std::fs::rename(aside, self.files.path().join(name)).unwrap();
    }

    pub fn server(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub(super) fn set(&self, server: usize, name: &'static str, act: Behavior) {
        self.zones[server].lock().unwrap().insert(name, act);
    }

    pub fn names(&self) -> Resolver {
        Resolver::of(Files {
            folder: self.files.path().into(),
            port: self.port,
        })
    }
}

pub(super) fn give(ips: &[&str]) -> Behavior {
    Behavior::Give(ips.iter().map(|ip| ip.parse().unwrap()).collect(), 1)
}

type Sockets = Vec<(UdpSocket, TcpListener)>;

fn bind(servers: usize) -> Option<(u16, Sockets)> {
    let first = UdpSocket::bind("127.0.0.1:0").unwrap();
    let port = first.local_addr().unwrap().port();
    let tcp = |n: usize| TcpListener::bind(format!("127.0.0.{n}:{port}")).ok();
    let mut sockets = vec![(first, tcp(1)?)];
    for n in 2..=servers {
        let udp = UdpSocket::bind(format!("127.0.0.{n}:{port}")).ok()?;
        sockets.push((udp, tcp(n)?));
    }
    Some((port, sockets))
}

fn answer(udp: UdpSocket, tcp: TcpListener, zone: &Zone, asked: &Arc<AtomicUsize>) {
    let known = Arc::clone(zone);
    let asked = Arc::clone(asked);
    thread::spawn(move || {
        let mut room = [0; 512];
        while let Ok((length, peer)) = udp.recv_from(&mut room) {
            asked.fetch_add(1, Ordering::SeqCst);
            if let Some(answer) = reply(&room[..length], &known, false) {
                let _ = udp.send_to(&answer, peer);
            }
        }
    });
    let known = Arc::clone(zone);
    thread::spawn(move || {
        for mut stream in tcp.incoming().map_while(Result::ok) {
            let mut length = [0; 2];
            let _ = stream.read_exact(&mut length);
            let mut question = vec![0; u16::from_be_bytes(length).into()];
            let _ = stream.read_exact(&mut question);
            if let Some(answer) = reply(&question, &known, true) {
                let length = u16::try_from(answer.len()).unwrap().to_be_bytes();
                let _ = stream.write_all(&[&length, answer.as_slice()].concat());
            }
        }
    });
}

fn reply(question: &[u8], zone: &Zone, by_tcp: bool) -> Option<Vec<u8>> {
    let question = Message::from_vec(question).unwrap();
    let query = question.queries[0].clone();
    let mut answer = Message::new(question.metadata.id, MessageType::Response, OpCode::Query);
    answer.metadata.recursion_available = true;
    answer.add_query(query.clone());
    let zone = zone.lock().unwrap();
    let act = zone
        .get(&*query.name().to_string())
        .or(zone.get("*"))
        .cloned();
    let mut record = |name: &Name, ip: &IpAddr, seconds| {
        let data = match ip {
            IpAddr::V4(ip) if query.query_type() == RecordType::A => RData::A(A(*ip)),
            IpAddr::V6(ip) if query.query_type() == RecordType::AAAA => RData::AAAA(AAAA(*ip)),
            _ => return,
        };
        answer.add_answer(Record::from_rdata(name.clone(), seconds, data));
    };
    match act {
        Some(Behavior::Give(ips, seconds)) => {
            ips.iter().for_each(|ip| record(query.name(), ip, seconds));
        }
        Some(Behavior::Alias(ips)) => {
            let other = Name::from_ascii("real_one.other.test.").unwrap();
            ips.iter().for_each(|ip| record(&other, ip, 1));
            let alias = RData::CNAME(CNAME(other));
            let alias = Record::from_rdata(query.name().clone(), 1, alias);
            answer.answers.insert(0, alias);
        }
        Some(Behavior::TooMuch(ip)) if by_tcp => record(query.name(), &ip, 1),
        Some(Behavior::TooMuch(_)) => answer.metadata.truncation = true,
        Some(Behavior::Fail) => answer.metadata.response_code = ResponseCode::ServFail,
        Some(Behavior::Silence) => return None,
        None => answer.metadata.response_code = ResponseCode::NXDomain,
    }
    Some(answer.to_vec().unwrap())
}
