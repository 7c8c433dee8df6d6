//! Whether expanded text is what a probe can use: URLs, addresses, patterns, files.
//!
//! The definition keeps unexpanded text, so this runs once when a config is read and the result
//! is dropped; the probe compiles for itself. Messages never hold expanded text, which may be a
//! secret. Does not know where the text stands.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use rustls::pki_types::ServerName;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use url::Url;

use super::export::HIDDEN;
use super::take::Env;
use crate::expand::expand;
use crate::host::{check_address, is_host};
use crate::probe::{JsonPath, regexes};
use crate::secret::read_bounded;

/// The longest file of certificates that is read, in bytes.
const CA_FILE_MAX: u64 = 16 << 20;

/// What text must be once it is expanded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Check {
    /// Anything.
    Any,
    /// `http://` or `https://` with a host.
    Url,
    /// `host:port`.
    Address,
    /// `host`.
    Host,
    /// A name that a name server can be asked for.
    DnsName,
    /// `host` or `host:port`.
    AnyPort,
    /// `http://host:port`.
    Proxy,
    /// A name server's IP address, with a port if need be.
    Resolver,
    /// An HTTP method.
    Method,
    /// The value of a header.
    HeaderValue,
    /// A regex.
    Pattern,
    /// RFC 9535.
    JsonPath,
    /// A host name or an IP address.
    ServerName,
    /// A readable PEM file with at least one certificate.
    CaFile,
    /// A readable PEM file with a private key.
    KeyFile,
    /// A readable file with a secret in it.
    SecretFile,
    /// A secret that a header can carry.
    Token,
    /// The same, or nothing.
    Password,
    /// The name of basic authentication.
    Username,
}

impl Check {
    /// Whether the result is worth remembering.
    pub(super) const fn is_costly(self) -> bool {
        matches!(
            self,
            Self::Pattern | Self::JsonPath | Self::CaFile | Self::KeyFile | Self::SecretFile
        )
    }

    /// Whether it opens what the text names.
    pub(super) const fn reads_a_file(self) -> bool {
        matches!(self, Self::CaFile | Self::KeyFile | Self::SecretFile)
    }

    fn run(self, text: &str) -> Result<(), String> {
        match self {
            Self::Any => Ok(()),
            Self::Url => url(text),
            Self::Address => check_address(text),
            Self::Host => host(text),
            Self::DnsName => dns_name(text),
            Self::AnyPort => any_port(text),
            Self::Proxy => proxy(text),
            Self::Resolver => resolver(text).map(drop),
            Self::Method => method(text),
            Self::HeaderValue => header_value(text),
            Self::Pattern => pattern(text).map(drop),
            Self::JsonPath => JsonPath::parse(text).map(drop),
            Self::ServerName => server_name(text),
            Self::CaFile => ca_file(text),
            Self::KeyFile => key_file(text),
            Self::SecretFile => secret_file(text),
            Self::Token => token(text),
            Self::Password => password(text),
            Self::Username => username(text),
        }
    }
}

/// Whether `written` expands here, and to something that passes `check`.
/// Returns the estimated compiled size of a pattern or path, and 0 for other text.
pub(super) fn expands_to(written: &str, env: Env<'_>, check: Check) -> Result<usize, String> {
    let text = expand(written, env).map_err(|error| error.to_string())?;
    match check {
        Check::Pattern => pattern(&text),
        Check::JsonPath => JsonPath::parse(&text).map(|path| path.cost << 11),
        _ => check.run(&text).map(|()| 0),
    }
}

fn url(text: &str) -> Result<(), String> {
    let lower = text.get(..8).unwrap_or(text).to_ascii_lowercase();
    if !lower.starts_with("http://") && !lower.starts_with("https://") {
        return Err("the URL must begin with http:// or https://".to_owned());
    }
    // The URL standard takes any number of slashes; a third is a forgotten host.
    let after = text.split_once("://").map_or("", |(_, after)| after);
    if after.starts_with('/') {
        return Err("the URL has no host after '://'".to_owned());
    }
    // The URL standard drops or rewrites these; here they are mistakes.
    if text.contains(|c: char| c.is_control() || c == ' ' || c == '\\') {
        return Err(
            "the URL has a space, a backslash or a control character; write it as %20, / or %..."
                .to_owned(),
        );
    }
    let url = Url::parse(text).map_err(|error| format!("the URL is not valid: {error}"))?;
    if url.host_str().is_none_or(str::is_empty) {
        return Err("the URL has no host".to_owned());
    }
    if url.username() == HIDDEN || url.password() == Some(HIDDEN) {
        return Err("'***' is shown in place of a user and password and is not one".to_owned());
    }
    if text
        .split(['?', ';', '&', '=', '#'])
        .any(|part| part == HIDDEN)
    {
        return Err("'***' in the query is the placeholder for a hidden value; write the value, or %2A for a star".to_owned());
    }
    if url.port() == Some(0) {
        return Err("the URL's port is 0; write one from 1 to 65535".to_owned());
    }
    Ok(())
}

/// Whether expanded text is a `https://` URL.
pub(super) fn is_https(text: &str) -> bool {
    text.get(..8)
        .is_some_and(|head| head.eq_ignore_ascii_case("https://"))
}

fn host(text: &str) -> Result<(), String> {
    if text.parse::<Ipv6Addr>().is_ok() || is_host(text) {
        return Ok(());
    }
    Err("write a host alone, such as db.example, 10.0.0.9 or fd00::9".to_owned())
}

fn dns_name(text: &str) -> Result<(), String> {
    let example = "write a whole name, such as shop.example";
    if text.contains(['/', ':']) {
        return Err(format!("a name has neither scheme nor port; {example}"));
    }
    match hickory_proto::rr::Name::from_utf8(text) {
        Ok(_) if !text.is_empty() => Ok(()),
        _ => Err(format!(
            "no name server can be asked for this name; {example}"
        )),
    }
}

/// Whether `text` is a host, with or without a port.
fn any_port(text: &str) -> Result<(), String> {
    let is_bare = text.parse::<Ipv6Addr>().is_ok() || is_host(text);
    match is_bare {
        true => Ok(()),
        false => check_address(text),
    }
}

fn method(text: &str) -> Result<(), String> {
    const KNOWN: [&str; 8] = [
        "GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS", "PATCH", "TRACE",
    ];
    if !is_token(text) {
        return Err(
            "the method is not a word that HTTP allows; write GET, HEAD or POST".to_owned(),
        );
    }
    match KNOWN.iter().find(|known| known.eq_ignore_ascii_case(text)) {
        Some(known) if *known != text => Err(format!("methods are upper case; write {known}")),
        _ if text.eq_ignore_ascii_case("CONNECT") => {
            Err("CONNECT opens a tunnel and can't be a check; use 'tcp'".to_owned())
        }
        _ => Ok(()),
    }
}

/// Whether `text` is a token of RFC 9110: a method or the name of a header.
pub(super) fn is_token(text: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b);
    !text.is_empty() && text.bytes().all(allowed)
}

fn header_value(text: &str) -> Result<(), String> {
    if text.bytes().any(|b| (b < 32 && b != b'\t') || b == 127) {
        return Err("a header's value can't hold a line break or another control character".into());
    }
    if text.trim_matches([' ', '\t']) != text {
        return Err("a header's value can't begin or end with a space".into());
    }
    Ok(())
}

fn pattern(text: &str) -> Result<usize, String> {
    let size = regexes::compile(text, false).map(|(_, size)| size);
    size.map_err(|reason| format!("the regex is not valid: {reason}"))
}

fn server_name(text: &str) -> Result<(), String> {
    match ServerName::try_from(text) {
        Ok(_) => Ok(()),
        Err(_) => Err("the server name must be a host name or an IP address".to_owned()),
    }
}

fn ca_file(path: &str) -> Result<(), String> {
    let pem = read_bounded(path, CA_FILE_MAX).map_err(|error| error.to_string())?;
    let mut certificates = 0;
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        certificate.map_err(|error| format!("file '{path}' is not PEM: {error}"))?;
        certificates += 1;
    }
    if certificates == 0 {
        return Err(format!(
            "file '{path}' holds no PEM certificate (-----BEGIN CERTIFICATE-----)"
        ));
    }
    Ok(())
}

fn key_file(path: &str) -> Result<(), String> {
    let pem = read_bounded(path, CA_FILE_MAX).map_err(|error| error.to_string())?;
    match PrivateKeyDer::from_pem_slice(&pem) {
        Ok(_) => Ok(()),
        Err(_) => Err(format!(
            "file '{path}' holds no private key in PEM without a password (-----BEGIN PRIVATE KEY-----)"
        )),
    }
}

fn proxy(text: &str) -> Result<(), String> {
    let example = "write http://HOST:PORT or socks5://HOST:PORT";
    let known = ["http://", "socks5://", "socks5h://"];
    let rest = known.iter().find_map(|scheme| text.strip_prefix(scheme));
    let rest = rest.ok_or(example)?;
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    let (login, place) = rest.rsplit_once('@').unwrap_or(("", rest));
    if login.split(':').any(|part| part == HIDDEN) {
        return Err(
            "'***' is the placeholder for a hidden user or password; write the value or ${NAME}"
                .to_owned(),
        );
    }
    check_address(place).map_err(|_| example.to_owned())
}

/// Where a name server is, and whether it is asked over TCP from the beginning.
pub(crate) fn resolver(text: &str) -> Result<(SocketAddr, bool), String> {
    let by_tcp = text.strip_prefix("tcp://");
    let place = by_tcp
        .or_else(|| text.strip_prefix("udp://"))
        .unwrap_or(text);
    let bare = place.trim_matches(['[', ']']).parse::<IpAddr>();
    let address = bare
        .map(|ip| SocketAddr::new(ip, 53))
        .or_else(|_| place.parse());
    match address {
        Ok(address) if address.port() != 0 => Ok((address, by_tcp.is_some())),
        _ => Err(
            "write the IP address of a name server, such as 10.0.0.53 or tcp://10.0.0.53:5353"
                .to_owned(),
        ),
    }
}

fn secret_file(path: &str) -> Result<(), String> {
    // The path is expanded already; a dollar in it must not be expanded again.
    let secret = crate::secret::read_file(path).map_err(|error| error.to_string())?;
    token(secret.expose()).map_err(|message| format!("file '{path}': {message}"))
}

fn token(text: &str) -> Result<(), String> {
    if text.is_empty() {
        return Err("the secret is empty".to_owned());
    }
    if text == HIDDEN {
        return Err(
            "'***' is shown in place of a secret and is not one; write the secret or ${NAME}"
                .to_owned(),
        );
    }
    if text.bytes().any(|b| b < 32 || b == 127) {
        return Err(
            "the secret has a line break or control character that no header can carry".to_owned(),
        );
    }
    Ok(())
}

/// Services that take a key instead of a user and a password leave one of them empty.
fn password(text: &str) -> Result<(), String> {
    if text.is_empty() {
        return Ok(());
    }
    token(text)
}

fn username(text: &str) -> Result<(), String> {
    if text.contains(':') {
        return Err("a username of basic authentication can't hold a ':'".to_owned());
    }
    password(text)
}
