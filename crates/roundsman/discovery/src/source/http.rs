//! `http_sd`: a target list that an HTTP endpoint serves in Prometheus' format.

use std::fmt;

use base::Duration;
use config_reader::{Check, Decoder, Fields, expand_env, process_env, secret};
use hyper::http::response::Parts;
use hyper::{Method, header};
use model::SecretSource;
use net::http_client::{HttpClient, HttpRequest, Route, route};
use probes::http::auth::{Auth, auth};
use probes::http::config::{Pairs, headers};

use super::{Listing, Poll, SourceKind, Update};
use crate::credentials::{without_credentials, without_keys};
use crate::groups;

/// The maximum size of a list in bytes.
const LIST_MAX: usize = 64 << 20;
const REDIRECTS_MAX: u32 = 10;
/// The only headers that are sent after a redirect to another origin.
const PUBLIC_HEADERS: [&str; 2] = ["accept", "x-prometheus-refresh-interval-seconds"];
const TIMEOUT: Duration = Duration::from_secs(30);

/// The unexpanded settings of `http_sd`.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct HttpSd {
    url: Box<str>,
    headers: Pairs,
    /// Headers whose values are read from files.
    header_files: Pairs,
    auth: Option<Auth>,
    route: Route,
}

impl fmt::Debug for HttpSd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpSd").finish_non_exhaustive()
    }
}

impl SourceKind for HttpSd {
    const KEY: &str = "http_sd";
    const REFRESH: Duration = Duration::from_mins(1);

    type State = Option<HttpClient>;

    fn parse(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Option<Self> {
        let url = fields.required_text(decoder, "url", Check::URL);
        let headers = fields.take("headers").and_then(|it| headers(decoder, it));
        let (headers, header_files) = headers.unwrap_or_default();
        let auth = fields.take("auth").and_then(|it| auth(decoder, it));
        let route = route::route(decoder, fields).unwrap_or_default();
        Some(Self {
            url: url?,
            headers,
            header_files,
            auth,
            route,
        })
    }

    async fn fetch(&self, client: &mut Self::State, poll: Poll) -> Update {
        let client = client.get_or_insert_with(HttpClient::new);
        match self.get(client, poll.refresh).await {
            Ok(listing) => Update {
                listing: Some(listing),
                error: None,
            },
            Err(error) => Update::failed(error),
        }
    }
}

impl HttpSd {
    /// Sends the request and follows redirects.
    async fn follow(
        client: &HttpClient,
        request: &mut HttpRequest,
    ) -> Result<(Parts, Vec<u8>), String> {
        for _ in 0..=REDIRECTS_MAX {
            let (head, body) = client.fetch(request, LIST_MAX + 1).await?;
            let to = head.headers.get(header::LOCATION);
            let to = to.filter(|_| matches!(head.status.as_u16(), 301 | 302 | 303 | 307 | 308));
            let Some(to) = to.and_then(|to| to.to_str().ok()) else {
                return Ok((head, body));
            };
            let next = request.url.join(to);
            let next = next.map_err(|error| format!("invalid redirect location: {error}"))?;
            if next.origin() != request.url.origin() {
                request
                    .headers
                    .retain(|(name, _)| PUBLIC_HEADERS.contains(&&**name));
            }
            request.url = next;
        }
        Err(format!("too many redirects (limit: {REDIRECTS_MAX})"))
    }

    /// Secrets are read again for each request.
    fn headers(&self) -> Result<Vec<(String, String)>, String> {
        let mut headers = Vec::new();
        for (name, value) in &self.headers {
            headers.push((name.to_string(), expand_env(value)?));
        }
        for (name, path) in &self.header_files {
            let content = secret(&SecretSource::File(path.clone()))?;
            headers.push((name.to_string(), content.expose().to_owned()));
        }
        headers.extend(self.auth.as_ref().map(authorization).transpose()?);
        Ok(headers)
    }

    async fn get(&self, client: &HttpClient, refresh: Duration) -> Result<Listing, String> {
        let url = expand_env(&self.url)?;

        let refresh = refresh.as_secs().max(1).to_string();
        let [accept, every] = PUBLIC_HEADERS.map(str::to_owned);
        let mut headers = vec![(accept, "application/json".to_owned()), (every, refresh)];
        headers.extend(self.headers()?);
        let mut request = HttpRequest {
            method: Method::GET,
            url: url
                .parse()
                .map_err(|error| format!("invalid URL: {error}"))?,
            headers,
            kind: "",
            body: Vec::new(),
            route: self.route.clone(),
        };

        let response = tokio::time::timeout(TIMEOUT, Self::follow(client, &mut request)).await;
        let (head, body) =
            response.map_err(|_| format!("request timed out after {TIMEOUT:?}"))??;

        if head.status != 200 {
            return Err(format!("unexpected HTTP status {}", head.status.as_u16()));
        }
        let kind = head.headers.get(header::CONTENT_TYPE);
        let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default();
        let media_type = kind.split(';').next().unwrap_or_default().trim();
        if !media_type.eq_ignore_ascii_case("application/json") {
            return Err(format!(
                "unexpected content type '{kind}'; expected application/json"
            ));
        }
        if body.len() > LIST_MAX {
            return Err("the response is larger than 64 MiB".to_owned());
        }
        let text = config_reader::encoding::decode(&body)
            .map_err(|_| "the response is not valid UTF-8".to_owned())?;

        // Relabeling can copy this label into names.
        let url = without_keys(&model::redact::login_and_parameters(&self.url));
        let url = without_credentials(&url);
        let found = groups::in_json(&text)?.into_iter();
        Ok(Listing {
            found: found
                .map(|item| item.with_label("__meta_url", &url))
                .collect(),
            ..Listing::default()
        })
    }
}

fn secret(source: &SecretSource) -> Result<config_reader::Secret, String> {
    secret::resolve(source, &process_env).map_err(|error| error.to_string())
}

/// The `Authorization` header, with the current value of its secret.
pub(super) fn authorization(auth: &Auth) -> Result<(String, String), String> {
    let login = match auth {
        Auth::Basic(user, password) => {
            net::proxy::basic(&expand_env(user)?, secret(password)?.expose())
        }
        Auth::Bearer(token) => format!("Bearer {}", secret(token)?.expose()),
    };
    Ok(("authorization".to_owned(), login))
}
