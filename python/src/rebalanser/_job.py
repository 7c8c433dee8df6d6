"""The state of one start of one resource, and the messages about it."""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
import threading
import time
import traceback
from collections.abc import Callable, Mapping
from contextvars import ContextVar
from types import FrameType
from typing import Any

from ._channel import Channel
from ._threads import is_busy_with

#: Progress is written about this many times per progress deadline.
_REPORTS_PER_DEADLINE = 10
#: The program logs no more than this of an error.
_MAX_ERROR_CHARS = 1024
#: The seconds after the function's end at which its remaining users are named on standard error.
_WARN_AFTER_S = 2.0
#: The seconds after which they end the process, unless a `stop` request has set a deadline. The program sets none for
#: work that it believes to be running, so the resource would count as served forever.
_EXIT_AFTER_S = 30.0

#: Tasks inherit it from the task that creates them.
current_job: ContextVar[Job | None] = ContextVar("rebalanser_job", default=None)


class Job:
    """Writes `stopped` when its last user has ended.

    The users are the function, its calls in executors, and the tasks and threads that `track_caller` has seen.
    """

    def __init__(
        self, channel: Channel, resource: str, token: int, progress_ms: int | None, on_change: Callable[[Job], None]
    ) -> None:
        self.resource = resource
        self.token = token
        self.stop_event = threading.Event()
        self.on_stop: Callable[[], None] = lambda: None
        #: The monotonic time by which the work must have ended. Only a `stop` request sets it.
        self.deadline: float | None = None
        self.progress_interval = None if progress_ms is None else progress_ms / 1000 / _REPORTS_PER_DEADLINE
        #: `stopped` has been written.
        self.has_ended = False
        self._channel = channel
        #: Called when the function has ended, and when the last user has.
        self._on_change = on_change
        self._lock = threading.Lock()
        # `_lock` is held during writes, which must not delay a stop.
        self._first_stop = threading.Lock()
        self._users = 1
        self._tasks: set[asyncio.Task[Any]] = set()
        #: The work object by the id of each thread that has used it.
        self._threads: dict[int, object] = {}
        self._waits_for_threads = False
        self._finished_at = float("inf")
        self._has_warned = False
        self._error: str | None = None
        self._next_progress = float("-inf")
        self._has_unsent_progress = False

    def begin(self) -> bool:
        """Acknowledges the start. Returns false if the job was stopped first, and its function must not be called."""
        if not self.stop_event.is_set():
            self.report_progress()
            return True
        if self.deadline is None:
            self._error = "the worker is shutting down"
        return False

    def stop(self) -> None:
        self.stop_event.set()
        if self._first_stop.acquire(blocking=False):
            self.on_stop()

    def track_caller(self, work: object) -> None:
        """Makes the calling task or thread a user. A task that the function did not start is shared, and is not."""
        try:
            task = asyncio.current_task()
        except RuntimeError:
            task = None
        if task is None or current_job.get() is not self:
            self._threads[threading.get_ident()] = work
        elif task not in self._tasks and not self._channel.is_forked and self.acquire():
            self._tasks.add(task)
            task.add_done_callback(self._release_task)

    def finish(self) -> None:
        """Stops the remaining users. Must be called in the function's thread, once the function has ended."""
        # A thread that is tracked too late for the check below finds the job stopped.
        self.stop()
        self._finished_at = time.monotonic()
        self._threads.pop(threading.get_ident(), None)
        if self._threads:
            self._waits_for_threads = True
        else:
            self.release()
        self._on_change(self)

    def check_users(self, frames: Mapping[int, FrameType]) -> None:
        """Polls the users that have outlived the function. `frames` must have been sampled after `finish`."""
        for task in self._tasks.copy():
            # A loop that is no longer run does not call the callback of a finished task.
            if task.done() or task.get_loop().is_closed():
                self._release_task(task)
        threads = [thread for thread, work in self._threads.copy().items() if is_busy_with(frames.get(thread), work)]
        if self._waits_for_threads and not threads:
            self._waits_for_threads = False
            self.release()
        waited = time.monotonic() - self._finished_at
        if self.has_ended or waited < _WARN_AFTER_S:
            return
        if not self._has_warned:
            self._has_warned = True
            names = [thread.name for thread in threading.enumerate() if thread.ident in threads]
            names += [getattr(task.get_coro(), "__qualname__", task.get_name()) for task in self._tasks.copy()]
            self._print(
                f"has ended, but is still used by {', '.join(names) or 'a call in an executor'}; end tasks and threads "
                "when `is_stopped` is true, start shared tasks before `serve`, and clear attributes that refer to "
                "the work from shared threads\n"
            )
        if self.deadline is None and waited >= _EXIT_AFTER_S:
            self._print(f"is still used {_EXIT_AFTER_S:g} s after its end; exiting to release the resource\n")
            os._exit(1)

    def report_progress(self) -> None:
        if self.progress_interval is None:
            return
        if self._channel.is_forked:
            raise RuntimeError("a forked process cannot report progress; call report_progress in its parent")
        self._has_unsent_progress = True
        if time.monotonic() >= self._next_progress:
            self.flush_progress()

    def flush_progress(self) -> None:
        """Writes a report that was throttled. Otherwise, the deadline would count from the report before it."""
        if not self._has_unsent_progress or self.progress_interval is None:
            return
        with self._lock:
            self._has_unsent_progress = False
            self._next_progress = time.monotonic() + self.progress_interval
            if self._users:
                self._send("progress")

    def fail(self, error: BaseException) -> None:
        """Records the error for `stopped`, and prints its traceback."""
        self._error = "".join(traceback.format_exception_only(type(error), error)).strip()[:_MAX_ERROR_CHARS]
        lines = traceback.format_exception(type(error), error, error.__traceback__)
        self._print(f"failed:\n{''.join(lines)}")

    def acquire(self) -> bool:
        """Adds a user, unless the job has ended."""
        with self._lock:
            if self._users:
                self._users += 1
            return self._users > 0

    def release(self) -> None:
        with self._lock:
            self._users -= 1
            if self._users:
                return
            if self._error is not None:
                self._send("stopped", error=self._error)
            elif self.deadline is None:
                self._send("stopped", completed=True)
            else:
                self._send("stopped")
            self.has_ended = True
        self._on_change(self)

    def _release_task(self, task: asyncio.Task[Any]) -> None:
        # The task's callback and `check_users` may both get here.
        with contextlib.suppress(KeyError):
            self._tasks.remove(task)
            self.release()

    def _print(self, text: str) -> None:
        # A broken standard error must not keep the resource from being released.
        with contextlib.suppress(Exception):
            sys.stderr.write(f"The work on {self.resource!r} with token {self.token} {text}")

    def _send(self, kind: str, **fields: object) -> None:
        self._channel.send({"type": kind, "resource": self.resource, "token": self.token, **fields})
