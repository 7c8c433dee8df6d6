//! A client of Docker's API that can send only GET requests.
//!
//! The `bollard` crate is not used, because four requests do not justify its build time. Errors name
//! the daemon and never the container, so that the targets of one daemon share one alert. They never
//! quote a response, which may contain a container's environment.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use base::{Duration, Wall};
use hyper::http::response::Parts;
use hyper::{StatusCode, header};
use model::container::{Events, Lookup};
use net::http_client::{self, Stream};
use net::lock;
use net::resolver::lookup_host;
use serde::de::DeserializeOwned;
use tokio::net::{TcpStream, UnixStream};

use super::DaemonAddress;
use super::api::{Container, Engine, Summary};
use super::events;

/// The largest list of containers. One container takes about 2 KiB.
const LIST_BYTES_MAX: usize = 64 << 20;
/// The largest description of one container.
const CONTAINER_BYTES_MAX: usize = 4 << 20;
/// The version for a proxy that hides the daemon's. Docker 25 and later, and Podman, accept it.
const FALLBACK_VERSION: &str = "1.44";
/// The length of an ID as `docker ps` shows it. Shorter text is only a name.
const SHORT_ID_LENGTH: usize = 12;

#[derive(Debug)]
pub struct Client {
    address: DaemonAddress,
    /// The daemon's API version, once it is known.
    version: Mutex<Option<Arc<str>>>,
}

struct Response {
    head: Parts,
    body: Vec<u8>,
}

impl Client {
    /// Opens no connection yet.
    #[must_use]
    pub const fn new(address: DaemonAddress) -> Self {
        Self {
            address,
            version: Mutex::new(None),
        }
    }

    /// Lists all containers, including those that do not run.
    pub async fn list(&self, timeout: Duration) -> Result<Vec<Summary>, String> {
        self.within(timeout, self.list_with("")).await
    }

    /// Describes the container with this name or ID; `None` if there is none. The caller has validated `name`.
    pub async fn inspect(
        &self,
        name: &str,
        timeout: Duration,
    ) -> Result<Option<Container>, String> {
        let (_, container) = self.inspect_dated(name, timeout).await?;
        Ok(container)
    }

    /// The same, with the daemon's time.
    pub(super) async fn inspect_dated(
        &self,
        name: &str,
        timeout: Duration,
    ) -> Result<(Wall, Option<Container>), String> {
        let request = async {
            let path = format!("/containers/{name}/json");
            let response = self.get(&path, CONTAINER_BYTES_MAX).await?;
            let container = self.find(name, &response).await?;
            Ok((time_of(&response.head), container))
        };
        self.within(timeout, request).await
    }

    /// How the recent runs under a validated `name` have ended. A proxy may deny that.
    pub(super) async fn events(&self, name: &str, lookup: &Lookup, timeout: Duration) -> Events {
        let found = self.within(timeout, self.find_events(name, lookup)).await;
        found.unwrap_or_default()
    }

    async fn find_events(&self, name: &str, lookup: &Lookup) -> Result<Events, String> {
        let (since, until) = events::period(lookup);
        let response = self
            .events_in(since, until, &filter("container", name))
            .await?;
        let engine = engine_of(&response.head);
        let endings = events::endings(&response.body, name, lookup.from, engine);

        let are_complete = match engine {
            // Its events outlast a reboot.
            Engine::Podman => false,
            Engine::Docker if endings.is_empty() => {
                let all = self.events_in(1, until, "").await?;
                !events::fill_the_buffer(&all.body)
            }
            Engine::Docker => true,
        };
        Ok(Events {
            endings,
            are_complete,
        })
    }

    async fn events_in(&self, since: i64, until: i64, filter: &str) -> Result<Response, String> {
        // Podman ends the response only with `stream=false`, which Docker ignores.
        let path = format!("/events?since={since}&until={until}&stream=false{filter}");
        let response = self.get(&path, CONTAINER_BYTES_MAX).await?;
        if response.head.status != StatusCode::OK {
            return Err(self.no_response());
        }
        Ok(response)
    }

    async fn within<T>(
        &self,
        timeout: Duration,
        request: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        let result = tokio::time::timeout(timeout, request).await;
        result.unwrap_or_else(|_| Err(self.no_response()))
    }

    async fn list_with(&self, filter: &str) -> Result<Vec<Summary>, String> {
        let path = format!("/containers/json?all=1{filter}");
        let response = self.get(&path, LIST_BYTES_MAX).await?;
        self.parse(&response)
    }

    /// The container in the `response` about `name`.
    async fn find(&self, name: &str, response: &Response) -> Result<Option<Container>, String> {
        let status = response.head.status;
        // The 404 of a proxy without a route is not JSON.
        let is_json = || serde_json::from_slice::<serde::de::IgnoredAny>(&response.body).is_ok();
        if status == StatusCode::NOT_FOUND && is_json() {
            return Ok(None);
        }
        // The daemon takes an unknown name, such as `db`, for the start of an ID. It then describes
        // another container, or fails if several match.
        if !status.is_success() && name.bytes().all(|it| it.is_ascii_hexdigit()) {
            let similar = self.list_with(&filter("name", name)).await?;
            if name.len() < SHORT_ID_LENGTH && similar.iter().all(|it| it.name() != Some(name)) {
                return Ok(None);
            }
        }
        let mut container: Container = self.parse(response)?;
        container.now = time_of(&response.head);
        container.engine = engine_of(&response.head);
        let is_named = container.name.trim_start_matches('/') == name;
        let has_id = name.len() >= SHORT_ID_LENGTH && container.id.starts_with(name);
        Ok((is_named || has_id).then_some(container))
    }

    fn parse<T: DeserializeOwned>(&self, response: &Response) -> Result<T, String> {
        let address = &self.address;
        match response.head.status {
            StatusCode::OK => serde_json::from_slice(&response.body).map_err(|_| {
                format!("the server at {address} is not a Docker daemon; check its address")
            }),
            StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED => Err(format!(
                "the Docker daemon at {address} denies access; let its proxy allow GET requests for \
                 containers, usually with CONTAINERS=1"
            )),
            // A proxy reports that the daemon behind it is gone.
            StatusCode::BAD_GATEWAY
            | StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::GATEWAY_TIMEOUT => Err(self.no_response()),
            status => Err(format!(
                "the Docker daemon at {address} responds with status {}; see its log",
                status.as_u16()
            )),
        }
    }

    /// Requests `path` in the daemon's own API version, because newer engines refuse older versions.
    async fn get(&self, path: &str, max: usize) -> Result<Response, String> {
        let known = lock(&self.version).clone();
        if let Some(version) = known {
            let response = self.request(&format!("/v{version}{path}"), max).await?;
            // The daemon may have been replaced by one that refuses this version.
            if response.head.status != StatusCode::BAD_REQUEST {
                return Ok(response);
            }
        }
        let ping = self.request("/_ping", CONTAINER_BYTES_MAX).await?;
        let version = ping
            .head
            .headers
            .get("api-version")
            .and_then(|it| it.to_str().ok());
        let version = version.filter(|it| it.len() < 10 && it.parse::<f32>().is_ok());
        let version: Arc<str> = version.unwrap_or(FALLBACK_VERSION).into();
        *lock(&self.version) = Some(Arc::clone(&version));
        self.request(&format!("/v{version}{path}"), max).await
    }

    async fn request(&self, path: &str, max: usize) -> Result<Response, String> {
        let stream = self.connect().await.map_err(|error| self.explain(&error))?;
        let host = match &self.address {
            DaemonAddress::Socket(_) => "docker".to_owned(),
            DaemonAddress::Tcp(endpoint) => endpoint.to_string(),
        };
        let response = http_client::get(stream, &host, path).await;
        let (head, mut body) = response.map_err(|_| self.no_response())?;
        let address = &self.address;
        let body = body.read_to_end(max).await;
        let body =
            body.map_err(|why| format!("cannot read from the Docker daemon at {address}: {why}"))?;
        Ok(Response { head, body })
    }

    async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        match &self.address {
            DaemonAddress::Socket(path) => Ok(Box::new(UnixStream::connect(path).await?)),
            DaemonAddress::Tcp(endpoint) => {
                let addresses = match &endpoint.host {
                    net::Host::Ip(ip) => vec![(*ip, endpoint.port).into()],
                    net::Host::Name(name) => lookup_host(name, endpoint.port)
                        .await
                        .map_err(io::Error::other)?,
                };
                Ok(Box::new(TcpStream::connect(&addresses[..]).await?))
            }
        }
    }

    fn explain(&self, error: &io::Error) -> String {
        let DaemonAddress::Socket(path) = &self.address else {
            return self.no_response();
        };

        let address = &self.address;
        let file = std::fs::metadata(path);
        match (error.kind(), file) {
            (io::ErrorKind::PermissionDenied, Ok(file)) => format!(
                "no permission for the Docker socket {address}; add the node's user to group {}, with \
                 group_add in Compose or SupplementaryGroups in systemd",
                file.gid()
            ),
            (io::ErrorKind::PermissionDenied, Err(_)) => format!(
                "no permission for a directory of the Docker socket {address}; run the node as its \
                 owner, or use a socket proxy"
            ),
            // Docker creates a directory if the source of a mount does not exist.
            (_, Ok(file)) if file.is_dir() => format!(
                "the Docker socket {address} is a directory; correct the path that is mounted there"
            ),
            // A container's mount keeps a file that was deleted on the host, and never shows its successor.
            (_, Ok(file)) if file.nlink() == 0 => format!(
                "the Docker daemon no longer uses the socket that is mounted at {address}; once the \
                 daemon runs, restart roundsman so that it sees the new socket"
            ),
            (io::ErrorKind::NotFound, _) => format!(
                "the Docker socket {address} does not exist; start the daemon, or mount its socket"
            ),
            _ => self.no_response(),
        }
    }

    /// One text for every kind of silence, because a daemon that stops goes through several.
    fn no_response(&self) -> String {
        format!("the Docker daemon at {} does not respond", self.address)
    }
}

/// The parameter `&filters={"KEY":["VALUE"]}`, for a validated name.
fn filter(key: &str, value: &str) -> String {
    format!("&filters=%7B%22{key}%22%3A%5B%22{value}%22%5D%7D")
}

fn engine_of(head: &Parts) -> Engine {
    if head.headers.contains_key("libpod-api-version") {
        return Engine::Podman;
    }
    Engine::Docker
}

/// The daemon's clock, or this node's if the response has no date.
fn time_of(head: &Parts) -> Wall {
    let date = head
        .headers
        .get(header::DATE)
        .and_then(|it| it.to_str().ok());
    let date = date.and_then(|it| httpdate::parse_http_date(it).ok());
    let time = date.unwrap_or_else(SystemTime::now);

    let since_epoch = time.duration_since(UNIX_EPOCH);
    Wall(i64::try_from(since_epoch.unwrap_or_default().as_millis()).unwrap_or(i64::MAX))
}
