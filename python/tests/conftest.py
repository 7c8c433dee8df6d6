"""Starts workers, either under the program with a log server, or on pipes that a test controls."""

from __future__ import annotations

import contextlib
import json
import os
import queue
import socket
import subprocess
import sys
import textwrap
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import IO

import pytest

ROOT = Path(__file__).resolve().parents[2]
EXAMPLE = ROOT / "crates/rebalanser/rebalanser-cli/examples/multiplex.py"
PROGRAM = os.environ.get("ROUNDSMAN_TEST_REBALANSER", str(ROOT / "target/debug/rebalanser"))
#: The seconds after which a wait fails.
TIMEOUT_S = 60

#: Workers record events in one file, whose order is the order in which the events happened.
PRELUDE = """
import asyncio, multiprocessing, os, signal, subprocess, sys, threading, time
import rebalanser

def note(event, resource="-", token=0):
    with open("events", "a") as file:
        file.write(f"{event} {resource} {token} {os.environ['REBALANSER_MEMBER']}\\n")

def gate(name):
    while not os.path.exists(name):
        time.sleep(0.01)
"""


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Prints what tests have recorded, and the totals in the format of Rust's test runner, which xtask counts."""
    for report in terminalreporter.stats.get("passed", []):
        for name, value in report.user_properties:
            terminalreporter.write_line(f"{report.head_line}: {name}: {value}")
    passed, failed, errors = (len(terminalreporter.stats.get(key, [])) for key in ["passed", "failed", "error"])
    result = "FAILED" if failed + errors else "ok"
    terminalreporter.write_line(f"test result: {result}. {passed} passed; {failed + errors} failed")


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, "the condition was not met in time"
        time.sleep(0.02)


class Sandbox:
    """The folder and the processes of one test."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.processes: list[subprocess.Popen[bytes]] = []
        hidden = ("REBALANSER_", "PG", "PYTHONUNBUFFERED")
        self.environment = {key: value for key, value in os.environ.items() if not key.startswith(hidden)}
        (folder / "events").touch()

    def script(self, *parts: str) -> list[str]:
        (self.folder / "worker.py").write_text(PRELUDE + "\n".join(map(textwrap.dedent, parts)))
        return [sys.executable, "worker.py"]

    def spawn(self, name: str, command: list[str], **options: object) -> subprocess.Popen[bytes]:
        with (self.folder / f"{name}.log").open("ab") as log:
            defaults = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, "env": self.environment}
            self.processes.append(subprocess.Popen(command, **{"cwd": self.folder, **defaults, **options}))
        return self.processes[-1]

    def log(self, name: str) -> str:
        return (self.folder / f"{name}.log").read_text(errors="replace")

    def open_gate(self, name: str) -> None:
        (self.folder / name).touch()

    def events(self, kind: str | None = None) -> list[tuple[str, str, int, str]]:
        """The event, resource, token and member of each note."""
        rows = map(str.split, (self.folder / "events").read_text().split("\n")[:-1])
        return [(event, name, int(token), member) for event, name, token, member in rows if kind in (None, event)]


@pytest.fixture
def sandbox(tmp_path: Path) -> Iterator[Sandbox]:
    sandbox = Sandbox(tmp_path)
    yield sandbox
    for process in reversed(sandbox.processes):
        process.kill()
        process.wait()
    for log in tmp_path.glob("*.log"):
        print(f"== {log.name}\n{sandbox.log(log.stem)[-5000:]}")


class Worker:
    """A worker whose requests come from the test."""

    def __init__(self, process: subprocess.Popen[bytes], requests: IO[bytes], responses: IO[bytes]) -> None:
        self.process = process
        self.requests = requests
        self.responses = responses
        self._lines: queue.Queue[bytes | None] | None = None

    def send(self, kind: str, resource: object = "a", **fields: object) -> None:
        self.requests.write(json.dumps({"type": kind, "resource": resource, "token": 7, **fields}).encode() + b"\n")
        self.requests.flush()

    def stop(self, resource: str = "a") -> None:
        self.send("stop", resource, timeout_ms=600_000)

    def line(self) -> bytes | None:
        """The next line that is not blank, or `None` at the end. The output is not read before the first call."""
        if self._lines is None:
            self._lines = queue.Queue()
            threading.Thread(target=self._read, daemon=True).start()
        return self._lines.get(timeout=TIMEOUT_S)

    def receive(self) -> dict[str, object]:
        return json.loads(self.line())

    def finish(self) -> list[dict[str, object]]:
        """Ends the input, expects a clean exit, and returns the remaining responses."""
        self.requests.close()
        responses = [json.loads(line) for line in iter(self.line, None)]
        assert self.process.wait(TIMEOUT_S) == 0
        return responses

    def _read(self) -> None:
        with contextlib.suppress(ConnectionResetError):
            for line in filter(bytes.strip, self.responses):
                self._lines.put(line)
        self._lines.put(None)


@pytest.fixture
def start(sandbox: Sandbox) -> Callable[..., Worker]:
    """Starts a script, given in parts, as a worker on pipes."""
    sandbox.environment["REBALANSER_MEMBER"] = "ann"

    def start(*parts: str) -> Worker:
        process = sandbox.spawn("worker", sandbox.script(*parts), stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        return Worker(process, process.stdin, process.stdout)

    return start


class Group:
    """A group on its own log server."""

    def __init__(self, sandbox: Sandbox) -> None:
        self.sandbox = sandbox

        # Another process can take the port before the server binds it.
        def start_server() -> bool:
            with socket.create_server(("127.0.0.1", 0)) as listener:
                port = listener.getsockname()[1]
            server = sandbox.spawn("server", [PROGRAM, "serve", "--listen", f"127.0.0.1:{port}", "--data", str(port)])
            self.flags = ["--registry", f"log://127.0.0.1:{port}", "--group", "g"]
            until(lambda: server.poll() is not None or self.call("status").returncode == 0)
            return server.poll() is None

        assert any(start_server() for _ in range(3))

    def call(self, subcommand: str, *arguments: str) -> subprocess.CompletedProcess[bytes]:
        command = [PROGRAM, subcommand, *self.flags, *arguments]
        return subprocess.run(command, env=self.sandbox.environment, capture_output=True, timeout=TIMEOUT_S)

    def add(self, *resources: str) -> None:
        self.call("add", *resources).check_returncode()

    def join(self, name: str, command: list[str], *flags: str, stop_timeout: str = "30s") -> subprocess.Popen[bytes]:
        flags = ("--name", name, "--ttl", "5s", "--stop-timeout", stop_timeout, *flags)
        return self.sandbox.spawn(name, [PROGRAM, "run", *self.flags, *flags, "--", *command])


@pytest.fixture
def group(sandbox: Sandbox) -> Group:
    return Group(sandbox)
