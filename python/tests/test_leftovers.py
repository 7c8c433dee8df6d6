"""The grace period of remaining tasks and threads, and the restart for those that may be shared."""

from __future__ import annotations

import http.client
import re
import sys

import pytest
from conftest import TIMEOUT_S, Group, Sandbox, Worker, until
from test_protocol import Start, stopped

DIED = {"type": "died"}

#: Runs `begin(work)`, and waits for the stop. Tests advance the clock, so that none depends on speed.
WORKER = """
    import concurrent.futures, contextlib, functools
    real_time = time.monotonic
    open("skipped", "w").close()
    time.monotonic = lambda: real_time() + os.path.getsize("skipped")

    async def passed(name):
        while not os.path.exists(name):
            await asyncio.sleep(0.01)

    async def endless(*arguments):
        try:
            await passed("never")
        finally:
            note("cancelled")

    async def handle(*arguments):
        await passed("finish")
        await asyncio.to_thread(note, "handled")

    async def consume(work):
        if work.resource == "probe":
            return await asyncio.sleep(0.1)
        note("start", work.resource)
        await begin(work)
        await work.wait()
        note("returned", work.resource)
"""


class Trial:
    """A worker with a stop timeout of 600 s."""

    worker: Worker

    def __init__(self, start: Start, sandbox: Sandbox) -> None:
        self._start = start
        self.sandbox = sandbox
        sandbox.environment["REBALANSER_STOP_TIMEOUT_MS"] = "600000"

    def run(self, source: str, *resources: str) -> Worker:
        self.worker = self._start(WORKER, source, "rebalanser.run(consume)")
        for resource in resources:
            self.worker.send("start", resource)
        until(lambda: len(self.sandbox.events("start")) == len(resources))
        return self.worker

    def expect_no_release_or_restart(self) -> None:
        self.worker.send("start", "probe")
        assert self.worker.receive() == stopped("probe", completed=True)

    def stop(self, resource: str = "a") -> None:
        """Makes a planned stop, and expects the release to wait."""
        self.worker.send("stop", resource, timeout_ms=8000)
        self.expect_no_release_or_restart()

    def skip_to(self, seconds: int) -> None:
        with (self.sandbox.folder / "skipped").open("ab") as file:
            file.truncate(seconds)


@pytest.fixture
def trial(start: Start, sandbox: Sandbox) -> Trial:
    return Trial(start, sandbox)


@pytest.mark.parametrize(("argument", "seconds"), [("work", 380), ("", 150)])
def test_a_message_finishes_after_a_planned_stop(trial: Trial, sandbox: Sandbox, argument: str, seconds: int) -> None:
    worker = trial.run(f"async def begin(work): asyncio.create_task(handle({argument}))", "a")
    trial.stop()
    trial.skip_to(seconds)
    trial.expect_no_release_or_restart()
    sandbox.open_gate("finish")
    assert worker.receive() == stopped()
    assert sandbox.events("handled")
    assert worker.finish() == []


def test_own_endless_tasks_end_before_the_deadline_and_others_continue(trial: Trial, sandbox: Sandbox) -> None:
    source = """
        class Consumer:
            async def run(self):
                await asyncio.gather(endless(), asyncio.wait_for(endless(), 10_000))

        async def grouped(work):
            async with asyncio.TaskGroup() as group:
                group.create_task(endless())

        def tick(work):
            asyncio.create_task(handle(work))
            asyncio.get_running_loop().call_later(0.05, tick, work)

        async def begin(work):
            consumer = Consumer()
            consumer.work = work
            asyncio.create_task(consumer.run())
            for argument in [work, work.resource, work.token, work.wait, lambda: work, functools.partial(id, work)]:
                asyncio.create_task(endless(argument))
            asyncio.create_task(grouped(work) if sys.version_info >= (3, 11) else endless(work))
            tick(work)
    """
    worker = trial.run(source, "a", "b")
    trial.stop()
    trial.skip_to(450)
    assert worker.receive() == stopped()
    assert len(sandbox.events("cancelled")) == 9
    trial.expect_no_release_or_restart()


def test_a_client_can_close_itself_when_its_reader_is_cancelled(trial: Trial, sandbox: Sandbox) -> None:
    source = """
        rebalanser._sweeper._SETTLE_S = 100

        async def begin(work):
            asyncio.create_task(endless(work)).add_done_callback(lambda _: asyncio.create_task(handle()))
    """
    worker = trial.run(source, "a")
    trial.stop()
    trial.skip_to(450)
    until(lambda: sandbox.events("cancelled"))
    trial.expect_no_release_or_restart()
    sandbox.open_gate("finish")
    assert worker.receive() == stopped()
    assert sandbox.events("handled")


def test_a_stop_timeout_below_the_stop_budget_has_a_grace_period(trial: Trial, sandbox: Sandbox) -> None:
    sandbox.environment["REBALANSER_STOP_BUDGET_MS"] = "720000"
    worker = trial.run("async def begin(work): asyncio.create_task(handle(work))", "a")
    worker.send("stop", timeout_ms=599_990)
    trial.expect_no_release_or_restart()
    trial.skip_to(380)
    trial.expect_no_release_or_restart()
    sandbox.open_gate("finish")
    assert worker.receive() == stopped()
    assert sandbox.events("handled")


@pytest.mark.parametrize("cause", ["lease", "killed member"])
def test_tasks_get_a_part_of_the_stop_budget_when_the_lease_ends(trial: Trial, sandbox: Sandbox, cause: str) -> None:
    sandbox.environment["REBALANSER_STOP_BUDGET_MS"] = "200000"
    worker = trial.run("async def begin(work): asyncio.gather(endless(work), handle(work))", "a")
    if cause == "lease":
        worker.send("stop", timeout_ms=199_000)
    else:
        worker.requests.close()
    until(lambda: "still used by" in sandbox.log("worker") or sandbox.events("cancelled"))
    sandbox.open_gate("finish")
    assert not sandbox.events("cancelled")
    until(lambda: sandbox.events("handled"))
    trial.skip_to(150)
    assert worker.receive()["type"] == "stopped"
    assert sandbox.events("cancelled")


def test_tasks_get_no_time_if_too_little_would_remain_to_cancel_them(trial: Trial, sandbox: Sandbox) -> None:
    sandbox.environment["REBALANSER_STOP_BUDGET_MS"] = "200000"
    source = """
        rebalanser._timing._MIN_CANCEL_S = 200
        async def begin(work): asyncio.create_task(endless(work))
    """
    worker = trial.run(source, "a")
    worker.send("stop", timeout_ms=199_000)
    assert worker.receive() == stopped()
    assert sandbox.events("cancelled")


@pytest.mark.parametrize("mode", ["multiplex", "processes"])
def test_the_other_messages_finish_after_a_failure(trial: Trial, sandbox: Sandbox, mode: str) -> None:
    if mode == "processes":
        sandbox.environment.update(REBALANSER_RESOURCE="a", REBALANSER_TOKEN="7")
    source = """
        async def begin(work):
            asyncio.gather(endless(work), handle(work))
            raise OSError
    """
    worker = trial.run(source, "a")
    until(lambda: "still used by" in sandbox.log("worker") or sandbox.events("cancelled"))
    sandbox.open_gate("finish")
    assert not sandbox.events("cancelled")
    until(lambda: sandbox.events("handled"))
    trial.skip_to(450)
    if mode == "processes":
        assert worker.process.wait(TIMEOUT_S) == 1
    else:
        assert worker.receive() == stopped(error="OSError")
        trial.expect_no_release_or_restart()
    assert sandbox.events("cancelled")


@pytest.mark.parametrize(
    "opening",
    ["asyncio.create_task(endless())", "await stack.enter_async_context(pool())", "await provider.__anext__()"],
)
def test_what_may_be_shared_outlives_the_other_resources(trial: Trial, sandbox: Sandbox, opening: str) -> None:
    source = f"""
        stack = contextlib.AsyncExitStack()

        async def wait_for_skip(work):
            while not os.path.getsize("skipped"):
                await asyncio.sleep(0.01)

        @contextlib.asynccontextmanager
        async def pool():
            try:
                yield
            finally:
                note("cancelled")

        provider = pool.__wrapped__()

        async def begin(work):
            if work.resource == "a":
                {opening}
                asyncio.create_task(wait_for_skip(work))
            elif work.resource == "b":
                await work.wait()
                asyncio.create_task(handle(work))
            else:
                await passed("never")
    """
    worker = trial.run(source, "a", "b", "stuck")
    sandbox.open_gate("finish")
    trial.stop()
    trial.skip_to(230)
    assert worker.receive() == stopped("b", completed=True)
    assert sandbox.events("handled")
    assert not sandbox.events("cancelled")
    assert re.search("(task endless|manager pool).*create_shared_task", sandbox.log("worker"))

    # The response to the stop shows that the start before it has been read.
    worker.send("start", "b")
    worker.send("start", "c")
    worker.stop("c")
    assert worker.receive() == stopped("c", completed=True)
    trial.skip_to(450)
    assert worker.receive() == stopped()
    assert sandbox.events("cancelled")

    trial.skip_to(830)
    assert worker.receive() == stopped("stuck", completed=True)
    assert worker.finish() == [stopped("b", completed=True), DIED]
    assert len(sandbox.events("start")) == 3


def test_a_subprocess_that_may_be_shared_outlives_the_other_resources(trial: Trial, sandbox: Sandbox) -> None:
    source = """
        async def begin(work):
            global helper
            if work.resource == "a":
                helper = await asyncio.create_subprocess_exec("cat", "-", "/srv/a/input", stdin=-1, stdout=-1)
                note("opened")
            else:
                await work.wait()
                helper.stdin.write(b"handled\\n")
                note((await helper.stdout.readline()).decode().strip())
    """
    worker = trial.run(source, "a", "b")
    until(lambda: sandbox.events("opened"))
    trial.stop()
    trial.skip_to(230)
    assert worker.receive() == stopped("b", completed=True)
    assert sandbox.events("handled")
    assert re.search("subprocess .*create_shared_task", sandbox.log("worker"))
    trial.skip_to(450)
    assert worker.receive() == stopped()
    assert worker.receive() == DIED


@pytest.mark.parametrize(
    "statement",
    [
        'await spawn("sh", "-c", "exec sleep 100", work.resource)',
        'await (await spawn("true")).wait()',
        '(await spawn("sleep", "100")).kill()',
    ],
)
def test_a_subprocess_that_is_own_or_has_ended_causes_no_restart(trial: Trial, statement: str) -> None:
    source = f"""
        spawn = asyncio.create_subprocess_exec

        async def begin(work):
            await work.wait()
            {statement}
    """
    worker = trial.run(source, "a")
    worker.stop()
    assert worker.receive() == stopped()
    trial.expect_no_release_or_restart()


def test_generators_that_the_application_has_dropped_cause_no_restart(trial: Trial, sandbox: Sandbox) -> None:
    source = """
        import gc
        gc.disable()
        kept = []

        async def source(*arguments):
            try:
                yield
            finally:
                note("closed")

        async def messages():
            async for message in source():
                yield message

        async def read(work):
            stream = messages()
            async for _ in stream:
                await endless()

        async def begin(work):
            asyncio.create_task(read(work))
            cycle = [source()]
            cycle.append(cycle)
            await cycle[0].__anext__()
            kept.append(source(work))
            await kept[0].__anext__()
    """
    worker = trial.run(source, "a")
    trial.stop()
    trial.skip_to(450)
    assert worker.receive() == stopped()
    assert len(sandbox.events("closed")) == 3
    assert "restarts" not in sandbox.log("worker")


def test_a_task_that_has_served_another_resource_is_not_own(trial: Trial, sandbox: Sandbox) -> None:
    source = """
        works = []

        async def read(first):
            while all(work.token for work in works):
                await asyncio.sleep(0.01)

        async def begin(work):
            works.append(work)
            if work.resource == "a":
                asyncio.create_task(read(work))
    """
    worker = trial.run(source, "b", "a")
    trial.stop()
    trial.skip_to(230)
    assert worker.receive() == stopped("b", completed=True)


@pytest.mark.parametrize("reader", ["Client().read(work.resource)", "endless(Client(), work.resource)"])
def test_the_name_of_its_first_resource_does_not_make_a_client_own(trial: Trial, reader: str) -> None:
    source = f"""
        class Client:
            read = endless

        async def begin(work):
            if work.resource == "a":
                asyncio.create_task({reader})
    """
    worker = trial.run(source, "a", "b")
    trial.stop()
    trial.skip_to(450)
    assert stopped("b", completed=True) in [worker.receive(), worker.receive()]
    assert worker.receive() == DIED


@pytest.mark.parametrize("argument", ["work.resource", "object()"])
def test_a_task_that_refers_to_another_work_ends_with_its_starter(
    trial: Trial, sandbox: Sandbox, argument: str
) -> None:
    source = f"""
        class Application:
            pump = endless

        application = Application()

        async def begin(work):
            if work.resource == "b":
                application.leader = work
            else:
                asyncio.create_task(application.pump({argument}))
    """
    worker = trial.run(source, "b", "a")
    trial.stop()
    trial.skip_to(450)
    until(lambda: worker.receive() == stopped())
    assert sandbox.events("cancelled")


@pytest.mark.parametrize(
    "statement",
    [
        "asyncio.create_task(application.handle())",
        "await asyncio.create_task(application.forward())",
        "loop.run_in_executor(None, application.block)",
        "await asyncio.create_task(application.submit())",
        "await asyncio.create_task(application.spawn())",
        "await loop.run_in_executor(None, application.bridge, loop)",
        "await asyncio.to_thread(lambda: asyncio.run_coroutine_threadsafe(application.forward(), loop).result())",
    ],
)
def test_a_handler_that_refers_to_another_work_and_starts_in_the_grace_period_is_awaited(
    trial: Trial, sandbox: Sandbox, statement: str
) -> None:
    source = f"""
        class Application:
            handle = handle

            async def forward(self):
                asyncio.create_task(handle())

            async def submit(self):
                asyncio.get_running_loop().run_in_executor(None, self.block)

            async def spawn(self):
                await asyncio.create_subprocess_shell(
                    "until [ -e finish ]; do sleep 0.02; done; echo handled - 0 ann >> events"
                )

            def bridge(self, loop):
                asyncio.run_coroutine_threadsafe(handle(), loop)

            def block(self):
                gate("finish")
                note("handled")

        application = Application()

        async def read(work):
            loop = asyncio.get_running_loop()
            await passed("deliver")
            {statement}
            note("delivered")

        async def begin(work):
            if work.resource == "b":
                application.newest = work
            else:
                asyncio.create_task(read(work))
    """
    worker = trial.run(source, "b", "a")
    trial.stop()
    sandbox.open_gate("deliver")
    until(lambda: sandbox.events("delivered"))
    trial.expect_no_release_or_restart()
    sandbox.open_gate("finish")
    assert worker.receive() == stopped()
    assert sandbox.events("handled")


#: A client without a task, whose callback has the context of the first resource or of none.
CALLBACK = """
    listeners = []

    def receive():
        if os.path.exists("deliver"):
            listeners[-1]()
            note("delivered")
        else:
            asyncio.get_running_loop().call_later(0.01, receive)

    async def connect():
        receive()

    async def begin(work):
        listeners.append(lambda: asyncio.create_task(handle({argument})))
        if work.resource == "a":
            await {opener}(connect())
"""


@pytest.mark.parametrize("opener", ["", "rebalanser.create_shared_task"])
def test_a_handler_is_awaited_by_the_work_that_it_was_given(trial: Trial, sandbox: Sandbox, opener: str) -> None:
    worker = trial.run(CALLBACK.format(argument="work", opener=opener), "a", "b")
    worker.stop()
    assert worker.receive() == stopped()
    sandbox.open_gate("deliver")
    until(lambda: sandbox.events("delivered"))
    trial.stop("b")
    sandbox.open_gate("finish")
    assert worker.receive() == stopped("b")
    assert sandbox.events("handled")


def test_a_handler_of_a_shared_client_is_awaited_beyond_the_grace_period(trial: Trial, sandbox: Sandbox) -> None:
    worker = trial.run(CALLBACK.format(argument="work", opener="rebalanser.create_shared_task"), "a")
    sandbox.open_gate("deliver")
    until(lambda: sandbox.events("delivered"))
    trial.stop()
    trial.skip_to(500)
    trial.expect_no_release_or_restart()
    sandbox.open_gate("finish")
    assert worker.receive() == stopped()
    assert sandbox.events("handled")


@pytest.mark.parametrize(
    "statement",
    ["asyncio.create_task(endless(work))", 'asyncio.get_running_loop().run_in_executor(None, gate, "finish")'],
)
def test_the_opener_of_a_shared_client_does_not_wait_for_what_a_handler_has_left(
    trial: Trial, sandbox: Sandbox, statement: str
) -> None:
    handler = f"""
    async def handle(work):
        {statement}
        note("handled")
    """
    worker = trial.run(CALLBACK.format(argument="work", opener="") + handler, "a", "b")
    sandbox.open_gate("deliver")
    until(lambda: sandbox.events("handled"))
    worker.stop()
    assert worker.receive() == stopped()
    trial.expect_no_release_or_restart()


def test_a_late_task_of_an_unknown_resource_restarts_the_process(trial: Trial, sandbox: Sandbox) -> None:
    worker = trial.run(CALLBACK.format(argument="", opener=""), "a", "b")
    worker.stop()
    assert worker.receive() == stopped()
    sandbox.open_gate("deliver")
    assert worker.receive() == stopped("b", completed=True)
    assert worker.receive() == DIED
    assert "callback that starts handle" in sandbox.log("worker")


@pytest.mark.parametrize(
    "statement",
    [
        "threading.Thread(target=block, args=(work,)).start()",
        "pool.submit(block, work)",
        "asyncio.run_coroutine_threadsafe(elsewhere(work), other_loop)",
    ],
)
def test_a_thread_that_uses_the_work_is_awaited(trial: Trial, sandbox: Sandbox, statement: str) -> None:
    source = f"""
        pool = concurrent.futures.ThreadPoolExecutor()
        other_loop = asyncio.new_event_loop()
        threading.Thread(target=other_loop.run_forever, daemon=True).start()

        def block(work):
            note("used", work.resource)
            gate("finish")

        async def elsewhere(work):
            note("used", work.resource)
            await passed("finish")

        def shared(works):
            work = works.pop()
            note("used", work.resource)
            gate("never")

        async def begin(work):
            threading.Thread(target=shared, args=([work],), daemon=True).start()
            {statement}
    """
    worker = trial.run(source, "a")
    until(lambda: len(sandbox.events("used")) == 2)
    trial.stop()
    trial.skip_to(500)
    trial.expect_no_release_or_restart()
    sandbox.open_gate("finish")
    assert worker.receive() == stopped()


@pytest.mark.parametrize(
    "statement",
    ["asyncio.create_task(asyncio.sleep(100)).add_done_callback(report)", "thread.start()"],
    ids=["task", "thread"],
)
def test_a_process_per_resource_lets_messages_finish(trial: Trial, sandbox: Sandbox, statement: str) -> None:
    sandbox.environment.update(REBALANSER_RESOURCE="a", REBALANSER_TOKEN="7")
    source = f"""
        rebalanser._job._WARN_AFTER_S = 0.1

        def report(task):
            note("cancelled" if task.cancelled() else "handled")

        def block(work):
            note("ready", work.resource)
            gate("finish")
            note("handled")

        async def begin(work):
            thread = threading.Thread(target=block, args=(work,), daemon=True)
            {statement}
            if not thread.ident:
                note("ready")
    """
    worker = trial.run(source, "a")
    until(lambda: sandbox.events("ready"))
    worker.process.terminate()
    until(lambda: "still used by" in sandbox.log("worker"))
    sandbox.open_gate("finish")
    trial.skip_to(100)
    assert worker.process.wait(TIMEOUT_S) == 0
    assert sandbox.events("handled")


LAZY_CLIENT = """
    reader = None

    async def consume(work):
        global reader
        note("limits", os.environ["REBALANSER_STOP_TIMEOUT_MS"], os.environ["REBALANSER_STOP_BUDGET_MS"])
        note("start", work.resource, os.getpid())
        if reader is None:
            reader = asyncio.create_task(asyncio.sleep(1000))
        await work.wait()

    async def asgi(scope, receive, send):
        await receive()
        serving = asyncio.create_task(rebalanser.serve(consume))
        await send({"type": "lifespan.startup.complete"})
        await receive()
        serving.cancel()
        await asyncio.wait([serving])
        await send({"type": "lifespan.shutdown.complete"})

    def wsgi():
        threading.Thread(target=rebalanser.run, args=(consume,), daemon=True).start()
        return print

    rebalanser._timing._CANCEL_SHARE = 0.8
"""

SERVERS = {
    "gunicorn": ["--bind=unix:socket", "--no-control-socket", "worker:wsgi()"],
    "uvicorn": ["--uds=socket", "--lifespan=on", "worker:asgi"],
}


@pytest.mark.parametrize("server", SERVERS)
def test_the_program_restarts_a_web_server_and_blames_no_resource(group: Group, sandbox: Sandbox, server: str) -> None:
    group.add("a", "b", "c")
    sandbox.script(LAZY_CLIENT)
    group.join("ann", [sys.executable, "-m", server, *SERVERS[server]], "--multiplex", "--http=127.0.0.1:0")
    until(lambda: len(sandbox.events("start")) >= 3)
    _, first, old_process, _ = sandbox.events("start")[0]
    group.call("remove", first).check_returncode()
    until(lambda: len({name for _, name, process, _ in sandbox.events("start") if process != old_process}) >= 2)

    [address] = re.findall(r"http_listening.*(127\.0\.0\.1:\d+)", sandbox.log("ann"))
    monitor = http.client.HTTPConnection(address, timeout=TIMEOUT_S)
    monitor.request("GET", "/metrics")
    assert 'rebalanser_work_failures_total{group="g"} 0' in monitor.getresponse().read().decode()
    assert "command_killed" not in sandbox.log("ann")
    assert sandbox.events("limits")[0][1:3] == ("30000", 1000)
