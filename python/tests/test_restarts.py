"""With `--multiplex`, the process exits when a resource must leave, and is started again for the others."""

from __future__ import annotations

import json
import re
import time
import urllib.error
import urllib.request

import pytest
from conftest import TIMEOUT_S, Group, Sandbox, until
from test_protocol import Start

RESTART = {"type": "restart"}

WAITING = """
    async def consume(work):
        note("start", work.resource, work.token)
        await work.wait()

    note("process")
    rebalanser.run(consume)
"""


def get(sandbox: Sandbox, member: str, path: str) -> tuple[int, str]:
    """The status and the body of a response from a member with `--http`."""
    pattern = r"http_listening.*(127\.0\.0\.1:\d+)"
    until(lambda: re.search(pattern, sandbox.log(member)))
    [address] = re.findall(pattern, sandbox.log(member))
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{address}{path}") as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def by(sandbox: Sandbox, kind: str, member: str) -> list[tuple[str, int]]:
    return [(resource, token) for _, resource, token, name in sandbox.events(kind) if name == member]


def test_a_stop_ends_all_functions_then_their_tasks_and_then_the_script(start: Start, sandbox: Sandbox) -> None:
    sandbox.environment["REBALANSER_STOP_TIMEOUT_MS"] = "600000"
    worker = start("""
        async def handle(work):
            await work.wait()
            await asyncio.sleep(0.2)
            asyncio.create_task(asyncio.to_thread(lambda: (time.sleep(0.2), note("handled"))))

        async def consume(work):
            note("start")
            asyncio.create_task(handle(work))
            rebalanser.create_shared_task(asyncio.sleep(1000))
            await work.wait()
            assert 500 < work.time_left < 600
            note("end")

        async def main():
            earlier = asyncio.create_task(asyncio.sleep(1000))
            await rebalanser.serve(consume)
            note("cleanup")

        asyncio.run(main())
    """)
    worker.send("start", "a")
    worker.send("start", "b")
    until(lambda: len(sandbox.events()) == 2)
    worker.stop("a")

    assert worker.process.wait(TIMEOUT_S) == 0
    assert [event[0] for event in sandbox.events()[2:]] == ["end", "end", "handled", "handled", "cleanup"]
    responses = worker.finish()
    assert responses[0] == RESTART
    assert "stopped" not in [response["type"] for response in responses]


def test_an_endless_task_is_awaited_for_the_grace_period_and_then_named(start: Start, sandbox: Sandbox) -> None:
    sandbox.environment["REBALANSER_STOP_TIMEOUT_MS"] = "2000"
    worker = start("""
        async def send_heartbeats():
            await asyncio.sleep(1000)

        async def consume(work):
            asyncio.create_task(send_heartbeats())
            raise OSError

        rebalanser.run(consume)
    """)
    worker.send("start")
    assert worker.receive() == {"type": "ended", "resource": "a", "token": 7, "error": "OSError"}
    stopped_at = time.monotonic()
    worker.stop()

    assert worker.process.wait(TIMEOUT_S) == 0
    assert time.monotonic() - stopped_at >= 1
    assert "still running: send_heartbeats" in sandbox.log("worker")


def test_a_shared_task_needs_no_reference(start: Start, sandbox: Sandbox) -> None:
    worker = start("""
        import gc, weakref

        async def consume(work):
            task = weakref.ref(rebalanser.create_shared_task(asyncio.Event().wait()))
            await asyncio.sleep(0.01)
            gc.collect()
            note("alive", task() is not None)
            await work.wait()

        rebalanser.run(consume)
    """)
    worker.send("start")
    until(sandbox.events)
    assert sandbox.events()[0][1] == "True"


HANGING = {
    "thread": """
        def consume(work):
            note("start")
            work.wait()
            time.sleep(1000 if work.resource == "hung" else 4)
            note("finished", work.resource)
    """,
    "task": """
        async def consume(work):
            note("start")
            await work.wait()
            await asyncio.sleep(1000 if work.resource == "hung" else 4)
            note("finished", work.resource)
    """,
}


@pytest.mark.parametrize("kind", HANGING)
def test_a_restart_awaits_the_healthy_functions_but_not_a_hanging_one(
    start: Start, sandbox: Sandbox, kind: str
) -> None:
    # The test would time out if the worker used this time.
    sandbox.environment["REBALANSER_STOP_TIMEOUT_MS"] = "600000"
    worker = start(HANGING[kind], 'rebalanser.run(consume); note("cleanup")')
    worker.send("start", "hung", progress_ms=10)
    worker.send("start", "healthy")
    until(lambda: len(sandbox.events()) == 2)
    time.sleep(0.1)

    worker.stop("hung")

    until(lambda: worker.process.poll() is not None)
    assert [event[:2] for event in sandbox.events()[2:]] == [("finished", "healthy"), ("cleanup", "-")]


def test_a_start_that_takes_longer_than_the_progress_deadline_is_no_hang(group: Group, sandbox: Sandbox) -> None:
    group.add("a", "b")
    command = sandbox.script("""
        def consume(work):
            note("start", work.resource)
            while not work.wait(0.05):
                work.report_progress()

        time.sleep(6)
        rebalanser.run(consume)
    """)
    group.join("ann", command, "--multiplex", "--progress-deadline=3s")
    until(lambda: len(sandbox.events("start")) == 2)
    group.call("remove", "a").check_returncode()
    until(lambda: len(sandbox.events("start")) == 3)
    assert "no progress" not in sandbox.log("ann")


@pytest.mark.parametrize("count", [4, 400])
def test_a_plan_causes_one_restart_without_a_failure(group: Group, sandbox: Sandbox, count: int) -> None:
    group.add(*(f"q{number}" for number in range(count)))
    command = sandbox.script(WAITING)
    group.join("ann", command, "--multiplex", "--http=127.0.0.1:0")
    until(lambda: len(sandbox.events("start")) == count)
    first = dict(by(sandbox, "start", "ann"))

    group.join("bob", command, "--multiplex")
    until(lambda: len(sandbox.events("start")) >= 2 * count and len(by(sandbox, "start", "bob")) == count // 2)

    again = by(sandbox, "start", "ann")[count:]
    assert len(again) == count // 2
    assert all(token > first[resource] for resource, token in again)
    assert len(by(sandbox, "process", "ann")) == 2
    assert 'rebalanser_work_failures_total{group="g"} 0' in get(sandbox, "ann", "/metrics")[1]
    assert "WARN" not in sandbox.log("ann").replace("WARN rebalanser::group: a ttl", "")


def test_a_member_that_leaves_starts_no_further_process(group: Group, sandbox: Sandbox) -> None:
    group.add("a")
    ann = group.join("ann", sandbox.script(WAITING, "time.sleep(2); note('cleanup')"), "--multiplex")
    until(lambda: sandbox.events("start"))
    ann.terminate()

    assert ann.wait(TIMEOUT_S) == 0
    assert [event[0] for event in sandbox.events()] == ["process", "start", "cleanup"]
    assert sandbox.log("ann").count("command_started") == 1


def test_a_resource_that_keeps_failing_is_called_again_and_moves_with_one_restart(
    group: Group, sandbox: Sandbox
) -> None:
    group.add("a", "b", "c", "d")
    command = sandbox.script("""
        async def finish(work):
            await asyncio.sleep(1)
            note("handled", work.resource, work.token)

        async def consume(work):
            note("start", work.resource, work.token)
            while not await work.wait(0.05):
                if os.path.exists(f"bad-{work.resource}-{os.environ['REBALANSER_MEMBER']}"):
                    asyncio.create_task(finish(work))
                    raise ValueError("a bad message")

        note("process")
        rebalanser.run(consume)
    """)
    for name in ["ann", "bob"]:
        group.join(name, command, "--multiplex")
    until(lambda: len(sandbox.events("start")) == 4)
    [(bad, _), (good, _)] = by(sandbox, "start", "ann")

    sandbox.open_gate(f"bad-{bad}-ann")
    until(lambda: bad in dict(by(sandbox, "start", "bob")) and len(by(sandbox, "process", "ann")) == 2)
    until(lambda: [resource for resource, _ in by(sandbox, "start", "ann")].count(good) == 2)

    calls = [token for resource, token in by(sandbox, "start", "ann") if resource == bad]
    assert len(calls) >= 3
    assert calls == sorted(set(calls))
    of_bad = [(event, member) for event, resource, _, member in sandbox.events() if resource == bad]
    assert of_bad.count(("handled", "ann")) >= 3
    assert of_bad[-1] == ("start", "bob")
    assert len(by(sandbox, "process", "ann")) == 2


def test_no_resource_moves_to_a_worker_that_is_starting_and_a_restart_keeps_it_ready(
    group: Group, sandbox: Sandbox
) -> None:
    group.add("a", "b")
    command = sandbox.script("note('waiting'); gate(os.environ['REBALANSER_MEMBER'])", WAITING)
    sandbox.open_gate("ann")
    group.join("ann", command, "--multiplex")
    until(lambda: len(sandbox.events("start")) == 2)

    group.join("bob", command, "--multiplex", "--http=127.0.0.1:0")
    until(lambda: json.loads(group.call("status", "--json").stdout)["joining"] == ["bob"])
    status, reason = get(sandbox, "bob", "/readyz")
    assert status == 503
    assert "has not read its standard input" in reason
    assert len(by(sandbox, "process", "ann")) == 1

    sandbox.open_gate("bob")
    until(lambda: by(sandbox, "start", "bob"))
    (sandbox.folder / "bob").unlink()
    group.call("remove", "a", "b").check_returncode()
    until(lambda: len(by(sandbox, "waiting", "bob")) == 2)
    assert get(sandbox, "bob", "/readyz")[0] == 200


def test_the_group_says_that_no_member_is_ready(group: Group, sandbox: Sandbox) -> None:
    group.add("a")
    crashed = group.join("ann", sandbox.script(WAITING), "--multiplex")
    until(lambda: sandbox.events("start"))
    crashed.kill()
    broken = group.join("bob", sandbox.script("import a_missing_module", WAITING), "--multiplex")
    until(lambda: "ModuleNotFoundError" in sandbox.log("bob"))

    status = json.loads(group.call("status", "--json").stdout)
    assert [warning for warning in status["warnings"] if "no member is ready; see the log of bob" in warning]
    assert not status["resources"][0]["served"]

    broken.kill()
    broken.wait()
    assert json.loads(group.call("status", "--json").stdout)["joining"] == []
