"""Makes a job last until its calls in executors have returned.

Cancelling `asyncio.to_thread`, as `asyncio.wait_for` does, leaves the thread running with the resource. asyncio has no
hook for these calls, and replacing the default executor would override the application's, so the loop's method is
wrapped.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from typing import TypeVar

from ._job import Job, current_job
from ._references import referred_jobs, scheduled_inputs
from ._tasks import admit, earlier_jobs, other_jobs

_T = TypeVar("_T")


def track_executor_calls(loop: asyncio.AbstractEventLoop) -> None:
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
        starter = current_job.get()
        # No stack shows the work of a scheduler's job while the call waits for a thread.
        users = {it for it in referred_jobs(scheduled_inputs(args)) if it.shares_process}
        job = None
        others: frozenset[Job] = frozenset()
        if starter is not None:
            job = admit(starter, func, [func, *args])
            if job is None:
                refused: asyncio.Future[_T] = loop.create_future()
                refused.cancel()
                return refused
            others = other_jobs(starter, job)
            users |= {job, *others}
        if not users:
            return original(executor, func, *args)

        # Unlike `to_thread`, this method passes no context, but the thread may start tasks.
        def run() -> _T:
            token = current_job.set(job)
            earlier_token = earlier_jobs.set(others)
            try:
                return func(*args)
            finally:
                earlier_jobs.reset(earlier_token)
                current_job.reset(token)

        if executor is None:
            call = submit_to_default(run)
        elif type(executor) is ThreadPoolExecutor:
            call = executor.submit(run)
        else:
            call = executor.submit(func, *args)
        for user in users:
            user.calls.add(call)
            call.add_done_callback(user.calls.remove)
        return asyncio.wrap_future(call, loop=loop)

    vars(loop)["run_in_executor"] = run_in_executor
