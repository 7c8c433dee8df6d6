"""Assigns new tasks and asynchronous generators to jobs.

A task belongs to the job in its context. The contexts of the loop's tasks are searched, because a task factory would
miss `asyncio.Task(...)`, and the application could replace it.
"""

from __future__ import annotations

import asyncio
import contextvars
import gc
import sys
from collections.abc import AsyncGenerator, Coroutine, Iterable
from typing import Any, TypeVar

from ._chains import shared_tasks
from ._job import Job, current_job
from ._references import coroutine_inputs, is_meant_for, mentions, referred_jobs

_T = TypeVar("_T")

#: The jobs that have given this task, or one of its ancestors, to another job.
earlier_jobs: contextvars.ContextVar[frozenset[Job]] = contextvars.ContextVar(
    "rebalanser_earlier_jobs", default=frozenset()
)


def create_shared_task(coroutine: Coroutine[Any, Any, _T], *, name: str | None = None) -> asyncio.Task[_T]:
    """Like `asyncio.create_task`, but the task and all that it starts belong to no resource, and outlive the work."""
    jobs = referred_jobs([coroutine])
    task = context_for(None).run(asyncio.create_task, coroutine, name=name)
    for job in jobs:
        job.shared_handlers.discard(task)
    shared_tasks[task] = jobs
    task.add_done_callback(shared_tasks.pop)
    return task


def context_for(
    job: Job | None, base: contextvars.Context | None = None, earlier: frozenset[Job] = frozenset()
) -> contextvars.Context:
    context = contextvars.copy_context() if base is None else base.copy()
    context.run(current_job.set, job)
    context.run(earlier_jobs.set, earlier)
    return context


def admit(starter: Job, function: object, inputs: list[object]) -> Job | None:
    """The job of a new task or call in the context of `starter`, or `None` if it must not run."""
    # A shared connection starts the handlers of all resources in the context of the one that opened it.
    referred = referred_jobs(inputs)
    if len(referred) == 1 and not mentions(starter, inputs):
        [job] = referred
        if not job.is_closed:
            return job
    if not starter.is_closed:
        return starter

    starter.report_refusal()
    if not referred and not is_meant_for(starter, inputs):
        starter.restart_process(f"has left a callback that starts {name_of(function)}")
    return None


def other_jobs(starter: Job, job: Job, context: contextvars.Context | None = None) -> frozenset[Job]:
    """The jobs besides `job` that must wait for a task or call that `admit` has given to it.

    The reference to another work may be incidental, such as an attribute of the application object. The task then
    still uses the resource of its starter.
    """
    jobs = earlier_jobs.get() if context is None else context.get(earlier_jobs, frozenset())
    loop = asyncio._get_running_loop()
    is_in_task = loop is not None and asyncio.current_task(loop) is not None
    # A plain callback belongs to a shared connection, unless one of the starter's threads may have scheduled it.
    if is_in_task or starter.calls:
        jobs |= {starter}
    return frozenset(it for it in jobs if it is not job and not it.is_closed)


def track_tasks(loop: asyncio.AbstractEventLoop) -> None:
    """Gives each new task its job. Cancels those that a callback starts for a closed job, before their first step."""
    original = loop.create_task

    def create_task(coro: Coroutine[Any, Any, _T], **options: Any) -> asyncio.Task[_T]:  # noqa: ANN401
        context = options.get("context")
        starter = current_job.get() if context is None else context.get(current_job)
        inputs = coroutine_inputs(coro)
        if starter is None:
            task = original(coro, **options)
            for referred in referred_jobs(inputs):
                referred.shared_handlers.add(task)
                task.add_done_callback(referred.shared_handlers.discard)
            return task

        job = admit(starter, coro, inputs)
        if job is not None:
            others = other_jobs(starter, job, context)
            if job is starter:
                task = original(coro, **options)
            else:
                options.pop("context", None)
                task = context_for(job, context, others).run(lambda: original(coro, **options))
                if starter.finished_at == float("inf"):
                    others |= {starter}
            for other in others:
                other.tasks_given_away.add(task)
                task.add_done_callback(other.tasks_given_away.discard)
            return task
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


def name_of(function: object) -> str:
    """The name of a function, coroutine or generator. Its `repr` could reveal the arguments."""
    return getattr(function, "__qualname__", type(function).__name__)


def names_of(tasks: Iterable[asyncio.Task[Any]]) -> list[str]:
    return sorted({name_of(task.get_coro()) for task in tasks})


def owner(task: asyncio.Task[Any]) -> Job | None:
    if hasattr(task, "get_context"):
        context = task.get_context()
    else:
        # Before Python 3.12, a task that is implemented in C shows its context only to the garbage collector.
        candidates = [getattr(task, "_context", None), *gc.get_referents(task)]
        context = next((it for it in candidates if isinstance(it, contextvars.Context)), {})
    job: Job | None = context.get(current_job)
    return job
