//! A token for a request: OAuth 2.0 with client credentials, anew for every probe, as the exporter
//! does it.

use health::Phase;
use net::connect::{connect, io_error};
use net::endpoint::{Host, endpoint_of};
use net::proxy::basic;
use net::tls::Alpn;
use net::trace::Trace;
use serde_json::Value;
use url::{Url, form_urlencoded};

use super::Probing;
use super::http::read_secret;
use super::modules::TokenModule;
use crate::http::request::Request;
use crate::http::response::{Response, Wanted};

/// The longest answer that is read.
const ANSWER_MAX: u32 = 1 << 20;

/// What goes into `Authorization`.
pub(crate) async fn fetch(probing: &Probing<'_>, wanted: &TokenModule) -> Result<String, String> {
    let secret = read_secret(&wanted.secret)?;
    // Some servers know clients by the header, others by what stands in the form: they say no to
    // the one that they don't know.
    let by_header = ask(probing, wanted, &secret, true).await;
    let answer = match by_header {
        Ok(answer) => answer,
        Err(_) => ask(probing, wanted, &secret, false).await?,
    };
    let text = |key: &str| answer.get(key).and_then(Value::as_str);
    let token = text("access_token").ok_or("the token's server gave none")?;
    let kind = match text("token_type") {
        None | Some("") => "Bearer",
        Some(kind) if kind.eq_ignore_ascii_case("bearer") => "Bearer",
        Some(kind) => kind,
    };
    Ok(format!("{kind} {token}"))
}

async fn ask(
    probing: &Probing<'_>,
    wanted: &TokenModule,
    secret: &str,
    by_header: bool,
) -> Result<Value, String> {
    let url = Url::parse(&wanted.url).map_err(|error| format!("'token_url': {error}"))?;
    let endpoint = endpoint_of(&url).ok_or("'token_url' has no host")?;
    let encode = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.append_pair("grant_type", "client_credentials");
    if !wanted.scopes.is_empty() {
        form.append_pair("scope", &wanted.scopes.join(" "));
    }
    form.extend_pairs(&wanted.parameters);
    let kind = "application/x-www-form-urlencoded".to_owned();
    let mut headers = vec![("Content-Type".to_owned(), kind)];
    if by_header {
        let login = basic(&encode(&wanted.client), &encode(secret));
        headers.push(("Authorization".to_owned(), login));
    } else {
        form.append_pair("client_id", &wanted.client);
        form.append_pair("client_secret", secret);
    }
    let request = Request::new("POST", &url, headers, Some(&form.finish()), false);
    request.secrets(&mut probing.gauges.secrets.borrow_mut());
    let secure = match (url.scheme(), &endpoint.host) {
        ("https", Host::Name(name)) => Some(probing.secure(&wanted.tls, name, Alpn::Http)?),
        ("https", Host::Ip(ip)) => {
            Some(probing.secure(&wanted.tls, &ip.to_string(), Alpn::Http)?)
        }
        _ => None,
    };
    let prepared = probing.prepared(endpoint.clone());
    let trace = Trace::start();
    let run = probing.run(&prepared, &trace);
    let connected = connect(&run, &endpoint, secure.as_ref(), true).await;
    let mut socket = connected.map_err(|fault| format!("the token's server: {}", fault.words()))?;
    let fault = |error: &_| io_error(error, Phase::Processing).words();
    let sent = socket.send(&request.bytes()).await;
    sent.map_err(|error| fault(&error))?;
    let mut response = Response::new(Wanted {
        bodiless: false,
        head: true,
        redirect: false,
        body: true,
        max_body: ANSWER_MAX,
    });
    loop {
        let received = socket.receive(|bytes| match bytes.is_empty() {
            true => response.end().map(|()| true),
            false => response.feed(bytes),
        });
        let is_done = received.await.map_err(|error| fault(&error))?;
        if is_done.map_err(|fault| fault.words())? {
            break;
        }
    }
    if !(200..300).contains(&response.status()) {
        return Err(format!("the token's server says {}", response.status()));
    }
    serde_json::from_slice(response.raw_body())
        .map_err(|_| "the token's server did not answer in JSON".to_owned())
}
