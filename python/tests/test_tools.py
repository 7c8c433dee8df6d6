"""The subprocesses of a worker at a stop, with one process per resource."""

from __future__ import annotations

import shlex
import signal
import subprocess

import pytest
from conftest import PROGRAM, TIMEOUT_S, Group, Sandbox, until

#: The tool ends when the test opens the gate, which it does only after the worker has seen the stop.
TOOL = """
    def report_stop(work):
        work.wait()
        note("stop")

    def consume(work):
        threading.Thread(target=report_stop, args=[work]).start()
        tool = subprocess.run(["sh", "-c", "echo tool - 0 - >>events; until [ -e gate ]; do sleep 0.05; done"])
        note("status", tool.returncode)

    rebalanser.run(consume)
"""


def behind_a_shell(command: list[str]) -> list[str]:
    return ["sh", "-c", f"{shlex.join(command)}; true"]


def start_member(group: Group, command: list[str], *more: str, stop_timeout: str = "30s") -> subprocess.Popen[bytes]:
    group.add("a")
    flags = [*group.flags, "--name", "ann", "--stop-timeout", stop_timeout, *more]
    member = group.sandbox.spawn("ann", [PROGRAM, "run", *flags, "--", *command])
    until(lambda: group.sandbox.events("tool"))
    return member


def statuses(sandbox: Sandbox) -> list[str]:
    return [status for _, status, _, _ in sandbox.events("status")]


@pytest.mark.parametrize("has_shell", [False, True], ids=["direct", "shell"])
def test_a_tool_finishes_at_a_planned_stop(group: Group, sandbox: Sandbox, has_shell: bool) -> None:
    command = sandbox.script(TOOL)
    member = start_member(group, behind_a_shell(command) if has_shell else command)

    member.terminate()
    until(lambda: sandbox.events("stop"))
    sandbox.open_gate("gate")

    assert member.wait(TIMEOUT_S) == 0
    assert statuses(sandbox) == ["0"]


def test_a_process_pool_still_works_after_a_planned_stop(group: Group, sandbox: Sandbox) -> None:
    source = """
        from concurrent.futures import ProcessPoolExecutor

        def consume(work):
            pool.submit(note, "tool").result()
            work.wait()
            note("status", pool.submit(abs, -1).result())

        with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
            rebalanser.run(consume)
            note("status", pool.submit(abs, -2).result())
    """
    member = start_member(group, sandbox.script(source))

    member.terminate()

    assert member.wait(TIMEOUT_S) == 0
    assert statuses(sandbox) == ["1", "2"]


def test_an_endless_tool_gets_sigterm_after_the_grace_period(group: Group, sandbox: Sandbox) -> None:
    member = start_member(group, behind_a_shell(sandbox.script(TOOL)), stop_timeout="8s")

    member.terminate()

    assert member.wait(TIMEOUT_S) == 0
    assert statuses(sandbox) == ["-15"]


def test_a_tool_gets_sigterm_when_the_lease_runs_out(group: Group, sandbox: Sandbox) -> None:
    start_member(group, sandbox.script(TOOL), stop_timeout="10m")
    server = sandbox.processes[0]

    server.send_signal(signal.SIGSTOP)
    until(lambda: statuses(sandbox))

    assert statuses(sandbox) == ["-15"]


def test_a_process_that_is_left_behind_gets_sigterm_when_the_worker_exits(group: Group, sandbox: Sandbox) -> None:
    source = """
        SCRIPT = "trap 'echo status TERM 0 - >>events; exit' TERM; echo tool - 0 - >>events; sleep 600 & wait"

        def consume(work):
            subprocess.Popen(["sh", "-c", SCRIPT])
            work.wait()

        rebalanser.run(consume)
    """
    member = start_member(group, behind_a_shell(sandbox.script(source)), stop_timeout="10m")

    member.terminate()

    assert member.wait(TIMEOUT_S) == 0
    assert statuses(sandbox) == ["TERM"]


def test_a_wrapper_learns_of_the_stop_at_once_and_its_cleanup_is_not_cut_short(group: Group, sandbox: Sandbox) -> None:
    worker = shlex.join(sandbox.script(TOOL))
    cleanup = "wait $!; sleep 0.5; echo cleanup $? 0 - >>events; exit"
    member = start_member(group, ["sh", "-c", f"trap '{cleanup}' TERM; {worker} & wait $!; echo next - 0 - >>events"])

    member.terminate()
    until(lambda: sandbox.events("stop"))
    sandbox.open_gate("gate")

    assert member.wait(TIMEOUT_S) == 0
    assert [event[:2] for event in sandbox.events()[2:]] == [("status", "0"), ("cleanup", "0")]


def test_a_hung_tool_gets_sigterm_at_the_progress_deadline(group: Group, sandbox: Sandbox) -> None:
    start_member(group, sandbox.script(TOOL), "--progress-deadline", "5s", stop_timeout="10m")

    until(lambda: statuses(sandbox))

    assert statuses(sandbox)[0] == "-15"
