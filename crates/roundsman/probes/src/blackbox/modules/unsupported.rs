//! Keys that this version does not implement: HTTP/3, secret managers and the OAuth JWT grant.
//!
//! Their default values change nothing. A module that uses one would give wrong results, so
//! `/probe` rejects that module. The other modules in the file still work.

use config_reader::{Kind, Node, Position};

use super::is_bare;

#[rustfmt::skip]
const KEYS: [&str; 11] = [
    "enable_http3", "check_revoked", "proxy_connect_headers", "accept_any_response", "ca_ref",
    "cert_ref", "key_ref", "username_ref", "password_ref", "credentials_ref", "client_secret_ref",
];
/// The keys that are unsupported only in `oauth2`.
#[rustfmt::skip]
const OAUTH_KEYS: [&str; 9] = [
    "grant_type", "client_certificate_key", "client_certificate_key_file", "iss", "audience",
    "client_certificate_key_id", "client_certificate_key_ref", "signature_algorithm", "claims",
];

/// Removes these keys from a module. Returns those with a non-default value, and their positions.
pub(crate) fn take(node: &mut Node<'_>) -> Vec<(Position, String)> {
    let mut used = Vec::new();
    let Kind::Map(sections) = &mut node.kind else {
        return used;
    };
    for (_, section) in sections {
        take_in(section, &[], &mut used);
    }
    used
}

fn take_in(section: &mut Node<'_>, more: &[&str], used: &mut Vec<(Position, String)>) {
    let Kind::Map(pairs) = &mut section.kind else {
        return;
    };

    pairs.retain(|(key, value)| {
        // The exporter loads such a module and fails its probes.
        if let ("source_ip_address", Kind::Scalar { text, .. }) = (&*key.text, &value.kind)
            && !is_default(value)
            && text.parse::<std::net::IpAddr>().is_err()
        {
            used.push((key.at, format!("source_ip_address: {text}")));
            return false;
        }
        let is_unsupported = KEYS.iter().chain(more).any(|it| *it == key.text);
        if is_unsupported && !is_default(value) {
            used.push((key.at, key.text.to_string()));
        }
        !is_unsupported
    });

    // The rest of an unsupported grant would be reported as incomplete.
    pairs.retain_mut(|(key, value)| {
        let before = used.len();
        match &*key.text {
            "oauth2" => take_in(value, &OAUTH_KEYS, used),
            "tls_config" | "basic_auth" | "authorization" | "http_config" => {
                take_in(value, &[], used)
            }
            _ => {}
        }
        key.text != "oauth2" || used.len() == before
    });
}

fn is_default(value: &Node<'_>) -> bool {
    let is_off = matches!(&value.kind, Kind::Scalar { text, .. } if matches!(&**text, "" | "false" | "no" | "off" | "client_credentials"));
    is_off || is_bare(value)
}

#[cfg(test)]
mod tests {
    use crate::blackbox::modules::parse;

    #[test]
    fn an_unsupported_key_disables_only_its_module() {
        let lacks = |module: &str| {
            let text = format!("modules: {{ one: {module}, two: {{ prober: icmp }} }}");
            let modules = parse("m.yml", text).unwrap_or_else(|errors| panic!("{errors:?}"));
            assert!(modules.by_name["two"].lacks.is_empty());
            modules.by_name["one"].lacks.clone()
        };
        for (module, key) in [
            (
                "{ prober: http, http: { accept_any_response: true } }",
                "accept_any_response",
            ),
            ("{ prober: tcp, tcp: { source_ip_address: eth0 } }", "eth0"),
            (
                "{ prober: http, http: { enable_http3: true } }",
                "enable_http3",
            ),
            (
                "{ prober: http, http: { tls_config: { ca_ref: x } } }",
                "ca_ref",
            ),
            (
                "{ prober: http, http: { fail_if_body_json_matches_cel: 'timestamp(body) == 1' } }",
                "timestamp",
            ),
            (
                "{ prober: http, http: { oauth2: { client_id: a, token_url: b, grant_type: jwt } } }",
                "grant_type",
            ),
            (
                "{ prober: http, http: { basic_auth: { username_ref: x, password: y } } }",
                "username_ref",
            ),
        ] {
            assert!(lacks(module).concat().contains(key), "{module}");
        }
        assert!(lacks("{ prober: http, http: { enable_http3: false } }").is_empty());
    }

    #[test]
    fn a_misspelled_key_is_rejected() {
        let text = "modules: { one: { prober: http, http: { enable_htpt3: true } } }";
        assert!(parse("m.yml", text.to_owned()).is_err());
    }
}
