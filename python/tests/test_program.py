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

    rebalanser.run(consume, release_on_return=True)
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
        await asyncio.to_thread(blocking, work)

    rebalanser.run(consume, release_on_return=True)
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


@pytest.mark.parametrize("releases", [False, True])
def test_an_exception_restarts_only_its_own_resource(group: Group, sandbox: Sandbox, releases: bool) -> None:
    group.add("bad", "good")
    command = sandbox.script(f"""
        def consume(work):
            note(work.resource, work.resource, work.token)
            if work.resource == "bad":
                raise ValueError("no such queue")
            work.wait()

        rebalanser.run(consume, release_on_return={releases})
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

        rebalanser.run(consume, release_on_return=True)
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
        rebalanser._worker._CLEANUP_S = 0.2
        os.environ["REBALANSER_STOP_TIMEOUT_MS"] = "1000"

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


def examples(page: str) -> list[str]:
    return re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)


@pytest.mark.parametrize("flags", [[], ["--multiplex"]], ids=["processes", "multiplex"])
def test_the_workers_in_the_manual_and_the_readme_run(group: Group, sandbox: Sandbox, flags: list[str]) -> None:
    group.add("q1")
    sources = examples("docs/rebalanser/python.md") + examples("README.md")
    assert all('\nif __name__ == "__main__":\n' in source for source in sources)
    runnable = [source for source in sources if "psycopg" not in source]
    assert len(runnable) >= 3
    for number, source in enumerate(runnable):
        (sandbox.folder / "worker.py").write_text(source)
        name = f"member{number}"
        member = group.join(name, [sys.executable, "worker.py"], *flags)
        until(lambda name=name: "processing q1" in sandbox.log(name))
        member.terminate()
        assert member.wait(TIMEOUT_S) == 0
        assert not re.search("Traceback|command_(killed|failed)|The work|grace period", sandbox.log(name))
