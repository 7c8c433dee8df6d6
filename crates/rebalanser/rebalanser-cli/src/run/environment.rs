//! Keeps the registry's user and password out of the environment of guards and commands.

use std::ffi::OsString;

use registry::{password_variable, without_login};
use tracing::{info, warn};

const REGISTRY: &str = "REBALANSER_REGISTRY";

/// The variables to override in `inherited`, for a member that uses the registry at `url`. Logs each removal.
pub(crate) fn overrides(
    inherited: impl Iterator<Item = (OsString, OsString)>,
    url: &str,
    pass_login: bool,
) -> Vec<(OsString, OsString)> {
    if pass_login {
        return vec![(REGISTRY.into(), url.into())];
    }

    let public = without_login(url);
    let clean = |(name, value): (OsString, OsString)| {
        let value = value.to_string_lossy();
        // Another variable holds the URL after `--registry "$URL"`.
        let cleaned = if name == REGISTRY {
            without_login(&value)
        } else if password_variable(url).is_some_and(|secret| name == secret) {
            // libpq treats an empty password as none.
            String::new()
        } else {
            value.replace(url, &public)
        };
        (cleaned != value).then(|| (name, cleaned.into()))
    };

    inherited
        .filter_map(clean)
        .inspect(|(name, _)| log_removal(&name.to_string_lossy()))
        .collect()
}

fn log_removal(variable: &str) {
    let text = format!(
        "the registry's login is removed from {variable} in the command's environment; if the \
         command needs it, add --pass-registry-login"
    );
    // Few commands use this program's own variable.
    if variable == REGISTRY {
        info!(event = "login_removed", variable, "{text}");
    } else {
        warn!(event = "login_removed", variable, "{text}");
    }
}

/// Whether the URL or the environment holds a login for the registry at `url`.
pub(crate) fn has_login(url: &str) -> bool {
    without_login(url) != url || password_variable(url).and_then(std::env::var_os).is_some()
}

/// Stops other processes of the same user from reading this one's environment and memory through `/proc`.
pub(crate) fn hide_own() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_login_is_removed_wherever_the_url_is_and_nowhere_else() {
        let url = "etcd://app:p@ss@a:1";
        let pair = |(name, value): (&str, &str)| (OsString::from(name), OsString::from(value));
        let inherited = [
            (REGISTRY, "etcd://other:secret@b:1"),
            ("OPTIONS", "--registry etcd://app:p@ss@a:1 --group g"),
            ("DATABASE", "postgres://app:p@ss@db"),
        ];
        let cleaned = [
            (REGISTRY, "etcd://b:1"),
            ("OPTIONS", "--registry etcd://a:1 --group g"),
        ];
        let changes = |pass| overrides(inherited.map(pair).into_iter(), url, pass);
        assert_eq!(changes(false), cleaned.map(pair));
        assert_eq!(changes(true), [pair((REGISTRY, url))]);
    }
}
