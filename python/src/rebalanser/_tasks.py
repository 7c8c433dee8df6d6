"""Lets the tasks that the work has left behind finish before the process exits."""

from __future__ import annotations

import asyncio
import time
import weakref
from collections.abc import Coroutine
from typing import Any, TypeVar

_T = TypeVar("_T")

#: The most tasks that are named.
_NAMED_MAX = 5

#: The loop keeps only weak references to tasks.
_shared: set[asyncio.Task[Any]] = set()


def create_shared_task(coroutine: Coroutine[Any, Any, _T], *, name: str | None = None) -> asyncio.Task[_T]:
    """Like `asyncio.create_task`, but `serve` does not wait for this task before it returns."""
    task = asyncio.create_task(coroutine, name=name)
    _shared.add(task)
    task.add_done_callback(_shared.discard)
    return task


async def wait_for_new_tasks(earlier: weakref.WeakSet[asyncio.Task[Any]], until: float) -> list[str]:
    """Waits for all tasks except `earlier` and shared ones, up to the monotonic time `until`.

    Returns the names of some that are still running.
    """
    while pending := [task for task in asyncio.all_tasks() if task not in earlier and task not in _shared]:
        left = until - time.monotonic()
        if left <= 0:
            return sorted({getattr(task.get_coro(), "__qualname__", task.get_name()) for task in pending})[:_NAMED_MAX]
        await asyncio.wait(pending, timeout=left)
    return []
