//! Read authentication, TLS and reverse proxies.

use std::sync::Arc;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use config::ReadCredentials;
use config::tls::ServerTls;
use config_reader::secret::Secret;
use roundsman_agent::handle::{NodeHandle, Settings};
use roundsman_agent::web;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::fake::{self, TOKEN};
use crate::schema::ask;

fn with(change: impl FnOnce(&mut Settings)) -> Arc<NodeHandle> {
    let handle = fake::populated(3);
    let mut settings = Settings {
        token: Some(Secret::new(TOKEN)),
        ..Settings::default()
    };
    change(&mut settings);
    handle.settings.store(Arc::new(settings));
    handle
}

#[tokio::test]
async fn read_authentication_covers_the_ui_api_and_metrics() {
    let handle = with(|settings| {
        settings.readers = Some(ReadCredentials {
            token: Some(Secret::new("reader")),
            basic: Some(("ops".to_owned(), Secret::new("pass"))),
        });
    });
    let router = web::router(handle);
    let basic = format!("Basic {}", STANDARD.encode("ops:pass"));
    let writer = format!("Bearer {TOKEN}");
    for path in [
        "/",
        "/v1/targets",
        "/metrics",
        "/v1/events",
        "/api/v2/silences",
        "/nowhere",
    ] {
        let read = |shown: &str| {
            let request = Request::get(path).header("authorization", shown);
            ask(&router, request.body(Body::empty()).expect("a request"))
        };
        let refused = read("Bearer stranger").await;
        assert_eq!(refused.status, StatusCode::UNAUTHORIZED, "{path}");
        assert!(refused.header("www-authenticate").starts_with("Basic "));
        if path == "/v1/events" {
            continue; // It answers for as long as it is read.
        }
        for shown in ["Bearer reader", &basic, &writer] {
            assert_ne!(read(shown).await.status, StatusCode::UNAUTHORIZED, "{path}");
        }
    }
    for path in ["/healthz", "/-/healthy"] {
        let open = Request::get(path).body(Body::empty()).expect("a request");
        assert_eq!(ask(&router, open).await.status, StatusCode::OK);
    }
    let write = Request::delete("/v1/targets/x").header("authorization", "Bearer reader");
    let write = ask(&router, write.body(Body::empty()).expect("a request")).await;
    assert_eq!(
        write.status,
        StatusCode::UNAUTHORIZED,
        "who reads does not write"
    );
}

async fn serve(handle: Arc<NodeHandle>) -> std::net::SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    tokio::spawn(web::serve(listener, handle, 8));
    address
}

async fn said(address: std::net::SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    let request =
        format!("GET {path} HTTP/1.1\r\nhost: x\r\naccept: text/html\r\nconnection: close\r\n\r\n");
    stream
        .write_all(request.as_bytes())
        .await
        .expect("it reads");
    let mut text = String::new();
    stream.read_to_string(&mut text).await.expect("it answers");
    text
}

#[tokio::test]
async fn behind_a_proxy_every_link_leads_through_it() {
    let handle = with(|settings| settings.url = Some("https://ops.example/up".into()));
    let address = serve(handle).await;
    // Only some proxies strip the prefix.
    for path in ["/up/", "/up", "/"] {
        let page = said(address, path).await;
        assert!(page.starts_with("HTTP/1.1 200"), "{path}: {page}");
        let links = page.split("href=\"").skip(1);
        let wrong: Vec<&str> = links
            .filter(|link| link.starts_with('/') && !link.starts_with("/up/"))
            .collect();
        assert_eq!(wrong, Vec::<&str>::new());
    }
    assert!(said(address, "/up/v1/summary").await.contains("\"up\""));
    assert!(said(address, "/upper").await.starts_with("HTTP/1.1 404"));
}

#[tokio::test]
async fn no_external_url_makes_a_public_path_reach_a_private_route() {
    // The path of `api.url`, and the prefix that remains of it.
    for (path, prefix) in [
        ("", ""),
        ("/up", "/up"),
        ("/status", ""),
        ("/status/x", ""),
        ("/static", ""),
        ("/%73tatus", ""),
        ("//status", ""),
        ("/a/status", "/a"),
        ("/v1/push", "/v1"),
    ] {
        let url = format!("https://www.example{path}");
        let address = serve(with(|settings| settings.url = Some(url.into()))).await;
        for page in ["/status", "/status/"] {
            let page = said(address, &format!("{prefix}{page}")).await;
            assert!(page.contains("class=\"public"), "{path}: {page}");
        }
        let feed = said(address, &format!("{prefix}/status/feed.atom")).await;
        let link = format!("href=\"https://www.example{prefix}/status\"");
        assert!(feed.contains(&link), "{path}: {feed}");

        let mut public = vec!["/status", "/static", "//status", "/%73tatus", "/status/x"];
        public.extend(["/v1/push", "/status/..%2Fstatus", "/targets/..%2Fstatus"]);
        public.extend((path != prefix).then_some(path));
        for public in public {
            for private in ["", "/", "/v1/summary", "/metrics", "/x", "//metrics"] {
                let response = said(address, &format!("{public}{private}")).await;
                // Every private response names the node or its metrics.
                let is_private = response.contains("alice") || response.contains("# TYPE");
                assert!(!is_private, "{path}: {public}{private}: {response}");
            }
        }
        let overview = said(address, &format!("{prefix}/")).await;
        assert!(overview.contains("alice"), "{path}: {overview}");
    }
}

#[tokio::test]
async fn a_tls_port_explains_itself_to_plain_http_clients() {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
    let other = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("another");
    let wrong = ServerTls::new(&certificate, &other.signing_key.serialize_pem());
    assert!(wrong.expect_err("another key").contains("do not match"));
    let secured = ServerTls::new(&certificate, &key).expect("they go together");
    let address = serve(with(|settings| settings.secured = Some(secured))).await;
    let answer = said(address, "/healthz").await;
    assert!(
        answer.starts_with("HTTP/1.1 400") && answer.contains("https"),
        "{answer}"
    );
}
