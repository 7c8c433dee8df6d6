//! The `http` prober: builds the module's request, sends it, and records each hop's metrics.

mod rules;

use std::sync::Arc;
use std::time::Duration;

use config_reader::secret;
use model::Phase;
use net::proxy::{Proxy, basic};
use net::{Alpn, Endpoint, Host, Trace, endpoint_of};
use url::Url;

use super::modules::{Credentials, HttpModule, ProxyModule, SecretText};
use super::{Failure, Probing, connect, oauth};
use crate::http::cookie::Jar;
use crate::http::redirect::{self, Client, is_redirect, location, redacted};
use crate::http::request::{Request, authority};
use crate::http::response::{Body, ReadOptions, Response};
use crate::http::{exchange, http2};

/// The largest body that is stored for matching.
const BODY_MAX: u32 = 64 << 20;
const REDIRECTS_MAX: u8 = 10;
/// Servers and firewalls may allow the exporter by this name.
pub(super) const USER_AGENT: &str = "Blackbox-Exporter/0.28.0";

const DURATION: &str = "probe_http_duration_seconds";

pub(super) async fn run(probing: &Probing<'_>, module: &HttpModule) -> Result<bool, Failure> {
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
    if module.has_json_rules() {
        gauges.set("probe_failed_due_to_cel", 0.0);
    }

    let target = &probing.request.target;
    let lower = target.to_ascii_lowercase();
    let has_scheme = lower.starts_with("http://") || lower.starts_with("https://");
    let url = Url::parse(&format!(
        "{}{target}",
        if has_scheme { "" } else { "http://" }
    ));
    let url = url.map_err(|error| format!("the target is not a valid URL: {error}"))?;
    let mut endpoint = endpoint_of(&url).ok_or("the target has no host")?;
    if !module.proxy.as_ref().is_some_and(|proxy| proxy.resolves) {
        endpoint = probing
            .resolve(&endpoint, module.ip.0, Some(DURATION))
            .await?;
    }

    for phase in ["connect", "processing", "tls", "transfer"] {
        gauges.add_phase(DURATION, phase, Duration::ZERO);
    }

    let mut request = request(probing, module, &url)?;
    if let Some(settings) = &module.oauth {
        request.set("Authorization", oauth::fetch(probing, settings).await?);
    }
    request.secrets(&mut gauges.secrets.borrow_mut());
    if let Some(proxy) = &module.proxy {
        proxy.secrets(&mut gauges.secrets.borrow_mut());
    }

    let mut client = Prober {
        probing,
        module,
        first_host: url.host_str().unwrap_or_default().to_owned(),
        resolved: Some(endpoint.host.clone()),
        is_get: false,
        redirects: 0,
        last: Hop::default(),
    };
    let mut response = Arc::new(client.send(&request, &url, &endpoint).await?);
    if !client.is_final(&response).await? {
        let jar = &mut Jar::default();
        response =
            redirect::follow(&mut client, jar, request, url, response, REDIRECTS_MAX).await?;
    }
    Ok(rules::evaluate(probing, module, &response, &client.last).await)
}

/// How a response was received.
#[derive(Default)]
struct Hop {
    is_tls: bool,
    is_http2: bool,
    /// The body was read to its end without an error.
    is_complete: bool,
    /// The response is a redirect that was not followed.
    is_unfollowed: bool,
}

struct Prober<'a> {
    probing: &'a Probing<'a>,
    module: &'a HttpModule,
    /// The only host to which the module's `server_name` applies.
    first_host: String,
    /// The address of the first request. Relative redirects stay at this address.
    resolved: Option<Host>,
    /// Whether a redirect has changed the method to GET.
    is_get: bool,
    redirects: u8,
    last: Hop,
}

impl Prober<'_> {
    /// Applies the rules for redirects in which Go differs from browsers.
    fn adapt(&self, request: &Request, url: &Url) -> Request {
        let mut request = request.clone();
        if self.is_get && request.method != "HEAD" {
            "GET".clone_into(&mut request.method);
            request.body.clear();
            request.remove("Content-Length");
        }
        if self.resolved.is_none() {
            request.set("Host", authority(url));
        }
        if let Some(login) = login(url).filter(|_| request.header("Authorization").is_empty()) {
            let mut secrets = self.probing.gauges.secrets.borrow_mut();
            secrets.header("Authorization", &login);
            request.set("Authorization", login);
        }
        request
    }
}

impl Client for Prober<'_> {
    type Error = Failure;
    const DETECTS_LOOPS: bool = false;

    /// A broken body is not an error here, because the exporter still reports the head.
    async fn send(
        &mut self,
        request: &Request,
        url: &Url,
        endpoint: &Endpoint,
    ) -> Result<Response, Failure> {
        let probing = self.probing;
        let module = self.module;
        let gauges = &self.probing.gauges;
        let request = &self.adapt(request, url);
        let is_tls = url.scheme() == "https";

        let alpn = if module.no_http2 {
            Alpn::Http
        } else {
            Alpn::Http1And2
        };
        let name = server_name(request, url);
        let secure = || {
            if url.host_str() == Some(&self.first_host) {
                probing.secure(&module.tls, &name, alpn)
            } else {
                probing.secure_as(&module.tls, &name, alpn)
            }
        };

        let endpoint = Endpoint {
            host: self.resolved.as_ref().unwrap_or(&endpoint.host).clone(),
            port: endpoint.port,
        };
        let mut options = probing.options(endpoint, is_tls.then(secure).transpose()?);
        options.proxy = proxy(module.proxy.as_ref(), is_tls, &options.endpoint)?;
        if options.proxy.is_some() {
            // A proxy filters by name, and may see other addresses than this node does.
            options.endpoint = endpoint_of(url).ok_or("the target has no host")?;
        }

        gauges.clear_tls();
        let trace = Trace::start();
        let run = probing.run(&options, &trace);
        let report = |phases: [(&str, Phase); 2]| {
            let times = trace.outcome(Ok(())).phases;
            for (label, phase) in phases {
                gauges.add_phase(DURATION, label, times.get(phase));
            }
        };

        gauges.log(format!("requesting {}", redacted(url)));
        let socket = connect(&run).await.inspect_err(|_| {
            // The exporter omits this metric, so its expiry alerts resolve once a certificate expires.
            if let Some(expiry) = trace.outcome(Ok(())).cert_expiry {
                #[expect(clippy::cast_precision_loss, reason = "Unix times are below 2^53")]
                gauges.set("probe_ssl_earliest_cert_expiry", (expiry.0 / 1_000) as f64);
            }
        })?;
        report([("connect", Phase::Connect), ("tls", Phase::Tls)]);
        if self.redirects > 0 {
            gauges.add_phase(
                DURATION,
                "resolve",
                trace.outcome(Ok(())).phases.get(Phase::Resolve),
            );
        }
        probing.certified(&socket, &trace, &module.tls);

        let is_http2 = http2::is_negotiated(&socket);
        let mut response = Response::new(read_options(module, request));
        // A proxy selects the site by the request line, in which Go repeats the `Host` header.
        let site = format!("http://{}", String::from_utf8_lossy(request.header("Host")));
        let origin = endpoint_of(Url::parse(&site).as_ref().unwrap_or(url));
        let origin = origin.ok_or("the target has no host")?;

        let result = exchange::once(&run, socket, &origin, &request.bytes(), &mut response).await;
        let is_complete = result.is_ok();
        match result.map_err(Failure::from) {
            Err(failure) if response.status() == 0 => return Err(failure),
            Err(failure) => probing.log(failure),
            Ok(()) => {}
        }
        report([
            ("processing", Phase::Processing),
            ("transfer", Phase::Transfer),
        ]);
        gauges.log(format!("received status {}", response.status()));

        self.last = Hop {
            is_tls,
            is_http2,
            is_complete,
            is_unfollowed: false,
        };
        Ok(response)
    }

    /// At the redirect limit, the exporter evaluates the last response instead of failing.
    async fn is_final(&mut self, response: &Arc<Response>) -> Result<bool, Failure> {
        let Some(next) = location(response).filter(|_| is_redirect(response.status())) else {
            return Ok(true);
        };
        if Url::parse(&next).is_ok() || next.replace('\\', "/").starts_with("//") {
            self.resolved = None;
        }
        self.is_get |= matches!(response.status(), 301..=303);
        self.redirects += 1;
        self.probing
            .gauges
            .set("probe_http_redirects", f64::from(self.redirects));
        self.last.is_unfollowed = self.module.no_redirects || self.redirects > REDIRECTS_MAX;
        Ok(self.last.is_unfollowed)
    }
}

fn read_options(module: &HttpModule, request: &Request) -> ReadOptions {
    let store =
        module.has_body_rules() || module.has_json_rules() || !module.compression.is_empty();
    let limit = u32::try_from(module.body_limit).ok().filter(|&it| it > 0);
    let ceiling = if store { BODY_MAX } else { u32::MAX };
    ReadOptions {
        bodiless: request.method == "HEAD",
        head: true,
        redirect: true,
        body: Body::Measure { store },
        max_body: limit.map_or(ceiling, |limit| limit.min(ceiling)),
    }
}

/// The TLS server name: the `Host` header without its port, which may differ from the URL's host.
fn server_name(request: &Request, url: &Url) -> String {
    let host = match request.header("Host") {
        b"" => authority(url),
        host => String::from_utf8_lossy(host).into_owned(),
    };
    match host.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name.to_owned(),
        _ => host,
    }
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
    if !probing.request.hostname.is_empty() {
        add("Host", probing.request.hostname.clone());
    }
    if let Some(login) = login(url) {
        add("Authorization", login);
    }
    if let Some(credentials) = &module.credentials {
        add("Authorization", authorization(credentials)?);
    }

    let method = if module.method.is_empty() {
        "GET"
    } else {
        &module.method
    };
    headers.extend(read_headers(&module.more_headers)?);
    let has_accept = is_given(&headers, "accept");
    check_headers(&headers)?;
    let mut request = Request::new(method, url, headers, None, false);

    if !has_accept {
        request.remove("Accept");
    }

    request.body = match &*module.body_file {
        "" => module.body.clone(),
        path => secret::read_bounded(path, BODY_MAX.into()).map_err(|it| it.to_string())?,
    };
    if !request.body.is_empty() {
        request.remove("Content-Length");
        let length = request.body.len().to_string();
        request
            .headers
            .push(("Content-Length".to_owned(), length.into()));
    }
    Ok(request)
}

pub(super) fn read_headers(
    headers: &[(String, SecretText)],
) -> Result<Vec<(String, String)>, String> {
    let read = |(name, value): &(String, SecretText)| Ok((name.clone(), read_secret(value)?));
    headers.iter().map(read).collect()
}

pub(super) fn check_headers(headers: &[(String, String)]) -> Result<(), String> {
    let is_invalid = |(name, value): &(String, String)| {
        name.is_empty() || [name, value].iter().any(|t| t.contains(['\r', '\n']))
    };
    if headers.iter().any(is_invalid) {
        Err("a header has an empty name or contains a line break".to_owned())
    } else {
        Ok(())
    }
}

pub(super) fn read_secret(secret: &SecretText) -> Result<String, String> {
    match secret {
        SecretText::Written(secret) => Ok(secret.expose().to_owned()),
        SecretText::File(path) => {
            let secret = secret::read_file(path).map_err(|error| error.to_string())?;
            Ok(secret.expose().trim().to_owned())
        }
    }
}

/// The `Authorization` header for the credentials in a URL.
fn login(url: &Url) -> Option<String> {
    net::proxy::credentials(url).map(|(user, password)| basic(&user, &password))
}

pub(super) fn proxy(
    module: Option<&ProxyModule>,
    is_tls: bool,
    endpoint: &Endpoint,
) -> Result<Option<Box<Proxy>>, String> {
    let Some((module, url)) = module.and_then(|it| Some((it, it.url_for(is_tls, endpoint)?)))
    else {
        return Ok(None);
    };
    let url = Url::parse(url).map_err(|error| format!("invalid 'proxy_url': {error}"))?;
    let headers = module.connect_headers.iter();
    let lines = headers.map(|(name, value)| format!("{name}: {value}\r\n"));
    let proxy = Proxy::at(&url, lines.collect());
    proxy
        .map(|proxy| Some(Box::new(proxy)))
        .map_err(|why| format!("unsupported 'proxy_url': {why}"))
}

pub(super) fn authorization(credentials: &Credentials) -> Result<String, String> {
    Ok(match credentials {
        Credentials::Basic(user, password) => basic(&read_secret(user)?, &read_secret(password)?),
        Credentials::Other(scheme, secret) => format!("{scheme} {}", read_secret(secret)?),
    })
}
