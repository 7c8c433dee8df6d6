//! The role that each route requires.

use axum::http::Method;
use config::Role;

const OPEN: Option<Role> = None;
const READ: Option<Role> = Some(Role::Read);
const OPERATE: Option<Role> = Some(Role::Operate);
const ADMIN: Option<Role> = Some(Role::Admin);

/// Methods, the path as the router has it, and the role. `GET` includes `HEAD`.
const ROUTES: &[(&str, &str, Option<Role>)] = &[
    ("GET", "/healthz", OPEN),
    ("GET", "/-/healthy", OPEN),
    ("GET", "/readyz", OPEN),
    ("GET", "/status", OPEN),
    ("GET", "/status/feed.atom", OPEN),
    ("GET", "/status/logo", OPEN),
    ("GET POST", "/sign-in", OPEN),
    // The handler checks the target's own token.
    ("GET POST", "/v1/push/{name}", OPEN),
    ("GET", "/", READ),
    ("GET", "/targets/{name}", READ),
    // The files that exist are open.
    ("GET", "/static/{file}", READ),
    ("POST", "/sign-out", READ),
    ("GET", "/v1/targets", READ),
    ("GET", "/v1/targets/{name}", READ),
    ("GET", "/v1/targets/{name}/history", READ),
    ("GET", "/v1/targets/{name}/explain", READ),
    ("GET", "/v1/targets/{name}/uptime", READ),
    // The badges of public targets are open.
    ("GET", "/v1/targets/{name}/badge.svg", READ),
    ("GET", "/v1/uptime", READ),
    ("GET", "/v1/summary", READ),
    ("GET", "/v1/config", READ),
    ("GET", "/v1/members", READ),
    ("GET", "/v1/events", READ),
    ("GET", "/v1/alerts", READ),
    ("GET", "/api/v2/silences", READ),
    ("GET", "/api/v2/silence/{name}", READ),
    ("GET", "/v1/notices", READ),
    ("GET", "/v1/notices/{name}", READ),
    ("GET", "/v1/pauses", READ),
    ("GET", "/metrics", READ),
    ("GET POST", "/probe", READ),
    ("GET", "/openapi.json", READ),
    ("POST", "/api/v2/silences", OPERATE),
    ("DELETE", "/api/v2/silence/{name}", OPERATE),
    ("POST", "/v1/targets/{name}/ack", OPERATE),
    ("POST", "/v1/alerts/{name}/test", OPERATE),
    ("POST", "/v1/notices", OPERATE),
    ("DELETE", "/v1/notices/{name}", OPERATE),
    ("POST", "/v1/notices/{name}/updates", OPERATE),
    ("GET POST", "/notices", OPERATE),
    ("GET POST", "/notices/{name}", OPERATE),
    ("POST", "/notices/{name}/delete", OPERATE),
    ("POST", "/v1/pauses", OPERATE),
    ("POST", "/v1/resume", OPERATE),
    ("POST", "/targets/{name}/silence", OPERATE),
    ("POST", "/targets/{name}/acknowledge", OPERATE),
    ("POST", "/targets/{name}/end-silence", OPERATE),
    ("POST", "/targets/{name}/pause", OPERATE),
    ("POST", "/targets/{name}/resume", OPERATE),
    ("GET POST", "/new-target", ADMIN),
    ("GET POST", "/targets/{name}/edit", ADMIN),
    ("GET POST", "/targets/{name}/delete", ADMIN),
    ("PUT DELETE", "/v1/targets/{name}", ADMIN),
    ("POST", "/v1/members/{name}/forget", ADMIN),
    ("POST", "/v1/drain", ADMIN),
    ("POST", "/v1/leave", ADMIN),
    ("GET", "/v1/backup", ADMIN),
    ("POST", "/v1/config/diff", ADMIN),
    ("POST", "/-/reload", ADMIN),
];

/// Returns `None` if the route needs no credentials. A route without an entry is for admins only.
pub(super) fn required(method: &Method, path: &str) -> Option<Role> {
    let method = match *method {
        Method::HEAD => "GET",
        _ => method.as_str(),
    };
    let has_method = |methods: &str| methods.split(' ').any(|it| it == method);
    let entry = ROUTES.iter().find(|it| it.1 == path && has_method(it.0));
    entry.map_or(ADMIN, |it| it.2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_without_an_entry_is_for_admins() {
        assert_eq!(required(&Method::GET, "/v1/new"), ADMIN);
        assert_eq!(required(&Method::POST, "/healthz"), ADMIN);
        assert_eq!(required(&Method::HEAD, "/healthz"), OPEN);
    }
}
