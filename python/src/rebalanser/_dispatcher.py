"""Applies the requests of the program to the jobs, in a thread of its own, so that no work can delay a stop."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Any

from . import _restarts
from ._channel import Channel
from ._job import Job
from ._timing import grace_period, stop_budget

#: The seconds between checks of the jobs that have outlived their function.
_CHECK_INTERVAL_S = 0.1
#: The member starts completed work again within this many seconds.
_MAX_PAUSE_S = 15.0


class Dispatcher:
    def __init__(self, channel: Channel, begin: Callable[[Job], None]) -> None:
        self._channel = channel
        self._begin = begin
        self._lock = threading.Lock()
        self._jobs: dict[tuple[str, int], Job] = {}
        #: The jobs whose function has ended, but which still have users.
        self._finished: set[Job] = set()
        #: The starts that arrived during a restart. An immediate response would only make the program repeat them.
        self._deferred: dict[tuple[str, int], Job] = {}
        #: The errors of the resources that had failed by themselves, and were released during a restart.
        self._failures: dict[str, str | None] = {}
        #: Those among them whose leftovers needed the restart.
        self._culprits: list[str] = []
        #: The monotonic time at which a function last returned by itself.
        self._completed_at = float("-inf")
        self._next_check = 0.0
        self._flush_interval: float | None = None
        self._next_flush = 0.0
        #: The grace period with which all jobs were stopped.
        self._shutdown_grace: float | None = None
        #: The first request that could not be understood.
        self.error: Exception | None = None

    def run(self) -> None:
        """Returns when the channel is shutting down and all jobs have ended."""
        while True:
            try:
                timeouts = [it for it in (self._flush_progress(), self._check_ending()) if it is not None]
                for request in self._channel.receive(min(timeouts, default=None)):
                    self._apply(request)
            except Exception as error:
                # The request may have been a stop, so no work may continue.
                self.error = self.error or error
                self._channel.shut_down()
            if self._channel.is_shutting_down:
                self._stop_all()
                with self._lock:
                    # Another process may continue to read, and must find whole lines.
                    if not self._jobs and (self.error or not self._channel.partial_line):
                        break
        if self._culprits:
            _restarts.record(self._culprits)
        elif self._channel.is_disconnected:
            _restarts.forget()
        for job in self._deferred.values():
            # A completion would reset the count of failures, and a broken resource would never move.
            job.error = self._failures.get(job.resource)
            job.failed_before_stop = job.error is not None
            job.release()

    def _stop_all(self) -> None:
        time_left = stop_budget() if self._channel.is_disconnected else None
        grace = 0.0 if self.error else grace_period(time_left)
        if grace == self._shutdown_grace:
            return
        self._shutdown_grace = grace
        for job in self._running():
            if job.deadline is None:
                job.stop(grace)
            job.end_postponement()

    def _apply(self, request: dict[str, Any]) -> None:
        if request["type"] == "start":
            job = Job(self._channel, request["resource"], request["token"], request.get("progress_ms"), self._update)
            self._start(job)
        elif request["type"] == "stop":
            key = (request["resource"], request["token"])
            running = self._jobs.get(key)
            if running is not None:
                time_left = request["timeout_ms"] / 1000
                running.deadline = time.monotonic() + time_left
                # In the other order, the leftovers could be cancelled and released without the restart.
                running.end_postponement()
                running.stop(grace_period(time_left))
            elif key in self._deferred:
                self._deferred.pop(key).release()

    def _start(self, job: Job) -> None:
        self._flush_interval = job.progress_interval or self._flush_interval
        if self._channel.is_restarting:
            self._deferred[job.resource, job.token] = job
            return
        if self._channel.is_shutting_down:
            job.stop(0)
        with self._lock:
            self._jobs[job.resource, job.token] = job
        self._begin(job)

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

    def _check_ending(self) -> float | None:
        """Checks the jobs that should be ending if that is due. Returns the time until the next call."""
        is_restarting = self._channel.is_restarting
        if not self._finished and not is_restarting:
            return None
        if time.monotonic() >= self._next_check:
            with self._lock:
                ending = list(self._jobs.values() if is_restarting else self._finished)
            for job in ending:
                job.check_overdue()
            self._check_restart([job for job in ending if job.needs_restart])
            if is_restarting:
                for job in [*ending, *self._deferred.values()]:
                    # The program does not know of the restart yet, and would take it for a hang.
                    job.report_progress()
                    job.interrupt_if_overdue()
            self._next_check = time.monotonic() + _CHECK_INTERVAL_S
        return max(0.0, self._next_check - time.monotonic())

    def _check_restart(self, failed: list[Job]) -> None:
        """Spares the leftovers of failed jobs only for as long as other resources work."""
        if not failed:
            return
        jobs = self._running()
        others_work = time.monotonic() < self._completed_at + _MAX_PAUSE_S or not all(
            job.stop_event.is_set() for job in jobs
        )
        is_last = self._channel.is_shutting_down and all(job.waits_for_others for job in jobs)
        for job in failed:
            job.end_postponement(only_if_due=others_work)
            if is_last:
                job.stop(0)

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
            if self._channel.is_restarting and job.failed_before_stop:
                self._failures[job.resource] = job.error
                if job.needs_restart:
                    self._culprits.append(job.resource)
            elif job.error is None and job.deadline is None:
                self._completed_at = time.monotonic()
            if self._jobs.pop((job.resource, job.token), None) and not self._jobs:
                self._channel.wake()
