//! The OAuth 2.0 client credentials grant. As in the exporter, every probe requests a new token.

use net::proxy::basic;
use net::{Alpn, Trace, endpoint_of};
use serde_json::Value;
use url::{Url, form_urlencoded};

use super::http::read_secret;
use super::modules::OAuth2;
use super::{Failure, Probing, connect, host_name};
use crate::http::exchange;
use crate::http::request::Request;
use crate::http::response::{Body, ReadOptions, Response};

const RESPONSE_MAX: u32 = 1 << 20;

/// Returns the value of the `Authorization` header.
pub(super) async fn fetch(probing: &Probing<'_>, oauth: &OAuth2) -> Result<String, Failure> {
    let secret = read_secret(&oauth.secret)?;
    // Some servers accept client credentials only in the header, others only in the form.
    let response = match request(probing, oauth, &secret, true).await {
        Err(_) => request(probing, oauth, &secret, false).await,
        ok => ok,
    };
    let response = response.map_err(|Failure(why, retry)| {
        Failure(format!("cannot get an OAuth token: {why}"), retry)
    })?;
    let text = |key: &str| response.get(key).and_then(Value::as_str);
    let token = text("access_token").ok_or("the OAuth response has no 'access_token'")?;
    let kind = match text("token_type") {
        None | Some("") => "Bearer",
        Some(kind) if kind.eq_ignore_ascii_case("bearer") => "Bearer",
        Some(kind) => kind,
    };
    Ok(format!("{kind} {token}"))
}

async fn request(
    probing: &Probing<'_>,
    oauth: &OAuth2,
    secret: &str,
    in_header: bool,
) -> Result<Value, Failure> {
    let url = Url::parse(&oauth.url).map_err(|error| format!("'token_url': {error}"))?;
    let endpoint = endpoint_of(&url).ok_or("'token_url' has no host")?;
    let encode = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.append_pair("grant_type", "client_credentials");
    if !oauth.scopes.is_empty() {
        form.append_pair("scope", &oauth.scopes.join(" "));
    }
    form.extend_pairs(&oauth.parameters);
    let kind = "application/x-www-form-urlencoded".to_owned();
    let mut headers = vec![("Content-Type".to_owned(), kind)];
    if in_header {
        let login = basic(&encode(&oauth.client), &encode(secret));
        headers.push(("Authorization".to_owned(), login));
    } else {
        form.append_pair("client_id", &oauth.client);
        form.append_pair("client_secret", secret);
    }
    let request = Request::new("POST", &url, headers, Some(&form.finish()), false);
    request.secrets(&mut probing.gauges.secrets.borrow_mut());
    let secure = || probing.secure(&oauth.tls, &host_name(&endpoint), Alpn::Http);
    let secure = (url.scheme() == "https").then(secure).transpose()?;
    let (options, trace) = (probing.options(endpoint.clone(), secure), Trace::start());
    let run = probing.run(&options, &trace);
    let mut response = Response::new(ReadOptions {
        bodiless: false,
        head: false,
        redirect: false,
        body: Body::Store,
        max_body: RESPONSE_MAX,
    });
    let socket = connect(&run).await?;
    exchange::once(&run, socket, &endpoint, &request.bytes(), &mut response).await?;
    if !(200..300).contains(&response.status()) {
        return Err(format!("the server returned status {}", response.status()).into());
    }
    serde_json::from_slice(response.raw_body()).map_err(|_| "the response is not JSON".into())
}
