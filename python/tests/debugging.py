"""The manual's commands for pdb and debugpy, on the RabbitMQ example. Part of the campaign's suite `consumers`."""

from __future__ import annotations

import itertools
import json
import re
import socket
import subprocess
import time
from typing import Any

import consumers
import rabbitmq
from conftest import ROOT, TIMEOUT_S, until
from consumers import EXAMPLE, Trial

# Pytest finds fixtures among the module's names.
broker = consumers.broker
trial = consumers.trial

MANUAL = (ROOT / "docs/rebalanser/rabbitmq.md").read_text()
#: Longer than the default TTL and the default stop timeout.
PAUSE_S = 15


def documented_command(debugger: str) -> str:
    blocks = re.findall(r"```sh\n(.*?)```", MANUAL, re.DOTALL)
    return next(f"exec env {block}" for block in blocks if f"-m {debugger}" in block)


class Editor:
    """A client of the Debug Adapter Protocol."""

    def __init__(self, connection: socket.socket) -> None:
        self.stream = connection.makefile("rwb")
        self.sequence = itertools.count(1)

    def send(self, command: str, **arguments: object) -> None:
        body = json.dumps({"seq": next(self.sequence), "type": "request", "command": command, "arguments": arguments})
        self.stream.write(f"Content-Length: {len(body)}\r\n\r\n{body}".encode())
        self.stream.flush()

    def wait_for(self, event: str) -> dict[str, Any]:
        while True:
            length = int(self.stream.readline().removeprefix(b"Content-Length:"))
            self.stream.readline()
            message = json.loads(self.stream.read(length))
            assert message.get("success", True), message
            if message.get("event") == event:
                return message


def connect(port: int) -> socket.socket:
    # debugpy would take a separate probe of the port for an editor.
    connection = socket.socket()
    until(lambda: connection.connect_ex(("127.0.0.1", port)) == 0)
    connection.settimeout(TIMEOUT_S)
    return connection


def test_pdb_stops_in_the_handler_without_a_registry(trial: Trial) -> None:
    sandbox = trial.sandbox
    del sandbox.environment["REBALANSER_REGISTRY"]
    trial.channel.basic_publish("", "orders-0", "7")
    command = ["sh", "-c", documented_command("pdb")]
    debugger = sandbox.spawn("members", command, cwd=EXAMPLE.parent, stdin=subprocess.PIPE, bufsize=0)
    set_breakpoint = re.search(r"`(break \d+)`", MANUAL).group(1)
    debugger.stdin.write(f"{set_breakpoint}\ncontinue\np work.resource, body\nclear 1\ncontinue\n".encode())
    until(lambda: trial.handled("orders-0") == [7])
    assert "('orders-0', b'7')" in sandbox.log("members")

    debugger.terminate()
    until(lambda: "The program finished" in sandbox.log("members"))


def test_a_breakpoint_in_debugpy_outlasts_the_lease_and_delays_a_handover(trial: Trial) -> None:
    sandbox = trial.sandbox
    sandbox.environment["AMQP_URL"] += "?heartbeat=0"
    trial.call("add", "--group", "debug", "orders-0")
    trial.channel.basic_publish("", "orders-0", "7")
    port = rabbitmq.free_port()
    command = documented_command("debugpy").replace("5678", str(port))
    member = sandbox.spawn("members", ["sh", "-c", command], cwd=EXAMPLE.parent)
    line = EXAMPLE.read_text().partition("print(")[0].count("\n") + 1

    with connect(port) as connection:
        editor = Editor(connection)
        editor.send("initialize", adapterID="test")
        editor.send("attach", justMyCode=True)
        editor.wait_for("initialized")
        editor.send("setBreakpoints", source={"path": str(EXAMPLE)}, breakpoints=[{"line": line}])
        editor.send("configurationDone")
        stopped = editor.wait_for("stopped")

        member.terminate()
        time.sleep(PAUSE_S)
        assert member.poll() is None
        assert not trial.handled("orders-0")
        editor.send("continue", threadId=stopped["body"]["threadId"])
        editor.wait_for("terminated")
        editor.stream.close()

    assert member.wait(TIMEOUT_S) == 0
    assert trial.handled("orders-0") == [7]
    assert "command_killed" not in sandbox.log("members")
