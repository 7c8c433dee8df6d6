//! The proxy settings of the `http` section, and the choice of a proxy as Go makes it.

use std::net::IpAddr;

use config_reader::secret::Redactor;
use ipnet::IpNet;
use net::{Endpoint, Host};

use super::section::Section;

/// The proxies between this node and the target.
pub(crate) struct ProxyModule {
    /// The proxies for `http://` and `https://` targets. Either may be empty.
    pub(crate) urls: [String; 2],
    /// The hosts that are reached directly. With `None`, even loopback uses the proxy.
    exceptions: Option<String>,
    pub(crate) connect_headers: Vec<(String, String)>,
    /// Whether this node skips its own lookup of the target's name.
    pub(crate) resolves: bool,
}

impl ProxyModule {
    /// Adds the credentials in the URLs and the headers to `secrets`.
    pub(crate) fn secrets(&self, secrets: &mut Redactor) {
        self.urls.iter().for_each(|url| secrets.url(url));
        for (name, value) in &self.connect_headers {
            secrets.header(name, value);
        }
    }

    pub(crate) fn url_for(&self, is_tls: bool, endpoint: &Endpoint) -> Option<&str> {
        let is_direct = self.exceptions.as_deref().is_some_and(|list| {
            is_loopback(&endpoint.host) || list.split(',').any(|it| covers(it.trim(), endpoint))
        });
        let url = &*self.urls[usize::from(is_tls)];
        (!is_direct && !url.is_empty()).then_some(url)
    }
}

fn is_loopback(host: &Host) -> bool {
    match host {
        Host::Ip(ip) => ip.is_loopback(),
        Host::Name(name) => &**name == "localhost",
    }
}

/// Whether one entry of `no_proxy` applies. `a.test` also covers its subdomains, and `.a.test`
/// covers only those.
fn covers(entry: &str, endpoint: &Endpoint) -> bool {
    let (pattern, port) = match entry.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => (host, Some(port)),
        _ => (entry, None),
    };
    let pattern = pattern.trim_matches(['[', ']']).to_ascii_lowercase();
    let is_covered = match &endpoint.host {
        _ if entry == "*" => true,
        Host::Ip(ip) => {
            pattern.parse::<IpAddr>() == Ok(*ip)
                || pattern.parse::<IpNet>().is_ok_and(|net| net.contains(ip))
        }
        Host::Name(name) => match pattern.trim_start_matches('*').strip_prefix('.') {
            Some(domain) => name.ends_with(&format!(".{domain}")),
            None => !pattern.is_empty() && format!(".{name}").ends_with(&format!(".{pattern}")),
        },
    };
    is_covered && port.is_none_or(|port| port.parse() == Ok(endpoint.port))
}

pub(super) fn proxy(section: &mut Section<'_>) -> Option<ProxyModule> {
    let node = section.fields.take("proxy_url");
    let at = node.as_ref().map_or(section.at, |node| node.at);
    let url = node.and_then(|node| section.text_of("proxy_url", &node));
    let url = url.unwrap_or_default();
    let no_proxy = section.text("no_proxy");
    let connect_headers = section.multimap("proxy_connect_header");
    let resolves = section.flag("skip_resolve_phase_with_proxy");
    let uses_environment = section.flag("proxy_from_environment");

    let (urls, exceptions) = match (uses_environment, url.is_empty(), no_proxy.is_empty()) {
        (true, true, true) => from_environment(|name| std::env::var(name).ok()),
        (true, ..) => {
            let message = "'proxy_from_environment' conflicts with 'proxy_url' and 'no_proxy'";
            return section.parser.decoder.fail(at, message);
        }
        (false, true, false) => {
            return section
                .parser
                .decoder
                .fail(at, "'no_proxy' needs a 'proxy_url'");
        }
        (false, true, true) if connect_headers.is_empty() => return None,
        (false, true, true) => {
            return section
                .parser
                .decoder
                .fail(at, "'proxy_connect_header' needs a 'proxy_url'");
        }
        (false, false, is_empty) => ([url.clone(), url], (!is_empty).then_some(no_proxy)),
    };

    let is_usable = |url: &String| {
        url.is_empty()
            || matches!(
                url.split_once("://"),
                Some(("http" | "socks5" | "socks5h", _))
            )
    };
    if !urls.iter().all(is_usable) {
        let message = "a 'proxy_url' other than http:// or socks5:// is not supported in this version; \
                 probes with this module fail";
        section.parser.warn(at, message);
    }

    Some(ProxyModule {
        urls,
        exceptions,
        connect_headers,
        resolves,
    })
}

fn from_environment(variable: impl Fn(&str) -> Option<String>) -> ([String; 2], Option<String>) {
    let either_case = |name: &str| {
        let values = [variable(name), variable(&name.to_ascii_lowercase())];
        let mut values = values.into_iter().flatten();
        values.find(|value| !value.is_empty()).unwrap_or_default()
    };
    let urls = ["HTTP_PROXY", "HTTPS_PROXY"].map(|name| match either_case(name) {
        url if url.is_empty() || url.contains("://") => url,
        address => format!("http://{address}"),
    });
    (urls, Some(either_case("NO_PROXY")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_environment_selects_the_proxy_by_scheme_and_host() {
        let (urls, exceptions) = from_environment(|name| match name {
            "https_proxy" => Some("proxy.test:3128".to_owned()),
            "NO_PROXY" => {
                Some("A.test, .b.test,*.c.test,d.test:8443,10.0.0.0/8,fd00::1,".to_owned())
            }
            _ => None,
        });
        let proxy = ProxyModule {
            urls,
            exceptions,
            connect_headers: Vec::new(),
            resolves: true,
        };
        let url =
            |is_tls, address: &str| proxy.url_for(is_tls, &net::parse_address(address).unwrap());
        assert_eq!(url(false, "e.test:80"), None);
        let direct = "a.test:1 x.a.test:1 x.b.test:1 x.c.test:1 d.test:8443 10.1.2.3:1 [fd00::1]:1 \
                      localhost:1 127.0.0.2:1";
        for address in direct.split(' ') {
            assert_eq!(url(true, address), None, "{address}");
        }
        for address in "xa.test:1 b.test:1 c.test:1 d.test:443 11.0.0.1:1".split(' ') {
            assert_eq!(
                url(true, address),
                Some("http://proxy.test:3128"),
                "{address}"
            );
        }
    }
}
