//! The `http` prober: one request and its redirects, and what the module says of the answer.

use config_reader::secret;
use health::{Phase, Reason};
use net::connect::{Socket, connect, io_error};
use net::endpoint::{Endpoint, Host, endpoint_of};
use net::proxy::{Proxy, basic, proxied_request};
use net::tls::Alpn;
use net::trace::{ProbeError, Trace};
use url::Url;

use super::modules::{Credentials, HeaderMatch, HttpModule, ProxyModule, SecretText};
use super::{Probing, token};
use crate::http::redirect::{Way, is_redirect, location};
use crate::http::request::Request;
use crate::http::response::{Response, Wanted};
use crate::http::{content, http2};

/// The longest body that patterns are held against.
const BODY_MAX: u32 = 64 << 20;
const REDIRECTS_MAX: usize = 10;
/// Servers and firewalls know the exporter by this name.
const USER_AGENT: &str = "Blackbox Exporter/0.23.0";

const DURATION: &str = "probe_http_duration_seconds";

pub(crate) async fn run(probing: &Probing<'_>, module: &HttpModule) -> Result<bool, String> {
    let gauges = &probing.gauges;
    for name in [
        "probe_failed_due_to_regex",
        "probe_http_content_length",
        "probe_http_redirects",
        "probe_http_ssl",
        "probe_http_status_code",
        "probe_http_uncompressed_body_length",
        "probe_http_version",
    ] {
        gauges.set(name, 0.0);
    }
    let written = &probing.wish.target;
    let has_scheme = written.starts_with("http://") || written.starts_with("https://");
    let url = if has_scheme {
        written.clone()
    } else {
        format!("http://{written}")
    };
    let url = Url::parse(&url).map_err(|error| format!("the target is no URL: {error}"))?;
    let first = endpoint_of(&url).ok_or("the target has no host")?;
    let host = match &module.proxy {
        Some(proxy) if proxy.resolves => first.host,
        _ => {
            let resolved = probing.resolve(&first.host, module.addresses).await;
            let took = probing.gauges.get("probe_dns_lookup_time_seconds");
            probing.gauges.add_phase(DURATION, "resolve", took);
            Host::Ip(resolved.ok_or("the target has no address")?)
        }
    };
    for phase in ["connect", "processing", "tls", "transfer"] {
        probing.gauges.add_phase(DURATION, phase, 0.0);
    }
    let mut request = request(probing, module, &url)?;
    if let Some(wanted) = &module.token {
        let token = token::fetch(probing, wanted).await?;
        request.set("Authorization", token);
    }
    request.secrets(&mut gauges.secrets.borrow_mut());
    if let Some(proxy) = &module.proxy {
        let mut secrets = gauges.secrets.borrow_mut();
        secrets.url(&proxy.url);
        for (name, value) in &proxy.connect_headers {
            secrets.header(name, value);
        }
    }
    let endpoint = Endpoint {
        host,
        port: first.port,
    };
    let answer = follow(probing, module, request, url, endpoint).await?;
    Ok(judge(probing, module, &answer))
}

/// An answer, how far it was read, and over what it came.
struct Answer {
    response: Response,
    /// It was read to its end, or did not need to be.
    is_whole: bool,
    /// A redirect that was not followed.
    stays: bool,
    is_secure: bool,
    is_http2: bool,
}

/// The first request, with all headers of the module.
fn request(probing: &Probing<'_>, module: &HttpModule, url: &Url) -> Result<Request, String> {
    let mut headers = module.headers.clone();
    let is_given = |headers: &[(String, String)], name: &str| {
        headers.iter().any(|(n, _)| n.eq_ignore_ascii_case(name))
    };
    let mut add = |name: &str, value: String| {
        if !is_given(&headers, name) {
            headers.push((name.to_owned(), value));
        }
    };
    add("User-Agent", USER_AGENT.to_owned());
    if !module.compression.is_empty() {
        add("Accept-Encoding", module.compression.clone());
    }
    if !probing.wish.hostname.is_empty() {
        add("Host", probing.wish.hostname.clone());
    }
    if !url.username().is_empty() || url.password().is_some() {
        let (user, password) = (url.username(), url.password().unwrap_or_default());
        add("Authorization", basic(&plain(user), &plain(password)));
    }
    if let Some(credentials) = &module.credentials {
        add("Authorization", authorization(credentials)?);
    }
    let method = if module.method.is_empty() {
        "GET"
    } else {
        &module.method
    };
    let body = (!module.body.is_empty()).then_some(&*module.body);
    let has_accept = is_given(&headers, "accept");
    if headers.iter().any(|(name, value)| {
        name.is_empty() || [name, value].iter().any(|t| t.contains(['\r', '\n']))
    }) {
        return Err("a header has no name, or a line break in it".to_owned());
    }
    let mut request = Request::new(method, url, headers, body, false);
    if !has_accept {
        request.remove("Accept");
    }
    Ok(request)
}

pub(crate) fn read_secret(secret: &SecretText) -> Result<String, String> {
    match secret {
        SecretText::Written(secret) => Ok(secret.expose().to_owned()),
        SecretText::File(path) => {
            let secret = secret::read_file(path).map_err(|error| error.to_string())?;
            Ok(secret.expose().trim().to_owned())
        }
    }
}

/// What stands in a URL, without its escapes.
fn plain(text: &str) -> String {
    let text = percent_encoding::percent_decode_str(text);
    text.decode_utf8_lossy().into_owned()
}

/// The proxy as every probe knows one.
fn proxy(module: &ProxyModule) -> Result<Box<Proxy>, String> {
    let url = Url::parse(&module.url).map_err(|error| format!("the proxy's URL: {error}"))?;
    let headers = module.connect_headers.iter();
    let lines = headers.map(|(name, value)| format!("{name}: {value}\r\n"));
    let proxy = Proxy::at(&url, lines.collect());
    proxy
        .map(Box::new)
        .map_err(|why| format!("'proxy_url': {why} in this version"))
}

fn authorization(credentials: &Credentials) -> Result<String, String> {
    let read = read_secret;
    Ok(match credentials {
        Credentials::Basic(user, password) => basic(user, &read(password)?),
        Credentials::Other(scheme, secret) => format!("{scheme} {}", read(secret)?),
    })
}

async fn follow(
    probing: &Probing<'_>,
    module: &HttpModule,
    request: Request,
    mut url: Url,
    mut endpoint: Endpoint,
) -> Result<Answer, String> {
    let mut way = Way::new(url.clone(), request);
    for redirects in 1.. {
        let request = if redirects == 1 {
            way.own.clone()
        } else {
            way.request(&url)
        };
        let mut answer = hop(probing, module, &request, &url, &endpoint).await?;
        let leads_on =
            is_redirect(answer.response.status()) && location(&answer.response).is_some();
        if !leads_on {
            return Ok(answer);
        }
        probing.gauges.set(
            "probe_http_redirects",
            f64::from(u32::try_from(redirects).unwrap_or(u32::MAX)),
        );
        if !module.follows || redirects > REDIRECTS_MAX {
            answer.stays = true;
            return Ok(answer);
        }
        let next = way
            .follow(&url, &answer.response)
            .map_err(|fault| fault.words())?;
        endpoint = endpoint_of(&next).ok_or("a redirect leads nowhere")?;
        url = next;
    }
    unreachable!("the loop ends after a few redirects")
}

/// One request and its answer; an error if there was none.
async fn hop(
    probing: &Probing<'_>,
    module: &HttpModule,
    request: &Request,
    url: &Url,
    endpoint: &Endpoint,
) -> Result<Answer, String> {
    let gauges = &probing.gauges;
    let is_secure = url.scheme() == "https";
    let host = match String::from_utf8_lossy(request.header("Host")).into_owned() {
        // The module or the query may ask for another name than the URL's.
        given if !given.is_empty() && given != crate::http::request::authority(url) => given,
        _ => url.host_str().unwrap_or_default().to_owned(),
    };
    let name = host
        .rsplit_once(':')
        .filter(|(_, port)| port.parse::<u16>().is_ok());
    let name = name.map_or(&*host, |(name, _)| name);
    let secure = is_secure
        .then(|| {
            let speech = match module.takes_http2 {
                true => Alpn::AnyHttp,
                false => Alpn::Http,
            };
            probing.secure(&module.tls, name, speech)
        })
        .transpose()?;
    let mut prepared = probing.prepared(endpoint.clone());
    prepared.options.proxy = module.proxy.as_ref().map(proxy).transpose()?;
    let trace = Trace::start();
    let run = probing.run(&prepared, &trace);
    gauges.log(format!("asking {}", crate::http::redirect::shown(url)));
    let connected = connect(&run, endpoint, secure.as_ref(), true).await;
    if connected.is_err()
        && let Some(ends) = trace.outcome(Ok(())).cert_expiry
    {
        // The exporter says nothing here, and alerts on the date fall silent when it has passed.
        #[expect(
            clippy::cast_precision_loss,
            reason = "seconds are exact for 285 million years"
        )]
        gauges.set("probe_ssl_earliest_cert_expiry", (ends.0 / 1_000) as f64);
    }
    let mut socket = connected.map_err(|fault| fault.words())?;
    let phases = trace.outcome(Ok(())).phases;
    gauges.add_phase(
        DURATION,
        "connect",
        phases.get(Phase::Connect).as_secs_f64(),
    );
    gauges.add_phase(DURATION, "tls", phases.get(Phase::Tls).as_secs_f64());
    if is_secure {
        probing.certified(&socket, !module.tls.skips_verification);
    }
    let needs_body = !module.body_matches.is_empty()
        || !module.body_not_matches.is_empty()
        || !module.compression.is_empty();
    let mut response = Response::new(Wanted {
        bodiless: request.method == "HEAD",
        head: true,
        redirect: true,
        body: needs_body,
        max_body: BODY_MAX,
    });
    run.enter(Phase::Processing);
    let is_http2 = http2::is_chosen(&socket);
    let (sent, read) = match is_http2 {
        true => {
            let done = http2::converse(&run, socket, &request.bytes(), &mut response).await;
            (Ok(()), done.and_then(|()| within_limit(module, &response)))
        }
        false => {
            let request = request.bytes();
            let request = proxied_request(&run, &request, is_secure, endpoint);
            let sent = socket.send(&request).await;
            (sent, read(module, &run, &mut socket, &mut response).await)
        }
    };
    let phases = trace.outcome(Ok(())).phases;
    if response.status() == 0 {
        let unsent = sent.err().map(|error| io_error(&error, Phase::Processing));
        let fault = read.err().or(unsent);
        return Err(fault.map_or_else(|| "no answer".to_owned(), |fault| fault.words()));
    }
    gauges.add_phase(
        DURATION,
        "processing",
        phases.get(Phase::Processing).as_secs_f64(),
    );
    gauges.add_phase(
        DURATION,
        "transfer",
        phases.get(Phase::Transfer).as_secs_f64(),
    );
    gauges.log(format!("answered {}", response.status()));
    if let Err(fault) = &read {
        gauges.log(fault.words());
    }
    Ok(Answer {
        response,
        is_whole: read.is_ok(),
        stays: false,
        is_secure,
        is_http2,
    })
}

fn within_limit(module: &HttpModule, response: &Response) -> Result<(), ProbeError> {
    match module.body_limit > 0 && response.body_bytes() > module.body_limit {
        true => Err(ProbeError::new(
            Reason::TooLarge,
            "a body over body_size_limit",
        )),
        false => Ok(()),
    }
}

/// Reads the answer to its end, or as far as the module allows.
async fn read(
    module: &HttpModule,
    run: &crate::Run<'_>,
    socket: &mut Socket,
    response: &mut Response,
) -> Result<(), ProbeError> {
    let mut phase = Phase::Processing;
    loop {
        let received = socket.receive(|bytes| {
            if bytes.is_empty() {
                response.end().map(|()| true)
            } else {
                response.feed(bytes)
            }
        });
        let is_done = received.await.map_err(|error| io_error(&error, phase))?;
        if response.status() != 0 && phase == Phase::Processing {
            phase = Phase::Transfer;
            run.enter(phase);
        }
        within_limit(module, response)?;
        if is_done? {
            return Ok(());
        }
        socket.acknowledge();
        run.reserve(response).await?;
    }
}

/// Sets what the answer says, and holds the module's conditions against it, in the exporter's order.
fn judge(probing: &Probing<'_>, module: &HttpModule, answer: &Answer) -> bool {
    let gauges = &probing.gauges;
    let response = &answer.response;
    let status = response.status();
    let mut passed = if module.statuses.is_empty() {
        (200..300).contains(&status)
    } else {
        module.statuses.contains(&i64::from(status))
    };
    if passed && !headers_hold(module, response) {
        gauges.set("probe_failed_due_to_regex", 1.0);
        passed = false;
    }
    let body = body_of(module, answer);
    if let Err(reason) = &body {
        gauges.log(reason.clone());
        passed = false;
    }
    let (text, length) = body.unwrap_or_default();
    let has_patterns = !module.body_matches.is_empty() || !module.body_not_matches.is_empty();
    if passed && has_patterns && (answer.stays || !answer.is_whole || !patterns_hold(module, &text))
    {
        gauges.set("probe_failed_due_to_regex", 1.0);
        passed = false;
    }
    let (name, number) = match response.is_1_1() {
        _ if answer.is_http2 => ("HTTP/2.0", 2.0),
        true => ("HTTP/1.1", 1.1),
        false => ("HTTP/1.0", 1.0),
    };
    if !module.versions.is_empty() && !module.versions.iter().any(|valid| valid == name) {
        gauges.log(format!("{name} is not among the valid versions"));
        passed = false;
    }
    if answer.is_secure && module.fail_if_tls || !answer.is_secure && module.fail_if_not_tls {
        gauges.log("the answer came over the wrong of http and https");
        passed = false;
    }
    gauges.set("probe_http_ssl", f64::from(u8::from(answer.is_secure)));
    gauges.set("probe_http_status_code", f64::from(status));
    gauges.set("probe_http_version", number);
    gauges.set("probe_http_uncompressed_body_length", length);
    gauges.set("probe_http_content_length", content_length(response));
    if let Some(modified) = last_modified(response) {
        gauges.set("probe_http_last_modified_timestamp_seconds", modified);
    }
    passed && (answer.is_whole || answer.stays)
}

#[expect(clippy::cast_precision_loss, reason = "a length beyond 2^53 is none")]
fn content_length(response: &Response) -> f64 {
    if matches!(response.status(), 204 | 304) {
        return 0.0;
    }
    let text = response
        .header("content-length")
        .first()
        .map(|v| String::from_utf8_lossy(v));
    let is_chunked = !response.header("transfer-encoding").is_empty();
    let length = text
        .filter(|_| !is_chunked)
        .and_then(|text| text.trim().parse::<u64>().ok());
    length.map_or(-1.0, |length| length as f64)
}

fn last_modified(response: &Response) -> Option<f64> {
    let values = response.header("last-modified");
    let text = String::from_utf8_lossy(values.first()?).into_owned();
    let date = httpdate::parse_http_date(&text).ok()?;
    let since = date
        .duration_since(std::time::SystemTime::UNIX_EPOCH)
        .ok()?;
    Some(since.as_secs_f64())
}

/// The body as the module unpacks it, and its length.
#[expect(clippy::cast_precision_loss, reason = "a length beyond 2^53 is none")]
fn body_of(module: &HttpModule, answer: &Answer) -> Result<(Vec<u8>, f64), String> {
    let response = &answer.response;
    if answer.stays {
        return Ok((Vec::new(), 0.0));
    }
    let length = match module.body_limit {
        0 => response.body_bytes(),
        most => response.body_bytes().min(most),
    };
    if matches!(&*module.compression, "" | "identity") {
        return Ok((response.raw_body().to_vec(), length as f64));
    }
    let unpacked = content::unpack_as(&module.compression, response.raw_body(), BODY_MAX);
    let body = unpacked.ok_or_else(|| format!("the body is not {}", module.compression))?;
    let length = body.len() as f64;
    Ok((body, length))
}

fn patterns_hold(module: &HttpModule, body: &[u8]) -> bool {
    let text = String::from_utf8_lossy(body);
    let matches = |regex: &regex::bytes::Regex| regex.is_match(text.as_bytes());
    !module.body_matches.iter().any(matches) && module.body_not_matches.iter().all(matches)
}

fn headers_hold(module: &HttpModule, response: &Response) -> bool {
    let holds = |rule: &HeaderMatch, wanted: bool| {
        let values = response.header(&rule.name);
        if values.is_empty() {
            return rule.allow_missing;
        }
        values.iter().any(|value| rule.regex.is_match(value)) == wanted
    };
    module.header_matches.iter().all(|rule| holds(rule, false))
        && module
            .header_not_matches
            .iter()
            .all(|rule| holds(rule, true))
}
