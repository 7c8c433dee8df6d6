"""Workers on PostgreSQL under kills, pauses and a failover. `cargo xtask campaign --only python` runs this file.

Workers append each use of a resource to one file. A use overlaps if a later process has already used that resource.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import postgres
import pytest
from conftest import PROGRAM, TIMEOUT_S, Sandbox, until

RESOURCES = ["a", "b", "c", "d", "e", "f"]

USE = """
    def use(work):
        note(os.getpid(), work.resource, work.token)

    def check(work):
        if os.path.exists(f"fail-{work.resource}-{work.token}"):
            raise ValueError("a bad message")
"""

# Both workers continue for a while after a stop, so that an early release shows as an overlap.
THREAD = """
    def consume(work):
        while not work.wait(0.05):
            use(work)
            check(work)
        for _ in range(4):
            time.sleep(0.05)
            use(work)
"""

# When one handler fails, `gather` leaves the other running. That one knows nothing of `work`.
GATHER = """
    async def endless(resource, token):
        try:
            while True:
                note(os.getpid(), resource, token)
                await asyncio.sleep(0.05)
        finally:
            await asyncio.sleep(0.2)
            note(os.getpid(), resource, token)

    async def failing(work):
        while not await work.wait(0.1):
            check(work)
        raise ValueError("a bad last message")

    async def consume(work):
        await asyncio.gather(endless(work.resource, work.token), failing(work))
"""

WORKERS = {
    "thread": [USE, THREAD, "rebalanser.run(consume)"],
    "asyncio": [USE, GATHER, "rebalanser.run(consume)"],
    "uvloop": [USE, GATHER, "import uvloop; uvloop.run(rebalanser.serve(consume))"],
}


class Owner(NamedTuple):
    token: int
    member: str
    pid: int


class Trial:
    """The members of one group, and the uses that their workers have recorded."""

    def __init__(self, sandbox: Sandbox, arguments: list[str]) -> None:
        self.sandbox = sandbox
        self.arguments = arguments
        self.members: dict[str, subprocess.Popen[bytes]] = {}
        self.owners: dict[str, Owner] = {}
        self.uses = self.starts = self._offset = 0

    def call(self, subcommand: str, *arguments: str) -> str:
        command = [PROGRAM, subcommand, "--group=g", *arguments]
        return subprocess.check_output(command, env=self.sandbox.environment, text=True, timeout=TIMEOUT_S)

    def join(self, name: str, *flags: str, ttl: str = "5s") -> None:
        command = [PROGRAM, "run", "--group=g", "--ttl", ttl, "--name", name, *flags, *self.arguments]
        self.members[name] = self.sandbox.spawn(name, command)

    def check_new_uses(self) -> set[str]:
        """Fails on an overlap, and returns the resources that were used since the last call."""
        with (self.sandbox.folder / "events").open("rb") as file:
            file.seek(self._offset)
            lines = file.read().decode().split("\n")[:-1]
        used = set()
        for line in lines:
            self._offset += len(line) + 1
            pid, resource, token, member = line.split()
            owner, previous = Owner(int(token), member, int(pid)), self.owners.get(resource)
            # What a failed function has left behind runs until its process exits.
            if previous and owner.pid == previous.pid and owner.token < previous.token:
                continue
            if owner != previous:
                assert not previous or owner.token > previous.token, f"{owner} used {resource} after {previous}"
                self.owners[resource] = owner
                self.starts += 1
            self.uses += 1
            used.add(resource)
        return used

    def until_served_by(self, member: str) -> None:
        until(lambda: any(self.owners[resource].member == member for resource in self.check_new_uses()))

    def until_replaced(self, *members: str) -> None:
        """Waits until all the work that these members had at the last check has started again."""
        old = {owner for owner in self.owners.values() if owner.member in members}
        assert old
        until(lambda: self.check_new_uses() and old.isdisjoint(self.owners.values()))

    def settle(self) -> None:
        """Waits until all resources were used ten times in a row without a change of owner."""
        unused, rounds, starts = set(RESOURCES), 0, self.starts

        def is_settled() -> bool:
            nonlocal unused, rounds, starts
            unused -= self.check_new_uses()
            if not unused:
                unused, rounds, starts = set(RESOURCES), rounds + 1 if starts == self.starts else 0, self.starts
            return rounds == 10

        until(is_settled)

    def victim(self, resource: str) -> tuple[str, set[int]]:
        """The member that works on the resource, and its worker processes."""
        self.settle()
        member = self.owners[resource].member
        return member, {owner.pid for owner in self.owners.values() if owner.member == member}


def send(number: signal.Signals, *pids: int) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


@contextlib.contextmanager
def paused(*pids: int) -> Iterator[None]:
    send(signal.SIGSTOP, *pids)
    try:
        yield
    finally:
        send(signal.SIGCONT, *pids)


def parent_of(pid: int) -> int:
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])


def fail_handlers(trial: Trial) -> None:
    trial.settle()
    for resource, owner in trial.owners.items():
        trial.sandbox.open_gate(f"fail-{resource}-{owner.token}")
    trial.until_replaced(*trial.members)


def kill_processes(trial: Trial) -> None:
    member, workers = trial.victim("a")
    send(signal.SIGKILL, *workers)
    trial.until_replaced(member)

    member, _ = trial.victim("b")
    trial.members[member].kill()
    trial.until_replaced(member)
    trial.join(member)
    trial.until_served_by(member)

    member, workers = trial.victim("c")
    guards = set(map(parent_of, workers))
    assert set(map(parent_of, guards)) == {trial.members[member].pid}
    send(signal.SIGKILL, *guards)
    trial.until_replaced(member)

    # A successor with the same name does not wait for the TTL.
    member, _ = trial.victim("d")
    trial.members[member].kill()
    trial.members[member].wait()
    trial.join(member)
    trial.until_replaced(member)


def pause_processes(trial: Trial) -> None:
    """Guards keep running, because only fencing tokens protect a resource whose guard is paused with its member."""
    for with_workers in [False, True]:
        member, workers = trial.victim("e")
        with paused(trial.members[member].pid, *(workers if with_workers else [])):
            trial.until_replaced(member)
        trial.until_served_by(member)

    member, workers = trial.victim("f")
    with paused(*workers):
        trial.members[member].terminate()
        trial.until_replaced(member)
    trial.members.pop(member).wait(TIMEOUT_S)


def fail_over(trial: Trial, primary: postgres.Server, replica: postgres.Server) -> None:
    # With equal TTLs, the eviction of the old sessions would hide a missing waiting period. The replica must have
    # seen the longer TTL.
    trial.join("visitor", ttl="25s")
    trial.until_served_by("visitor")
    trial.members["visitor"].terminate()
    trial.members.pop("visitor").wait(TIMEOUT_S)
    trial.settle()
    position = primary.query("SELECT pg_current_wal_flush_lsn()")
    until(lambda: replica.query(f"SELECT pg_last_wal_replay_lsn() >= '{position}'") == "t")
    replica.query("ALTER SYSTEM SET primary_conninfo = ''")
    replica.query("SELECT pg_reload_conf()")
    until(lambda: primary.query("SELECT count(*) FROM pg_stat_replication") == "0")
    # The replica never hears of this member, which works until its lease ends because it cannot see the promotion.
    trial.join("stranded", "--registry", postgres.url(primary), ttl="25s")
    trial.until_served_by("stranded")
    trial.settle()
    primary.crash()
    assert replica.query("SELECT pg_promote()") == "t"
    trial.until_replaced(*trial.members)
    trial.settle()
    assert any("registry_failover" in trial.sandbox.log(member) for member in trial.members)


@pytest.mark.parametrize("worker", WORKERS)
@pytest.mark.parametrize("flags", [[], ["--multiplex"]], ids=["process", "multiplex"])
def test_owners_never_overlap(sandbox: Sandbox, request: pytest.FixtureRequest, flags: list[str], worker: str) -> None:
    with postgres.running(sandbox) as primary, postgres.running(sandbox, replica_of=primary) as replica:
        sandbox.environment["REBALANSER_REGISTRY"] = postgres.url(primary, replica)
        trial = Trial(sandbox, [*flags, "--", *sandbox.script(*WORKERS[worker])])
        trial.call("add", *RESOURCES)
        for name in ["ann", "bob", "cat"]:
            trial.join(name)
        fail_handlers(trial)
        pause_processes(trial)
        kill_processes(trial)
        fail_over(trial, primary, replica)
    request.node.user_properties.append(("no overlap", f"{trial.uses} uses by {trial.starts} owners"))
