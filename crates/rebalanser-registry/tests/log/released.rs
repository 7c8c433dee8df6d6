//! Compatibility with version 0.1.0. The files in `released/` were produced by that program; do not regenerate them.

use std::io::Read;

use registry::log::Log;
use registry::{Error, Refusal, Registry};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::{keys, member, put, single, until, until_problem, until_size, written};

const HELLO: &[u8] = b"rebalog\x01";
const GREET: u8 = 3;

async fn hello(stream: &mut TcpStream) -> std::io::Result<()> {
    let mut theirs = [0; 8];
    stream.write_all(HELLO).await?;
    stream.read_exact(&mut theirs).await?;
    assert_eq!(theirs, HELLO);
    Ok(())
}

async fn connect(address: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.expect("a server");
    hello(&mut stream).await.expect("a greeting");
    stream
}

async fn send(stream: &mut TcpStream, message: &[u8]) -> std::io::Result<()> {
    let length = u32::try_from(message.len()).expect("a small message");
    stream
        .write_all(&[&length.to_be_bytes(), message].concat())
        .await
}

async fn receive(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

async fn call(stream: &mut TcpStream, request: &[u8]) -> Vec<u8> {
    send(stream, request).await.expect("a connection");
    receive(stream).await.expect("a response")
}

/// A port at which `server` looks like version 0.1.0, whose greeting has no trailer.
async fn disguised(server: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("its address").to_string();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = connect(&server).await;
            tokio::spawn(async move {
                hello(&mut client).await?;
                while let Ok(request) = receive(&mut client).await {
                    assert!(
                        request[0] <= 6,
                        "0.1.0 does not know request {}",
                        request[0]
                    );
                    let mut response = call(&mut server, &request).await;
                    if request[0] == GREET {
                        let id = response[1..]
                            .iter()
                            .take_while(|byte| **byte >= 0x80)
                            .count();
                        response.truncate(id + 2);
                        response.extend([1, 0]);
                    }
                    send(&mut client, &response).await?;
                }
                std::io::Result::Ok(())
            });
        }
    });
    address
}

/// It holds a snapshot with `k1`, purged entries, and an entry with `k2` at revision 5007.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_data_directory_opens_and_gets_an_identity() {
    let (folder, mut file) = (TempDir::new().expect("a folder"), Vec::new());
    let mut packed = flate2::read::GzDecoder::new(&include_bytes!("released/log.redb.gz")[..]);
    packed.read_to_end(&mut file).expect("gzip");
    std::fs::write(folder.path().join("log.redb"), file).expect("a file");
    let member = member("127.0.0.1:0", &[], folder.path()).await;
    let log = Log::new([member.address().to_string()]);
    assert_eq!(keys(&log).await, ["k1", "k2"]);
    let statistics = member.statistics();
    assert_eq!(
        (statistics.revision.0, statistics.identity),
        (5008, log.identity().await.ok())
    );
    // A new server is sent the released snapshot.
    let other = TempDir::new().expect("a folder");
    let newcomer =
        crate::member("127.0.0.1:0", &[member.address().to_string()], other.path()).await;
    until_size(&newcomer, 2, 0).await;
    until("all keys", || newcomer.statistics().keys == statistics.keys).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_client_writes_reads_and_watches() {
    let (_member, address, _folder) = single().await;
    let mut stream = connect(&address).await;
    assert_eq!(
        call(&mut stream, b"\x05\x00\x00\x01\x00\x01k\x01v").await,
        b"\x05\x00\x02"
    );
    assert_eq!(
        call(&mut stream, b"\x05\x01\x01k").await,
        b"\x05\x02\x02\x01\x01k\x01v\x02"
    );
    assert_eq!(
        call(&mut stream, b"\x06\x01k\x01").await,
        b"\x06\x02\x01\x00\x01k\x01v\x02"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_verifies_the_identity_of_released_servers() {
    let ((one, first, _one), (_other, second, _two)) = (single().await, single().await);
    let (first, second) = (disguised(first).await, disguised(second).await);
    let log = Log::new([first.clone()]);
    written(&log, "k1").await;
    assert_eq!(log.identity().await.ok(), one.statistics().identity);
    let removal = log.remove_server(&first).await;
    assert!(
        matches!(removal, Err(Error::Refused(Refusal::Invalid(_)))),
        "{removal:?}"
    );
    let mixed = put(&Log::new([first, second]), "k2".to_owned()).await;
    assert!(
        matches!(mixed, Err(Error::Refused(Refusal::Handshake(_)))),
        "{mixed:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_log_stops_serving_when_released_servers_keep_looking_for_a_peer() {
    let (member, address, _folder) = single().await;
    for _ in 0..3 {
        call(&mut connect(&address).await, &[GREET]).await;
    }
    until_problem(&member, "second log").await;
    assert!(!member.statistics().is_ready);
}
