//! Converts Docker monitors. Their daemons become names, because only the operator may give a node an address.

use probes::docker::{DEFAULT_DAEMON, DaemonAddress};

use super::monitor::Monitor;
use super::{column, ignore, skip};
use crate::builder::{Keys, Message, Node, Warning};
use crate::input::Input;

/// The sockets that become the default daemon.
const USUAL_SOCKETS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];

pub(super) fn docker(monitor: &mut Monitor<'_>, tables: Input<'_>) -> Option<f64> {
    let Some(container) = monitor.get("docker_container").text() else {
        skip(&mut monitor.entry, monitor.row, "it names no container");
        return None;
    };
    let id = monitor.get("docker_host").text().unwrap_or_default();
    let hosts = tables.get("docker_host").items();
    let host = hosts
        .iter()
        .find(|host| host.get("id").text().as_ref() == Some(&id));
    let address = host.and_then(|host| column(*host, "docker_daemon").text());
    let address = address.as_deref().map(str::trim);
    let daemon = match address {
        Some(address) if USUAL_SOCKETS.contains(&address) => DEFAULT_DAEMON.to_owned(),
        // A JSON backup has no table of hosts.
        None if has_one_host(tables, &id) => DEFAULT_DAEMON.to_owned(),
        _ => daemon_name(host.and_then(|it| it.get("name").text()), &id),
    };
    monitor
        .entry
        .warn(Warning::action(instruction(&daemon, address)));

    let mut probe = Keys::default();
    probe.put("container", Node::text(container.trim()));
    probe.put_text("daemon", Some(daemon).filter(|it| it != DEFAULT_DAEMON));
    monitor.entry.keys.put("docker", probe.map());
    None
}

/// A host without monitors has no effect, and each monitor has reported on its own.
pub(super) fn ignore_hosts(tables: Input<'_>) {
    for host in tables.get("docker_host").items() {
        ignore(host, "id user_id name docker_daemon docker_type");
    }
}

fn has_one_host(tables: Input<'_>, id: &str) -> bool {
    let monitors = tables.get("monitor").items().into_iter();
    let mut monitors = monitors.filter(|it| it.get("type").peek() == "docker");
    monitors.all(|it| column(it, "docker_host").text().unwrap_or_default() == id)
}

/// Kuma's names are neither unique nor restricted, so the ID is appended.
fn daemon_name(name: Option<String>, id: &str) -> String {
    let text = format!("{:.40} {id:.10}", name.as_deref().unwrap_or("host")).to_ascii_lowercase();
    let words = text.split(|c: char| !c.is_ascii_alphanumeric());
    Vec::from_iter(words.filter(|it| !it.is_empty())).join("-")
}

/// What the user must do before the check can run.
fn instruction(daemon: &str, address: Option<&str>) -> Message {
    let usable = address.filter(|it| it.parse::<DaemonAddress>().is_ok());
    let setting = Message::value(format!("{daemon}={}", usable.unwrap_or("ADDRESS")));
    match (address, usable) {
        (Some(_), None) => Message::new(
            "its Docker daemon needs TLS or a login, which is not supported; run a socket proxy there, \
             and add {} to the node's ROUNDSMAN_DOCKER",
            [setting],
        ),
        _ => Message::new(
            "an import cannot name a Docker daemon; add {} to the node's ROUNDSMAN_DOCKER, or to \
             'node.docker'",
            [setting],
        ),
    }
}
