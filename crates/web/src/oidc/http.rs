//! Sends the requests of `openidconnect` with our own HTTP client, which follows no redirects.

use std::io;
use std::pin::Pin;

use base::Duration;
use config::Oidc;
use net::http_client::{HttpClient, HttpRequest, Route};
use openidconnect::{AsyncHttpClient, HttpResponse};
use url::Url;

const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_MAX: usize = 1 << 20;

pub(super) struct Http {
    client: HttpClient,
    route: Route,
}

impl Http {
    pub(super) fn new(oidc: &Oidc) -> Self {
        Self {
            client: HttpClient::new(),
            route: oidc.route.clone(),
        }
    }

    async fn send(&self, request: openidconnect::HttpRequest) -> Result<HttpResponse, String> {
        let (head, body) = request.into_parts();
        let url = Url::parse(&head.uri.to_string()).map_err(|why| why.to_string())?;
        if !Oidc::is_secure(&url) {
            return Err("the provider's endpoints must use https".to_owned());
        }
        let headers = head.headers.iter().map(|(name, value)| {
            let value = String::from_utf8_lossy(value.as_bytes());
            (name.to_string(), value.into_owned())
        });
        let request = HttpRequest {
            method: head.method,
            url,
            headers: headers.collect(),
            kind: "",
            body,
            route: self.route.clone(),
        };
        let (head, mut body) = self.client.stream(&request).await?;
        let mut body = body.read_to_end(RESPONSE_MAX).await?;
        // This is the key set of an Authentik provider that signs with the client secret.
        if body.trim_ascii() == b"{}" {
            body = br#"{"keys":[]}"#.to_vec();
        }
        Ok(HttpResponse::from_parts(head, body))
    }
}

impl<'c> AsyncHttpClient<'c> for Http {
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<HttpResponse>> + Send + 'c>>;

    fn call(&'c self, request: openidconnect::HttpRequest) -> Self::Future {
        Box::pin(async move {
            let url = request.uri().to_string();
            let response = tokio::time::timeout(TIMEOUT, self.send(request)).await;
            let response = response.unwrap_or_else(|_| Err(format!("timed out after {TIMEOUT:?}")));
            response.map_err(|why| io::Error::other(format!("{url}: {why}")))
        })
    }
}
