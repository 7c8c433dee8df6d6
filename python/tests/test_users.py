"""The tasks, calls and subprocesses that outlive the function that started them."""

from __future__ import annotations

import os
import sys

import pytest
from conftest import TIMEOUT_S, Sandbox, until
from test_protocol import Start, stopped


@pytest.fixture(autouse=True)
def no_grace_period(sandbox: Sandbox) -> None:
    """These tests are about what follows it."""
    sandbox.environment["REBALANSER_STOP_TIMEOUT_MS"] = "1000"


@pytest.fixture(params=["asyncio", "uvloop"])
def start_on_loop(request: pytest.FixtureRequest, start: Start) -> Start:
    """Runs `consume`, after `prepare` if the script defines it."""
    main = f"""
        import {request.param}

        async def main():
            globals().get("prepare", id)(asyncio.get_running_loop())
            await rebalanser.serve(consume)

        {request.param}.run(main())
    """
    return lambda *parts: start(*parts, main)


#: Each way starts `use`, which never sees the work. Its end is slow, so that a release that does not wait precedes it.
WAYS = """
    async def use(name):
        note("start", name)
        try:
            await asyncio.sleep(1000)
        finally:
            await asyncio.wait_for(asyncio.create_task(asyncio.sleep(0.1)), 1000)
            note("end", name)

    async def gather(name):
        await asyncio.gather(use(name), fail(name))

    async def nested(name):
        await asyncio.create_task(direct(name))

    async def direct(name):
        kept.append(asyncio.Task(use(name)))

    async def shielded(name):
        kept.append(asyncio.shield(use(name)))

    async def callback(name):
        asyncio.get_running_loop().call_soon(lambda: kept.append(asyncio.ensure_future(use(name))))

    async def from_thread(name):
        loop = asyncio.get_running_loop()
        kept.append(await loop.run_in_executor(None, asyncio.run_coroutine_threadsafe, use(name), loop))

    async def during_cancellation(name):
        async def parent():
            try:
                note("ready", name)
                await asyncio.sleep(1000)
            finally:
                kept.append(asyncio.create_task(use(name)))
                await asyncio.sleep(0)
        kept.append(asyncio.create_task(parent()))

    async def ignoring_cancellation(name):
        async def stubborn():
            note("start", name)
            try:
                await asyncio.sleep(1000)
            except asyncio.CancelledError:
                await asyncio.sleep(0.2)
            note("end", name)
        kept.append(asyncio.create_task(stubborn()))

    async def in_generator(name):
        async def source():
            try:
                yield
            finally:
                await asyncio.wait_for(asyncio.sleep(0.1), 1000)
        async def messages():
            inner = source()
            try:
                yield await inner.__anext__()
            finally:
                await inner.aclose()
                note("end", name)
        async def read():
            stream = messages()
            async for _ in stream:
                note("start", name)
                await asyncio.sleep(1000)
        asyncio.create_task(read())

    async def fail(name):
        while f" {name} " not in open("events").read():
            await asyncio.sleep(0.01)
        raise OSError("broken")

    kept = []

    async def consume(work):
        await globals()[work.resource](work.resource)
        await fail(work.resource)
"""

FACTORIES = {
    "default": "None",
    "own": "lambda loop, coro, **options: note('factory') or asyncio.Task(coro, loop=loop)",
}
if sys.version_info >= (3, 12):
    FACTORIES["eager"] = "lambda loop, coro, **options: asyncio.Task(coro, loop=loop, eager_start=True)"


@pytest.mark.parametrize("factory", FACTORIES)
def test_every_task_has_ended_before_the_release(start_on_loop: Start, sandbox: Sandbox, factory: str) -> None:
    worker = start_on_loop(WAYS, f"def prepare(loop): loop.set_task_factory({FACTORIES[factory]})")
    ways = {"gather", "nested", "direct", "shielded", "callback", "from_thread"}
    ways |= {"during_cancellation", "ignoring_cancellation", "in_generator"}
    for way in ways:
        worker.send("start", way)
    for _ in ways:
        response = worker.receive()
        assert response["error"] == "OSError: broken"
        assert response["resource"] in [event[1] for event in sandbox.events("end")]
    assert worker.finish() == []
    assert bool(sandbox.events("factory")) == (factory == "own")


def test_a_callback_starts_nothing_after_the_release(start_on_loop: Start, sandbox: Sandbox) -> None:
    worker = start_on_loop("""
        async def use():
            note("use")

        def later(loop):
            if not os.path.exists("released"):
                return loop.call_later(0.01, later, loop)
            both = asyncio.gather(use(), loop.run_in_executor(None, note, "use"), return_exceptions=True)
            both.add_done_callback(lambda _: note("tried"))

        async def consume(work):
            later(asyncio.get_running_loop())
    """)
    worker.send("start")
    assert worker.receive() == stopped(completed=True)
    sandbox.open_gate("released")
    until(lambda: sandbox.events("tried"))
    assert sandbox.events("use") == []
    assert "create_shared_task" in sandbox.log("worker")


def test_a_task_that_restarts_itself_does_not_prevent_the_release(start: Start) -> None:
    worker = start("""
        async def restarting():
            try:
                await asyncio.sleep(1000)
            finally:
                asyncio.create_task(restarting())

        async def consume(work):
            asyncio.create_task(restarting())

        rebalanser.run(consume)
    """)
    worker.send("start")
    assert worker.receive() == stopped(completed=True)


def test_subprocesses_and_their_children_are_gone_before_the_release(start_on_loop: Start, sandbox: Sandbox) -> None:
    worker = start_on_loop("""
        import ctypes

        # This stands in for the guard, which reaps orphans.
        ctypes.CDLL(None).prctl(36, 1, 0, 0, 0)

        async def consume(work):
            script = "sleep 100 & echo $! > $0.new; mv $0.new $0; " + ("wait" if work.resource == "waits" else "exit")
            starting = asyncio.create_task(asyncio.create_subprocess_exec("sh", "-c", script, work.resource))
            if work.resource == "cancelled":
                await asyncio.sleep(0)
                await asyncio.sleep(0)
                gate(work.resource)
                starting.cancel()
            await asyncio.to_thread(gate, work.resource)
    """)
    for name in ["waits", "exits", "cancelled"]:
        worker.send("start", name)
        assert worker.receive() == stopped(name, completed=True)
        with pytest.raises(ProcessLookupError):
            os.kill(int((sandbox.folder / name).read_text()), 0)


def test_the_release_waits_for_a_call_whose_task_was_cancelled(start_on_loop: Start, sandbox: Sandbox) -> None:
    worker = start_on_loop("""
        async def call(work):
            try:
                await asyncio.to_thread(lambda: (open("called", "w").close(), gate("end")))
            finally:
                note("cancelled")

        async def consume(work):
            if work.resource == "a":
                task = asyncio.create_task(call(work))
                await asyncio.to_thread(gate, "called")
            else:
                await asyncio.sleep(0.1)
    """)
    worker.send("start")
    until(sandbox.events)
    worker.send("start", "b")
    assert worker.receive() == stopped("b", completed=True)
    sandbox.open_gate("end")
    assert worker.receive() == stopped(completed=True)


def test_shared_tasks_and_those_of_other_resources_continue(start_on_loop: Start, sandbox: Sandbox) -> None:
    worker = start_on_loop("""
        import contextvars
        tasks = []

        def prepare(loop):
            tasks.append(loop.create_task(asyncio.sleep(1000)))

        async def open_pool():
            tasks.append(asyncio.create_task(asyncio.sleep(1000)))

        async def consume(work):
            if work.resource == "a":
                await rebalanser.create_shared_task(open_pool())
                tasks.append(rebalanser.create_shared_task(asyncio.sleep(1000, work)))
                tasks.append(contextvars.Context().run(asyncio.create_task, asyncio.sleep(1000)))
            else:
                tasks.append(asyncio.create_task(asyncio.sleep(1000, work)))
                await work.wait()
                assert [task.done() for task in tasks] == [False] * 5
    """)
    worker.send("start", "b")
    worker.send("start")
    assert worker.receive() == stopped(completed=True)
    worker.stop("b")
    assert worker.finish() == [stopped("b")]


def test_a_task_that_never_ends_is_named_and_ends_the_process(start: Start, sandbox: Sandbox) -> None:
    worker = start("""
        rebalanser._job._WARN_AFTER_S = rebalanser._job._EXIT_AFTER_S = float("inf")

        async def endless(work):
            try:
                await asyncio.sleep(1000)
            finally:
                rebalanser._job._WARN_AFTER_S = 0
                rebalanser._job._EXIT_AFTER_S = 0.2
                await asyncio.sleep(1000)

        async def consume(work):
            task = asyncio.create_task(endless(work))
            await asyncio.sleep(0)

        rebalanser.run(consume)
    """)
    worker.send("start")
    assert worker.receive() == {"type": "died"}
    assert worker.process.wait(TIMEOUT_S) == 1
    assert "still used by endless" in sandbox.log("worker")
