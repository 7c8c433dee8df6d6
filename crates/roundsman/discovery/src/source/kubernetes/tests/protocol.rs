//! Tests of lists and watches against a scripted API server.

use base::{Duration, Time};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{sleep, timeout};

use super::source;

const WAIT_MAX: Duration = Duration::from_secs(60);

/// The names of the listed services, and the error if the list is partial.
type Seen = (String, Option<String>);

/// An API server, and the source of services that reads it.
struct Server {
    listener: TcpListener,
    listings: UnboundedReceiver<Seen>,
}

impl Server {
    async fn start(settings: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let keys = format!(
            "probe: tcp, kubernetes_sd: {{ role: service, api_server: 'http://{address}/k/', {settings} }}"
        );
        let mut fetcher = source(&keys).unwrap().fetcher();
        let (sender, listings) = unbounded_channel();
        tokio::spawn(async move {
            loop {
                let update = fetcher.poll(Time::ZERO, false).await;
                if let Some(listing) = update.listing {
                    assert_eq!(listing.is_partial, update.error.is_some());
                    let names = listing.found.iter().map(|it| &it.address[..1]);
                    let _ = sender.send((names.collect(), update.error));
                }
                sleep(Duration::from_millis(2)).await;
            }
        });
        Self { listener, listings }
    }

    /// The next request, whose head must contain `expected`.
    async fn request(&self, expected: &str) -> Request {
        let accepted = timeout(WAIT_MAX, self.listener.accept()).await;
        let mut stream = BufReader::new(accepted.unwrap().unwrap().0);
        let mut head = String::new();
        while stream.read_line(&mut head).await.unwrap() > 2 {}
        assert!(head.contains(expected), "{expected} in {head}");
        let stream = stream.into_inner();
        Request { stream, head }
    }

    async fn respond(&self, expected: &str, status: u16, body: &str) {
        self.request(expected).await.respond(status, body).await;
    }

    async fn watch(&self, expected: &str) -> Request {
        let mut request = self.request(expected).await;
        let head = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
        request.write(head).await;
        request
    }

    /// Serves a list with version 7 and accepts the watch that follows.
    async fn serve(&self, names: &str) -> Request {
        self.respond("limit=", 200, &page(names, "")).await;
        self.watch("resourceVersion=7&").await
    }

    async fn next(&mut self) -> Seen {
        timeout(WAIT_MAX, self.listings.recv())
            .await
            .unwrap()
            .unwrap()
    }

    /// Asserts that the next complete listing has these names.
    async fn expect(&mut self, names: &str) {
        loop {
            if let (listed, None) = self.next().await {
                return assert_eq!(listed, names);
            }
        }
    }

    async fn expect_error(&mut self, expected: &str) {
        let (listed, error) = self.next().await;
        assert!(
            error.as_ref().is_some_and(|it| it.contains(expected)),
            "{expected}: {error:?}"
        );
        assert_eq!(listed, "", "outdated objects are not listed");
    }
}

struct Request {
    stream: TcpStream,
    head: String,
}

impl Request {
    async fn write(&mut self, text: &str) {
        self.stream.write_all(text.as_bytes()).await.unwrap();
    }

    async fn respond(mut self, status: u16, body: &str) {
        let length = body.len();
        self.write(&format!(
            "HTTP/1.1 {status} X\r\ncontent-length: {length}\r\n\r\n{body}"
        ))
        .await;
    }

    /// Sends an event in two chunks.
    async fn event(&mut self, kind: &str, object: Value) {
        let line = format!("{}\n", json!({ "type": kind, "object": object }));
        let (start, rest) = line.split_at(10);
        self.write(&format!("a\r\n{start}\r\n{:x}\r\n{rest}\r\n", rest.len()))
            .await;
    }
}

fn service(name: char) -> Value {
    json!({
        "metadata": { "name": name, "namespace": "n", "resourceVersion": "8" },
        "spec": { "ports": [{ "port": 80 }] }
    })
}

/// A page with one service per character of `names`.
fn page(names: &str, next: &str) -> String {
    let items: Vec<Value> = names.chars().map(service).collect();
    let metadata = json!({ "resourceVersion": "7", "continue": next });
    json!({ "kind": "ServiceList", "metadata": metadata, "items": items }).to_string()
}

#[tokio::test]
async fn pages_are_combined_and_a_watch_resumes_from_its_bookmark_with_the_current_token() {
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, "first\n").unwrap();
    let mut server = Server::start(&format!(
        "authorization: {{ credentials_file: {:?} }}, \
         selectors: [{{ role: service, label: 'a=b', field: c }}]",
        token.path()
    ))
    .await;
    let first = "GET /k/api/v1/services?limit=200&labelSelector=a%3Db&fieldSelector=c ";
    server.respond(first, 200, &page("a", "more")).await;
    let second = server.request("continue=more").await;
    assert!(second.head.contains("Bearer first\r\n"));
    second.respond(200, &page("b", "")).await;
    let query = "allowWatchBookmarks=true&resourceVersion=7&timeoutSeconds=60&labelSelector";
    let mut watch = server.watch(query).await;
    server.expect("ab").await;
    watch.event("ADDED", service('c')).await;
    server.expect("abc").await;
    // An irrelevant change produces no listing.
    watch.event("MODIFIED", service('b')).await;
    watch.event("DELETED", service('a')).await;
    server.expect("bc").await;
    std::fs::write(&token, "second").unwrap();
    let bookmark = json!({ "metadata": { "resourceVersion": "20" }, "spec": { "ports": null } });
    watch.event("BOOKMARK", bookmark).await;
    watch.write("0\r\n\r\n").await;
    let resumed = server.request("resourceVersion=20&").await;
    assert!(resumed.head.contains("Bearer second\r\n"));
}

#[tokio::test]
async fn an_expired_or_broken_watch_is_replaced_by_a_list_and_repetition_is_an_error() {
    let mut server = Server::start("").await;
    let mut watch = server.serve("ab").await;
    server.expect("ab").await;
    watch
        .event("ERROR", json!({ "status": "Failure", "code": 410 }))
        .await;
    let watch = server.serve("bc").await;
    assert_eq!(server.next().await, ("bc".to_owned(), None));
    drop(watch);
    // After a pause of many seconds, the earlier interruptions would no longer count.
    let mut request = server.request("limit=").await;
    let error = loop {
        request.respond(410, "").await;
        request = server.request("limit=").await;
        if let Ok(seen) = timeout(Duration::from_millis(100), server.next()).await {
            break seen.1;
        }
    };
    assert!(error.unwrap().contains("status 410"));
}

#[tokio::test]
async fn a_failed_or_incomplete_list_is_never_complete() {
    let whole = page("b", "");
    for (status, body, expected) in [
        (401, "", "status 401"),
        (
            403,
            r#"{"message":"no access"}"#,
            "services: unexpected HTTP status 403: no access",
        ),
        (500, &whole, "status 500"),
        (200, &whole[..whole.len() - 1], "invalid response"),
        (
            200,
            &whole.replace("items", "other"),
            "missing field `items`",
        ),
        (
            200,
            &whole.replace("ServiceList", "PodList"),
            "requested kind",
        ),
    ] {
        let mut server = Server::start("").await;
        server.respond("limit=", 200, &page("a", "more")).await;
        server.respond("continue=more", status, body).await;
        server.expect_error(expected).await;
        let _watch = server.serve("ab").await;
        server.expect("ab").await;
    }
}

#[tokio::test]
async fn a_refused_watch_is_an_error_although_the_list_succeeds() {
    let mut server = Server::start("").await;
    server.respond("limit=", 200, &page("a", "")).await;
    server.respond("watch=true", 403, "").await;
    server.expect_error("status 403").await;
}

#[tokio::test]
async fn a_silent_connection_is_an_error_and_is_replaced() {
    let mut server = Server::start("refresh: 2s").await;
    let _silent = server.serve("a").await;
    server.expect("a").await;
    server.expect_error("timed out after 4s").await;
    server.request("limit=").await;
}

#[tokio::test]
async fn a_failing_namespace_makes_the_list_partial_and_the_others_are_listed() {
    let mut server = Server::start("namespaces: { names: [good, bad] }").await;
    let mut requests = [
        server.request("limit=").await,
        server.request("limit=").await,
    ];
    requests.sort_by(|a, b| a.head.cmp(&b.head));
    let [bad, good] = requests;
    good.respond(200, &page("a", "")).await;
    let _watch = server.watch("/namespaces/good/services?watch").await;
    bad.respond(403, "").await;
    let error = "cannot read services in namespace 'bad': unexpected HTTP status 403";
    assert_eq!(
        server.next().await,
        ("a".to_owned(), Some(error.to_owned()))
    );
}
