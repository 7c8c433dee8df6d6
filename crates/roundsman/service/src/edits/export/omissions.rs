//! Lists the settings and the stored data that an export never has.
//!
//! Every key of the config is either exported or named here. `tests/node/export.rs` of the CLI checks that
//! against the schema. The writer of the export adds the single items that it cannot express.

use agent::handle::NodeHandle;

use crate::access::named::{self, OWNER};

/// These are listed even if this node does not use them, because flags and other nodes' files may.
const SETTINGS: [&str; 7] = [
    "the identity of the node: 'node.name', 'node.zone' and 'node.weight'",
    "its addresses and certificate: 'api.listen', 'api.public_listen' and 'api.tls'",
    "its cluster: 'cluster.listen', 'cluster.advertise', 'cluster.join', 'cluster.key_file', \
     'cluster.label' and 'cluster.forget_unlisted_after'",
    "credentials: 'api.token', 'api.token_file', 'api.tokens', the token and the login in 'api.read', and \
     single sign-on, 'api.oidc'",
    "the section 'defaults', whose values are in each target and discovery source instead",
    "the settings of other nodes, such as their Docker daemons",
    "the comments and anchors of config files, and the files that they refer to",
];

const STORED: [&str; 5] = [
    "history: statuses, heartbeats, events, response times, uptime and reports",
    "incidents, with their notes and exclusions",
    "silences and acknowledgements",
    "the notices of status pages, and the record of what subscribers and sinks were sent",
    "tokens, invitations, sessions and the log of changes",
];

/// One line for each omission.
pub(super) fn list(handle: &NodeHandle) -> Vec<String> {
    let mut lines = Vec::from_iter(SETTINGS.into_iter().chain(STORED).map(String::from));

    let tokens = named::list(handle).into_iter().map(|token| token.name);
    let tokens = tokens.filter(|name| ![OWNER, config::Token::DEFAULT_NAME].contains(&&**name));
    lines.extend(tokens.map(|name| format!("the token '{name}'")));

    if handle.settings().discovers_containers {
        let flag = "the containers that --docker-sd (ROUNDSMAN_DOCKER_SD) finds; start the node with that flag too";
        lines.push(flag.to_owned());
    }
    lines
}
