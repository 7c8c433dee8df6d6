//! Mutual TLS for clients and peers.

use std::time::Duration;

use registry::log::{Member, Settings};
use registry::{Error, Refusal, Tls, open_log};
use tempfile::TempDir;
use testkit::fixtures;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::{keys, put, single, until_problem, until_size, written};

struct Authority {
    issuer: fixtures::Authority,
    folder: TempDir,
}

impl Authority {
    fn new(name: &str) -> Self {
        let issuer = fixtures::Authority::new(name, None);
        let folder = TempDir::new().expect("a folder");
        Self { issuer, folder }
    }

    /// Writes or overwrites the files of `name`, with a certificate for `host`.
    fn issue(&self, name: &str, host: &str) -> Tls {
        let [cert, key] = self.issuer.issue(host).save(self.folder.path(), name);
        Tls {
            cacert: Some(self.issuer.file.path().into()),
            cert: Some(cert),
            key: Some(key),
        }
    }

    async fn serve(&self, name: &str, join: &[String], tls: Tls) -> (Member, String) {
        let settings = Settings {
            listen: "127.0.0.1:0".to_owned(),
            join: join.to_vec(),
            folder: self.folder.path().join(name),
        };
        let member = Member::start_with_tls(settings, tls)
            .await
            .expect("a server");
        let address = member.address().to_string();
        (member, address)
    }
}

async fn assert_refused(address: &str, tls: &Tls, cause: &str) {
    let log = open_log(&format!("log://{address}"), tls).expect("a client");
    match put(&log, "k".to_owned()).await {
        Err(Error::Refused(Refusal::Handshake(why))) if why.contains(cause) => {}
        other => panic!("expected {cause:?}: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_holders_of_a_certificate_use_or_join_the_log() {
    let (ours, theirs) = (Authority::new("ours"), Authority::new("theirs"));
    let (first, address) = ours.serve("a", &[], ours.issue("a", "127.0.0.1")).await;
    let join = [address.clone()];
    let (second, follower) = ours.serve("b", &join, ours.issue("b", "127.0.0.1")).await;
    until_size(&second, 2, 0).await;
    let client = ours.issue("client", "client");
    let log = open_log(&format!("logs://{follower}"), &client).expect("a client");
    written(&log, "k1").await;
    let stranger = theirs.issue("stranger", "127.0.0.1");
    let cacert = client.cacert.clone();
    let trusting = Tls {
        cacert,
        ..stranger.clone()
    };
    assert_refused(&address, &Tls::default(), "requires TLS").await;
    assert_refused(&address, &stranger, "no CA with that name").await;
    assert_refused(&address, &trusting, "stranger.pem").await;
    let (intruder, _) = theirs.serve("c", &join, trusting).await;
    until_problem(&intruder, "stranger.pem").await;
    assert_eq!((keys(&log).await.len(), first.members().len()), (1, 2));
    let (_plain, plain, _folder) = single().await;
    assert_refused(&plain, &client, "TLS").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewed_certificate_needs_no_restart() {
    let authority = Authority::new("ours");
    let (_server, address) = authority
        .serve("a", &[], authority.issue("a", "other.test"))
        .await;
    let client = authority.issue("client", "client");
    assert_refused(&address, &client, "other.test").await;
    authority.issue("a", "127.0.0.1");
    written(
        &open_log(&format!("log://{address}"), &client).expect("a client"),
        "k",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_handshake_is_closed() {
    let authority = Authority::new("ours");
    let (_server, address) = authority
        .serve("a", &[], authority.issue("a", "127.0.0.1"))
        .await;
    let mut idle = TcpStream::connect(address).await.expect("a connection");
    let read = timeout(Duration::from_secs(60), idle.read(&mut [0])).await;
    assert!(matches!(read, Ok(Ok(0))), "{read:?}");
}

#[test]
fn incomplete_files_are_refused() {
    let tls = Authority::new("ours").issue("a", "127.0.0.1");
    let why = Member::check_tls(&Tls {
        cacert: None,
        ..tls
    })
    .expect_err("no authority");
    assert!(why.ends_with("missing: cacert"), "{why}");
    let why = open_log("logs://a:1", &Tls::default()).expect_err("no certificate");
    assert!(why.to_string().contains("specify cert and key"), "{why}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_whose_certificates_have_only_dns_names_advertise_their_listen_names() {
    let authority = Authority::new("ours");
    let (mut servers, mut addresses) = (Vec::new(), Vec::new());
    for name in ["a", "b"] {
        let settings = Settings {
            listen: "localhost:0".to_owned(),
            join: addresses.clone(),
            folder: authority.folder.path().join(name),
        };
        let server = Member::start_with_tls(settings, authority.issue(name, "localhost"));
        let server = server.await.expect("a server");
        addresses.push(format!("localhost:{}", server.address().port()));
        servers.push(server);
    }
    until_size(&servers[1], 2, 0).await;
    let mut members = servers[1].members();
    members.sort();
    addresses.sort();
    assert_eq!(members, addresses);
}
