//! A list of targets that a service answers with, as Prometheus' `http_sd` has it.

use base::{Duration, Time};
use config_reader::expand::expand;
use config_reader::secret;
use health::SecretSource;
use hyper::http::response::Parts;
use hyper::{Method, header};
use net::http_client::{HttpClient, HttpRequest};
use probes::http::auth::Auth;

use super::{Listing, Look};
use crate::groups;

/// The longest list, in bytes.
const LIST_MAX: usize = 64 << 20;
const REDIRECTS_MAX: u32 = 10;
/// Headers without secrets.
const KNOWN_TO_ALL: [&str; 2] = ["accept", "x-prometheus-refresh-interval-seconds"];
/// An answer may take so long.
const PATIENCE: Duration = Duration::from_secs(30);

pub struct Service {
    of: crate::config::Service,
    refresh: Duration,
    due: Time,
    trouble: Option<String>,
    postman: HttpClient,
}

impl Service {
    pub fn new(of: &crate::config::Service, refresh: Duration) -> Self {
        Self {
            of: of.clone(),
            refresh,
            due: Time::ZERO,
            trouble: None,
            postman: HttpClient::new(),
        }
    }

    pub const fn forget(&mut self) {
        self.due = Time::ZERO;
    }

    /// Asks if it is time to.
    pub async fn look(&mut self, now: Time) -> Look {
        let mut listing = None;
        if now >= self.due {
            self.due = now + self.refresh;
            match self.ask().await {
                Ok(found) => (listing, self.trouble) = (Some(found), None),
                Err(why) => self.trouble = Some(why),
            }
        }
        Look {
            listing,
            trouble: self.trouble.clone(),
        }
    }

    /// The answer at the end of all redirects.
    async fn follow(&self, post: &mut HttpRequest) -> Result<(Parts, Vec<u8>), String> {
        for _ in 0..=REDIRECTS_MAX {
            let (head, body) = self.postman.fetch(post, LIST_MAX + 1).await?;
            let to = head.headers.get(header::LOCATION);
            let to = to.filter(|_| matches!(head.status.as_u16(), 301 | 302 | 303 | 307 | 308));
            let Some(to) = to.and_then(|to| to.to_str().ok()) else {
                return Ok((head, body));
            };
            let next = post.url.join(to);
            let next = next.map_err(|error| format!("invalid redirect location: {error}"))?;
            if next.origin() != post.url.origin() {
                // What the service may know is not for whoever it names.
                post.headers
                    .retain(|(name, _)| KNOWN_TO_ALL.contains(&&**name));
            }
            post.url = next;
        }
        Err(format!("it leads on more than {REDIRECTS_MAX} times"))
    }

    /// The headers that the service wants to see, with today's secrets.
    fn headers(&self) -> Result<Vec<(String, String)>, String> {
        let secret = |source: &SecretSource| {
            let secret = secret::resolve(source, &super::env);
            secret.map_err(|error| error.to_string())
        };
        let mut headers = Vec::new();
        for (name, value) in &self.of.headers {
            headers.push((name.to_string(), expanded(value)?));
        }
        for (name, path) in &self.of.header_files {
            let content = secret(&SecretSource::File(path.clone()))?;
            headers.push((name.to_string(), content.expose().to_owned()));
        }
        let login = match &self.of.auth {
            None => return Ok(headers),
            Some(Auth::Basic(user, password)) => {
                net::proxy::basic(&expanded(user)?, secret(password)?.expose())
            }
            Some(Auth::Bearer(token)) => format!("Bearer {}", secret(token)?.expose()),
        };
        headers.push(("authorization".to_owned(), login));
        Ok(headers)
    }

    async fn ask(&self) -> Result<Listing, String> {
        let url = expanded(&self.of.url)?;
        let refresh = self.refresh.as_secs().max(1).to_string();
        let [accept, every] = KNOWN_TO_ALL.map(str::to_owned);
        let mut headers = vec![(accept, "application/json".to_owned()), (every, refresh)];
        headers.extend(self.headers()?);
        let mut post = HttpRequest {
            method: Method::GET,
            url: url.parse().map_err(|error| format!("its URL: {error}"))?,
            headers,
            kind: "",
            body: Vec::new(),
            route: self.of.route.clone(),
        };
        let asked = tokio::time::timeout(PATIENCE, self.follow(&mut post)).await;
        let (head, body) = asked.map_err(|_| format!("no whole answer within {PATIENCE:?}"))??;
        if head.status != 200 {
            return Err(format!("it answers with status {}", head.status.as_u16()));
        }
        let kind = head.headers.get(header::CONTENT_TYPE);
        let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default();
        let is_json = kind.split(';').next().unwrap_or_default().trim();
        if !is_json.eq_ignore_ascii_case("application/json") {
            return Err(format!(
                "it answers with '{kind}', not with application/json"
            ));
        }
        if body.len() > LIST_MAX {
            return Err("it answers with more than 64 MiB".to_owned());
        }
        let text = String::from_utf8(body).map_err(|_| "its answer is not UTF-8".to_owned())?;
        // Relabeling can copy this label into names.
        let url = crate::config::without_credentials(&health::redact::url(&self.of.url));
        let found = groups::in_json(&text)?.into_iter();
        Ok(Listing {
            found: found.map(|one| one.noting("__meta_url", &url)).collect(),
            is_partial: false,
        })
    }
}

fn expanded(text: &str) -> Result<String, String> {
    expand(text, &super::env).map_err(|error| error.to_string())
}
