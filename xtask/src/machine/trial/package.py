"""The Debian packages and their units, used as the manual describes."""

from __future__ import annotations

import json
from pathlib import Path

import receiver
from node import Node, Target
from steps import FILES, attempt, eventually, expect, run

CONFIG = Path("/etc/roundsman/roundsman.yaml")
TOKEN = Path("/etc/roundsman/token")
DAEMON = "engine-room"
GROUP = "--registry log://127.0.0.1:7440 --group orders"

# The root's compose.yaml needs the default port, so `configure_docker` moves the service to this one.
NODE = Node("package", 7707)


def install() -> None:
    expect(not Path("/bin/kill").exists(), "the machine has /bin/kill already, which would hide a missing dependency")
    run(f"apt-get install -qqy {' '.join(map(str, FILES.glob('*.deb')))}")
    NODE.token = TOKEN.read_text().strip()


def main_process() -> str:
    return run("systemctl show --property MainPID --value roundsman")


def journal() -> str:
    return run("journalctl --unit roundsman --output cat")


def starts_and_reloads() -> None:
    node = Node("package", 7717, NODE.token)
    eventually(Target(node, "roundsman itself").is_up)
    expect("roundsman itself" in run("roundsman status"), "`roundsman status` lacks the packaged target")
    run("setpriv --reuid nobody --regid nogroup --groups roundsman roundsman status")
    stranger = attempt("setpriv --reuid nobody --regid nogroup --clear-groups roundsman status")
    expect(stranger.returncode != 0, "a user outside the group roundsman can read")
    link = run("roundsman sign-in")
    expect("http://" in link, f"`roundsman sign-in` printed no link: {link}")
    process = main_process()

    # A ping needs the capability that the unit grants.
    valid = CONFIG.read_text() + "  - { name: added, icmp: 127.0.0.1 }\n"
    CONFIG.write_text(valid)
    run("systemctl reload roundsman")
    eventually(Target(node, "added").is_up)

    CONFIG.write_text(valid + "  - { name: invalid, tcp: '127.0.0.1:7717', intervall: 5s }\n")
    expect(attempt("systemctl reload roundsman").returncode != 0, "the reload of an invalid config succeeded")
    eventually(lambda: expect("intervall" in journal(), "the journal does not name the unknown key"))
    Target(node, "invalid").is_absent()
    Target(node, "added").is_up()
    expect(main_process() == process, "a reload has restarted or stopped the node")


def configure_docker() -> None:
    # The other nodes watch all containers, and a third would only add load.
    keep = {"source_labels": ["__meta_docker_container_name"], "regex": "/?steady", "action": "keep"}
    config = {
        "node": {"docker": {DAEMON: "/run/docker.sock"}},
        "api": {"listen": f"127.0.0.1:{NODE.port}", "token_file": str(TOKEN)},
        "targets": [{"name": "probe", "docker": {"container": "steady", "daemon": DAEMON}}],
        "discover": [{"name": "docker", "docker_sd": {"daemon": DAEMON, "refresh": "20s"}, "relabel_configs": [keep]}],
        "alerts": [{"name": "receiver", "webhook": f"{receiver.URL}/{NODE.name}"}],
    }
    CONFIG.write_text(json.dumps(config))
    run("systemctl restart roundsman")


def socket_without_permission_gives_the_remedy() -> None:
    target = Target(NODE, "probe")

    def has_remedy() -> None:
        target.has_state("unknown")
        explanation = NODE.request("GET", f"{target.path}/explain").decode()
        expect("SupplementaryGroups" in explanation, f"{target} does not give the remedy: {explanation}")

    eventually(has_remedy)
    eventually(lambda: expect("SupplementaryGroups" in journal(), "the journal does not give the remedy"))


def grant_socket() -> None:
    override = Path("/etc/systemd/system/roundsman.service.d/override.conf")
    override.parent.mkdir()
    override.write_text("[Service]\nSupplementaryGroups=docker\n")
    run("systemctl daemon-reload")
    run("systemctl restart roundsman")
    eventually(Target(NODE, "probe").is_up)
    eventually(Target(NODE, "docker/steady").is_up)


def rebalanser_runs_a_command_for_a_resource() -> None:
    command = Path("/usr/local/bin/consume")
    command.write_text('#!/bin/sh\ntrap "rm $1; exit" TERM\n: >"$1"\nsleep 86400 & wait\n')
    command.chmod(0o755)
    run("cp /etc/rebalanser/group.env.example /etc/rebalanser/groups/orders.env")
    run("systemctl enable --now rebalanser-log rebalanser@orders")
    eventually(lambda: run(f"rebalanser add {GROUP} queue-1"))
    sign = Path("/var/lib/rebalanser/orders/queue-1")
    eventually(lambda: expect(sign.exists(), f"the command has not created {sign}"))
    run("systemctl stop rebalanser@orders")
    expect(not sign.exists(), "the command was not stopped with SIGTERM")
    result = run("systemctl show --property Result --value rebalanser@orders")
    expect(result == "success", f"the member stopped with the result {result}")
