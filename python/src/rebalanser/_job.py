"""The state of one call of the function, and the messages about it."""

from __future__ import annotations

import threading
import time
import traceback
from collections.abc import Callable

from ._channel import Channel, log

#: Progress is written about this many times per progress deadline.
_REPORTS_PER_DEADLINE = 10
#: The program logs no more than this of an error.
_MAX_ERROR_CHARS = 1024


class Job:
    """The work on one resource under one token."""

    def __init__(self, channel: Channel, resource: str, token: int, progress_ms: int | None) -> None:
        self.resource = resource
        self.token = token
        self.stop_event = threading.Event()
        self.on_stop: Callable[[], None] = lambda: None
        self.error: str | None = None
        #: The monotonic time by which the work must have ended. Only a `stop` request sets it.
        self.deadline: float | None = None
        self.progress_interval = None if progress_ms is None else progress_ms / 1000 / _REPORTS_PER_DEADLINE
        self._channel = channel
        self._lock = threading.Lock()
        # `_lock` is held during writes, which must not delay a stop.
        self._stopping = threading.Lock()
        self._has_ended = False
        self._reported_at = time.monotonic()
        self._next_progress = float("-inf")
        self._has_unsent_progress = False

    def begin(self) -> bool:
        """Acknowledges the start. Returns false if the job was stopped first, and its function must not be called."""
        if not self.stop_event.is_set():
            self.report_progress()
            return True
        if self.deadline is None:
            self.error = "the worker is shutting down"
        return False

    def stop(self) -> None:
        """Tells the function, and all that it has started, to end."""
        with self._stopping:
            if not self.stop_event.is_set():
                self.stop_event.set()
                self.on_stop()

    def report_progress(self) -> None:
        if self.progress_interval is None:
            return
        if self._channel.is_forked:
            raise RuntimeError("a forked process cannot report progress; call report_progress in its parent")
        self._has_unsent_progress = True
        self._reported_at = time.monotonic()
        if self._reported_at >= self._next_progress:
            self.flush_progress()

    @property
    def is_hanging(self) -> bool:
        """Whether it has missed its progress deadline."""
        interval = self.progress_interval
        return interval is not None and time.monotonic() - self._reported_at > interval * _REPORTS_PER_DEADLINE

    def flush_progress(self) -> None:
        """Writes a report that was throttled. Otherwise, the deadline would count from the report before it."""
        if not self._has_unsent_progress or self.progress_interval is None:
            return
        with self._lock:
            self._has_unsent_progress = False
            self._next_progress = time.monotonic() + self.progress_interval
            if not self._has_ended:
                self._send("progress")

    def fail(self, error: BaseException) -> None:
        """Records the error for the report of the end, and prints its traceback."""
        self.error = "".join(traceback.format_exception_only(type(error), error)).strip()[:_MAX_ERROR_CHARS]
        lines = traceback.format_exception(type(error), error, error.__traceback__)
        log(f"The work on {self.resource!r} with token {self.token} failed:\n{''.join(lines).rstrip()}")

    def report_end(self, kind: str) -> None:
        """Writes the last message about this job, which is of the type `kind`."""
        with self._lock:
            self._has_ended = True
            if self.error is not None:
                self._send(kind, error=self.error)
            elif self.deadline is None:
                self._send(kind, completed=True)
            else:
                self._send(kind)

    def _send(self, kind: str, **fields: object) -> None:
        self._channel.send({"type": kind, "resource": self.resource, "token": self.token, **fields})
