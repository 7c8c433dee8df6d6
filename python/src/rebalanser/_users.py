"""Finds the threads and tasks that refer to a work. The release waits for them, but they are never cancelled."""

from __future__ import annotations

import asyncio
import functools
import sys
import threading
from collections import defaultdict
from concurrent.futures import thread as thread_pools
from typing import Any

from ._chains import pool_call_jobs, tasks_by_referred_job
from ._job import Job
from ._references import is_busy_with
from ._tasks import names_of


class Users:
    """Serves all jobs of one sweep, so that it searches the tasks and the pools at most once."""

    def __init__(self) -> None:
        self._frames = sys._current_frames()
        del self._frames[threading.get_ident()]

    def threads(self, job: Job) -> list[str]:
        """Names the threads that refer to the work, and the job's tasks in their event loops."""
        # A thread outside a pool may run for as long as the process, so it counts only once it has used the work.
        names = {name for thread, name in job.threads.copy().items() if is_busy_with(self._frames.get(thread), job)}
        if _needs_search(job):
            names |= {name for name, jobs in self._pool_calls if job in jobs}
        # A loop that is no longer run does not call the callback of a finished task.
        tasks = [task for task in job.tasks_elsewhere.copy() if not task.done() and not task.get_loop().is_closed()]
        return sorted(names) + names_of(tasks)

    def tasks(self, job: Job) -> list[str]:
        """Names the tasks of the running loop that refer to the work."""
        found = self._tasks_by_job[job] if _needs_search(job) else set()
        return names_of(job.shared_handlers | found)

    @functools.cached_property
    def _tasks_by_job(self) -> defaultdict[Job, set[asyncio.Task[Any]]]:
        return tasks_by_referred_job(asyncio.all_tasks())

    @functools.cached_property
    def _pool_calls(self) -> list[tuple[str, set[Job]]]:
        threads = [it for it in threading.enumerate() if it in thread_pools._threads_queues]
        return [(it.name, pool_call_jobs(self._frames.get(it.ident or 0))) for it in threads]


def _needs_search(job: Job) -> bool:
    """The exit of a process with one resource prevents a second owner anyway. Usually, the work no longer exists."""
    return job.shares_process and job.work() is not None
