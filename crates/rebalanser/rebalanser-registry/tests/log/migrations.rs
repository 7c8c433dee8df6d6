//! What is left of release 0.1.0: its data opens, and its programs are refused.

use std::io::Read;

use registry::log::Log;
use registry::{Error, Refusal, Registry};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::{keys, member, put, single, until, until_problem, until_size};

const HELLO: &[u8] = b"rebalog\x01";
const REMEDY: &str = "upgrade all servers and members to 0.5.0 first";

/// Sends one message, and returns what the other side sends until it closes the connection.
async fn exchange(mut stream: TcpStream, message: &[u8]) -> std::io::Result<String> {
    let length = u32::try_from(message.len()).expect("a small message");
    let bytes = [HELLO, &length.to_be_bytes(), message].concat();
    stream.write_all(&bytes).await?;
    let mut received = Vec::new();
    stream.read_to_end(&mut received).await?;
    Ok(String::from_utf8_lossy(&received).into_owned())
}

async fn assert_refused(address: &str, request: &[u8]) {
    let stream = TcpStream::connect(address).await.expect("a server");
    let response = exchange(stream, request).await.expect("a response");
    assert!(response.contains(REMEDY), "{response}");
}

/// That release has written the file; do not regenerate it. It holds a snapshot with `k1`, purged entries,
/// and an entry with `k2` at revision 5007.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_data_directory_opens_and_gets_an_identity() {
    let (folder, mut file) = (TempDir::new().expect("a folder"), Vec::new());
    let mut packed = flate2::read::GzDecoder::new(&include_bytes!("migrations/log.redb.gz")[..]);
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
async fn a_client_that_does_not_greet_is_refused() {
    let (member, address, _folder) = single().await;
    assert_refused(&address, b"\x05\x00\x00\x01\x00\x01k\x01v").await;
    assert!(keys(&Log::new([address])).await.is_empty());
    assert!(member.statistics().is_ready);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_reports_no_status_is_refused_and_no_log_is_formed_beside_it() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let old = [listener.local_addr().expect("its address").to_string()];
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(exchange(stream, b"\x03\x07\x01\x00"));
        }
    });
    let written = put(&Log::new(old.clone()), "k".to_owned()).await;
    assert!(
        matches!(&written, Err(Error::Refused(Refusal::Handshake(why))) if why.contains(REMEDY)),
        "{written:?}"
    );
    let folder = TempDir::new().expect("a folder");
    until_problem(&member("127.0.0.1:0", &old, folder.path()).await, REMEDY).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_log_stops_serving_when_a_server_that_does_not_introduce_itself_looks_for_it() {
    let (member, address, _folder) = single().await;
    assert_refused(&address, b"\x03").await;
    until_problem(&member, REMEDY).await;
    assert!(!member.statistics().is_ready);
}
