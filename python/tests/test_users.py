"""The tasks and threads that outlive the function that started them."""

from __future__ import annotations

import time

import pytest
from conftest import TIMEOUT_S, Sandbox, until
from test_protocol import Start, stopped

POLL = """
    import concurrent.futures, contextvars
    pool = concurrent.futures.ThreadPoolExecutor()

    def poll(work):
        while not work.is_stopped:
            open("polling", "w").close()
            time.sleep(0.01)
        note("stopping")
        gate("end")

    class Poller(threading.Thread):
        def __init__(self, work):
            super().__init__()
            self.work = work

        def run(self):
            while not self.work.wait(0.01):
                open("polling", "w").close()
            note("stopping")
            gate("end")

    class Slotted:
        __slots__ = ("work",)

        def run(self):
            while not self.work.wait(0.01):
                open("polling", "w").close()
            note("stopping")
            gate("end")

    async def pump(work):
        open("polling", "w").close()
        await work.wait()
        note("stopping")
        while not os.path.exists("end"):
            await asyncio.sleep(0.01)

    async def fail():
        await asyncio.to_thread(gate, "polling")
        raise OSError("broken")
"""


@pytest.mark.parametrize(
    ("prefix", "statement"),
    [
        ("async ", "await asyncio.gather(pump(work), fail())"),
        ("async ", "await asyncio.gather(asyncio.to_thread(poll, work), fail())"),
        ("async ", "pool.submit(contextvars.copy_context().run, poll, work); await fail()"),
        ("", "pool.submit(poll, work); asyncio.run(fail())"),
        ("", "Poller(work).start(); asyncio.run(fail())"),
        ("", "slotted = Slotted(); slotted.work = work; pool.submit(slotted.run); asyncio.run(fail())"),
    ],
)
def test_the_end_of_the_function_stops_its_users_and_waits_for_them(
    start: Start, sandbox: Sandbox, prefix: str, statement: str
) -> None:
    consume = f"""
        {prefix}def consume(work):
            if work.resource == "a":
                {statement}
    """
    worker = start(POLL, consume, "rebalanser.run(consume)")
    worker.send("start")
    until(lambda: sandbox.events("stopping"))
    time.sleep(0.1)
    worker.send("start", "b")
    assert worker.receive() == stopped("b", completed=True)
    sandbox.open_gate("end")
    assert worker.receive() == stopped(error="OSError: broken")
    assert worker.finish() == []


def test_shared_tasks_and_threads_do_not_delay_the_release(start: Start) -> None:
    worker = start("""
        import queue

        def shared_thread(requests):
            while True:
                work = requests.get()
                note("thread", work.resource, work.token)
                requests.task_done()

        async def shared_task(requests):
            while True:
                work = await requests.get()
                note("task", work.resource, work.is_stopped)
                requests.task_done()

        async def main():
            for_task, for_thread = asyncio.Queue(), queue.Queue()
            shared = asyncio.create_task(shared_task(for_task))

            async def consume(work):
                threading.Thread(target=shared_thread, args=(for_thread,), daemon=True).start()
                for_task.put_nowait(work)
                for_thread.put(work)
                await for_task.join()
                for_thread.join()
                unrelated = asyncio.create_task(asyncio.sleep(1000))

            await rebalanser.serve(consume)

        asyncio.run(main())
    """)
    worker.send("start")
    assert worker.receive() == stopped(completed=True)


def test_a_user_that_ignores_the_stop_is_named_and_ends_the_process(start: Start, sandbox: Sandbox) -> None:
    worker = start("""
        rebalanser._job._WARN_AFTER_S = rebalanser._job._EXIT_AFTER_S = 0.2

        async def endless(work):
            while work.token:
                await asyncio.sleep(0.01)

        async def consume(work):
            task = asyncio.create_task(endless(work))
            await asyncio.sleep(0)

        rebalanser.run(consume)
    """)
    worker.send("start")
    assert worker.line() is None
    assert worker.process.wait(TIMEOUT_S) == 1
    assert "still used by endless" in sandbox.log("worker")
