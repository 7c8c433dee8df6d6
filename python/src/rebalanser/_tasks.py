"""Ends the tasks, asynchronous generators and subprocesses of a job, and then releases it.

A task belongs to the job in its context. The contexts of the loop's tasks are searched, because a task factory would
miss `asyncio.Task(...)`, and the application could replace it.
"""

from __future__ import annotations

import asyncio
import contextvars
import gc
import sys
from collections import defaultdict
from collections.abc import AsyncGenerator, Coroutine
from typing import Any, TypeVar

from ._job import Job, current_job

_T = TypeVar("_T")

#: The seconds between checks of what has outlived its function.
_SWEEP_INTERVAL_S = 0.02
#: After this many generations, new tasks are refused, because a task may restart itself whenever it is cancelled.
_MAX_GENERATIONS = 5

# The loop keeps only weak references to tasks.
_shared_tasks: set[asyncio.Task[Any]] = set()


def create_shared_task(coroutine: Coroutine[Any, Any, _T], *, name: str | None = None) -> asyncio.Task[_T]:
    """Like `asyncio.create_task`, but the task and all that it starts belong to no resource, and outlive the work."""
    context = contextvars.copy_context()
    context.run(current_job.set, None)
    task = context.run(asyncio.create_task, coroutine, name=name)
    _shared_tasks.add(task)
    task.add_done_callback(_shared_tasks.discard)
    return task


def refuse_late_tasks(loop: asyncio.AbstractEventLoop) -> None:
    """Cancels the tasks that a timer or another callback starts for a closed job, before their first step."""
    original = loop.create_task

    def create_task(coro: Coroutine[Any, Any, _T], **options: Any) -> asyncio.Task[_T]:  # noqa: ANN401
        context = options.get("context")
        job = current_job.get() if context is None else context.get(current_job)
        if job is None or job.admit():
            return original(coro, **options)
        # The loop's factory might start the task eagerly.
        task = asyncio.Task(coro, loop=loop)
        task.cancel()
        return task

    vars(loop)["create_task"] = create_task


def track_generators() -> None:
    """Records asynchronous generators, because the garbage collector would run their cleanup after the release."""
    original = sys.get_asyncgen_hooks().firstiter

    def record(generator: AsyncGenerator[Any, Any]) -> None:
        job = current_job.get()
        if job is not None:
            job.generators[generator] = None
        if original is not None:
            original(generator)

    sys.set_asyncgen_hooks(firstiter=record)


class Sweeper:
    """Runs in callbacks, because applications cancel all tasks when they shut down."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        #: The jobs whose function has ended, each with the tasks that were cancelled last.
        self._ending: dict[Job, list[asyncio.Task[Any]]] = {}
        #: Keeps their generators from the garbage collector until the tasks have ended.
        self._generators: defaultdict[Job, list[AsyncGenerator[object, None]]] = defaultdict(list)
        self._next_sweep: asyncio.Handle | None = None

    def add(self, job: Job) -> None:
        self._ending[job] = []
        self._hold_generators(job)
        if self._next_sweep is None:
            self._next_sweep = self._loop.call_soon(self._sweep)

    def _sweep(self) -> None:
        # Tasks that a cancelled task starts are spared while it runs, because its cleanup may need them.
        due = [job for job, tasks in self._ending.items() if all(task.done() for task in tasks)]
        owned = defaultdict(list)
        for task in asyncio.all_tasks(self._loop) if due else ():
            owned[_owner(task)].append(task)
        for job in due:
            self._advance(job, owned[job])
        self._next_sweep = self._loop.call_later(_SWEEP_INTERVAL_S, self._sweep) if self._ending else None

    def _hold_generators(self, job: Job) -> None:
        for generator in job.generators:
            self._generators[job].append(generator)
        job.generators.clear()

    def _advance(self, job: Job, tasks: list[asyncio.Task[Any]]) -> None:
        self._hold_generators(job)
        if not tasks and job in self._generators:
            context = contextvars.copy_context()
            context.run(current_job.set, job)
            self._ending[job] = [context.run(self._loop.create_task, _close(self._generators.pop(job)))]
            job.lingering = ["the cleanup of an asynchronous generator"]
            return
        job.cancelled_generations += 1
        if not tasks or job.cancelled_generations > _MAX_GENERATIONS:
            job.is_closed = True
        self._ending[job] = tasks
        job.lingering = [getattr(task.get_coro(), "__qualname__", task.get_name()) for task in tasks]
        for task in tasks:
            task.cancel()
        if tasks:
            return
        for kill in job.subprocesses:
            kill()
        if not job.subprocesses and not job.calls:
            del self._ending[job]
            # The callbacks of the last task may still be queued.
            self._loop.call_soon(job.release)


async def _close(generators: list[AsyncGenerator[object, None]]) -> None:
    # One at a time, because a generator may close those that it has started.
    for generator in generators:
        try:
            await generator.aclose()
        except (Exception, asyncio.CancelledError) as error:
            context = {"message": f"cannot close {generator!r}", "exception": error}
            asyncio.get_running_loop().call_exception_handler(context)


def _owner(task: asyncio.Task[Any]) -> Job | None:
    if hasattr(task, "get_context"):
        context = task.get_context()
    else:
        # Before Python 3.12, a task that is implemented in C shows its context only to the garbage collector.
        candidates = [getattr(task, "_context", None), *gc.get_referents(task)]
        context = next((it for it in candidates if isinstance(it, contextvars.Context)), {})
    job: Job | None = context.get(current_job)
    return job
