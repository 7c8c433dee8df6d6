//! Servers that stall. The timeout names the phase.

use std::io::Write;
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use model::{Phase, Reason};
use socket2::{Domain, Socket, Type};
use testkit::fixtures::{read_request, serve};

use crate::tests::servers::{Target, assert_failed};

fn check_briefly(url: &str) -> model::Outcome {
    let target = Target::new(&format!(
        "http: {{ url: '{url}', tls: {{ verify: false }} }}"
    ));
    target.check_within(Duration::from_millis(300))
}

fn hold(stream: TcpStream) {
    thread::sleep(Duration::from_secs(5));
    drop(stream);
}

#[test]
fn a_full_backlog_times_out_in_connect() {
    let listener = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    let any: std::net::SocketAddr = "127.0.0.1:0".parse().unwrap();
    listener.bind(&any.into()).unwrap();
    listener.listen(0).unwrap();
    let address = listener.local_addr().unwrap().as_socket().unwrap();
    let _held: Vec<TcpStream> = (0..4)
        .filter_map(|_| TcpStream::connect_timeout(&address, Duration::from_millis(100)).ok())
        .collect();
    let outcome = check_briefly(&format!("http://{address}/"));
    assert_failed(
        &outcome,
        Reason::Timeout(Phase::Connect),
        &format!("no response from {address}"),
    );
}

#[test]
fn a_stalled_handshake_times_out_in_tls() {
    let address = serve(hold);
    let outcome = check_briefly(&format!("https://{address}/"));
    let detail = "the TLS handshake did not finish within 'timeout' (300ms)";
    assert_failed(&outcome, Reason::Timeout(Phase::Tls), detail);
}

#[test]
fn a_missing_response_times_out_in_processing() {
    let address = serve(hold);
    let outcome = check_briefly(&format!("http://{address}/"));
    assert_failed(&outcome, Reason::Timeout(Phase::Processing), "after 300ms");
}

#[test]
fn a_body_that_trickles_times_out_in_transfer() {
    let address = serve(|mut stream| {
        read_request(&mut stream);
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n");
        while stream.write_all(b"x").is_ok() {
            thread::sleep(Duration::from_millis(50));
        }
    });
    let outcome = check_briefly(&format!("http://{address}/"));
    assert_failed(&outcome, Reason::Timeout(Phase::Transfer), "after 300ms");
    assert_eq!(outcome.http_status, Some(200));
}
