//! Validates hosts and `host:port` addresses.

use std::net::{Ipv4Addr, Ipv6Addr};

/// Validates `host:port`. The error never contains `text`.
pub fn check_address(text: &str) -> Result<(), String> {
    let example = "use host:port, such as db.example:5432, 10.0.0.9:5432 or [::1]:5432";
    if text.contains("://") {
        return Err(format!("the address must not have a scheme; {example}"));
    }
    let Some((host, port)) = text.rsplit_once(':') else {
        return Err(format!("the address has no port; {example}"));
    };
    if !port.bytes().all(|b| b.is_ascii_digit()) || !port.parse::<u16>().is_ok_and(|p| p > 0) {
        return Err(format!("the port must be from 1 to 65535; {example}"));
    }
    if host.contains(':') && !host.starts_with('[') {
        return Err("an IPv6 address must be in brackets, such as [::1]:5432".to_owned());
    }
    if is_host(host) {
        Ok(())
    } else {
        Err(format!("the address has no valid host; {example}"))
    }
}

/// Whether `host` is a name, an IPv4 address, or an IPv6 address in brackets.
pub(crate) fn is_host(host: &str) -> bool {
    if let Some(inner) = host.strip_prefix('[') {
        let inner = inner.strip_suffix(']').unwrap_or("");
        // A link-local address may be followed by its interface: [fe80::1%eth0].
        let ip = inner.split_once('%').map_or(inner, |(ip, _)| ip);
        return ip.parse::<Ipv6Addr>().is_ok() && !inner.ends_with('%');
    }
    // Reject "10.0.0.256" instead of treating it as a name.
    if host.bytes().all(|b| b.is_ascii_digit() || b == b'.') {
        return host.parse::<Ipv4Addr>().is_ok();
    }
    let label = |label: &str| {
        !label.is_empty()
            && label.len() <= 63
            && label
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
    };
    let name = host.strip_suffix('.').unwrap_or(host);
    name.len() <= 253 && name.split('.').all(label)
}
