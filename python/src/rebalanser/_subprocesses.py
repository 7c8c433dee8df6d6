"""Records the asyncio subprocesses of a job, so that they can be killed before its release."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
from collections.abc import Callable, Coroutine
from typing import Any

from ._job import Job, current_job
from ._tasks import create_shared_task

_Started = tuple[asyncio.SubprocessTransport, Any]
_Spawn = Callable[..., Coroutine[Any, Any, _Started]]

#: The seconds between checks of a process group. Its id must be forgotten before the system reuses it.
_CHECK_INTERVAL_S = 0.1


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
        job.calls.add(starting)
        starting.add_done_callback(lambda _: _record(job, starting))
        try:
            return await asyncio.shield(starting)
        except asyncio.CancelledError:
            starting.add_done_callback(_abandon)
            raise

    return spawn


def _abandon(starting: asyncio.Task[_Started]) -> None:
    if not starting.cancelled() and starting.exception() is None:
        starting.result()[0].close()


def _record(job: Job, starting: asyncio.Task[_Started]) -> None:
    job.calls.remove(starting)
    if starting.cancelled() or starting.exception() is not None:
        return
    transport = starting.result()[0]
    pid = transport.get_pid()

    def kill() -> None:
        with contextlib.suppress(OSError):
            os.killpg(pid, signal.SIGKILL)
        if transport.get_returncode() is None:
            with contextlib.suppress(OSError):
                os.kill(pid, signal.SIGKILL)

    def check() -> None:
        if transport.get_returncode() is None or _group_exists(pid):
            starting.get_loop().call_later(_CHECK_INTERVAL_S, check)
        else:
            job.subprocesses.remove(kill)

    job.subprocesses.add(kill)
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
