//! Prepares the request bytes and response conditions of an `http` probe.

use std::sync::Arc;

use config_reader::is_token;
use model::SecretSource;
use net::proxy::{Proxy, basic, credentials};
use net::{Alpn, ConnectOptions, Resolver, Tls, endpoint_of, lock, options};
use url::Url;

use super::auth::Auth;
use super::dynamic::Dynamic;
use super::expect::{Conditions, Statuses};
use super::keep::is_repeatable;
use super::request::Request;
use super::{BodyRule, HeaderCondition, Http};
use crate::Preparer;

pub(crate) enum HttpCheck {
    Fixed(PreparedHttp),
    Dynamic(Box<Dynamic>),
}

impl HttpCheck {
    pub(crate) const fn keeps_alive(&self) -> bool {
        match self {
            Self::Fixed(http) => http.keep_alive,
            Self::Dynamic(http) => http.base.keep_alive,
        }
    }
}

/// A serialized request and the conditions on its response.
#[derive(Clone)]
pub(crate) struct PreparedHttp {
    pub(crate) request: Box<[u8]>,
    pub(crate) status: Statuses,
    pub(crate) conditions: Option<Arc<Conditions>>,
    pub(crate) max_body: u32,
    pub(crate) redirects: u8,
    pub(crate) keep_alive: bool,
    pub(crate) bodiless: bool,
    pub(crate) is_stream: bool,
    /// The maximum latency in milliseconds, or 0 for no limit.
    pub(crate) slowest: u32,
}

impl Preparer<'_> {
    pub(crate) fn http(&mut self, http: &Http) -> Option<(ConnectOptions, PreparedHttp)> {
        let url = self.url(&http.url);
        let method = self.expanded(&http.method);
        // A reused connection may be dead, and only idempotent requests can be retried.
        let keep_alive = http.keep_alive
            && !http.ignores_keep_alive()
            && method.as_deref().is_some_and(is_repeatable);
        let request = self.request(http, method.as_deref(), url.as_ref(), keep_alive);
        let conditions = self.conditions(http);

        let url = url?;
        let endpoint = endpoint_of(&url)?;
        let starts_secure = url.scheme() == "https";
        let is_custom = http.tls != Tls::default() || http.expect.cert_valid_for.is_some();
        let alpn = if http.http2 {
            Alpn::Http1And2
        } else {
            Alpn::Http
        };
        let tls =
            (starts_secure || is_custom).then_some((&http.tls, http.expect.cert_valid_for, alpn));

        let options = ConnectOptions {
            close: http.close,
            starts_secure,
            ..self.options(endpoint, http.family, tls)?
        };
        let options = self.routed(http, options)?;

        let request = request?;
        self.hide_secrets(http, &request);
        let prepared = PreparedHttp {
            request,
            status: Statuses::new(&http.expect.status),
            conditions,
            max_body: http.max_body,
            redirects: http.redirects,
            keep_alive,
            bodiless: method.as_deref() == Some("HEAD"),
            is_stream: http.stream,
            slowest: http.expect.latency.map_or(0, |most| {
                u32::try_from(most.as_millis()).map_or(u32::MAX, |ms| ms.max(1))
            }),
        };
        Some((options, prepared))
    }

    /// Adds the proxy and the resolver of `http` to `options`.
    pub(super) fn routed(
        &mut self,
        http: &Http,
        mut options: ConnectOptions,
    ) -> Option<ConnectOptions> {
        if let Some(proxy) = &http.proxy {
            options.proxy = Some(Box::new(self.proxy(proxy)?));
        }
        if let Some(resolver) = &http.resolver {
            options.names = Some(self.resolver(resolver)?);
        }
        Some(options)
    }

    fn hide_secrets(&mut self, http: &Http, request: &[u8]) {
        if let Some(request) = Request::parse(request) {
            request.secrets(&mut self.secrets);
            // A path segment that comes from a variable may be a token.
            let path = request.path.split('?').next();
            let path = path.filter(|_| http.url.contains("${")).unwrap_or_default();
            let segments = path.split('/').filter(|it| !http.url.contains(it));
            segments.for_each(|segment| self.secrets.add(segment));
        }

        if let Some(proxy) = &http.proxy {
            self.secrets
                .url(&self.expander()(proxy).unwrap_or_default());
        }

        self.hide_variables(http.body.as_deref().unwrap_or_default());
        for rule in &http.expect.body {
            match rule {
                BodyRule::Matches(it) | BodyRule::NotMatches(it) => self.hide_variables(it),
                BodyRule::Json(rule) => self.hide_variables(&rule.value),
            }
        }
        for rule in &http.expect.headers {
            if let HeaderCondition::Matches(it) | HeaderCondition::NotMatches(it) = &rule.condition
            {
                self.hide_variables(it);
            }
        }
    }

    fn conditions(&mut self, http: &Http) -> Option<Arc<Conditions>> {
        let mut patterns = lock(&self.shared.patterns);
        let compiled = Conditions::compile(&http.expect, &mut patterns, &self.expander());
        drop(patterns);
        match compiled {
            Ok(conditions) => conditions.map(Arc::new),
            Err(errors) => {
                self.errors.extend(errors);
                None
            }
        }
    }

    pub(crate) fn url(&mut self, text: &str) -> Option<Url> {
        let expanded = self.expanded_address(text)?;
        // Errors quote the unexpanded text, because the expanded text may contain a secret.
        let text = model::redact::url(text);
        match Url::parse(&expanded) {
            Ok(url) if !matches!(url.scheme(), "http" | "https") => {
                self.fail(format!("URL {text:?} must start with http:// or https://"))
            }
            Ok(url) if url.host().is_none() || url.port() == Some(0) => {
                self.fail(format!("URL {text:?} has no host or an invalid port"))
            }
            Ok(url) => Some(url),
            Err(error) => self.fail(format!("invalid URL {text:?}: {error}")),
        }
    }

    fn request(
        &mut self,
        http: &Http,
        method: Option<&str>,
        url: Option<&Url>,
        keep_alive: bool,
    ) -> Option<Box<[u8]>> {
        if method.is_some_and(|method| !is_token(method)) {
            self.error(format!("invalid HTTP method {:?}", http.method));
        }

        let mut headers = self.headers(http);
        let is_given = |name: &str| headers.iter().any(|(n, _)| n.eq_ignore_ascii_case(name));
        if !http.expect.body.is_empty() && !is_given("accept-encoding") {
            // Without this header, the server may use any encoding.
            headers.push(("Accept-Encoding".to_owned(), "identity".to_owned()));
        }

        if !headers
            .iter()
            .any(|(name, _)| name.eq_ignore_ascii_case("authorization"))
        {
            let auth = self.auth(http.auth.as_ref(), url);
            headers.extend(auth.map(|value| ("Authorization".to_owned(), value)));
        }

        let body = http.body.as_ref().and_then(|body| self.expanded(body));
        let request = Request::new(method?, url?, headers, body.as_deref(), keep_alive);
        Some(request.bytes())
    }

    fn headers(&mut self, http: &Http) -> Vec<(String, String)> {
        let mut headers = Vec::with_capacity(http.headers.len());
        for (name, value) in &http.headers {
            if !is_token(name) {
                self.error(format!("invalid header name {name:?}"));
            }
            let Some(value) = self.expanded(value) else {
                continue;
            };
            if value.chars().any(|c| c.is_control() && c != '\t') {
                self.error(format!(
                    "header {name:?} has a control character in its value"
                ));
            }
            headers.push((name.as_ref().to_owned(), value));
        }
        for (name, path) in &http.header_files {
            let value = self.secret(&SecretSource::File(path.clone()));
            headers.extend(value.map(|value| (name.as_ref().to_owned(), value)));
        }
        headers
    }

    fn proxy(&mut self, written: &str) -> Option<Proxy> {
        if !self.is_trusted {
            // A proxy would bypass the address restrictions.
            return self.fail("targets created through the API cannot use 'proxy'");
        }
        let url = Url::parse(&self.expanded(written)?);
        let proxy = url.map_err(|_| "invalid URL");
        let proxy = proxy.and_then(|url| Proxy::at(&url, String::new()));
        proxy
            .map_err(|error| self.error(format!("'proxy': {error}")))
            .ok()
    }

    fn resolver(&mut self, written: &str) -> Option<Arc<Resolver>> {
        if !self.is_trusted {
            // A custom resolver would bypass the address restrictions.
            return self.fail("targets created through the API cannot use 'resolver'");
        }
        let resolver = options::resolver(&self.expanded(written)?);
        let resolver = resolver.map_err(|error| self.error(format!("'resolver': {error}")));
        Some(self.shared.resolvers.get(resolver.ok()?))
    }

    fn auth(&mut self, auth: Option<&Auth>, url: Option<&Url>) -> Option<String> {
        let value = match auth {
            Some(Auth::Basic(user, source)) => {
                let user = self.expanded(user)?;
                let password = self.secret(source)?;
                basic(&user, &password)
            }
            Some(Auth::Bearer(source)) => format!("Bearer {}", self.secret(source)?),
            None => {
                let (user, password) = credentials(url?)?;
                basic(&user, &password)
            }
        };
        if value.chars().any(char::is_control) {
            return self
                .fail("the secret must not contain line breaks or other control characters");
        }
        Some(value)
    }
}
