"""The state of one start of one resource, and the messages about it."""

from __future__ import annotations

import contextlib
import os
import sys
import threading
import time
import traceback
from collections.abc import AsyncGenerator, Callable
from contextvars import ContextVar
from weakref import WeakKeyDictionary

from ._channel import Channel

#: Progress is written about this many times per progress deadline.
_REPORTS_PER_DEADLINE = 10
#: The program logs no more than this of an error.
_MAX_ERROR_CHARS = 1024
#: The seconds after the function's end at which its remaining users are named on standard error.
_WARN_AFTER_S = 2.0
#: The seconds after which they end the process, unless a `stop` request has set a deadline. The program sets none for
#: work that it believes to be running, so the resource would count as served forever.
_EXIT_AFTER_S = 30.0
_SHARING_ADVICE = "open what several resources share before `serve`, or with `rebalanser.create_shared_task`"

#: Tasks inherit it from the task that creates them.
current_job: ContextVar[Job | None] = ContextVar("rebalanser_job", default=None)


class Job:
    """Its users are the function, the tasks that have it in their context, and their calls and subprocesses."""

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
        #: It gets no new tasks or calls.
        self.is_closed = False
        #: How often its remaining tasks have been cancelled.
        self.cancelled_generations = 0
        #: The unfinished calls in executors and starts of subprocesses.
        self.calls: set[object] = set()
        #: For each subprocess, the function that kills it.
        self.subprocesses: set[Callable[[], None]] = set()
        #: The asynchronous generators that it has started, in that order.
        self.generators: WeakKeyDictionary[AsyncGenerator[object, None], None] = WeakKeyDictionary()
        #: The names of the cancelled tasks that the release waits for.
        self.lingering: list[str] = []
        self._channel = channel
        #: Called when the function has ended, and when the last user has.
        self._on_change = on_change
        self._lock = threading.Lock()
        # `_lock` is held during writes, which must not delay a stop.
        self._first_stop = threading.Lock()
        self._has_refused = False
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

    def admit(self) -> bool:
        """Whether a new task or call may start."""
        if self.is_closed and not self._has_refused:
            self._has_refused = True
            self._print(f"has ended, so its new tasks and calls in executors are cancelled; {_SHARING_ADVICE}\n")
        return not self.is_closed

    def finish(self) -> None:
        """Records the end of the function, and stops its remaining users."""
        self.stop()
        self._finished_at = time.monotonic()
        self._on_change(self)

    def check_overdue(self) -> None:
        """Names the users that have outlived the function, and finally ends the process."""
        waited = time.monotonic() - self._finished_at
        if self.has_ended or waited < _WARN_AFTER_S:
            return
        if not self._has_warned:
            self._has_warned = True
            names = ", ".join(self.lingering) or "a call in an executor, a subprocess or a blocked event loop"
            self._print(
                f"has ended, but is still used by {names}; end tasks when they are cancelled, and calls when "
                "`is_stopped` is true\n"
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
            if not self.has_ended:
                self._send("progress")

    def fail(self, error: BaseException) -> None:
        """Records the error for `stopped`, and prints its traceback."""
        self._error = "".join(traceback.format_exception_only(type(error), error)).strip()[:_MAX_ERROR_CHARS]
        lines = traceback.format_exception(type(error), error, error.__traceback__)
        self._print(f"failed:\n{''.join(lines)}")

    def release(self) -> None:
        """Writes `stopped`. Nothing may use the resource any more."""
        with self._lock:
            if self._error is not None:
                self._send("stopped", error=self._error)
            elif self.deadline is None:
                self._send("stopped", completed=True)
            else:
                self._send("stopped")
            self.has_ended = True
        self._on_change(self)

    def _print(self, text: str) -> None:
        # A broken standard error must not keep the resource from being released.
        with contextlib.suppress(Exception):
            sys.stderr.write(f"The work on {self.resource!r} with token {self.token} {text}")

    def _send(self, kind: str, **fields: object) -> None:
        self._channel.send({"type": kind, "resource": self.resource, "token": self.token, **fields})
