"""A daemon that restarts or does not respond."""

from __future__ import annotations

import contextlib
import json
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import package
from node import Node, Target
from steps import each, eventually, expect, run, throughout
from watchers import HOST, NODES, PACKAGED, PROXIED
from watching import PROMPT_SECONDS, established, send_nothing

# An alert names the daemon by its address.
ADDRESSES = {HOST.name: "docker.sock", PROXIED.name: "127.0.0.1:2375", package.NODE.name: "docker.sock"}
# Longer than `grace`, after which the target of a missing container would leave.
OUTAGE_SECONDS = 130
SETTINGS = Path("/etc/docker/daemon.json")
SIGNAL = "systemctl kill --kill-whom main docker --signal"


def is_one_alert(nodes: list[Node], begin: Callable[[], object], end: Callable[[], object]) -> None:
    steady = [Target(node, "docker/steady") for node in nodes]
    eventually(each(steady, Target.is_up))
    earlier = {node.name: len(node.messages()) for node in nodes}

    def keys(node: Node, event: str) -> dict[str, str]:
        messages = node.messages()[earlier[node.name] :]
        return {it["key"]: f"{it['title']}\n{it['text']}" for it in messages if it["event"] == event}

    began = time.monotonic()
    begin()
    try:
        names = {node.name: node.names() for node in nodes}
        eventually(each(nodes, lambda node: expect(keys(node, "problem"), f"{node.name} sent no alert")))
        rest = max(OUTAGE_SECONDS - (time.monotonic() - began), 30)
        throughout(rest, each(steady, lambda target: target.has_state("unknown")))
        for node in nodes:
            alerts = list(keys(node, "problem").values())
            expect(len(alerts) == 1, f"{node.name} should send one alert, but sent {alerts}")
            expect(ADDRESSES[node.name] in alerts[0], f"the alert of {node.name} does not name the daemon: {alerts[0]}")
            removed = names[node.name] - node.names()
            expect(not removed, f"{node.name} removed {removed}")
    finally:
        end()
    eventually(each(steady, Target.is_up))
    for target in steady:
        target.was_never_down()


def frozen_daemon_is_one_alert() -> None:
    is_one_alert(NODES, lambda: run(f"{SIGNAL} STOP"), lambda: run(f"{SIGNAL} CONT"))
    eventually(each(NODES, lambda node: Target(node, "docker/steady").has_recovered()))


def stopped_daemon_is_one_alert() -> None:
    # The socket unit would start the daemon again. `HOST` is a container, so it stops too.
    is_one_alert(
        [PROXIED, *PACKAGED],
        lambda: run("systemctl stop docker.socket docker"),
        lambda: run("systemctl start docker"),
    )
    eventually(Target(HOST, "docker/steady").is_up)
    Target(HOST, "docker/steady").was_never_down()


def set_live_restore(is_on: bool) -> None:
    settings = json.loads(SETTINGS.read_text())
    settings["live-restore"] = is_on
    SETTINGS.write_text(json.dumps(settings))
    run(f"{SIGNAL} HUP")

    def is_applied() -> None:
        value = run("docker info --format {{.LiveRestoreEnabled}}")
        expect(json.loads(value) == is_on, f"live-restore is still {value}")

    eventually(is_applied)


@contextlib.contextmanager
def live_restore() -> Iterator[None]:
    set_live_restore(True)
    try:
        yield
    finally:
        set_live_restore(False)


def restart_with_live_restore_sends_nothing() -> None:
    targets = established("restored") + established("steady")
    with live_restore():
        run("systemctl restart docker")
    send_nothing(targets, PROMPT_SECONDS)


def new_socket_asks_for_a_restart_of_the_node() -> None:
    steady = Target(HOST, "docker/steady")
    eventually(steady.is_up)
    earlier = len(HOST.messages())

    def has_remedy() -> None:
        texts = [message["text"] for message in HOST.messages()[earlier:]]
        is_met = any("docker.sock" in text and "restart" in text for text in texts)
        expect(is_met, f"no alert says that the node must be restarted: {texts}")

    # The node's container keeps the mount of the old socket file.
    with live_restore():
        run("systemctl restart docker.socket docker")
    try:
        eventually(has_remedy)
    finally:
        run("docker restart roundsman")
    eventually(steady.is_up)
