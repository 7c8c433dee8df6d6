"""Workers under the program, with a log server."""

from __future__ import annotations

import re
import sys

import pytest
from conftest import EXAMPLE, ROOT, TIMEOUT_S, Group, Sandbox, until

THREADS = """
    def consume(work):
        note("start", work.resource, work.token)
        subprocess.run("cat; printf '{}'", shell=True)
        note("ready", work.resource, work.token)
        work.wait()
        time.sleep(0.2)
        note("end", work.resource, work.token)

    rebalanser.run(consume)
"""

ASYNCIO = """
    def blocking(work):
        note("start", work.resource, work.token)
        subprocess.run("cat; printf '{}'", shell=True)
        note("ready", work.resource, work.token)
        while not work.is_stopped:
            time.sleep(0.01)
        time.sleep(0.2)
        note("end", work.resource, work.token)

    async def consume(work):
        call = asyncio.create_task(asyncio.to_thread(blocking, work))
        await work.wait()
        call.cancel()

    rebalanser.run(consume)
"""

EXAMPLE_WORK = """
async def work(resource, token, stop):
    note("start", resource, token)
    await (await asyncio.create_subprocess_shell("cat; printf '{}'")).wait()
    note("ready", resource, token)
    await stop.wait()
    await asyncio.sleep(0.2)
    note("end", resource, token)

if __name__"""


@pytest.mark.parametrize(
    "source",
    [THREADS, ASYNCIO, EXAMPLE.read_text().replace("\nif __name__", EXAMPLE_WORK)],
    ids=["threads", "asyncio", "example"],
)
def test_only_moving_resources_stop_and_owners_never_overlap(group: Group, sandbox: Sandbox, source: str) -> None:
    group.add("a", "b", "c", "d")
    command = sandbox.script(source)
    ann = group.join("ann", command, "--multiplex")
    until(lambda: len(sandbox.events("ready")) >= 4)
    group.join("bob", command, "--multiplex")
    until(lambda: len(sandbox.events("ready")) >= 6)
    assert len(sandbox.events("end")) == 2
    ann.terminate()
    assert ann.wait(TIMEOUT_S) == 0
    until(lambda: len(sandbox.events("ready")) >= 8)
    for resource in "abcd":
        events = [event for event in sandbox.events() if event[1] == resource and event[0] != "ready"]
        assert [(event[0], event[3]) for event in events] == [("start", "ann"), ("end", "ann"), ("start", "bob")]
        assert events[0][2] < events[2][2]
    assert not re.search("command_(line_ignored|killed|failed)", sandbox.log("ann") + sandbox.log("bob"))


def test_an_exception_restarts_only_its_own_resource(group: Group, sandbox: Sandbox) -> None:
    group.add("bad", "good")
    command = sandbox.script("""
        def consume(work):
            note(work.resource, work.resource, work.token)
            if work.resource == "bad":
                raise ValueError("no such queue")
            work.wait()

        rebalanser.run(consume)
    """)
    group.join("ann", command, "--multiplex")
    until(lambda: len({event[2] for event in sandbox.events("bad")}) >= 3 and sandbox.events("good"))
    assert len(sandbox.events("good")) == 1
    assert re.search("ValueError: no such queue.*resource_failed|resource_failed.*ValueError", sandbox.log("ann"))


def test_work_that_returns_is_restarted_without_a_failure(group: Group, sandbox: Sandbox) -> None:
    group.add("a")
    command = sandbox.script("rebalanser.run(lambda work: note('start', work.resource, work.token))")
    group.join("ann", command, "--multiplex")
    until(lambda: len({event[2] for event in sandbox.events()}) >= 4)
    assert not re.search("resource_failed|command_line_ignored", sandbox.log("ann"))


def test_only_work_that_reports_no_progress_is_restarted(group: Group, sandbox: Sandbox) -> None:
    group.add("busy", "hung")
    command = sandbox.script("""
        def consume(work):
            note(work.resource, work.resource, work.token)
            while not work.wait(0.01):
                if work.resource == "busy":
                    work.report_progress()

        rebalanser.run(consume)
    """)
    group.join("ann", command, "--multiplex", "--progress-deadline", "3s")
    until(lambda: len({event[2] for event in sandbox.events("hung")}) >= 3)
    assert len(sandbox.events("busy")) == 1
    assert not re.search("command_(line_ignored|killed|failed)", sandbox.log("ann"))


def test_work_can_finish_after_the_member_is_killed(group: Group, sandbox: Sandbox) -> None:
    group.add("a")
    ann = group.join("ann", sandbox.script(THREADS), "--multiplex")
    until(lambda: sandbox.events("ready"))
    ann.kill()
    until(lambda: sandbox.events("end"))


def test_a_process_per_resource_takes_its_threads_and_subprocesses_with_it(group: Group, sandbox: Sandbox) -> None:
    group.add("a")
    command = sandbox.script("""
        import fcntl
        rebalanser._single._EXIT_GRACE_S = 0.2

        def hold(name):
            lock = open(name, "w")
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                note("overlap")
            return lock

        def consume(work):
            threading.Thread(target=lambda lock: time.sleep(100), args=(hold("thread"),)).start()
            subprocess.Popen(["sleep", "100"], stdout=hold("subprocess"), start_new_session=True)
            note("start", work.resource, work.token)
            if not os.path.exists("failed"):
                open("failed", "w").close()
                raise OSError("broken")
            work.wait()
            note("end", work.resource, work.token)

        rebalanser.run(consume)
    """)
    ann = group.join("ann", command)
    until(lambda: len(sandbox.events("start")) == 2)
    group.join("bob", command)
    ann.terminate()
    until(lambda: len(sandbox.events("start")) == 3)
    events = sandbox.events()
    assert [f"{event[0]} {event[3]}" for event in events] == ["start ann", "start ann", "end ann", "start bob"]
    assert events[0][2] < events[1][2] < events[3][2]
    assert "command_failed" in sandbox.log("ann")


def test_the_workers_in_the_manual_run(group: Group, sandbox: Sandbox) -> None:
    group.add("q1")
    sources = re.findall(r"```python\n(.*?)```", (ROOT / "docs/rebalanser/python.md").read_text(), re.DOTALL)
    assert sources
    for number, source in enumerate(sources):
        if "TaskGroup" in source and sys.version_info < (3, 11):
            continue
        (sandbox.folder / "worker.py").write_text(source)
        name = f"member{number}"
        member = group.join(name, [sys.executable, "worker.py"], "--multiplex")
        until(lambda name=name: "processing q1" in sandbox.log(name))
        member.terminate()
        assert member.wait(TIMEOUT_S) == 0
        assert not re.search("Traceback|command_(killed|failed)|The work on", sandbox.log(name))
