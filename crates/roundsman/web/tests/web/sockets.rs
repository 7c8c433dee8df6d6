//! Connection limits and shutdown.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agent::handle::NodeHandle;
use roundsman_web as web;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::fake;

async fn serve(limit: usize) -> (Arc<NodeHandle>, SocketAddr, JoinHandle<()>) {
    let handle = fake::populated(3);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let served = tokio::spawn(web::serve(listener, Arc::clone(&handle), limit));
    (handle, address, served)
}

async fn connect(address: SocketAddr, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    stream
        .write_all(request.as_bytes())
        .await
        .expect("it reads");
    stream
}

async fn head(stream: &mut TcpStream) -> String {
    let mut bytes = [0; 2_048];
    let n = stream.read(&mut bytes).await.expect("it responds");
    String::from_utf8_lossy(&bytes[..n]).into_owned()
}

async fn assert_stops_within(limit_ms: u64, handle: &NodeHandle, served: JoinHandle<()>) {
    let start = Instant::now();
    handle.set_stopping();
    served.await.expect("the server does not panic");
    let took = start.elapsed();
    assert!(took < Duration::from_millis(limit_ms), "{took:?}");
}

#[tokio::test]
async fn connections_over_the_limit_are_refused_and_counted() {
    let (handle, address, _served) = serve(2).await;
    let mut open = Vec::new();
    for _ in 0..2 {
        let mut stream = connect(address, "GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n").await;
        assert!(head(&mut stream).await.starts_with("HTTP/1.1 200"));
        open.push(stream);
    }
    let mut third = TcpStream::connect(address).await.unwrap();
    let reply = head(&mut third).await;
    assert!(
        reply.starts_with("HTTP/1.1 503") && reply.contains("too many connections"),
        "{reply}"
    );
    assert_eq!(handle.meters().api_refused.get(), 1);
    drop(open);
    tokio::time::sleep(Duration::from_millis(100)).await;
    let mut fourth = connect(address, "GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n").await;
    assert!(head(&mut fourth).await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn a_node_that_stops_ends_streams_and_idle_connections_at_once() {
    let (handle, address, served) = serve(9).await;
    let mut stream = connect(address, "GET /v1/events HTTP/1.1\r\nhost: x\r\n\r\n").await;
    assert!(head(&mut stream).await.contains("text/event-stream"));
    let mut idle = connect(address, "GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n").await;
    head(&mut idle).await;
    assert_stops_within(500, &handle, served).await;
    let mut rest = Vec::new();
    stream.read_to_end(&mut rest).await.unwrap();
    assert!(
        rest.ends_with(b"0\r\n\r\n"),
        "the stream ends as HTTP wants it"
    );
}

#[tokio::test]
async fn a_client_that_never_finishes_its_request_is_cut_off_when_the_node_stops() {
    let (handle, address, served) = serve(9).await;
    let _half = connect(address, "PUT /v1/targets/x HTTP/1.1\r\nhost: x\r\nauthorization: Bearer correct-horse\r\ncontent-length: 99\r\n\r\n{").await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_stops_within(1_500, &handle, served).await;
}
