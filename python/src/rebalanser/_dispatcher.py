"""Applies the requests of the program to the jobs, in a thread of its own, so that no work can delay a stop."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Any

from ._channel import Channel
from ._job import Job
from ._timing import grace_period, stop_budget

#: A wait of many days would overflow `poll`.
_MAX_WAIT_S = 3600.0
#: The seconds for which a restart waits for a function that has missed its progress deadline.
_HANG_WAIT_S = 1.0


class Dispatcher:
    """With `restarts`, only the exit of the process releases a resource, so any stop ends all work."""

    def __init__(self, channel: Channel, begin: Callable[[Job], None], restarts: bool) -> None:
        self._channel = channel
        self._begin = begin
        self._restarts = restarts
        self._lock = threading.Lock()
        self._jobs: dict[tuple[str, int], Job] = {}
        self._flush_interval: float | None = None
        self._next_flush = 0.0
        self._has_announced_restart = False
        #: The earliest deadline of the stops that have caused the restart.
        self._deadline: float | None = None
        #: The jobs that were hanging at their stop, and the monotonic time until which each is awaited.
        self.hanging: dict[Job, float] = {}
        #: The monotonic time at which the grace period ends. It is infinite until the process has to end.
        self.grace_ends = float("inf")
        #: The first request that could not be understood.
        self.error: Exception | None = None

    def run(self) -> None:
        """Returns when the channel is shutting down and all functions have ended, except hanging ones."""
        while True:
            try:
                longest = _HANG_WAIT_S / 10 if self.hanging else _MAX_WAIT_S
                for request in self._channel.receive(min(self._flush_progress(), longest)):
                    self._apply(request)
            except Exception as error:
                # The request may have been a stop, so no work may continue.
                self.error = self.error or error
                self._channel.shut_down()
            if self._channel.is_shutting_down:
                self._stop_all()
                with self._lock:
                    now = time.monotonic()
                    is_done = all(job in self.hanging and now >= self.hanging[job] for job in self._jobs.values())
                    # Another process may continue to read, and must find whole lines.
                    if is_done and (self.error or not self._channel.partial_line):
                        return

    def finish(self, job: Job) -> None:
        """Reports the end of a function. Any thread can call it."""
        job.stop()
        if not self._restarts:
            job.report_end("stopped")
        elif not self._channel.is_shutting_down:
            job.report_end("ended")
        # The lock keeps `run` from returning, and the channel from being closed, before `wake` has ended.
        with self._lock:
            del self._jobs[job.resource, job.token]
            if not self._jobs:
                self._channel.wake()

    def _apply(self, request: dict[str, Any]) -> None:
        if request["type"] == "start":
            self._start(Job(self._channel, request["resource"], request["token"], request.get("progress_ms")))
        elif request["type"] == "stop":
            self._stop((request["resource"], request["token"]), request["timeout_ms"] / 1000)

    def _start(self, job: Job) -> None:
        self._flush_interval = job.progress_interval or self._flush_interval
        if self._channel.is_shutting_down:
            job.stop()
        with self._lock:
            self._jobs[job.resource, job.token] = job
        self._begin(job)

    def _stop(self, key: tuple[str, int], time_left: float) -> None:
        deadline = time.monotonic() + time_left
        job = self._jobs.get(key)
        if self._restarts:
            self._deadline = min(deadline, self._deadline or deadline)
            self._limit_grace(grace_period(time_left))
            self._channel.shut_down()
            if job is not None and job.is_hanging:
                self.hanging.setdefault(job, time.monotonic() + _HANG_WAIT_S)
        elif job is not None:
            job.deadline = deadline
            job.stop()

    def _stop_all(self) -> None:
        time_left = stop_budget() if self._channel.is_disconnected else None
        self._limit_grace(0.0 if self.error else grace_period(time_left))
        for job in self._running():
            job.deadline = self._deadline or job.deadline
            job.stop()
        if self._restarts and not self.error and not self._has_announced_restart:
            self._has_announced_restart = True
            self._channel.send({"type": "restart"})

    def _limit_grace(self, seconds: float) -> None:
        self.grace_ends = min(self.grace_ends, time.monotonic() + seconds)

    def _flush_progress(self) -> float:
        """Writes the throttled reports if they are due. Returns the time until the next call."""
        if self._flush_interval is None:
            return _MAX_WAIT_S
        now = time.monotonic()
        if now >= self._next_flush:
            self._next_flush = now + self._flush_interval
            for job in self._running():
                job.flush_progress()
        return self._next_flush - now

    def _running(self) -> list[Job]:
        with self._lock:
            return list(self._jobs.values())
