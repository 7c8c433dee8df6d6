"""Finds the work that a task or thread refers to.

A task's context shows only who started it, which for a shared client is the resource that happened to use it first. A
thread has no context at all, and a pool's thread outlives its calls. What their functions were given is the evidence.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import itertools
import sys
from collections.abc import Iterable, Iterator
from types import CoroutineType, FrameType, FunctionType, MemberDescriptorType, MethodType
from typing import Any

from ._job import Job
from ._work import AsyncWork, Work

_RESUMABLE = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR
#: Limits the inputs of one search, and the attributes of each, because every new task is searched.
_MAX_VALUES = 256
_PLAIN_TYPES = (str, bytes, int, float, bool, type(None), FunctionType)
_BINDING_TYPES = (MethodType, functools.partial, FunctionType, CoroutineType)


def referred_jobs(inputs: Iterable[object], cache: dict[int, list[Job]] | None = None) -> set[Job]:
    """The jobs whose work is one of `inputs` or an attribute of one. Callbacks and coroutines add their own inputs.

    `cache` has the jobs in the attributes of the objects that need no search, by their id.
    """
    cache = {} if cache is None else cache
    jobs = set()
    for value in with_bound_inputs(inputs):
        if type(value) is Work or type(value) is AsyncWork:
            jobs.add(value._untracked_job)
        elif type(value).__module__ != "builtins":
            if id(value) not in cache:
                attributes = itertools.islice(_attributes(value), _MAX_VALUES)
                cache[id(value)] = [it._untracked_job for it in attributes if type(it) is Work or type(it) is AsyncWork]
            jobs.update(cache[id(value)])
    return jobs


def is_work(value: object) -> bool:
    return type(value) is Work or type(value) is AsyncWork


def with_bound_inputs(inputs: Iterable[object]) -> list[object]:
    """The inputs, and those of the callbacks and coroutines among them."""
    values = list(inputs)
    # The list grows during the loop.
    for value in itertools.islice(values, _MAX_VALUES):
        if type(value) in _BINDING_TYPES:
            values.extend(_bound_inputs(value))
    return values[:_MAX_VALUES]


def scheduled_inputs(values: Iterable[object]) -> Iterator[object]:
    """The function and arguments of each value that describes a call, as the job of a scheduler does."""
    for value in values:
        if type(value).__module__ == "builtins":
            continue
        # `getattr` would run the code of lazy proxies.
        for name in ("func", "args", "kwargs"):
            part = inspect.getattr_static(value, name, None)
            if type(part) is MemberDescriptorType:
                with contextlib.suppress(AttributeError, TypeError):
                    part = part.__get__(value)
            yield from part if type(part) is tuple else list(part.values()) if type(part) is dict else [part]


def mentions(job: Job, inputs: list[object]) -> bool:
    """Whether a function with these inputs was given the job's work, or the very objects that name it."""
    return any(value is job.resource or value is job.token for value in inputs) or job in referred_jobs(inputs)


def is_meant_for(job: Job, inputs: list[object]) -> bool:
    """Whether a function with these inputs serves only the job."""
    if not all(type(value) in _PLAIN_TYPES for value in inputs):
        # Any object may be a shared client, whose reader was given the name of its first subscription.
        inputs = [value for value in inputs if value is not job.resource]
    return mentions(job, inputs)


def own_tasks(job: Job, tasks: set[asyncio.Task[Any]]) -> set[asyncio.Task[Any]]:
    """Those of the job's tasks that no other resource can depend on."""
    # Only the outermost coroutine counts, because a shared reader may be inside one resource's callback.
    pending: list[Any] = [task for task in tasks if is_meant_for(job, coroutine_inputs(task.get_coro()))]
    own = set()
    while pending:
        future = pending.pop()
        if future not in own and future not in job.tasks_serving_others:
            own.add(future)
            pending.extend(filter(asyncio.isfuture, _cancelled_with(future)))
    return own & tasks


def is_busy_with(frame: FrameType | None, job: Job) -> bool:
    """Whether the function of this frame, or one of its callers, was given the job's work."""
    while frame is not None:
        if job in referred_jobs(frame_inputs(frame)):
            return True
        # The frame was suspended after the stack was sampled, so its callers are unknown.
        if frame.f_back is None and frame.f_code.co_flags & _RESUMABLE:
            return True
        frame = frame.f_back
    return False


def coroutine_inputs(coroutine: object) -> list[object]:
    return frame_inputs(coroutine.cr_frame) if type(coroutine) is CoroutineType else []


def frame_inputs(frame: FrameType | None, with_captured: bool = True) -> list[object]:
    """The arguments and captured variables.

    Other variables do not count, because a shared loop keeps the last item that it took from its queue.
    """
    if frame is None:
        return []
    code = frame.f_code
    variables = frame.f_locals
    named = code.co_argcount + code.co_kwonlyargcount
    inputs = [variables.get(name) for name in code.co_varnames[:named] + (code.co_freevars if with_captured else ())]

    # A decorator's wrapper has only `*args` and `**kwargs`.
    packed = bool(code.co_flags & inspect.CO_VARARGS) + bool(code.co_flags & inspect.CO_VARKEYWORDS)
    for name in code.co_varnames[named : named + packed]:
        value = variables.get(name)
        if type(value) is tuple:
            inputs.extend(value)
        elif type(value) is dict:
            inputs.extend(value.values())
    return inputs


def _bound_inputs(value: object) -> Iterator[object]:
    # `isinstance` would run the code of lazy proxies.
    if type(value) is MethodType:
        yield value.__self__
    elif type(value) is functools.partial:
        yield from (value.func, *value.args, *value.keywords.values())
    elif type(value) is FunctionType:
        for cell in value.__closure__ or ():
            with contextlib.suppress(ValueError):
                yield cell.cell_contents
    else:
        yield from coroutine_inputs(value)


def _attributes(value: Any) -> Iterator[object]:  # noqa: ANN401
    kind = type(value)
    with contextlib.suppress(Exception):
        yield from list(object.__getattribute__(value, "__dict__").values())
    if issubclass(kind, tuple):
        yield from tuple.__iter__(value)
    for slot in _slots(kind):
        with contextlib.suppress(AttributeError, TypeError):
            yield slot.__get__(value)


def _slots(kind: type) -> Iterator[MemberDescriptorType]:
    for base in kind.__mro__:
        if vars(base).get("__slots__"):
            yield from [member for member in list(vars(base).values()) if type(member) is MemberDescriptorType]


def _cancelled_with(future: object) -> Iterator[object]:
    """Yields what `await`, `gather`, `wait_for` and `TaskGroup` pass a cancellation on to.

    asyncio has no public way to find these. If its attributes change, such tasks merely count as possibly shared.
    """
    yield getattr(future, "_fut_waiter", None)
    yield from getattr(future, "_children", ())
    coroutine: object = future.get_coro() if isinstance(future, asyncio.Task) else None
    while isinstance(coroutine, CoroutineType) and coroutine.cr_frame is not None:
        variables = coroutine.cr_frame.f_locals
        if coroutine.cr_code is asyncio.tasks.wait_for.__code__:
            yield variables.get("fut")
        if sys.version_info >= (3, 11):
            for value in variables.values():
                if type(value) is asyncio.TaskGroup and getattr(value, "_parent_task", None) is future:
                    yield from getattr(value, "_tasks", ())
        coroutine = coroutine.cr_await
