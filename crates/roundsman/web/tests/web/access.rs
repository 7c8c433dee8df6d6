//! Read authentication, TLS and reverse proxies.

use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use config::tls::ServerTls;
use testkit::fixtures::Identity;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::browser::serve;
use crate::fake::TOKEN;
use crate::schema::{send, send_as, visit};
use crate::user::{node, private};

#[tokio::test]
async fn read_authentication_covers_the_ui_api_and_metrics() {
    let router = node(private).1;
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
        let read = async |credentials: &str| send_as(&router, credentials, "GET", path, "").await;
        let refused = read("Bearer wrong").await;
        assert_eq!(refused.status, StatusCode::UNAUTHORIZED, "{path}");
        assert!(refused.header("www-authenticate").starts_with("Basic "));
        if path == "/v1/events" {
            continue; // It responds for as long as it is read.
        }
        for credentials in ["Bearer reader", &basic, &writer] {
            assert_ne!(
                read(credentials).await.status,
                StatusCode::UNAUTHORIZED,
                "{path}"
            );
        }
    }
    for path in ["/healthz", "/-/healthy"] {
        assert_eq!(visit(&router, path).await.status, StatusCode::OK);
    }
    let write = send_as(&router, "Bearer reader", "DELETE", "/v1/targets/x", "").await;
    assert_eq!(write.status, StatusCode::UNAUTHORIZED);
}

#[tokio::test]
async fn the_access_page_is_reached_below_a_proxys_prefix_while_the_public_address_is_wrong() {
    let (handle, router) = node(|_| {});
    send(
        &router,
        "PUT",
        "/v1/settings",
        r#"{"url": "http://ops.example/typo"}"#,
    )
    .await;
    let address = serve(handle);
    for (path, status) in [
        ("/up/access", "401"),
        ("/typo/nodes", "200"),
        ("/up/nodes", "404"),
        ("/up/status/access", "404"),
    ] {
        assert_eq!(&fetch(address, path).await[9..12], status, "{path}");
    }
}

async fn fetch(address: std::net::SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    let request =
        format!("GET {path} HTTP/1.1\r\nhost: x\r\naccept: text/html\r\nconnection: close\r\n\r\n");
    stream
        .write_all(request.as_bytes())
        .await
        .expect("it reads");
    let mut text = String::new();
    stream.read_to_string(&mut text).await.expect("it responds");
    text
}

#[tokio::test]
async fn behind_a_proxy_every_link_leads_through_it() {
    let address = serve(node(|settings| settings.url = Some("https://ops.example/up".into())).0);
    // Only some proxies strip the prefix.
    for path in ["/up/", "/up", "/"] {
        let page = fetch(address, path).await;
        assert!(page.starts_with("HTTP/1.1 200"), "{path}: {page}");
        let links = page.split("href=\"").skip(1);
        let wrong: Vec<&str> = links
            .filter(|link| link.starts_with('/') && !link.starts_with("/up/"))
            .collect();
        assert_eq!(wrong, Vec::<&str>::new());
    }
    assert!(fetch(address, "/up/v1/summary").await.contains("\"up\""));
    assert!(fetch(address, "/upper").await.starts_with("HTTP/1.1 404"));
}

#[tokio::test]
async fn no_external_url_makes_a_public_path_reach_a_private_route() {
    const NAVIGATION: &str = ">Reports</a>";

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
        let address = serve(node(|settings| settings.url = Some(url.into())).0);
        for page in ["/status", "/status/"] {
            let page = fetch(address, &format!("{prefix}{page}")).await;
            assert!(page.contains("class=\"public"), "{path}: {page}");
        }
        let feed = fetch(address, &format!("{prefix}/status/feed.atom")).await;
        let link = format!("href=\"https://www.example{prefix}/status\"");
        assert!(feed.contains(&link), "{path}: {feed}");

        let mut public = vec!["/status", "/static", "//status", "/%73tatus", "/status/x"];
        public.extend(["/v1/push", "/status/..%2Fstatus", "/targets/..%2Fstatus"]);
        public.extend((path != prefix).then_some(path));
        for public in public {
            for private in ["", "/", "/v1/summary", "/metrics", "/x", "//metrics"] {
                let response = fetch(address, &format!("{public}{private}")).await;
                // Every private response has the navigation, or names the node or its metrics.
                let marks = [NAVIGATION, "alice", "# TYPE"];
                let is_private = marks.iter().any(|mark| response.contains(mark));
                assert!(!is_private, "{path}: {public}{private}: {response}");
            }
        }
        let overview = fetch(address, &format!("{prefix}/")).await;
        assert!(overview.contains(NAVIGATION), "{path}: {overview}");
    }
}

#[tokio::test]
async fn a_tls_port_explains_itself_to_plain_http_clients() {
    let [made, other] = ["localhost"; 2].map(Identity::self_signed);
    let (certificate, key) = (made.pem, made.key.serialize_pem());
    let wrong = ServerTls::new(&certificate, &other.key.serialize_pem());
    assert!(wrong.expect_err("another key").contains("do not match"));
    let secured = ServerTls::new(&certificate, &key).expect("they go together");
    let address = serve(node(|settings| settings.secured = Some(secured)).0);
    let reply = fetch(address, "/healthz").await;
    assert!(
        reply.starts_with("HTTP/1.1 400") && reply.contains("https"),
        "{reply}"
    );
}
