//! Infers a target's kind and name from an address that a user typed or listed.

pub mod expiry;

use std::net::{IpAddr, Ipv6Addr};

use model::{check_name, redact};
use probes::profile::{Address, Profile, Transport};

/// The scheme in lower case, or an empty string, and the text after it.
pub fn split_scheme(address: &str) -> (String, &str) {
    let is_scheme = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || c == '+');
    match address.split_once("://") {
        Some((scheme, rest)) if is_scheme(scheme) => (scheme.to_ascii_lowercase(), rest),
        _ => (String::new(), address),
    }
}

/// Returns `None` for a scheme that no kind has.
pub fn kind(address: &str) -> Option<&'static str> {
    let (scheme, rest) = split_scheme(address);
    Some(match &*scheme {
        "" if rest.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() => "icmp",
        "" if net::has_port(rest) && !rest.contains(['/', '?', '@']) => "tcp",
        "" => "http",
        scheme => Profile::with_scheme(scheme).map(|(profile, _)| profile.name)?,
    })
}

/// Whether the probes of `kind` have an address.
pub fn is_needed(kind: &str) -> bool {
    form(kind).is_some()
}

fn form(kind: &str) -> Option<Address> {
    Profile::named(kind)?.address
}

/// The probe's key for `address`.
pub fn key(kind: &str, address: &str) -> &'static str {
    form(kind).map_or("address", |form| form.key(address))
}

/// Adds the scheme that `kind` needs, or removes one that it does not.
pub fn complete(kind: &str, address: &str) -> String {
    let (scheme, rest) = split_scheme(address);
    let host = rest.split(['/', '?', '#']).next().unwrap_or(rest);
    match (form(kind), &*scheme) {
        (Some(Address::Url), "") => match rest.parse::<Ipv6Addr>() {
            Ok(_) => url(kind, Transport::Tls, &format!("[{rest}]")),
            Err(_) if host.ends_with(":80") => url(kind, Transport::Tcp, rest),
            Err(_) => url(kind, Transport::Tls, rest),
        },
        (Some(Address::Domain), _) => host.to_owned(),
        (Some(Address::Url | Address::UrlOrSocket), _) | (_, "") => address.to_owned(),
        _ => rest.trim_end_matches('/').to_owned(),
    }
}

/// `rest` behind the scheme that `kind` has for `transport`.
fn url(kind: &str, transport: Transport, rest: &str) -> String {
    let scheme = Profile::named(kind)
        .into_iter()
        .flat_map(|profile| profile.schemes)
        .find(|scheme| scheme.transport == Some(transport))
        .expect("a kind with URLs has schemes for TCP and TLS");
    format!("{}://{rest}", scheme.name)
}

/// Whether the scheme stands for the probe's `tls` key. Returns `None` if `kind` would ignore its meaning.
pub fn implies_tls(kind: &str, address: &str) -> Option<bool> {
    let (scheme, _) = split_scheme(address);
    match form(kind) {
        Some(Address::Socket(transports)) if !scheme.is_empty() => {
            let (_, scheme) = Profile::with_scheme(&scheme)?;
            let transport = scheme.transport.filter(|it| transports.contains(it))?;
            // A kind that always uses TLS has no such key.
            Some(transport == Transport::Tls && transports.contains(&Transport::Tcp))
        }
        _ => Some(false),
    }
}

/// A name for the target: the host and port, without the parts that may be secret.
pub fn name(address: &str) -> String {
    let shown = redact::url(address);
    let mut authority = split_scheme(&shown).1.split(['/', '?', '#', ';']);
    let host = authority.next().and_then(|it| it.rsplit('@').next());
    let is_name = |host: &&str| check_name(host).is_ok() && !matches!(*host, "." | "..");
    host.filter(is_name).unwrap_or("target").to_owned()
}

#[cfg(test)]
mod tests {
    use probes::Probe;
    use probes::target::parse_target;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_scheme_belongs_to_one_kind() {
        for profile in Profile::all() {
            for scheme in profile.schemes {
                assert_eq!(kind(&format!("{}://a", scheme.name)), Some(profile.name));
            }
        }
        assert_eq!(kind("ftp://a"), None);
    }

    #[test]
    fn a_kind_with_urls_uses_tls_except_on_port_80() {
        for profile in Profile::all() {
            if profile.address == Some(Address::Url) {
                let plain = complete(profile.name, "a:80");
                let secure = complete(profile.name, "a:81");
                assert_eq!(implies_tls("tcp", &plain), Some(false), "{plain}");
                assert_eq!(implies_tls("tcp", &secure), Some(true), "{secure}");
            }
        }
    }

    #[test]
    fn a_socket_accepts_only_the_schemes_of_its_transports() {
        for (kind, address, expected) in [
            ("tcp", "a:1", Some(false)),
            ("grpc", "HTTPS://a:1", Some(true)),
            ("tls", "wss://a:1", Some(false)),
            ("tls", "http://a:1", None),
            ("udp", "tcp://a:1", None),
            ("tcp", "postgres://a:1", None),
            ("tcp", "ftp://a:1", None),
            ("icmp", "https://a", Some(false)),
        ] {
            assert_eq!(implies_tls(kind, address), expected, "{kind} {address}");
        }
    }

    #[test]
    fn check_reads_a_url_like_the_form() {
        for url in [
            "ping://a.example",
            "icmp://a.example/",
            "https://a.example/b",
            "wss://a.example/b",
            "tcp://a.example:1",
            "tls://a.example:1",
            "grpcs://a.example:1",
            "dns://a.example",
            "domain://example.org",
            "postgresql://me@a.example/b",
        ] {
            let kind = kind(url).unwrap();
            let mut settings = json!({ key(kind, url): complete(kind, url) });
            if implies_tls(kind, url) == Some(true) {
                settings["tls"] = true.into();
            }
            let text = json!({ kind: settings }).to_string();
            let target = parse_target("t", &text, &|_| None).unwrap();
            assert_eq!(Probe::from_url(url), Ok(Probe::of(&target)), "{url}");
        }
    }
}
