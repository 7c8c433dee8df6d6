"""Makes a job last until its calls in executors have returned.

Cancelling `asyncio.to_thread`, as `asyncio.wait_for` does, leaves the thread running with the resource. asyncio has no
hook for these calls, and replacing the default executor would override the application's, so the loop's method is
wrapped.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future
from typing import TypeVar

from ._job import current_job

_T = TypeVar("_T")


@contextlib.contextmanager
def track_executor_calls(loop: asyncio.AbstractEventLoop) -> Iterator[None]:
    original = loop.run_in_executor

    def submit_to_default(function: Callable[[], _T]) -> Future[_T]:
        # The loop exposes neither its executor nor the future that shows when the thread has returned.
        call: Future[_T] = Future()

        def run() -> None:
            if call.set_running_or_notify_cancel():
                try:
                    call.set_result(function())
                except BaseException as error:
                    call.set_exception(error)

        original(None, run).add_done_callback(lambda _: call.cancel())
        return call

    def run_in_executor(executor: Executor | None, func: Callable[..., _T], *args: object) -> asyncio.Future[_T]:
        job = current_job.get()
        if job is None or not job.acquire():
            return original(executor, func, *args)
        try:
            call = submit_to_default(lambda: func(*args)) if executor is None else executor.submit(func, *args)
        except BaseException:
            job.release()
            raise
        call.add_done_callback(lambda _: job.release())
        return asyncio.wrap_future(call, loop=loop)

    vars(loop)["run_in_executor"] = run_in_executor
    try:
        yield
    finally:
        vars(loop)["run_in_executor"] = original
