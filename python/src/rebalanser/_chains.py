"""Finds the works that a task's chain of awaits or the stack of a pool's thread refers to.

A scheduler wraps a handler in a function of its own, and a shared reader awaits it inline, so only the whole chain
shows the handler. A long-lived task may also store a work, as in `reader.current = work`. That must not count, because
it would hold the resource for as long as the task lives.
"""

from __future__ import annotations

import asyncio
import gc
import itertools
from collections import defaultdict
from collections.abc import Iterable, Iterator
from types import AsyncGeneratorType, CoroutineType, FrameType, FunctionType, GeneratorType
from typing import Any

from ._job import Job
from ._references import frame_inputs, is_work, referred_jobs, with_bound_inputs

#: The awaitables that show the coroutine that they drive only to the garbage collector, which lists it first.
_WRAPPERS = {"async_generator_asend", "async_generator_athrow", "anext_awaitable", "coroutine_wrapper"}

#: The tasks from `create_shared_task`, with the jobs whose work they were given. The loop holds tasks only weakly.
shared_tasks: dict[asyncio.Task[Any], set[Job]] = {}
#: The modules whose frames precede the function that a pool's thread was given.
_POOL_MODULES = {"threading", "concurrent.futures.thread", "rebalanser._executors"}


class _Origin:
    """The objects and functions that a task had before it could refer to any work, such as the application."""

    def __init__(self, inputs: list[object], frames: Iterable[FrameType] = ()) -> None:
        self.objects = {id(it): it for it in with_bound_inputs(inputs) if not is_work(it)}
        functions = [it for it in self.objects.values() if type(it) is FunctionType]
        self._codes = {it.__code__ for it in functions} | {it.f_code for it in frames}

    def later_inputs(self, frame: FrameType) -> list[object]:
        # The captured variables of these functions belong to the application, which may assign a work to one.
        inputs = frame_inputs(frame, with_captured=frame.f_code not in self._codes)
        return [it for it in inputs if id(it) not in self.objects]


_origins: dict[asyncio.Task[Any], _Origin] = {}


def record_origin(task: asyncio.Task[Any], inputs: list[object], frames: Iterable[FrameType] = ()) -> None:
    _origins[task] = _Origin(inputs, frames)
    task.add_done_callback(_origins.pop)


def record_existing_tasks() -> None:
    """Must run in a callback, because a running task does not show its chain."""
    for task in asyncio.all_tasks():
        frames = list(_frames(task))
        record_origin(task, [value for frame in frames for value in frame_inputs(frame)], frames)


def tasks_by_referred_job(tasks: Iterable[asyncio.Task[Any]]) -> defaultdict[Job, set[asyncio.Task[Any]]]:
    found = defaultdict(set)
    # Thousands of tasks may have the same client as an input.
    cache: dict[int, list[Job]] = {}
    for task in tasks:
        origin = _origins.get(task)
        chain = [frame_inputs(it) if origin is None else origin.later_inputs(it) for it in _frames(task)]
        if any(referred_jobs(inputs, cache) for inputs in chain):
            for job in _held_jobs(task, chain):
                found[job].add(task)
    return found


def _held_jobs(task: asyncio.Task[Any], chain: list[list[object]]) -> set[Job]:
    """The jobs whose release must wait for the task now."""
    origin = _origins.get(task)
    counted = chain[1:] if origin is not None or task in shared_tasks else chain
    referred = _jobs_in(counted, [*chain[0], *(origin.objects.values() if origin else ())])

    # These references may last as long as the process, so waiting for their end could only get it killed. A shared task
    # may pass its work to an endless helper, and a task of one resource may use an object that stores another's work.
    doubtful = shared_tasks.get(task, set()) & _jobs_in(counted, [])
    given = _given_jobs(counted)
    if given:
        doubtful |= referred - given

    return (referred - doubtful) | {job for job in doubtful if job.is_in_grace}


def pool_call_jobs(frame: FrameType | None) -> set[Job]:
    """The jobs whose work the call in a pool's thread was given. `frame` is the thread's innermost."""
    stack = []
    while frame is not None:
        stack.append(frame)
        frame = frame.f_back
    call = itertools.dropwhile(lambda it: it.f_globals.get("__name__") in _POOL_MODULES, reversed(stack))
    return _given_jobs([frame_inputs(it) for it in call])


def _given_jobs(chain: list[list[object]]) -> set[Job]:
    """The jobs whose work is an argument or a captured variable, and not merely an attribute of one."""
    return referred_jobs(value for inputs in chain for value in with_bound_inputs(inputs) if is_work(value))


def _jobs_in(chain: list[list[object]], first_inputs: list[object]) -> set[Job]:
    """Ignores the attributes of `first_inputs`, which count only when a task starts."""
    ignored: dict[int, list[Job]] = {id(value): [] for value in with_bound_inputs(first_inputs)}
    return {job for inputs in chain for job in referred_jobs(inputs, ignored)}


def _frames(task: asyncio.Task[Any]) -> Iterator[FrameType]:
    """The chain of awaits, from the outside in. It ends at a future, or at an awaitable that has no frame."""
    link: Any = task.get_coro()
    while True:
        if type(link) is CoroutineType:
            frame, link = link.cr_frame, link.cr_await
        elif type(link) is GeneratorType:
            frame, link = link.gi_frame, link.gi_yieldfrom
        elif type(link) is AsyncGeneratorType:
            frame, link = link.ag_frame, link.ag_await
        elif type(link).__name__ in _WRAPPERS:
            frame, link = None, next(iter(gc.get_referents(link)), None)
        else:
            return
        if frame is not None:
            yield frame
