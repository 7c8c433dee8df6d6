"""Ends what a function has left behind, and then releases its job.

Tasks can finish during the job's grace period, and are then cancelled. Cancelling one that is not certainly the job's
own may break a client that other resources use, so the process restarts. That restart begins halfway through the wait,
while the other resources can still finish their messages with the client. The leftovers of a failed function are
cancelled as soon as those have finished.
"""

from __future__ import annotations

import asyncio
import gc
import sys
import time
from collections import defaultdict
from collections.abc import AsyncGenerator
from types import FrameType
from typing import Any

from ._job import Job
from ._references import frame_inputs, is_meant_for, own_tasks
from ._tasks import context_for, name_of, names_of, owner
from ._users import Users

#: The least seconds between checks of what has outlived its function.
_SWEEP_INTERVAL_S = 0.02
#: The same while a restart is postponed, which takes much longer than a grace period.
_POSTPONED_INTERVAL_S = 1.0
#: With thousands of tasks, the checks take at most about this share of the loop's time.
_MAX_LOAD = 0.2
#: For this long after the first cancellation, new tasks are spared. Clients such as aiormq close their connection in a
#: new task when their reader ends, and their `close` hangs if that is interrupted.
_SETTLE_S = 0.5
#: After this many generations, new tasks are refused, because a task may restart itself whenever it is cancelled.
_MAX_GENERATIONS = 5


class Sweeper:
    """Runs in callbacks, because applications cancel all tasks when they shut down."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._ending: dict[Job, _Ending] = {}
        self._next_sweep: asyncio.Handle | None = None
        #: The loop's time before which another sweep would exceed `_MAX_LOAD`.
        self._rests_until = float("-inf")

    def add(self, job: Job) -> None:
        self._ending[job] = _Ending(job)
        if self._next_sweep is None:
            self._next_sweep = self._loop.call_later(max(0.0, self._rests_until - self._loop.time()), self._sweep)

    def _sweep(self) -> None:
        is_idle = all(job.is_postponed for job in self._ending)
        if is_idle and self._loop.time() < self._rests_until + _POSTPONED_INTERVAL_S:
            self._next_sweep = self._loop.call_later(_SWEEP_INTERVAL_S, self._sweep)
            return

        started = time.thread_time()
        tasks = defaultdict(set)
        for task in asyncio.all_tasks(self._loop):
            tasks[owner(task)].add(task)
        users = Users()

        for job, ending in list(self._ending.items()):
            if ending.advance(tasks[job] | job.tasks_given_away, users):
                del self._ending[job]
                # The callbacks of the last task may still be queued.
                self._loop.call_soon(job.release)

        rest = (time.thread_time() - started) / _MAX_LOAD
        self._rests_until = self._loop.time() + rest
        self._next_sweep = self._loop.call_later(max(_SWEEP_INTERVAL_S, rest), self._sweep) if self._ending else None


class _Ending:
    """One job whose function has ended."""

    def __init__(self, job: Job) -> None:
        self._job = job
        #: The end of the grace period, without any postponement.
        self._grace_ends_at = job.cancel_at
        #: The tasks that have existed since the function ended. `None` before the first sweep.
        self._lasting: set[asyncio.Task[Any]] | None = None
        #: The tasks that were cancelled last, or the one that closes generators.
        self._closing: set[asyncio.Task[Any]] = set()
        self._generations = 0
        self._settles_at = float("-inf")
        self._was_busy = False
        #: Keeps the generators from the garbage collector until the tasks have ended.
        self._generators: list[AsyncGenerator[object, None]] = []
        self._has_shared_generators = False
        self._hold_generators()

    def advance(self, tasks: set[asyncio.Task[Any]], users: Users) -> bool:
        """Takes the next step. Returns whether the job can be released."""
        job = self._job
        # Tasks that a cancelled task starts are spared while it runs, because its cleanup may need them.
        if not all(task.done() for task in self._closing):
            return False
        # A cancelled task keeps its variables, so its generators would seem to be in use.
        self._closing = set()
        if self._lasting:
            self._lasting &= tasks
        self._hold_generators()
        is_in_grace = job.is_in_grace
        # The job's tasks hold the release anyway, so the costly search for other tasks can wait for their end.
        others = users.threads(job) + ([] if tasks else users.tasks(job))
        job.lingering = names_of(tasks) + others
        if job.needs_restart:
            is_over = time.monotonic() >= self._grace_ends_at
            job.waits_for_others = is_over or not (others or job.calls or own_tasks(job, tasks) or users.tasks(job))

        # One idle sweep proves little: a task's callback or a pool's thread may be about to start the next piece.
        was_busy = self._was_busy
        self._was_busy = bool(job.lingering if is_in_grace else tasks)
        if tasks:
            if is_in_grace:
                self._wait_for(tasks)
            elif time.monotonic() >= self._settles_at:
                self._restart_for(tasks - own_tasks(job, tasks))
                # A postponement extends the grace period.
                if not job.is_in_grace:
                    self._cancel(tasks)
            return False
        if was_busy or (is_in_grace and (job.lingering or job.calls)):
            return False

        if self._generators and not self._advance_generators():
            return False
        if not self._may_kill_subprocesses():
            return False

        job.is_closed = True
        for process in job.subprocesses:
            process.kill()
        # These cannot be cancelled. In a process with one resource, they end with it.
        if job.shares_process and others:
            return False
        return not job.subprocesses and not job.calls

    @property
    def _halfway(self) -> float:
        return (self._job.finished_at + self._job.cancel_at) / 2

    def _may_kill_subprocesses(self) -> bool:
        """Treats those that may be shared like such tasks."""
        job = self._job
        shared = [it for it in job.subprocesses if not it.is_own and it.is_running()]
        if not shared or not job.shares_process:
            return True
        now = time.monotonic()
        job.lingering.append(f"the subprocess {shared[0].pid}")
        # The function or a cancelled task may have sent a signal without awaiting the exit.
        if now < max(self._halfway, self._settles_at):
            return False
        job.restart_process(f"has left the subprocess {shared[0].pid} running", "`work.resource` as an argument")
        return not job.is_in_grace

    def _wait_for(self, tasks: set[asyncio.Task[Any]]) -> None:
        job = self._job
        self._lasting = tasks if self._lasting is None else self._lasting & tasks
        if self._lasting and time.monotonic() >= self._halfway:
            self._restart_for(self._lasting - own_tasks(job, tasks))
            self._lasting = set()

    def _restart_for(self, possibly_shared: set[asyncio.Task[Any]]) -> None:
        if possibly_shared:
            self._job.restart_process(f"has left the task {', '.join(names_of(possibly_shared))} running")

    def _cancel(self, tasks: set[asyncio.Task[Any]]) -> None:
        if not tasks:
            return
        if self._generations == 0:
            now = time.monotonic()
            self._settles_at = now + _SETTLE_S
            # A deadline that has passed was that of a lease that has since been renewed.
            deadline = self._job.deadline
            if deadline is not None and deadline > now:
                self._settles_at = min(self._settles_at, (now + deadline) / 2)
        self._generations += 1
        if self._generations > _MAX_GENERATIONS:
            self._job.is_closed = True
        self._closing = tasks
        for task in tasks:
            task.cancel()

    def _hold_generators(self) -> None:
        self._generators.extend(self._job.generators)
        self._job.generators.clear()

    def _advance_generators(self) -> bool:
        """Closes the generators that are not shared, and then the others. Returns whether none is left."""
        job = self._job
        self._generators = [it for it in self._generators if _frame(it) is not None]
        if not self._generators:
            return True

        if not self._has_shared_generators:
            own = self._own_generators()
            if not own:
                # Garbage with cycles, such as the traceback of a cancelled task, may hold them.
                gc.collect()
                own = self._own_generators()
            if own:
                # This also frees the generators that only these hold.
                self._close_generators(own)
                return False
            self._has_shared_generators = True
            job.restart_process(f"has left the generator or context manager {name_of(self._generators[0])} open")
        if not job.is_in_grace:
            self._close_generators(self._generators)
        return False

    def _own_generators(self) -> list[AsyncGenerator[object, None]]:
        """Those that were given the work, or that the application no longer holds, as after a `break`."""
        job = self._job
        if not job.shares_process:
            return self._generators
        are_held = _are_held_elsewhere(self._generators)
        return [
            generator
            for generator, is_held in zip(self._generators, are_held)
            if not is_held or is_meant_for(job, frame_inputs(_frame(generator)))
        ]

    def _close_generators(self, generators: list[AsyncGenerator[object, None]]) -> None:
        # `create_task` would refuse it if the job is closed.
        self._closing = {context_for(self._job).run(asyncio.Task, _close(generators))}
        closing = set(generators)
        self._generators = [it for it in self._generators if it not in closing]
        self._job.lingering = ["the cleanup of an asynchronous generator"]


def _frame(generator: AsyncGenerator[object, None]) -> FrameType | None:
    """`None` if it has finished."""
    return getattr(generator, "ag_frame", None)


def _are_held_elsewhere(values: list[Any]) -> list[bool]:
    """Whether anything but this list refers to each value."""
    # The count of a new object shows how many references the counting itself adds.
    values.append(object())
    *counts, least = map(sys.getrefcount, values)
    values.pop()
    return [count > least for count in counts]


async def _close(generators: list[AsyncGenerator[object, None]]) -> None:
    # One at a time, because a generator may close those that it has started.
    for generator in generators:
        try:
            await generator.aclose()
        except (Exception, asyncio.CancelledError) as error:
            context = {"message": f"cannot close {generator!r}", "exception": error}
            asyncio.get_running_loop().call_exception_handler(context)
