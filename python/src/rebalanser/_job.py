"""The state of one start of one resource, and the messages about it."""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
import threading
import time
import traceback
from collections.abc import AsyncGenerator, Callable
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary, WeakSet

from . import _restarts
from ._channel import Channel
from ._timing import grace_period, stop_timeout

if TYPE_CHECKING:
    from ._subprocesses import Subprocess

#: Progress is written about this many times per progress deadline.
_REPORTS_PER_DEADLINE = 10
#: The program logs no more than this of an error.
_MAX_ERROR_CHARS = 1024
#: The seconds after the function's end at which its remaining users are named on standard error.
_WARN_AFTER_S = 2.0
#: The seconds after the grace period at which they end the process, unless a `stop` request has set a deadline. The
#: program sets none for work that it believes to be running, so the resource would count as served forever.
_EXIT_AFTER_S = 30.0
#: The seconds by which a restart is postponed. A restart of 2 s then costs the other resources 2 % of their time.
_POSTPONE_S = 90.0
_SHARING_ADVICE = "open what several resources share before `serve`, or with `rebalanser.create_shared_task`"

#: Tasks inherit it from the task that creates them.
current_job: ContextVar[Job | None] = ContextVar("rebalanser_job", default=None)


class Job:
    """Its users are the function, its tasks with their calls and subprocesses, and the threads that use its work."""

    def __init__(
        self, channel: Channel, resource: str, token: int, progress_ms: int | None, on_change: Callable[[Job], None]
    ) -> None:
        self.resource = resource
        self.token = token
        self.stop_event = threading.Event()
        self.on_stop: Callable[[], None] = lambda: None
        #: Returns the function's argument, or `None` if nothing refers to it.
        self.work: Callable[[], object] = lambda: None
        #: The worker's event loop, and the task of a coroutine function while it runs.
        self.loop: asyncio.AbstractEventLoop | None = None
        self.task: asyncio.Task[None] | None = None
        self.shares_process = channel.is_multiplexed
        #: The monotonic times at which the function ended, and at which the grace period of its tasks ends.
        self.finished_at = float("inf")
        self.cancel_at = float("inf")
        self.failed_before_stop = False
        #: It has failed by itself, and has left something that may be shared.
        self.needs_restart = False
        #: The leftovers of such a job are only kept for the other resources.
        self.waits_for_others = False
        self.error: str | None = None
        #: The monotonic time by which the work must have ended. Only a `stop` request sets it.
        self.deadline: float | None = None
        self.progress_interval = None if progress_ms is None else progress_ms / 1000 / _REPORTS_PER_DEADLINE
        #: `stopped` has been written, or is being written.
        self.has_ended = False
        #: It gets no new tasks or calls.
        self.is_closed = False
        #: The name of each thread that has used the work, by its id.
        self.threads: dict[int, str] = {}
        #: Its tasks in other event loops that have used the work.
        self.tasks_elsewhere: set[asyncio.Task[Any]] = set()
        #: Its tasks that have used the work of another job.
        self.tasks_serving_others: WeakSet[asyncio.Task[Any]] = WeakSet()
        #: The tasks of no job that referred to the work at their start. They are awaited, but never cancelled.
        self.shared_handlers: set[asyncio.Task[Any]] = set()
        #: The tasks that it has started, also indirectly, but that refer to another work. They outlive neither.
        self.tasks_given_away: set[asyncio.Task[Any]] = set()
        #: The unfinished calls in executors and starts of subprocesses.
        self.calls: set[object] = set()
        #: Its asyncio subprocesses, until shortly after their end.
        self.subprocesses: set[Subprocess] = set()
        #: The asynchronous generators that it has started, in that order.
        self.generators: WeakKeyDictionary[AsyncGenerator[object, None], None] = WeakKeyDictionary()
        #: The names of the tasks and threads that the release waits for.
        self.lingering: list[str] = []
        self._channel = channel
        #: Called when the function has ended, and when the last user has.
        self._on_change = on_change
        self._lock = threading.Lock()
        # `_lock` is held during writes, which must not delay a stop.
        self._stopping = threading.Lock()
        #: The end of the stop timeout, counted from the first stop for any reason.
        self._due_at = float("inf")
        #: The monotonic time and the message of a postponed restart.
        self._postponed: tuple[float, str] | None = None
        self._has_refused = False
        self._has_warned = False
        self._has_reported_use = False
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

    def stop(self, grace: float) -> None:
        """Tells the function to end, and gives its tasks at most `grace` seconds from now."""
        with self._stopping:
            self.cancel_at = min(self.cancel_at, time.monotonic() + grace)
            if not self.stop_event.is_set():
                self._due_at = time.monotonic() + stop_timeout()
                self.stop_event.set()
                self.on_stop()

    def track_caller(self) -> None:
        """Records that the calling thread or task uses the work."""
        loop = asyncio._get_running_loop()
        if loop is not self.loop:
            self.threads[threading.get_ident()] = threading.current_thread().name
        task = None if loop is None else asyncio.current_task(loop)
        starter = current_job.get()
        if task is None or starter is None:
            return
        if starter is not self:
            starter.tasks_serving_others.add(task)
        elif loop is not self.loop and task not in self.tasks_elsewhere:
            self.tasks_elsewhere.add(task)
            task.add_done_callback(self.tasks_elsewhere.discard)

    def report_if_released(self) -> None:
        """Names the code that reads an attribute of the work, once, if another member may have the resource."""
        if self.has_ended and self.shares_process and not self._has_reported_use:
            self._has_reported_use = True
            caller = traceback.extract_stack(limit=3)[0]
            self._print(
                f"was released, but is still used by {caller.name} ({caller.filename}:{caller.lineno}). This is an "
                "error, because another member may have the resource; end that code before the function returns\n"
            )

    def report_refusal(self) -> None:
        if not self._has_refused:
            self._has_refused = True
            self._print(f"has ended, so its new tasks and calls in executors are cancelled; {_SHARING_ADVICE}\n")

    def restart_process(self, reason: str, proof: str = "`work`") -> None:
        """Stops all work and has the program start a new process, unless this one will serve nothing else anyway.

        After repeated failures, this is postponed, and the grace period lasts until then.
        """
        if not self.shares_process or (self.is_postponed and not self.is_closed):
            return
        message = (
            f"{reason}, which other resources may depend on, so all work stops and the process restarts. To avoid "
            f"this, {_SHARING_ADVICE}; end all else before the function returns, or pass it {proof}\n"
        )
        if self.failed_before_stop and not self.is_closed and not self.needs_restart:
            self.needs_restart = True
            if not self._channel.is_shutting_down and _restarts.is_repeated(self.resource) and self._postpone(message):
                self._print(f"keeps failing and {reason}; the restart is postponed by up to {_POSTPONE_S:g} s\n")
                self._send("progress", failed=True)
                return
        self._begin_restart(message)

    @property
    def is_postponed(self) -> bool:
        return self._postponed is not None

    def end_postponement(self, only_if_due: bool = False) -> None:
        """Begins a postponed restart. The other resources get as much time as in a prompt one."""
        postponed = self._postponed
        if postponed is None or (only_if_due and time.monotonic() < postponed[0]):
            return
        self._begin_restart(postponed[1])
        self.stop(grace_period() / 2)
        self._postponed = None

    def _postpone(self, message: str) -> bool:
        with self._stopping:
            if self.deadline is not None or self._channel.is_shutting_down:
                return False
            restart_at = time.monotonic() + _POSTPONE_S
            self._postponed = (restart_at, message)
            self.cancel_at = restart_at + grace_period() / 2
            return True

    def _begin_restart(self, message: str) -> None:
        if not self._channel.is_shutting_down:
            self._print(message)
            self._channel.is_restarting = True
            self._channel.shut_down()

    @property
    def is_in_grace(self) -> bool:
        return time.monotonic() < self.cancel_at

    def finish(self) -> None:
        """Records the end of the function, in its thread, and stops its remaining users."""
        if not self.stop_event.is_set():
            self.stop(grace_period())
        self.threads.pop(threading.get_ident(), None)
        self.finished_at = time.monotonic()
        self._on_change(self)

    def check_overdue(self) -> None:
        """Names the users that have outlived the function, and finally ends the process."""
        now = time.monotonic()
        if self.has_ended:
            return
        if now >= self.finished_at + _WARN_AFTER_S and not self._has_warned:
            self._has_warned = True
            names = ", ".join(self.lingering) or "a call in an executor, a subprocess or a blocked event loop"
            self._print(
                f"has ended, but is still used by {names}; to release it sooner, end tasks, threads and calls when "
                "`is_stopped` is true\n"
            )
        if self.deadline is not None:
            return

        if (self.lingering or self.needs_restart) and now < self.cancel_at:
            # The program does not know of this wait, and would take it for a hang.
            self.report_progress()
        has_finished = now >= self.finished_at
        since = max(self.cancel_at, self.finished_at) if has_finished else self._due_at
        if now >= since + _EXIT_AFTER_S:
            self._print(f"is still used {_EXIT_AFTER_S:g} s after its grace period; exiting to release the resource\n")
            os._exit(1)

    def interrupt_if_overdue(self) -> None:
        """Cancels a function that holds up a restart, because it may be waiting for a shared task that is gone."""
        task = self.task
        if task is not None and self.deadline is None and time.monotonic() >= self._due_at:
            self.task = None
            with contextlib.suppress(RuntimeError):
                task.get_loop().call_soon_threadsafe(task.cancel)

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
        self.failed_before_stop = not self.stop_event.is_set()
        self.error = "".join(traceback.format_exception_only(type(error), error)).strip()[:_MAX_ERROR_CHARS]
        lines = traceback.format_exception(type(error), error, error.__traceback__)
        self._print(f"failed:\n{''.join(lines)}")

    def release(self) -> None:
        """Writes `stopped`. Nothing may use the resource any more."""
        with self._lock:
            # This comes first, so that a job whose release has been read is never found overdue.
            self.has_ended = True
            self._postponed = None
            # An error during a restart may come from the loss of a shared task, which is not this resource's failure.
            is_excused = self._channel.is_restarting and not self.failed_before_stop
            if self.error is not None and not is_excused:
                self._send("stopped", error=self.error)
            elif self.deadline is None:
                self._send("stopped", completed=True)
            else:
                self._send("stopped")
        self._on_change(self)

    def _print(self, text: str) -> None:
        # A broken standard error must not keep the resource from being released.
        with contextlib.suppress(Exception):
            sys.stderr.write(f"The work on {self.resource!r} with token {self.token} {text}")

    def _send(self, kind: str, **fields: object) -> None:
        self._channel.send({"type": kind, "resource": self.resource, "token": self.token, **fields})
