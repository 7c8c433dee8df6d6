//! HTTP requests. A target stores only the serialized bytes, which are parsed again for redirects
//! and HTTP/2.

use url::{Position, Url};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) method: String,
    /// Path and query.
    pub(crate) path: String,
    /// Values are bytes, because cookies are returned unchanged.
    pub(crate) headers: Vec<(String, Vec<u8>)>,
    pub(crate) body: Vec<u8>,
}

const USER_AGENT: &str = concat!("roundsman/", env!("CARGO_PKG_VERSION"));

impl Request {
    /// Adds the credentials in the query, the headers and the body to `secrets`.
    pub(crate) fn secrets(&self, secrets: &mut config_reader::secret::Redactor) {
        secrets.url(&self.path);
        for (name, value) in &self.headers {
            secrets.header(name, &String::from_utf8_lossy(value));
        }
        secrets.line(&String::from_utf8_lossy(&self.body));
    }

    /// A request for `url` with `headers`, and the default headers that they do not override.
    pub(crate) fn new(
        method: &str,
        url: &Url,
        headers: Vec<(String, String)>,
        body: Option<&str>,
        keep_alive: bool,
    ) -> Self {
        let mut request = Self {
            method: method.to_owned(),
            path: path_of(url),
            headers: Vec::new(),
            body: body.unwrap_or_default().into(),
        };

        let connection = if keep_alive { None } else { Some("close") };
        let defaults = [
            ("Host", Some(authority(url))),
            ("User-Agent", Some(USER_AGENT.to_owned())),
            ("Accept", Some("*/*".to_owned())),
            ("Connection", connection.map(str::to_owned)),
            ("Content-Length", length(method, body)),
        ];
        for (name, value) in defaults {
            let replaced = headers.iter().any(|(n, _)| n.eq_ignore_ascii_case(name));
            if let Some(value) = value.filter(|_| !replaced) {
                request.headers.push((name.to_owned(), value.into()));
            }
        }

        let given = headers.into_iter();
        let given = given.map(|(name, value)| (name, value.into_bytes()));
        request.headers.extend(given);
        request
    }

    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let mut slots = vec![httparse::EMPTY_HEADER; 256];
        let mut parsed = httparse::Request::new(&mut slots);
        let Ok(httparse::Status::Complete(head)) = parsed.parse(bytes) else {
            return None;
        };
        let headers = parsed.headers.iter();
        Some(Self {
            method: parsed.method?.to_owned(),
            path: parsed.path?.to_owned(),
            headers: headers
                .map(|h| (h.name.to_owned(), h.value.to_vec()))
                .collect(),
            body: bytes[head..].to_vec(),
        })
    }

    /// The request in HTTP/1.1 syntax.
    pub(crate) fn bytes(&self) -> Box<[u8]> {
        let mut out = format!("{} {} HTTP/1.1\r\n", self.method, self.path).into_bytes();
        for (name, value) in &self.headers {
            out.extend_from_slice(name.as_bytes());
            out.extend_from_slice(b": ");
            out.extend_from_slice(value);
            out.extend_from_slice(b"\r\n");
        }
        out.extend_from_slice(b"\r\n");
        out.extend_from_slice(&self.body);
        out.into()
    }

    pub(crate) fn set(&mut self, name: &str, value: impl Into<Vec<u8>>) {
        self.remove(name);
        self.headers.insert(0, (name.to_owned(), value.into()));
    }

    /// Sets the value of a header without changing the order of the headers.
    pub(crate) fn replace(&mut self, name: &str, value: String) {
        let mut headers = self.headers.iter_mut();
        match headers.find(|(n, _)| n.eq_ignore_ascii_case(name)) {
            Some((_, old)) => *old = value.into(),
            None => self.headers.push((name.to_owned(), value.into())),
        }
    }

    /// The first value of the header `name`; empty if it is missing.
    pub(crate) fn header(&self, name: &str) -> &[u8] {
        let mut headers = self.headers.iter();
        let found = headers.find(|(n, _)| n.eq_ignore_ascii_case(name));
        found.map_or(&[], |(_, value)| value)
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.headers.retain(|(n, _)| !n.eq_ignore_ascii_case(name));
    }
}

/// Methods that expect a body declare a length even if it is empty.
fn length(method: &str, body: Option<&str>) -> Option<String> {
    let expects_body = matches!(method, "POST" | "PUT" | "PATCH");
    match body {
        Some(body) => Some(body.len().to_string()),
        None => expects_body.then(|| "0".to_owned()),
    }
}

pub(crate) fn path_of(url: &Url) -> String {
    url[Position::BeforePath..Position::AfterQuery].to_owned()
}

/// The host, and the port unless it is the scheme's default.
pub(crate) fn authority(url: &Url) -> String {
    url[Position::BeforeHost..Position::AfterPort].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsing_reverses_serialization() {
        let url = Url::parse("http://[::1]:8080/a?b=c#d").unwrap();
        let headers = vec![("X-Key".to_owned(), "v".to_owned())];
        let request = Request::new("POST", &url, headers, Some("body"), true);
        let bytes = request.bytes();
        let text = String::from_utf8(bytes.to_vec()).unwrap();
        assert!(
            text.starts_with("POST /a?b=c HTTP/1.1\r\nHost: [::1]:8080\r\nUser-Agent: roundsman/")
        );
        assert!(
            text.ends_with("Content-Length: 4\r\nX-Key: v\r\n\r\nbody"),
            "{text}"
        );
        assert_eq!(Request::parse(&bytes), Some(request));
    }

    #[test]
    fn configured_headers_override_the_defaults() {
        let url = Url::parse("http://x/").unwrap();
        let headers = vec![("host".to_owned(), "other".to_owned())];
        let request = Request::new("GET", &url, headers, None, false);
        let hosts = request
            .headers
            .iter()
            .filter(|(n, _)| n.eq_ignore_ascii_case("host"));
        assert_eq!(hosts.map(|(_, v)| &**v).collect::<Vec<_>>(), [b"other"]);
    }
}
