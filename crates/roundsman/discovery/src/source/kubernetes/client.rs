//! The address and credentials of the API server, and requests to it.

use std::fmt;
use std::net::Ipv6Addr;

use config_reader::values::secret_source;
use config_reader::{Check, Decoder, Fields, Node, expand_env, process_env, secret};
use hyper::Method;
use model::SecretSource;
use net::Tls;
use net::http_client::route::proxy_of;
use net::http_client::{HttpClient, HttpRequest, Proxy, Route, StreamedBody};
use probes::http::auth::{Auth, basic};
use url::Url;

use crate::source::http::authorization;

/// The directory in which the kubelet provides a pod's credentials.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The unexpanded connection settings.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Server {
    /// The cluster that this process runs in, with the pod's service account.
    InCluster,
    Explicit {
        url: Box<str>,
        auth: Option<Auth>,
        route: Route,
    },
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").finish_non_exhaustive()
    }
}

impl Server {
    /// Reads `api_server` and Prometheus' HTTP client keys.
    pub(super) fn parse(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Self {
        let has_url = fields.has("api_server");
        let url = fields.text(decoder, "api_server", Check::URL);
        let token = secret_source(decoder, fields, "bearer_token", "bearer_token_file");
        let logins = [
            fields
                .take("authorization")
                .and_then(|it| bearer(decoder, it)),
            fields.take("basic_auth").and_then(|it| basic(decoder, it)),
            token.map(|(token, _)| Auth::Bearer(token)),
        ];

        let mut logins = logins.into_iter().flatten();
        let auth = logins.next();
        if logins.next().is_some() {
            let message = "'authorization', 'basic_auth' and 'bearer_token' are mutually \
                exclusive; keep one";
            decoder.error(fields.at, message);
        }

        let tls = fields.take("tls_config").and_then(|it| tls(decoder, it));
        let proxy = fields.read(decoder, "proxy_url", |r, k, n| r.parsed(k, n, proxy_of));
        if !has_url && (auth.is_some() || tls.is_some() || proxy.is_some()) {
            let message = "credentials, 'tls_config' and 'proxy_url' require 'api_server'";
            decoder.error(fields.at, message);
        }

        let proxy = proxy.unwrap_or(Proxy::None);
        let route = Route { proxy, tls };
        url.map_or(Self::InCluster, |url| Self::Explicit { url, auth, route })
    }
}

/// Reads `authorization`.
fn bearer(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Auth> {
    let mut fields = decoder.fields("'authorization'", node)?;
    fields.read(decoder, "type", |r, k, n| r.choice(k, n, &[("Bearer", ())]));
    if !fields.has("credentials") && !fields.has("credentials_file") {
        let message = "'authorization' requires 'credentials' or 'credentials_file'";
        decoder.error(fields.at, message);
    }
    let token = secret_source(decoder, &mut fields, "credentials", "credentials_file");
    fields.finish(decoder, &[]);
    Some(Auth::Bearer(token?.0))
}

/// Reads `tls_config`.
fn tls(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Tls> {
    let mut fields = decoder.fields("'tls_config'", node)?;
    let mut tls = net::tls::options::tls_fields(decoder, &mut fields);
    tls.verify &= fields.read(decoder, "insecure_skip_verify", Decoder::boolean) != Some(true);
    if tls.allows_legacy_versions() {
        decoder.error(fields.at, "'min_version' must be 1.2 or 1.3 here");
    }
    fields.finish(decoder, &[]);
    Some(tls)
}

pub(super) fn own_namespace() -> Result<String, String> {
    let name = secret::read_file(&format!("{ACCOUNT}/namespace"));
    super::checked_namespace(name.map_err(|error| error.to_string())?.expose())
}

/// Why a list or a watch ended.
pub(super) enum Failure {
    /// An expected event, such as an expired resource version. A new list is the remedy.
    Interrupted(String),
    Error(String),
}

impl Failure {
    pub(super) fn of_status(code: u64, status: &serde_json::Value) -> Self {
        let mut text = format!("unexpected HTTP status {code}");
        if code == 410 {
            // The message contains resource versions, so every repetition would be logged.
            return Self::Interrupted(format!("{text}: the resource version has expired"));
        }
        if let Some(message) = status["message"].as_str() {
            text.extend(": ".chars().chain(message.chars().take(400)));
        }
        Self::Error(text)
    }
}

/// Sends requests to the API server.
pub(super) struct Client {
    http: HttpClient,
    url: Url,
    auth: Option<Auth>,
    route: Route,
}

impl Client {
    pub(super) fn new(server: &Server) -> Result<Self, String> {
        let (url, auth, route) = match server {
            Server::Explicit { url, auth, route } => {
                (expand_env(url)?, auth.clone(), route.clone())
            }
            Server::InCluster => {
                let token = SecretSource::File(format!("{ACCOUNT}/token").into());
                let tls = Some(Tls {
                    ca_file: Some(format!("{ACCOUNT}/ca.crt").into()),
                    ..Tls::default()
                });
                let proxy = Proxy::None;
                (
                    in_cluster_url()?,
                    Some(Auth::Bearer(token)),
                    Route { proxy, tls },
                )
            }
        };

        let url = url.parse();
        Ok(Self {
            http: HttpClient::new(),
            url: url.map_err(|error| format!("invalid API server URL: {error}"))?,
            auth,
            route,
        })
    }

    /// Returns the body of a successful response. The token and the certificates are read for each
    /// request, because they rotate. The caller enforces the timeout.
    pub(super) async fn get(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<StreamedBody, Failure> {
        let mut url = self.url.clone();
        url.set_path(&format!("{}{path}", self.url.path().trim_end_matches('/')));
        let query = query.iter().filter(|(_, value)| !value.is_empty());
        url.query_pairs_mut().extend_pairs(query);

        let mut headers = vec![("accept".to_owned(), "application/json".to_owned())];
        if let Some(auth) = &self.auth {
            headers.push(authorization(auth).map_err(Failure::Error)?);
        }
        let request = HttpRequest {
            method: Method::GET,
            url,
            headers,
            kind: "",
            body: Vec::new(),
            route: self.route.clone(),
        };

        let (head, mut body) = self.http.stream(&request).await.map_err(Failure::Error)?;
        if head.status == 200 {
            return Ok(body);
        }

        let status = body.read_to_end(64 << 10).await.unwrap_or_default();
        let status = serde_json::from_slice(&status).unwrap_or_default();
        Err(Failure::of_status(head.status.as_u16().into(), &status))
    }
}

fn in_cluster_url() -> Result<String, String> {
    let variable = |name: &str| {
        let value = process_env(name).filter(|value| !value.is_empty());
        value.ok_or_else(|| format!("{name} is not set; outside a pod, set 'api_server'"))
    };
    let host = variable("KUBERNETES_SERVICE_HOST")?;
    let port = variable("KUBERNETES_SERVICE_PORT")?;
    Ok(match host.parse::<Ipv6Addr>() {
        Ok(_) => format!("https://[{host}]:{port}"),
        Err(_) => format!("https://{host}:{port}"),
    })
}
