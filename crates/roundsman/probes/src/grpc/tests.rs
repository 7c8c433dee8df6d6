//! gRPC checks against a minimal health service.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::mpsc;
use std::time::Duration;

use hyper::body::Bytes;
use hyper::{HeaderMap, Method, Response};
use model::{Outcome, Reason};
use openssl::ssl::{AlpnError, Ssl, SslContextBuilder, select_next_proto};
use testkit::fixtures::{block_on, ok, respond_with, serve_at};
use tokio::io::{AsyncRead, AsyncWrite};

use super::Grpc;
use crate::Probe;
use crate::tests::servers::{assert_failed, assert_passed, run_probe};

/// Maps a service name to a gRPC status and a serving status.
type Handler = fn(&[u8]) -> (u32, Option<u8>);
/// The authority and the headers of a request.
type Seen = (String, HeaderMap);

pub(crate) fn serve(handler: Handler) -> SocketAddr {
    serve_recording("127.0.0.1:0", None, handler).0
}

/// A server at `address` with optional TLS, and the requests that it receives.
pub(crate) fn serve_recording(
    address: &str,
    tls: Option<SslContextBuilder>,
    handler: Handler,
) -> (SocketAddr, mpsc::Receiver<Seen>) {
    let (sender, requests) = mpsc::channel();
    let tls = tls.map(|mut server| {
        server.set_alpn_select_callback(|_, offered| {
            select_next_proto(b"\x02h2", offered).ok_or(AlpnError::ALERT_FATAL)
        });
        server.build()
    });
    let address = serve_at(address, move |stream| {
        stream.set_nonblocking(true).unwrap();
        block_on(async {
            let stream = tokio::net::TcpStream::from_std(stream).unwrap();
            let Some(context) = &tls else {
                return respond(stream, handler, &sender).await;
            };
            let mut stream =
                tokio_openssl::SslStream::new(Ssl::new(context).unwrap(), stream).unwrap();
            Pin::new(&mut stream).accept().await.ok()?;
            respond(stream, handler, &sender).await
        });
    });
    (address, requests)
}

/// Serves one connection. A GET request is treated as a check of the whole server.
async fn respond(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    handler: Handler,
    seen: &mpsc::Sender<Seen>,
) -> Option<()> {
    let mut connection = h2::server::handshake(stream).await.ok()?;
    loop {
        let (request, mut respond) = connection.accept().await?.ok()?;
        let is_check = request.uri().path() == "/grpc.health.v1.Health/Check";
        assert!(is_check || request.method() == Method::GET);
        let authority = request.uri().authority().expect("an authority").to_string();
        let _ = seen.send((authority, request.headers().clone()));
        tokio::spawn(async move {
            let mut body = request.into_body();
            let received = body.data().await.and_then(Result::ok).unwrap_or_default();
            assert!(!is_check || received.len() >= 5, "no request message");
            let (code, serving) = handler(received.get(7..).unwrap_or_default());
            let mut status = HeaderMap::new();
            status.insert("grpc-status", code.into());
            let Some(serving) = serving else {
                let mut response = Response::new(());
                *response.headers_mut() = status;
                return drop(respond.send_response(response, true));
            };
            let mut stream = respond.send_response(Response::new(()), false).unwrap();
            let message = match serving {
                0 => vec![0; 5],
                _ => vec![0, 0, 0, 0, 2, 8, serving],
            };
            let _ = stream.send_data(Bytes::from(message), false);
            let _ = stream.send_trailers(status);
        });
    }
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
    for (service, reason, detail) in [
        ("cart", Reason::NotServing, "service 'cart' is NOT_SERVING"),
        ("new", Reason::NotServing, "UNKNOWN"),
        ("other", Reason::NotServing, "not registered"),
        ("old", Reason::Unexpected, "no health service"),
    ] {
        assert_failed(&check(address, service), reason, detail);
    }
}

#[test]
fn an_http1_server_is_reported_as_an_http2_error() {
    let outcome = check(respond_with(ok("hello")), "");
    assert_failed(&outcome, Reason::Unexpected, "HTTP/2 error");
}
