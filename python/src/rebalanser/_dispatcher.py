"""Applies the requests of the program to the jobs, in a thread of its own, so that no work can delay a stop."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Any

from ._channel import Channel
from ._job import Job

#: The seconds between checks of the jobs that have outlived their function.
_CHECK_INTERVAL_S = 0.1


class Dispatcher:
    def __init__(self, channel: Channel, begin: Callable[[Job], None]) -> None:
        self._channel = channel
        self._begin = begin
        self._lock = threading.Lock()
        self._jobs: dict[tuple[str, int], Job] = {}
        #: The jobs whose function has ended, but which still have users.
        self._finished: set[Job] = set()
        self._next_check = 0.0
        self._flush_interval: float | None = None
        self._next_flush = 0.0
        self._has_stopped_all = False
        #: The first request that could not be understood.
        self.error: Exception | None = None

    def run(self) -> None:
        """Returns when the channel is shutting down and all jobs have ended."""
        while True:
            try:
                timeouts = [it for it in (self._flush_progress(), self._check_finished()) if it is not None]
                for request in self._channel.receive(min(timeouts, default=None)):
                    self._apply(request)
            except Exception as error:
                # The request may have been a stop, so no work may continue.
                self.error = self.error or error
                self._channel.shut_down()
            if self._channel.is_shutting_down:
                if not self._has_stopped_all:
                    self._has_stopped_all = True
                    for job in self._running():
                        job.stop()
                with self._lock:
                    # Another process may continue to read, and must find whole lines.
                    if not self._jobs and (self.error or not self._channel.partial_line):
                        return

    def _apply(self, request: dict[str, Any]) -> None:
        if request["type"] == "start":
            job = Job(self._channel, request["resource"], request["token"], request.get("progress_ms"), self._update)
            if self._channel.is_shutting_down:
                job.stop()
            with self._lock:
                self._jobs[job.resource, job.token] = job
            self._flush_interval = job.progress_interval or self._flush_interval
            self._begin(job)
        elif request["type"] == "stop":
            running = self._jobs.get((request["resource"], request["token"]))
            if running is not None:
                running.deadline = time.monotonic() + request["timeout_ms"] / 1000
                running.stop()

    def _flush_progress(self) -> float | None:
        """Writes the throttled reports if they are due. Returns the time until the next call."""
        if self._flush_interval is None:
            return None
        now = time.monotonic()
        if now >= self._next_flush:
            # A wait of many days would overflow `poll`.
            self._next_flush = now + min(self._flush_interval, 3600)
            for job in self._running():
                job.flush_progress()
        return self._next_flush - now

    def _check_finished(self) -> float | None:
        """Checks the users of finished functions if that is due. Returns the time until the next call."""
        with self._lock:
            if not self._finished:
                return None
            finished = list(self._finished) if time.monotonic() >= self._next_check else []
        if finished:
            for job in finished:
                job.check_overdue()
            self._next_check = time.monotonic() + _CHECK_INTERVAL_S
        return max(0.0, self._next_check - time.monotonic())

    def _running(self) -> list[Job]:
        with self._lock:
            return list(self._jobs.values())

    def _update(self, job: Job) -> None:
        # The lock keeps `run` from returning, and the channel from being closed, before `wake` has ended.
        with self._lock:
            if not job.has_ended:
                self._finished.add(job)
                self._channel.wake()
                return
            self._finished.discard(job)
            if self._jobs.pop((job.resource, job.token), None) and not self._jobs:
                self._channel.wake()
