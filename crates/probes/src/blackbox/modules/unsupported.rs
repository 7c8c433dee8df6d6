//! Keys that were added to blackbox_exporter after 0.23.
//!
//! Their default values change nothing. A module that uses one would give wrong results, so
//! `/probe` rejects that module. The other modules in the file still work.

use config_reader::{Kind, Node, Position};

use super::is_bare;

#[rustfmt::skip]
const KEYS: [&str; 23] = [
    "fail_if_body_json_matches_cel", "fail_if_body_json_not_matches_cel", "http_headers",
    "body_file", "enable_http3", "check_revoked", "expect_bytes", "labels", "metadata", "no_proxy",
    "proxy_from_environment", "proxy_connect_headers", "accept_any_response", "ca", "ca_ref",
    "cert", "cert_ref", "key", "key_ref", "username_file", "username_ref", "password_ref",
    "credentials_ref",
];

/// Removes these keys from a module. Returns those with a non-default value, and their positions.
pub(crate) fn take(node: &mut Node<'_>) -> Vec<(Position, String)> {
    let mut used = Vec::new();
    let Kind::Map(sections) = &mut node.kind else {
        return used;
    };
    for (_, section) in sections {
        take_in(section, &mut used);
    }
    used
}

fn take_in(section: &mut Node<'_>, used: &mut Vec<(Position, String)>) {
    let Kind::Map(pairs) = &mut section.kind else {
        return;
    };
    pairs.retain(|(key, value)| {
        let is_newer = KEYS.contains(&&*key.text);
        if is_newer && !is_default(value) {
            used.push((key.at, key.text.to_string()));
        }
        !is_newer
    });
    for (key, value) in pairs {
        match (&*key.text, &mut value.kind) {
            ("query_response", Kind::List(items)) => {
                for item in items {
                    take_in(item, used);
                }
            }
            ("tls_config" | "basic_auth" | "authorization" | "oauth2", _) => take_in(value, used),
            _ => {}
        }
    }
}

fn is_default(value: &Node<'_>) -> bool {
    let is_off = matches!(&value.kind, Kind::Scalar { text, .. } if matches!(&**text, "false" | "no" | "off"));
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
            ("{ prober: http, http: { tls_config: { ca: x } } }", "ca"),
            (
                "{ prober: http, http: { basic_auth: { username_file: x, password: y } } }",
                "username_file",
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
