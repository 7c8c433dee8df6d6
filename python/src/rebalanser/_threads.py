"""Detects whether a thread is still busy with a work object.

A thread has no context that shows who started it, and a pool's thread outlives its calls. Its stack is the only
evidence: it is busy while it runs a function that was given the work.
"""

from __future__ import annotations

import contextlib
import inspect
from collections.abc import Iterator
from types import FrameType, MemberDescriptorType
from typing import cast

_RESUMABLE = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR


def is_busy_with(frame: FrameType | None, work: object) -> bool:
    """Whether the function of this frame, or one of its callers, was given `work`."""
    while frame is not None:
        if any(value is work for value in _inputs(frame)):
            return True
        # The frame was suspended after the stack was sampled, so its callers are unknown.
        if frame.f_back is None and frame.f_code.co_flags & _RESUMABLE:
            return True
        frame = frame.f_back
    return False


def _inputs(frame: FrameType) -> Iterator[object]:
    """Yields the arguments and captured variables, and their attributes, such as `self.work`.

    Other variables do not count, because a shared loop keeps the last item that it took from its queue.
    """
    code, variables = frame.f_code, frame.f_locals
    for name in code.co_varnames[: code.co_argcount + code.co_kwonlyargcount] + code.co_freevars:
        value = variables.get(name)
        yield value
        with contextlib.suppress(Exception):
            yield from list(object.__getattribute__(value, "__dict__").values())
        kind = type(value)
        if hasattr(kind, "_fields") and issubclass(kind, tuple):
            yield from cast("tuple[object, ...]", value)
        for base in kind.__mro__:
            if "__slots__" in vars(base):
                yield from _slots(base, value)


def _slots(base: type, value: object) -> Iterator[object]:
    for slot in list(vars(base).values()):
        if isinstance(slot, MemberDescriptorType):
            with contextlib.suppress(AttributeError):
                yield slot.__get__(value)
