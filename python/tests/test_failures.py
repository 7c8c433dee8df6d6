"""The restart after a function has failed and left something that may be shared."""

from __future__ import annotations

import json
import random
import subprocess

import pytest
from conftest import TIMEOUT_S, Group, Sandbox, Worker, until
from test_leftovers import DIED, Trial
from test_protocol import Start, stopped

#: With the stop timeout of `Trial`, a prompt restart is due after 225 s, and the grace period ends after 450 s.
FAILING = """
    stack = contextlib.AsyncExitStack()

    @contextlib.asynccontextmanager
    async def pool():
        try:
            yield
        finally:
            note("cancelled")

    async def begin(work):
        if work.resource in ("a", "c"):
            await passed("fail")
            {opening}
            raise OSError
        if work.resource == "slow":
            await work.wait()
            note("stopping")
            await passed("finish")
"""
TASK = "asyncio.create_task(endless())"
FAILED = stopped(error="OSError")
UNSERVED = {"type": "progress", "resource": "a", "token": 7, "failed": True}


@pytest.fixture
def trial(start: Start, sandbox: Sandbox) -> Trial:
    sandbox.environment.update(REBALANSER_MARK=str(random.getrandbits(63)), TMPDIR=str(sandbox.folder))
    return Trial(start, sandbox)


def fail(trial: Trial, *resources: str, opening: str = TASK) -> Worker:
    """Starts the member's next process, and advances it to the time of a prompt restart."""
    sandbox = trial.sandbox
    for name in ["events", "worker.log"]:
        (sandbox.folder / name).write_text("")
    (sandbox.folder / "fail").unlink(missing_ok=True)
    worker = trial.run(FAILING.format(opening=opening), *resources)
    sandbox.open_gate("fail")
    count = len({"a", "c"}.intersection(resources))
    until(lambda: sandbox.log("worker").count("failed:") == count)
    # The warning shows that the function's end has been recorded.
    trial.skip_to(3)
    until(lambda: sandbox.log("worker").count("still used by") == count)
    trial.skip_to(240)
    return worker


def expect_restart(worker: Worker, *responses: dict[str, object]) -> None:
    assert [worker.receive() for _ in responses] == list(responses)
    assert worker.finish() == [DIED]


def fail_three_times(trial: Trial) -> None:
    for _ in range(3):
        expect_restart(fail(trial, "b", "a"), stopped("b", completed=True), FAILED)


def postpone(trial: Trial, other: str = "b", opening: str = TASK) -> Worker:
    fail_three_times(trial)
    worker = fail(trial, other, "a", opening=opening)
    until(lambda: "postponed" in trial.sandbox.log("worker"))
    assert worker.receive() == UNSERVED
    return worker


def test_leftovers_end_as_soon_as_the_other_resources_have(trial: Trial, sandbox: Sandbox) -> None:
    worker = fail(trial, "slow", "a")
    until(lambda: sandbox.events("stopping"))
    # The start is deferred, and the response to its stop is a round trip.
    worker.send("start", "probe")
    worker.stop("probe")
    assert worker.receive() == stopped("probe", completed=True)
    assert not sandbox.events("cancelled")
    sandbox.open_gate("finish")
    expect_restart(worker, stopped("slow", completed=True), FAILED)
    assert sandbox.events("cancelled")


def test_the_own_messages_of_a_failed_function_keep_their_grace_period(trial: Trial, sandbox: Sandbox) -> None:
    source = f"{TASK}; asyncio.create_task(handle(work))"
    worker = fail(trial, "b", "a", opening=source)
    assert worker.receive() == stopped("b", completed=True)
    with pytest.raises(subprocess.TimeoutExpired):
        worker.process.wait(0.5)
    sandbox.open_gate("finish")
    expect_restart(worker, FAILED)
    assert [event[0] for event in sandbox.events()][-2:] == ["handled", "cancelled"]


def test_two_failed_functions_do_not_wait_for_each_other(trial: Trial) -> None:
    worker = fail(trial, "a", "c")
    assert sorted(worker.receive()["resource"] for _ in range(2)) == ["a", "c"]
    expect_restart(worker)


@pytest.mark.parametrize(
    ("opening", "due_at"),
    [
        (TASK, 330),
        ("await stack.enter_async_context(pool())", 90),
        ("await asyncio.create_subprocess_exec('sleep', '100')", 330),
    ],
    ids=["task", "generator", "subprocess"],
)
def test_the_fourth_restart_is_postponed_by_90_seconds(
    trial: Trial, sandbox: Sandbox, opening: str, due_at: int
) -> None:
    fail_three_times(trial)
    if due_at == 90:
        # A generator needs a restart at once.
        (sandbox.folder / "events").write_text("")
        worker = trial.run(FAILING.format(opening=opening), "b", "a")
    else:
        worker = fail(trial, "b", "a", opening=opening)
    until(lambda: "postponed" in sandbox.log("worker"))
    assert worker.receive() == UNSERVED
    trial.skip_to(due_at - 30)
    for _ in range(3):
        trial.expect_no_release_or_restart()
    assert not sandbox.events("cancelled")
    trial.skip_to(due_at + 1)
    expect_restart(worker, stopped("b", completed=True), FAILED)


def test_a_postponement_outlasts_the_grace_period_the_progress_deadline_and_the_exit(
    trial: Trial, sandbox: Sandbox
) -> None:
    fail_three_times(trial)
    sandbox.environment["REBALANSER_STOP_TIMEOUT_MS"] = "1000"
    (sandbox.folder / "events").write_text("")
    worker = trial.run(FAILING.format(opening=TASK), "b")
    worker.send("start", progress_ms=1000)
    until(lambda: "postponed" in sandbox.log("worker"))
    trial.skip_to(60)
    assert {worker.receive()["type"] for _ in range(15)} == {"progress"}
    assert not sandbox.events("cancelled")
    assert not sandbox.events("returned")


def test_a_stop_ends_the_postponement(trial: Trial) -> None:
    worker = postpone(trial)
    worker.stop()
    expect_restart(worker, stopped("b", completed=True), FAILED)


def test_a_lost_lease_does_not_wait_for_the_other_resources(trial: Trial, sandbox: Sandbox) -> None:
    worker = postpone(trial, "slow")
    worker.send("stop", timeout_ms=500)
    assert worker.receive() == FAILED
    assert sandbox.events("cancelled")
    sandbox.open_gate("finish")
    expect_restart(worker, stopped("slow", completed=True))


@pytest.mark.parametrize("cause", ["SIGTERM", "end of input"])
def test_a_shutdown_ends_the_postponement(trial: Trial, sandbox: Sandbox, cause: str) -> None:
    worker = postpone(trial)
    if cause == "SIGTERM":
        worker.process.terminate()
    else:
        worker.requests.close()
    assert [worker.receive(), worker.receive()] == [stopped("b", completed=True), FAILED]
    assert worker.process.wait(TIMEOUT_S) == 0
    assert bool(list(sandbox.folder.glob("rebalanser-restarts-*"))) == (cause == "SIGTERM")


def test_another_resource_is_handed_over_during_the_postponement(trial: Trial) -> None:
    worker = postpone(trial)
    worker.send("start", "d")
    worker.stop("b")
    assert worker.receive() == stopped("b")
    trial.expect_no_release_or_restart()


def test_the_postponement_ends_when_no_other_resource_works(trial: Trial) -> None:
    worker = postpone(trial)
    worker.stop("b")
    expect_restart(worker, stopped("b"), FAILED)


def test_leftovers_that_end_during_the_postponement_need_no_restart(trial: Trial, sandbox: Sandbox) -> None:
    worker = postpone(trial, opening="asyncio.create_task(handle())")
    sandbox.open_gate("finish")
    assert worker.receive() == FAILED
    trial.skip_to(400)
    trial.expect_no_release_or_restart()


def test_the_first_failure_of_another_resource_is_not_postponed(trial: Trial) -> None:
    fail_three_times(trial)
    expect_restart(fail(trial, "b", "c"), stopped("b", completed=True), stopped("c", error="OSError"))


def test_restarts_are_forgotten_after_five_minutes(trial: Trial) -> None:
    fail_three_times(trial)
    worker = fail(trial, "b", "a", opening=f"{TASK}; later = time.time() + 301; time.time = lambda: later")
    expect_restart(worker, stopped("b", completed=True), FAILED)


def test_a_damaged_record_of_restarts_is_replaced(trial: Trial, sandbox: Sandbox) -> None:
    fail_three_times(trial)
    [file] = sandbox.folder.glob("rebalanser-restarts-*")
    file.write_text('{"a": [1')
    postpone(trial)


#: The resource `bad` fails on the first member that gets it.
LEAKING = """
    async def consume(work):
        heartbeat = asyncio.create_task(asyncio.sleep(1000))
        note(work.resource)
        members = [line.split()[-1] for line in open("events") if line.startswith("bad")]
        if work.resource == "bad" and members[0] == members[-1]:
            raise OSError
        await work.wait()
        heartbeat.cancel()

    rebalanser._timing._CANCEL_SHARE = 0.8
    rebalanser.run(consume)
"""


def test_the_program_keeps_the_process_during_the_postponement(group: Group, sandbox: Sandbox) -> None:
    sandbox.environment["TMPDIR"] = str(sandbox.folder)
    group.add("bad", "good")
    ann = group.join("ann", sandbox.script(LEAKING), "--multiplex")
    until(lambda: "postponed" in sandbox.log("ann"))
    group.add("new")
    until(lambda: sandbox.events("new"))
    assert sandbox.log("ann").count("command_started") == 4
    ann.terminate()
    assert ann.wait(TIMEOUT_S) == 0
    assert "command_killed" not in sandbox.log("ann")


def test_a_resource_that_fails_on_one_member_moves_before_a_postponement_ends(group: Group, sandbox: Sandbox) -> None:
    sandbox.environment["TMPDIR"] = str(sandbox.folder)
    group.add("bad", "b", "c", "d")
    command = sandbox.script(LEAKING)
    for name in ["ann", "bob"]:
        group.join(name, command, "--multiplex")
    until(lambda: len({event[3] for event in sandbox.events("bad")}) == 2)


def test_a_resource_counts_as_unserved_during_the_postponement(group: Group, sandbox: Sandbox) -> None:
    sandbox.environment["TMPDIR"] = str(sandbox.folder)
    group.add("bad", "good")
    group.join("ann", sandbox.script(LEAKING), "--multiplex")
    until(lambda: "postponed" in sandbox.log("ann"))

    def resources() -> dict[str, dict[str, object]]:
        status = json.loads(group.call("status", "--json").stdout)
        return {resource["name"]: resource for resource in status["resources"]}

    # The member withdraws its record of the failures once a run has lasted twice as long as they did.
    until(lambda: not resources()["bad"]["failing_on"])

    assert [resources()[name]["served"] for name in ["bad", "good"]] == [False, True]
