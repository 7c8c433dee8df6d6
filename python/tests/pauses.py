"""Measures for how long handovers pause the queues of a Python worker with `--multiplex`.

Run it as a script. Its arguments are the seconds that the worker needs to start, and any further arguments of `run`.
"""

from __future__ import annotations

import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from conftest import TIMEOUT_S, Group, Sandbox, until

QUEUES = [f"q{number}" for number in range(12)]
ROUNDS = 3
WORKER = """
    async def consume(work):
        while not work.is_stopped:
            note(time.monotonic(), work.resource, work.token)
            await work.wait(0.01)

    time.sleep({start_s})
    note("ready")
    rebalanser.run(consume, {arguments})
"""


class Trial:
    """Three members with four queues each."""

    def __init__(self, sandbox: Sandbox, start_s: float, arguments: str) -> None:
        self.sandbox = sandbox
        self.group = Group(sandbox)
        self.command = sandbox.script(WORKER.format(start_s=start_s, arguments=arguments))
        self.settle_s = start_s + 2
        self.group.add(*QUEUES)
        self.members = [self.join(f"old{number}") for number in range(3)]
        self.group.call("rebalance")
        time.sleep(5 + self.settle_s)

    def join(self, name: str) -> object:
        member = self.group.join(name, self.command, "--multiplex", "--rebalance-delay=2m")
        until(lambda: any(event[3] == name for event in self.sandbox.events("ready")))
        until(lambda: name.encode() in self.group.call("status").stdout)
        time.sleep(0.5)
        return member

    def scale_out(self) -> None:
        self.join("added")
        self.group.call("rebalance")

    def remove(self) -> None:
        self.group.call("remove", QUEUES[0])

    def deploy(self) -> None:
        for number, old in enumerate(self.members):
            self.join(f"new{number}")
            old.terminate()
            old.wait(TIMEOUT_S)

    def pauses(self, action: Callable[[Trial], None]) -> list[float]:
        """The seconds of each pause that `action` causes."""
        (self.sandbox.folder / "events").write_text("")
        time.sleep(0.2)
        action(self)
        time.sleep(self.settle_s)
        last, pauses = {}, []
        for at, queue, token, _ in self.sandbox.events():
            if queue in last and last[queue][1] != token:
                pauses.append(float(at) - float(last[queue][0]))
            last[queue] = at, token
        return pauses


def measure(action: Callable[[Trial], None], start_s: float, arguments: str) -> list[float]:
    with tempfile.TemporaryDirectory() as folder:
        sandbox = Sandbox(Path(folder))
        try:
            return Trial(sandbox, start_s, arguments).pauses(action)
        finally:
            for process in reversed(sandbox.processes):
                process.terminate()
                process.wait(TIMEOUT_S)


if __name__ == "__main__":
    for action in [Trial.scale_out, Trial.remove, Trial.deploy]:
        rounds = [measure(action, float(sys.argv[1]), ", ".join(sys.argv[2:])) for _ in range(ROUNDS)]
        count = statistics.median(map(len, rounds))
        longest = statistics.median(max(pauses, default=0) for pauses in rounds)
        print(f"{action.__name__}: {count} pauses, the longest of {longest * 1000:.0f} ms")
