//! The names by which the mail client identifies itself: in EHLO, and in the ID of a mail.

use std::net::IpAddr;

use lettre::transport::smtp::extension::ClientId;

/// A valid name that belongs to no machine (RFC 6761, 6.4).
const UNNAMED: &str = "roundsman.invalid";
/// The labels of the names that installers give to any machine. They may have a suffix, as in `localhost4`.
const PLACEHOLDERS: [&str; 4] = ["localhost", "localdomain", "ip6-localhost", "ip6-loopback"];
const NAME_MAX: usize = 253;
const LABEL_MAX: usize = 63;

/// The name for EHLO. Servers reject one that is invalid, is not fully qualified or means localhost.
///
/// A client without a name sends the address of its end of the connection (RFC 5321, 4.1.4).
pub(super) fn client(host_name: &str, sender_domain: &str, address: Option<IpAddr>) -> ClientId {
    if let Some(name) = qualified(host_name).or_else(|| qualified(sender_domain)) {
        return ClientId::Domain(name);
    }

    match address.map(|address| address.to_canonical()) {
        Some(IpAddr::V4(address)) if !address.is_loopback() => ClientId::Ipv4(address),
        Some(IpAddr::V6(address)) if !address.is_loopback() => ClientId::Ipv6(address),
        _ => ClientId::Domain(UNNAMED.to_owned()),
    }
}

/// The domain of a Message-ID. It is not the host name, because all nodes must give a bulletin the same ID.
pub(super) fn id_domain(sender_domain: &str) -> String {
    qualified(sender_domain).unwrap_or_else(|| UNNAMED.to_owned())
}

/// The name in ASCII, if it is a fully qualified domain (RFC 5321, 4.1.2) and no placeholder.
fn qualified(name: &str) -> Option<String> {
    let name = name.strip_suffix('.').unwrap_or(name);
    let Ok(url::Host::Domain(name)) = url::Host::parse(name) else {
        return None;
    };

    let is_valid = name.len() <= NAME_MAX && name.contains('.') && name.split('.').all(is_label);
    is_valid.then_some(name)
}

fn is_label(label: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    let stem = label.trim_end_matches(|letter: char| letter.is_ascii_digit());

    (1..=LABEL_MAX).contains(&label.len())
        && label.bytes().all(is_allowed)
        && !label.starts_with('-')
        && !label.ends_with('-')
        && !PLACEHOLDERS.contains(&stem)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_and_qualified_host_name_is_sent() {
        let greeting = |host_name| client(host_name, "shop.example", None).to_string();

        assert_eq!(greeting("mon-1.example.org."), "mon-1.example.org");
        for host_name in [
            "",
            "(none)",
            "web",
            "web.",
            "localhost",
            "LocalHost.LocalDomain",
            "localhost4.localdomain4",
            "localhost.example.org",
            "web.localdomain",
            "web.localhost",
            "web_1.example.org",
            "-web.example.org",
            "web..example.org",
            "web 1.example.org",
            "10.0.0.5",
        ] {
            assert_eq!(greeting(host_name), "shop.example", "{host_name}");
        }
    }

    #[test]
    fn a_client_without_any_name_sends_its_address_unless_that_means_localhost() {
        for (address, expected) in [
            ("192.0.2.7", "[192.0.2.7]"),
            ("2001:db8::7", "[IPv6:2001:db8::7]"),
            ("127.0.0.1", UNNAMED),
            ("::1", UNNAMED),
        ] {
            let greeting = client("localhost", "localhost", address.parse().ok());
            assert_eq!(greeting.to_string(), expected);
        }
    }
}
