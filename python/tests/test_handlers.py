"""Handlers that a scheduler or a shared reader runs for a resource, and the shared tasks that must not hold it."""

from __future__ import annotations

import sys
import time

import pytest
from conftest import TIMEOUT_S, Sandbox, Worker, until
from test_leftovers import WORKER, Trial
from test_protocol import Start, stopped

#: `read` runs the calls in `inbox` inline. No handler uses the work.
READER = """
    import types
    inbox = []

    async def read():
        while True:
            if inbox:
                call = inbox.pop()
                note("delivered")
                await call()
            await asyncio.sleep(0.01)

    async def main():
        reader = asyncio.create_task(read())
        await rebalanser.serve(consume)
"""


@pytest.fixture
def trial(start: Start, sandbox: Sandbox) -> Trial:
    return Trial(start, sandbox)


def serve(trial: Trial, start: Start, source: str, *resources: str) -> Worker:
    """Like `Trial.run`, with a `main` that starts tasks before `serve`."""
    trial.worker = start(WORKER, READER, source, "asyncio.run(main())")
    for count, resource in enumerate(resources, 1):
        trial.worker.send("start", resource)
        until(lambda count=count: len(trial.sandbox.events("start")) == count)
    return trial.worker


def expect_release_after_the_handler(trial: Trial) -> None:
    until(lambda: trial.sandbox.events("delivered"))
    trial.stop()
    trial.skip_to(500)
    trial.expect_no_release_or_restart()
    trial.sandbox.open_gate("finish")
    assert trial.worker.receive() == stopped()
    assert trial.sandbox.events("handled")
    trial.expect_no_release_or_restart()


WRAPPERS = """
    async def stream(works):
        yield await handle(works.pop())

    async def iterate(works):
        async for _ in stream(works):
            pass

    async def with_default(works):
        await anext(stream(works), None)

    @contextlib.asynccontextmanager
    async def on_exit(works):
        try:
            yield
        finally:
            await handle(works.pop())

    async def in_cleanup(works):
        with contextlib.suppress(OSError):
            async with on_exit(works):
                raise OSError

    @types.coroutine
    def generator(works):
        yield from handle(works.pop())

    class Awaitable:
        def __init__(self, works):
            self.works = works

        def __await__(self):
            return handle(self.works.pop()).__await__()

    class Handler:
        run = handle

        def __init__(self, works):
            self.work = works.pop()

    async def run_job(works):
        await handle(works.pop())
"""

CALLS = [
    "handle(works.pop())",
    "Handler(works).run()",
    "iterate(works)",
    "in_cleanup(works)",
    "generator(works)",
    "Awaitable(works)",
    "asyncio.create_task(run_job(works))",
    "asyncio.Task(handle(works.pop()))",
    *(["with_default(works)"] if sys.version_info >= (3, 10) else []),
]


@pytest.mark.parametrize("call", CALLS)
def test_a_handler_is_awaited_anywhere_in_a_chain_of_awaits(trial: Trial, start: Start, call: str) -> None:
    source = f"""
    async def begin(work):
        works = [work]
        inbox.append(lambda: {call})
    """
    serve(trial, start, WRAPPERS + source, "a")
    expect_release_after_the_handler(trial)


@pytest.mark.parametrize("opener", ["asyncio.create_task", "rebalanser.create_shared_task"])
def test_a_handler_is_awaited_in_the_reader_that_another_resource_has_opened(trial: Trial, opener: str) -> None:
    source = f"""
    async def begin(work):
        if work.resource == "b":
            {opener}(read())
        else:
            inbox.append(lambda: handle(work))
    """
    trial.run(READER + source, "b", "a")
    expect_release_after_the_handler(trial)


@pytest.mark.parametrize(
    "call",
    ["pool.submit(run_job, [work])", "(pool.submit(gate, 'finish'), loop.run_in_executor(pool, run_job, job))"],
    ids=["running", "queued"],
)
def test_a_plain_function_is_awaited_before_it_uses_the_work(trial: Trial, start: Start, call: str) -> None:
    source = f"""
    pool = concurrent.futures.ThreadPoolExecutor(1)

    def block(work):
        gate("finish")
        note("handled")

    def run_job(job):
        block(*getattr(job, "args", job))

    async def begin(work):
        loop = asyncio.get_running_loop()
        job = types.SimpleNamespace(func=block, args=(work,))
        inbox.append(lambda: {call} and asyncio.sleep(0))
    """
    serve(trial, start, source, "a")
    expect_release_after_the_handler(trial)


@pytest.mark.parametrize("holder", ["before serve", "main", "shared", "other task", "other function", "pool"])
def test_a_lasting_task_that_only_keeps_the_work_does_not_hold_the_resource(
    trial: Trial, start: Start, holder: str
) -> None:
    source = f"""
    class Client:
        def __init__(self):
            self.subscriptions = []

        async def run(self):
            await self.read(self.subscriptions)

        async def read(self, subscriptions):
            while True:
                for last in subscriptions:
                    self.current = last
                    note("kept")
                await asyncio.sleep(0.05)

        def poll(self):
            self.current = self.subscriptions[0]
            note("kept")
            gate("never")

        async def consume(self, work):
            if work.resource == "a":
                self.subscriptions.append(work)
                if holder == "pool":
                    concurrent.futures.ThreadPoolExecutor().submit(self.poll)
            elif work.resource == "b" and holder == "shared":
                rebalanser.create_shared_task(self.run())
            elif work.resource == "b" and holder == "other task":
                asyncio.create_task(self.run())
            await consume(work)

    holder, client = {holder!r}, Client()

    async def begin(work):
        if work.resource == "b" and holder == "other function":
            await client.run()

    async def main():
        if holder == "before serve":
            reader = asyncio.create_task(client.run())
        serving = asyncio.create_task(rebalanser.serve(client.consume))
        await (client.run() if holder == "main" else serving)
    """
    worker = serve(trial, start, source, "b", "a")
    until(lambda: trial.sandbox.events("kept"))
    worker.stop()
    assert worker.receive() == stopped()


#: `keep` and `poll` outlast `serve`, and never use the work.
HEALTH = """
    class Health:
        async def keep(self, *arguments):
            note("kept")
            await passed("never")

        def poll(self, *arguments):
            note("kept")
            gate("served")

    health, pool = Health(), concurrent.futures.ThreadPoolExecutor()

    async def retrying(function, *arguments):
        await function(*arguments)

    async def watch():
        await health.keep()

    async def schedule(job):
        await asyncio.get_running_loop().run_in_executor(pool, health.poll, job)
"""


@pytest.mark.parametrize(
    "call",
    [
        "rebalanser.create_shared_task(retrying(Health().keep, work))",
        "inbox.append(watch)",
        "pool.submit(lambda: health.poll())",
        "pool.submit(Health().poll, work)",
        "inbox.append(functools.partial(schedule, types.SimpleNamespace(args=(work,))))",
    ],
    ids=["shared task", "stored for a task", "stored for a pool", "given to a pool", "scheduled call"],
)
def test_a_process_per_resource_does_not_wait_for_shared_code_that_refers_to_the_work(
    trial: Trial, start: Start, call: str
) -> None:
    trial.sandbox.environment.update(REBALANSER_RESOURCE="a", REBALANSER_TOKEN="7")
    source = f"""
    async def begin(work):
        health.work = work
        {call}
    """
    worker = start(WORKER, READER, HEALTH, source, "asyncio.run(main()); open('served', 'w').close()")
    until(lambda: trial.sandbox.events("kept"))

    worker.process.terminate()

    # The grace period is much longer than this wait.
    assert worker.process.wait(TIMEOUT_S) == 0
    assert (trial.sandbox.folder / "served").exists()


def test_a_call_in_a_pool_whose_object_only_stores_the_work_does_not_hold_the_resource(
    trial: Trial, start: Start
) -> None:
    source = """
    pool.submit(lambda: health.poll())

    async def begin(work):
        health.work = work
    """
    worker = serve(trial, start, HEALTH + source, "a")
    until(lambda: trial.sandbox.events("kept"))
    worker.stop()
    assert worker.receive() == stopped()


def test_a_handler_is_awaited_although_it_also_refers_to_a_stored_work(trial: Trial, start: Start) -> None:
    source = """
    application = types.SimpleNamespace()

    async def begin(work):
        if work.resource == "b":
            application.first = work
        else:
            inbox.append(lambda: Handler([work]).run(application))
    """
    serve(trial, start, WRAPPERS + source, "b", "a")
    expect_release_after_the_handler(trial)


@pytest.mark.parametrize("callback", ["Handler([work]).run", "functools.partial(handle, work)"])
def test_a_callback_that_a_shared_task_was_given_is_awaited(trial: Trial, start: Start, callback: str) -> None:
    source = f"""
    async def listen(callback):
        note("delivered")
        await callback()
        await asyncio.Event().wait()

    async def begin(work):
        rebalanser.create_shared_task(listen({callback}))
    """
    worker = serve(trial, start, WRAPPERS + source, "a")
    until(lambda: trial.sandbox.events("delivered"))
    trial.stop()
    trial.skip_to(400)
    trial.expect_no_release_or_restart()
    trial.sandbox.open_gate("finish")
    assert worker.receive() == stopped()
    assert trial.sandbox.events("handled")


@pytest.mark.parametrize(
    "call",
    [
        "work.resource == 'a' and rebalanser.create_shared_task(retrying(application.keep, work))",
        "await application.keep(work, until=work.wait)",
    ],
    ids=["the helper of a shared task", "the function of another resource"],
)
def test_a_reference_that_never_ends_holds_the_resource_only_for_the_grace_period(
    trial: Trial, start: Start, call: str
) -> None:
    source = f"""
    class Application:
        async def keep(self, work, until=None):
            self.newest = work
            note("kept", work.resource)
            await (until or asyncio.Event().wait)()

    application = Application()

    async def retrying(function, *args):
        await function(*args)

    async def begin(work):
        {call}
    """
    worker = serve(trial, start, source, "b", "a")
    until(lambda: any(event[1] == "a" for event in trial.sandbox.events("kept")))
    worker.send("stop", "a", timeout_ms=2000)
    assert worker.receive() == stopped()
    trial.expect_no_release_or_restart()


def test_a_variable_of_the_application_that_keeps_the_work_does_not_hold_the_resource(
    trial: Trial, start: Start
) -> None:
    source = """
    async def begin(work):
        pass

    async def main():
        newest = None

        async def report():
            while True:
                await asyncio.sleep(0.05, newest is None)

        async def remember(work):
            nonlocal newest
            newest = work
            await consume(work)

        reporting = asyncio.create_task(report())
        await rebalanser.serve(remember)
    """
    worker = serve(trial, start, source, "b", "a")
    worker.stop()
    assert worker.receive() == stopped()


def test_a_handler_is_awaited_after_its_object_has_dropped_the_work(trial: Trial, start: Start) -> None:
    source = """
    class Application:
        run = handle

    application = Application()

    async def begin(work):
        application.work = work
        if work.resource == "a":
            inbox.append(lambda: asyncio.create_task(application.run()))
            while "delivered" not in open("events").read():
                await asyncio.sleep(0.01)
            application.work = None
    """
    serve(trial, start, source, "a")
    expect_release_after_the_handler(trial)


def test_many_resources_stop_promptly_among_thousands_of_tasks(start: Start, sandbox: Sandbox) -> None:
    worker = start("""
        works = []

        async def idle(client):
            await client.wait()

        async def consume(work):
            works.append(work)
            note("start")
            await work.wait()

        async def main():
            tasks = [asyncio.create_task(idle(asyncio.Event())) for _ in range(5000)]
            await rebalanser.serve(consume)

        asyncio.run(main())
    """)
    names = [f"q{number}" for number in range(500)]
    for name in names:
        worker.send("start", name)
    until(lambda: len(sandbox.events("start")) == len(names))
    began = time.monotonic()
    for name in names:
        worker.stop(name)
    assert sorted(worker.receive()["resource"] for _ in names) == sorted(names)
    # This is the default stop timeout, which a search for each resource would exceed.
    assert time.monotonic() - began < 10


@pytest.mark.parametrize("attribute", ["resource", "token"])
def test_reading_released_work_logs_one_error(start: Start, sandbox: Sandbox, attribute: str) -> None:
    worker = start(f"""
        works = []

        def late(work):
            note("read", work.{attribute})

        def consume(work):
            for earlier in works:
                late(earlier)
                assert (earlier.resource, earlier.token, earlier.is_stopped) == ("a", 7, True)
            works.append(work)

        rebalanser.run(consume)
    """)
    for name in "ab":
        assert not sandbox.log("worker")
        worker.send("start", name)
        assert worker.receive() == stopped(name, completed=True)
    [line] = sandbox.log("worker").splitlines()
    assert "'a' with token 7 was released, but is still used by late (" in line
    assert sandbox.events("read")[0][1] == {"resource": "a", "token": "7"}[attribute]
