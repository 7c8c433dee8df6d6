"""Records the asyncio subprocesses of a job, so that they can be killed before its release."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import signal
import sys
from collections.abc import Callable, Coroutine
from typing import Any

from ._job import Job, current_job
from ._tasks import create_shared_task, other_jobs

_Started = tuple[asyncio.SubprocessTransport, Any]
_Spawn = Callable[..., Coroutine[Any, Any, _Started]]

#: The seconds between checks of a process group. Its id must be forgotten before the system reuses it.
_CHECK_INTERVAL_S = 0.1


class Subprocess:
    """A process with its group."""

    def __init__(self, transport: asyncio.SubprocessTransport, arguments: tuple[object, ...], resource: str) -> None:
        self._transport = transport
        self.pid = transport.get_pid()
        #: It was given the very object that names the resource. Equal digits can be one object by accident.
        self.is_own = not resource.isdigit() and any(argument is resource for argument in arguments)

    def is_running(self) -> bool:
        return self._transport.get_returncode() is None or _group_exists(self.pid)

    def kill(self) -> None:
        with contextlib.suppress(OSError):
            os.killpg(self.pid, signal.SIGKILL)
        if self._transport.get_returncode() is None:
            with contextlib.suppress(OSError):
                os.kill(self.pid, signal.SIGKILL)


def track_subprocesses(loop: asyncio.AbstractEventLoop) -> None:
    for method in ["subprocess_exec", "subprocess_shell"]:
        vars(loop)[method] = _tracking(getattr(loop, method))


def _tracking(original: _Spawn) -> _Spawn:
    async def spawn(*arguments: object, **options: object) -> _Started:
        job = current_job.get()
        if job is None:
            return await original(*arguments, **options)
        # Killing only a shell would leave its commands running. The other two options may set a group themselves.
        # Only on Linux does the program find processes outside the command's group after a crash.
        if sys.platform == "linux" and options.get("process_group") is None and options.get("preexec_fn") is None:
            options["start_new_session"] = True
        # A start that is cancelled halfway would not reveal the process id.
        starting = create_shared_task(original(*arguments, **options))
        for user in (job, *other_jobs(job, job)):
            user.calls.add(starting)
            starting.add_done_callback(functools.partial(_record, user, arguments))
        try:
            return await asyncio.shield(starting)
        except asyncio.CancelledError:
            starting.add_done_callback(_abandon)
            raise

    return spawn


def _abandon(starting: asyncio.Task[_Started]) -> None:
    if not starting.cancelled() and starting.exception() is None:
        starting.result()[0].close()


def _record(job: Job, arguments: tuple[object, ...], starting: asyncio.Task[_Started]) -> None:
    job.calls.remove(starting)
    if starting.cancelled() or starting.exception() is not None:
        return
    process = Subprocess(starting.result()[0], arguments, job.resource)

    def check() -> None:
        if process.is_running():
            starting.get_loop().call_later(_CHECK_INTERVAL_S, check)
        else:
            job.subprocesses.remove(process)

    job.subprocesses.add(process)
    check()


def _group_exists(group: int) -> bool:
    # As PID 1 of a container, this process inherits the group's orphans.
    with contextlib.suppress(ChildProcessError):
        os.waitpid(-group, os.WNOHANG)
    try:
        with contextlib.suppress(PermissionError):
            os.killpg(group, 0)
    except ProcessLookupError:
        return False
    return True
