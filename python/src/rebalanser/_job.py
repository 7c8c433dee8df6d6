"""The state of one start of one resource, and the messages about it."""

from __future__ import annotations

import contextlib
import sys
import threading
import time
import traceback
from collections.abc import Callable

from ._channel import Channel

#: Progress is written about this many times per progress deadline.
_REPORTS_PER_DEADLINE = 10
#: The program logs no more than this of an error.
_MAX_ERROR_CHARS = 1024


class Job:
    """Writes `stopped` when its last user has ended. The users are the function and its calls in executors."""

    def __init__(
        self, channel: Channel, resource: str, token: int, progress_ms: int | None, on_end: Callable[[Job], None]
    ) -> None:
        self.resource = resource
        self.token = token
        self.stop_event = threading.Event()
        self.on_stop: Callable[[], None] = lambda: None
        #: The monotonic time by which the work must have ended. Only a `stop` request sets it.
        self.deadline: float | None = None
        self.progress_interval = None if progress_ms is None else progress_ms / 1000 / _REPORTS_PER_DEADLINE
        self._channel = channel
        self._on_end = on_end
        self._lock = threading.Lock()
        self._users = 1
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
        if not self.stop_event.is_set():
            self.stop_event.set()
            self.on_stop()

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
        # A broken standard error must not keep the resource from being released.
        with contextlib.suppress(Exception):
            sys.stderr.write(f"The work on {self.resource!r} with token {self.token} failed:\n{''.join(lines)}")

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
        self._on_end(self)

    def _send(self, kind: str, **fields: object) -> None:
        self._channel.send({"type": kind, "resource": self.resource, "token": self.token, **fields})
