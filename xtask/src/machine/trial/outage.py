"""A daemon that does not respond."""

from __future__ import annotations

import time
from collections.abc import Callable

import package
from node import Node, Target
from steps import each, eventually, expect, run, throughout
from watchers import HOST, NODES, PROXIED

# An alert names the daemon by its address.
ADDRESSES = {HOST.name: "docker.sock", PROXIED.name: "127.0.0.1:2375", package.NODE.name: "docker.sock"}
# Longer than `grace`, after which the target of a missing container would leave.
OUTAGE_SECONDS = 130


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
    signal = "systemctl kill --kill-whom main docker --signal"
    is_one_alert(NODES, lambda: run(f"{signal} STOP"), lambda: run(f"{signal} CONT"))
    eventually(each(NODES, lambda node: Target(node, "docker/steady").has_recovered()))


def stopped_daemon_is_one_alert() -> None:
    # The socket unit would start the daemon again. `HOST` is a container, so it stops too.
    is_one_alert(
        [PROXIED, package.NODE],
        lambda: run("systemctl stop docker.socket docker"),
        lambda: run("systemctl start docker"),
    )
    eventually(Target(HOST, "docker/steady").is_up)
    Target(HOST, "docker/steady").was_never_down()
