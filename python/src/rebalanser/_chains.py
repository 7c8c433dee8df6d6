"""Finds the tasks that are inside a coroutine that refers to a work, whichever job they belong to.

A scheduler wraps a handler in a coroutine of its own, and a shared reader awaits it inline, so only the chain of awaits
shows the handler.
"""

from __future__ import annotations

import asyncio
import gc
from collections import defaultdict
from collections.abc import Iterable, Iterator
from types import AsyncGeneratorType, CoroutineType, FrameType, GeneratorType
from typing import Any

from ._job import Job
from ._references import frame_inputs, referred_jobs, with_bound_inputs

#: The awaitables that show the coroutine that they drive only to the garbage collector, which lists it first.
_WRAPPERS = {"async_generator_asend", "async_generator_athrow", "anext_awaitable", "coroutine_wrapper"}

#: The tasks from `create_shared_task`, which outlive a work that they were given. The loop holds tasks only weakly.
shared_tasks: set[asyncio.Task[Any]] = set()
#: The objects that a task had before it could refer to any work, such as the application.
_earlier_inputs: dict[asyncio.Task[Any], list[object]] = {}


def record_inputs(task: asyncio.Task[Any], inputs: list[object]) -> None:
    """Makes the task ignore a work that is later stored in one of these objects."""
    _earlier_inputs[task] = inputs
    task.add_done_callback(_earlier_inputs.pop)


def record_existing_tasks() -> None:
    """Must run in a callback, because a running task does not show its chain."""
    for task in asyncio.all_tasks():
        record_inputs(task, [value for frame in _frames(task) for value in frame_inputs(frame)])


def tasks_by_referred_job(tasks: Iterable[asyncio.Task[Any]]) -> defaultdict[Job, set[asyncio.Task[Any]]]:
    found = defaultdict(set)
    # Thousands of tasks may have the same client as an input.
    cache: dict[int, list[Job]] = {}
    for task in tasks:
        chain = [frame_inputs(frame) for frame in _frames(task)]
        if not any(referred_jobs(inputs, cache) for inputs in chain):
            continue
        # An attribute such as `application.leader` or `reader.current` would hold the resource for as long as the task
        # lives. The attributes of the task's own inputs therefore count only at its start, in `track_tasks`.
        lasting = [*with_bound_inputs(chain[0]), *with_bound_inputs(_earlier_inputs.get(task, []))]
        without_attributes: dict[int, list[Job]] = {id(value): [] for value in lasting}
        for inputs in chain[1:] if task in shared_tasks else chain:
            for job in referred_jobs(inputs, without_attributes):
                found[job].add(task)
    return found


def _frames(task: asyncio.Task[Any]) -> Iterator[FrameType | None]:
    """The chain of awaits, from the outside in. It ends at a future, or at an awaitable that has no frame."""
    link: Any = task.get_coro()
    while True:
        if type(link) is CoroutineType:
            yield link.cr_frame
            link = link.cr_await
        elif type(link) is GeneratorType:
            yield link.gi_frame
            link = link.gi_yieldfrom
        elif type(link) is AsyncGeneratorType:
            yield link.ag_frame
            link = link.ag_await
        elif type(link).__name__ in _WRAPPERS:
            link = next(iter(gc.get_referents(link)), None)
        else:
            return
