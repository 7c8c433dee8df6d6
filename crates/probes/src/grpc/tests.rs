//! gRPC checks against a minimal health service.

use std::net::SocketAddr;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use hyper::body::Bytes;
use hyper::{HeaderMap, Response};
use model::{Outcome, Reason};

use super::Grpc;
use crate::Probe;
use crate::tests::servers::{assert_failed, assert_passed, ok, respond_with, run_probe};

/// `handler` maps a service name to a gRPC status and a serving status.
pub(crate) fn serve(handler: fn(&[u8]) -> (u32, Option<u8>)) -> SocketAddr {
    serve_recording(handler).0
}

/// Also returns the authority and the headers of each request.
pub(crate) fn serve_recording(
    handler: fn(&[u8]) -> (u32, Option<u8>),
) -> (SocketAddr, mpsc::Receiver<(String, HeaderMap)>) {
    let (sender, requests) = mpsc::channel();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    listener.set_nonblocking(true).expect("a socket");
    let address = listener.local_addr().expect("it is bound");
    thread::spawn(move || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build().expect("a runtime");
        runtime.block_on(async move {
            let listener = tokio::net::TcpListener::from_std(listener).expect("a listener");
            while let Ok((stream, _)) = listener.accept().await {
                let mut connection = h2::server::handshake(stream).await.expect("HTTP/2");
                while let Some(Ok((request, mut respond))) = connection.accept().await {
                    assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
                    let authority = request.uri().authority().expect("an authority").to_string();
                    let _ = sender.send((authority, request.headers().clone()));
                    tokio::spawn(async move {
                        let mut body = request.into_body();
                        let received = body.data().await.expect("a question").expect("whole");
                        let (code, serving) = handler(received.get(7..).unwrap_or_default());
                        let mut status = HeaderMap::new();
                        status.insert("grpc-status", code.into());
                        let Some(serving) = serving else {
                            let mut response = Response::new(());
                            *response.headers_mut() = status;
                            return drop(respond.send_response(response, true));
                        };
                        let mut stream = respond.send_response(Response::new(()), false).unwrap();
                        let message: &[u8] = match serving {
                            0 => &[0; 5],
                            _ => &[0, 0, 0, 0, 2, 8, serving],
                        };
                        stream
                            .send_data(Bytes::copy_from_slice(message), false)
                            .unwrap();
                        stream.send_trailers(status).unwrap();
                    });
                }
            }
        });
    });
    (address, requests)
}

fn check(address: SocketAddr, service: &str) -> Outcome {
    let mut grpc = Grpc::check(&address.to_string());
    grpc.service = service.into();
    run_probe(Probe::Grpc(Box::new(grpc)), Duration::from_secs(10))
}

#[test]
fn only_a_serving_service_passes() {
    let address = serve(|service| match service {
        b"" | b"shop" => (0, Some(1)),
        b"cart" => (0, Some(2)),
        b"new" => (0, Some(0)),
        b"old" => (12, None),
        _ => (5, None),
    });
    assert_passed(&check(address, ""));
    assert_passed(&check(address, "shop"));
    assert_failed(
        &check(address, "cart"),
        Reason::NotServing,
        "service 'cart' is NOT_SERVING",
    );
    assert_failed(&check(address, "new"), Reason::NotServing, "UNKNOWN");
    assert_failed(
        &check(address, "other"),
        Reason::NotServing,
        "not registered",
    );
    assert_failed(
        &check(address, "old"),
        Reason::Unexpected,
        "no health service",
    );
}

#[test]
fn an_http1_server_is_reported_as_an_http2_error() {
    let outcome = check(respond_with(ok("hello")), "");
    assert_failed(&outcome, Reason::Unexpected, "HTTP/2 error");
}
