"""The lines that a worker writes for given requests, with `release_on_return` or one process per resource."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable

import pytest
from conftest import TIMEOUT_S, Sandbox, Worker, until

Start = Callable[..., Worker]


def stopped(resource: str = "a", **fields: object) -> dict[str, object]:
    return {"type": "stopped", "resource": resource, "token": 7, **fields}


PROGRESS = {"type": "progress", "resource": "a", "token": 7}


@pytest.fixture(params=["threads", "asyncio"])
def start_either(request: pytest.FixtureRequest, start: Start) -> Start:
    """Runs a coroutine function named `consume`, or the same text as a plain function."""

    def start_either(source: str) -> Worker:
        if request.param == "threads":
            source = source.replace("async def", "def").replace("await ", "")
        return start(source, "rebalanser.run(consume, release_on_return=True)")

    return start_either


WAITING = """
    async def consume(work):
        note("start", work.resource)
        await work.wait()
        note("end", work.resource)
"""


def test_work_sees_its_resource_its_token_and_the_stop(start_either: Start, sandbox: Sandbox) -> None:
    worker = start_either("""
        async def consume(work):
            assert (work.resource, work.token) == ("ü\\u2028😀", 7)
            assert (work.is_stopped, work.time_left, await work.wait(0.01)) == (False, None, False)
            work.report_progress()
            note("start")
            assert await work.wait() and await work.wait(1000) and work.is_stopped
            assert 500 < work.time_left < 600
    """)
    worker.send("start", "ü\u2028😀")
    until(sandbox.events)
    worker.stop("ü\u2028😀")
    assert worker.finish() == [stopped("ü\u2028😀")]


def test_unknown_messages_and_stops_for_finished_work_are_ignored(start_either: Start) -> None:
    worker = start_either("async def consume(work): pass")
    worker.send("start", future_field=1)
    assert worker.receive() == stopped(completed=True)
    worker.stop()
    worker.send("future_type", ["a"])
    worker.send("start", "b")
    assert worker.receive() == stopped("b", completed=True)
    assert worker.finish() == []


def test_any_exception_fails_only_its_own_resource(start_either: Start, sandbox: Sandbox) -> None:
    worker = start_either("""
        class Unprintable(Exception):
            __str__ = __repr__ = None

        async def consume(work):
            if work.resource != "a":
                raise eval(work.resource)("😀" * 100_000)
            await work.wait()
    """)
    worker.send("start")
    for kind in [
        "ValueError",
        "SystemExit",
        "KeyboardInterrupt",
        "GeneratorExit",
        "asyncio.CancelledError",
        "Unprintable",
    ]:
        worker.send("start", kind)
        response = worker.receive()
        assert response["resource"] == kind
        assert kind.split(".")[-1] in response["error"]
        assert len(response["error"]) <= 1024
    assert "in consume\n    raise eval" in sandbox.log("worker")
    worker.stop()
    assert worker.finish() == [stopped()]


@pytest.mark.parametrize("cause", ["end of input", "SIGTERM", "closed output", "invalid request"])
def test_work_ends_in_order_before_the_worker_exits(start_either: Start, sandbox: Sandbox, cause: str) -> None:
    worker = start_either(WAITING)
    worker.send("start", "a")
    worker.send("start", "b")
    until(lambda: len(sandbox.events("start")) == 2)
    if cause == "end of input":
        worker.requests.close()
    elif cause == "SIGTERM":
        worker.process.terminate()
    elif cause == "closed output":
        worker.responses.close()
        worker.stop("a")
    else:
        os.write(worker.requests.fileno(), b'"token":7}\n')
    assert worker.process.wait(TIMEOUT_S) == (1 if cause == "invalid request" else 0)
    assert len(sandbox.events("end")) == 2


def test_a_worker_that_shuts_down_lets_work_finish_and_starts_no_more(start: Start, sandbox: Sandbox) -> None:
    worker = start("""
        def consume(work):
            note("start")
            work.wait()
            note("stopping")
            gate("end")

        rebalanser.run(consume, release_on_return=True)
    """)
    worker.send("start")
    until(sandbox.events)
    worker.process.terminate()
    until(lambda: sandbox.events("stopping"))
    worker.process.terminate()
    worker.send("start", "b")
    assert worker.receive() == stopped("b", error="the worker is shutting down")
    sandbox.open_gate("end")
    assert worker.finish() == [stopped(completed=True)]
    assert len(sandbox.events("start")) == 1


def test_serve_keeps_the_executor_and_the_context_of_the_application(start: Start, sandbox: Sandbox) -> None:
    worker = start("""
        import concurrent.futures, contextvars, functools
        setting = contextvars.ContextVar("setting")

        async def consume(expected, work):
            assert setting.get() == expected
            assert (await asyncio.to_thread(threading.current_thread)).name == "own_0"
            failure, = await asyncio.gather(asyncio.to_thread(int, "x"), return_exceptions=True)
            assert isinstance(failure, ValueError)
            busy = asyncio.ensure_future(asyncio.to_thread(gate, "end"))
            await asyncio.gather(asyncio.wait_for(asyncio.to_thread(note, "cancelled"), 0.01), return_exceptions=True)
            open("end", "w").close()
            await busy

        async def main():
            setting.set(1)
            asyncio.get_running_loop().set_default_executor(concurrent.futures.ThreadPoolExecutor(1, "own"))
            await rebalanser.serve(functools.partial(consume, 1), release_on_return=True)

        asyncio.run(main())
    """)
    worker.send("start")
    assert worker.receive() == stopped(completed=True)
    assert worker.finish() == []
    assert sandbox.events() == []


def test_cancelling_serve_waits_for_the_work(start: Start, sandbox: Sandbox) -> None:
    worker = start("""
        def blocking(work):
            note("start")
            while not work.is_stopped:
                time.sleep(0.01)
            time.sleep(0.2)
            note("end")

        async def consume(work):
            await asyncio.to_thread(blocking, work)

        async def main():
            serving = asyncio.current_task()
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, serving.cancel)
            try:
                await rebalanser.serve(consume, release_on_return=True)
            except asyncio.CancelledError:
                note("cancelled")

        asyncio.run(main())
    """)
    worker.send("start")
    until(sandbox.events)
    worker.process.send_signal(signal.SIGTERM)
    assert worker.receive()["type"] == "stopped"
    assert sandbox.events("end")
    assert worker.finish() == []
    assert [event[0] for event in sandbox.events()] == ["start", "end", "cancelled"]


def test_a_stop_reaches_work_that_blocks_the_event_loop(start: Start, sandbox: Sandbox) -> None:
    worker = start("""
        async def consume(work):
            note("start", work.resource)
            while not work.is_stopped:
                time.sleep(0.01)

        rebalanser.run(consume, release_on_return=True)
    """)
    worker.send("start")
    until(sandbox.events)
    worker.send("start", "b", progress_ms=1000)
    worker.stop("b")
    worker.stop("a")
    assert worker.finish() == [stopped("a"), stopped("b")]
    assert len(sandbox.events()) == 1, "work began after its stop"


def test_the_start_is_acknowledged_once(start_either: Start) -> None:
    worker = start_either(WAITING)
    worker.send("start", progress_ms=100)
    assert worker.receive() == PROGRESS
    time.sleep(0.1)
    worker.stop()
    assert worker.finish() == [stopped()]


def test_progress_is_throttled_but_the_last_report_is_written(start_either: Start, sandbox: Sandbox) -> None:
    worker = start_either("""
        async def consume(work):
            for _ in range(1000):
                work.report_progress()
            note("reported")
            gate("end")
    """)
    worker.send("start", progress_ms=5000)
    assert [worker.receive(), worker.receive()] == [PROGRESS, PROGRESS]
    until(sandbox.events)
    worker.process.kill()
    assert len(list(iter(worker.line, None))) < 10


def test_no_progress_follows_stopped(start: Start) -> None:
    worker = start("""
        earlier = []

        def consume(work):
            time.sleep(0.01)
            for other in earlier:
                other.report_progress()
            earlier.append(work)

        rebalanser.run(consume, release_on_return=True)
    """)
    worker.send("start", progress_ms=10)
    assert [worker.receive(), worker.receive()] == [PROGRESS, stopped(completed=True)]
    worker.send("start", "b")
    assert worker.receive() == stopped("b", completed=True)


def test_other_code_cannot_reach_the_protocol(start_either: Start, sandbox: Sandbox) -> None:
    worker = start_either("""
        import ctypes
        print("buffered", end=" ")

        async def consume(work):
            print("print")
            ctypes.CDLL(None).write(1, b"extension ", 10)
            subprocess.run("cat; printf subprocess", shell=True, check=True)
            os.system("for n in 3 4 5 6 7 8 9; do (echo inherited >&$n) 2>/dev/null; done")
            try:
                input()
            except EOFError:
                note("start")
            await work.wait()
    """)
    worker.send("start")
    until(sandbox.events)
    assert sandbox.log("worker") == "buffered print\nextension subprocess"
    worker.stop()
    assert worker.finish() == [stopped()]


def test_a_partial_line_from_before_run_does_not_corrupt_a_response(start: Start) -> None:
    worker = start("print('banner', end='', flush=True)", "rebalanser.run(lambda work: None, release_on_return=True)")
    worker.send("start")
    assert worker.line() == b"banner\n"
    assert worker.receive() == stopped(completed=True)


def test_a_fork_that_leaves_the_function_does_not_end_the_work(start_either: Start, sandbox: Sandbox) -> None:
    worker = start_either("""
        async def consume(work):
            for leave, status in [(lambda: None, 0), (lambda: sys.exit(3), 3), (work.report_progress, 1)]:
                pid = os.fork()
                if pid == 0:
                    return leave()
                assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == status
            note("start")
            await work.wait()
    """)
    worker.send("start", progress_ms=10)
    until(sandbox.events)
    worker.stop()
    assert worker.finish() == [PROGRESS, stopped()]


def test_multiprocessing_can_run_and_terminate_its_processes(start: Start) -> None:
    worker = start("""
        def consume(work):
            for _ in range(5):
                process = multiprocessing.get_context("fork").Process(target=time.sleep, args=(20,))
                process.start()
                process.terminate()
                process.join()
                assert process.exitcode == -signal.SIGTERM
            for method in ["fork", "spawn"]:
                with multiprocessing.get_context(method).Pool(1) as pool:
                    pool.map(print, ["from the pool"])
            assert not work.is_stopped

        if __name__ == "__main__":
            rebalanser.run(consume, release_on_return=True)
    """)
    worker.send("start")
    assert worker.receive() == stopped(completed=True)
    assert worker.finish() == []


@pytest.mark.parametrize(("is_blocking", "prefix"), [(True, ""), (False, "async ")])
def test_thousands_of_resources_stop_through_one_full_socket(sandbox: Sandbox, is_blocking: bool, prefix: str) -> None:
    source = WAITING if prefix else WAITING.replace("async ", "").replace("await ", "")
    ours, theirs = socket.socketpair()
    theirs.setblocking(is_blocking)
    theirs.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
    ours.settimeout(TIMEOUT_S)
    sandbox.environment["REBALANSER_MEMBER"] = "ann"
    process = sandbox.spawn(
        "worker", sandbox.script(source, "rebalanser.run(consume, release_on_return=True)"), stdin=theirs, stdout=theirs
    )
    worker = Worker(process, ours.makefile("wb"), ours.makefile("rb"))
    names = [f"q{number}" for number in range(2000)]
    for name in names:
        worker.send("start", name)
    until(lambda: len(sandbox.events("start")) == len(names))
    for name in names:
        worker.stop(name)
    assert sorted(worker.receive()["resource"] for _ in names) == sorted(names)
    assert os.get_blocking(theirs.fileno()) == is_blocking


def test_a_lambda_that_returns_a_coroutine_is_an_error(start: Start) -> None:
    worker = start(WAITING, "rebalanser.run(lambda work: consume(work))")
    worker.send("start")
    assert "functools.partial" in worker.receive()["error"]


def test_a_worker_that_is_started_by_hand_explains_how_to_start_it(sandbox: Sandbox) -> None:
    command = sandbox.script("rebalanser.run(print)")
    assert sandbox.spawn("worker", command, stdin=subprocess.PIPE, stdout=subprocess.PIPE).wait(TIMEOUT_S) == 1
    [line] = sandbox.log("worker").splitlines()
    assert "rebalanser run --group NAME --multiplex" in line


@pytest.mark.parametrize(("ending", "status"), [("return", 0), ("raise OSError", 1), ("sys.exit(0)", 1)])
def test_a_process_per_resource_reports_through_its_file_and_its_status(
    start_either: Start, sandbox: Sandbox, ending: str, status: int
) -> None:
    sandbox.environment.update(REBALANSER_RESOURCE="a", REBALANSER_TOKEN="7", REBALANSER_PROGRESS_FILE="progress")
    worker = start_either(f"""
        async def consume(work):
            note("start", work.resource, work.token)
            gate("progress")
            os.remove("progress")
            work.report_progress()
            gate("progress")
            {ending}
    """)
    assert worker.process.wait(TIMEOUT_S) == status
    assert sandbox.events() == [("start", "a", 7, "ann")]


def test_only_one_process_of_a_per_resource_command_works_at_a_time(start: Start, sandbox: Sandbox) -> None:
    sandbox.environment.update(REBALANSER_RESOURCE="a", REBALANSER_TOKEN="7", REBALANSER_MARK=str(os.getpid()))
    start("""
        os.fork()
        rebalanser.run(lambda work: (note("start"), time.sleep(0.3), note("end")))
    """)
    until(lambda: len(sandbox.events()) == 4)
    assert [event[0] for event in sandbox.events()] == ["start", "end"] * 2


@pytest.mark.parametrize("method", ["forkserver", "spawn"])
@pytest.mark.parametrize("variables", [{}, {"REBALANSER_RESOURCE": "a", "REBALANSER_TOKEN": "7"}])
def test_a_pool_that_imports_the_script_again_fails_and_names_the_remedy(
    start: Start, sandbox: Sandbox, method: str, variables: dict[str, str]
) -> None:
    sandbox.environment.update(variables, REBALANSER_MARK=str(os.getpid()))
    worker = start(f"""
        from concurrent.futures import ProcessPoolExecutor

        def consume(work):
            with ProcessPoolExecutor(1, multiprocessing.get_context({method!r})) as pool:
                pool.submit(abs, -1).result()

        rebalanser.run(consume)
    """)
    worker.send("start")
    until(lambda: "with token 7 failed" in sandbox.log("worker"))
    assert 'only under `if __name__ == "__main__":`' in sandbox.log("worker")
