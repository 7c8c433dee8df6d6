//! Finds a restricted address before a target is saved, because all of its checks would be denied.
//!
//! This is a convenience. The restrictions are enforced for each connection.

use health::Definition;
use net::{Guard, Host};
use service::edits::hosts::{LOOKUPS_MAX, hosts};

use super::fields::{ADDRESS, SETTINGS};
use crate::ui::common::form::Form;

/// Records an error for the first host that has only restricted addresses. Names that `current` has too are
/// not looked up again.
pub(super) async fn check(
    form: &mut Form,
    guard: &Guard,
    new: &Definition,
    current: Option<&Definition>,
) {
    let known = current.map(hosts).unwrap_or_default();
    let search = async {
        for (key, host) in hosts(new) {
            let field = match key {
                "url" | "address" => ADDRESS.name,
                "server" => "dns_server",
                _ => SETTINGS.name,
            };
            let verdict = match &host {
                Host::Ip(address) => guard.check(*address),
                Host::Name(_) if known.iter().any(|it| it.1 == host) => Ok(()),
                Host::Name(name) => guard.check_host(name).await,
            };
            verdict.map_err(|why| (field, why))?;
        }
        Ok(())
    };

    if let Ok(Err((field, why))) = tokio::time::timeout(LOOKUPS_MAX, search).await {
        let is_in_yaml = form.get(field).is_empty();
        form.fail(if is_in_yaml { SETTINGS.name } else { field }, why);
    }
}
