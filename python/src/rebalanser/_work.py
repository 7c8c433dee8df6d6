"""The objects that a function receives."""

from __future__ import annotations

import asyncio
import time

from ._job import Job


class _BaseWork:
    def __init__(self, job: Job) -> None:
        self._job = job

    def __repr__(self) -> str:
        return f"<{type(self).__name__} resource={self.resource!r} token={self.token}>"

    @property
    def resource(self) -> str:
        """The name of the resource."""
        return self._job.resource

    @property
    def token(self) -> int:
        """The fencing token, which is larger than that of every earlier start for this resource."""
        return self._job.token

    @property
    def is_stopped(self) -> bool:
        """Whether the work must end. Any thread can read it, and it changes even while the event loop is blocked."""
        return self._job.stop_event.is_set()

    @property
    def time_left(self) -> float | None:
        """The seconds left to end the work before the process is killed, or `None` if no deadline is known."""
        deadline = self._job.deadline
        return None if deadline is None else max(0.0, deadline - time.monotonic())

    def report_progress(self) -> None:
        """Restarts the timer of `--progress-deadline`, if it is set. Any thread can call it, for every message."""
        self._job.report_progress()


class Work(_BaseWork):
    """The right to use one resource, for a plain function."""

    def wait(self, timeout: float | None = None) -> bool:
        """Waits until the work must end, but at most `timeout` seconds. Returns `is_stopped`."""
        return self._job.stop_event.wait(timeout)


class AsyncWork(_BaseWork):
    """The right to use one resource, for a coroutine function."""

    def __init__(self, job: Job, stopped: asyncio.Future[None]) -> None:
        super().__init__(job)
        self._stopped = stopped

    async def wait(self, timeout: float | None = None) -> bool:
        """Waits until the work must end, but at most `timeout` seconds. Returns `is_stopped`."""
        if not self.is_stopped:
            await asyncio.wait([self._stopped], timeout=timeout)
        return self.is_stopped
