"""The entry points, which call the function for each job in a thread or a task."""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import contextvars
import inspect
import os
import sys
import threading
import traceback
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import thread as thread_pools
from typing import Any, NoReturn

from ._chains import record_existing_tasks, record_origin
from ._channel import Channel, NoMemberError
from ._dispatcher import Dispatcher
from ._executors import track_executor_calls
from ._job import Job, current_job
from ._multiplex import MultiplexChannel
from ._signals import on_sigterm
from ._single import SingleChannel
from ._subprocesses import track_subprocesses
from ._sweeper import Sweeper
from ._tasks import track_generators, track_tasks
from ._timing import stop_timeout
from ._users import Users
from ._work import AsyncWork, Work

#: The seconds between attempts to take over from another process of the command.
_STANDBY_INTERVAL_S = 0.1
#: The least seconds for which an exiting interpreter waits for the work of a daemon thread.
_EXIT_WAIT_S = 10.0

_was_called = False


def run(function: Callable[[Work], object] | Callable[[AsyncWork], Awaitable[object]]) -> None:
    """Calls `function` for each resource of this member: a plain function in a thread, a coroutine function in a task.

    When the function has ended, its tasks get most of the stop timeout to finish. Then they are cancelled, and its
    asyncio subprocesses are killed. Under `rebalanser run`, the resource is released when this process and its
    descendants are gone.

    With `--multiplex`, it is released when those tasks and subprocesses, their calls in executors, the threads that
    use the work and the coroutines that refer to it have ended. A remaining task that does not refer to the work may be
    shared, so all work stops and the process is restarted. Standard input is empty, and standard output goes to
    standard error.

    When the member exits or the process receives SIGTERM, stops all work and returns once it has ended. Exits with a
    message if the process was not started by `rebalanser run`.
    """
    try:
        asyncio.run(serve(function))
    except NoMemberError as error:
        sys.exit(f"error: {error}")


async def serve(function: Callable[[Work], object] | Callable[[AsyncWork], Awaitable[object]]) -> None:
    """Like `run`, in the running event loop. Cancelling it stops all work, and takes effect when the work has ended.

    An existing handler for SIGTERM is kept. Raises `RuntimeError` if the process was not started by `rebalanser run`.
    """
    if not callable(function):
        raise TypeError(f"expected a function that takes the work as its argument, got {function!r}")
    loop = asyncio.get_running_loop()
    with contextlib.closing(_open_channel()) as channel, on_sigterm(channel.shut_down):
        while not channel.try_take():
            await asyncio.sleep(_STANDBY_INTERVAL_S)
            if channel.is_shutting_down:
                return
        # These stay in place, because a timer of the work can fire after this function has returned.
        track_tasks(loop)
        track_executor_calls(loop)
        track_subprocesses(loop)
        track_generators()
        with _stopping_at_exit(channel, loop):
            await _Worker(function, channel, loop).serve()
    if channel.exit_status:
        sys.exit(channel.exit_status)


def _open_channel() -> Channel:
    global _was_called
    if _was_called:
        raise RuntimeError("a process can call rebalanser.run or rebalanser.serve only once")
    if "REBALANSER_MEMBER" not in os.environ:
        raise NoMemberError("REBALANSER_MEMBER is not set")
    channel = SingleChannel() if "REBALANSER_RESOURCE" in os.environ else MultiplexChannel()
    _was_called = True
    return channel


@contextlib.contextmanager
def _stopping_at_exit(channel: Channel, loop: asyncio.AbstractEventLoop) -> Iterator[None]:
    """Ends the work of a daemon thread in order, so that a web server can replace its worker without a restart."""
    ended = threading.Event()

    def stop() -> None:
        if loop.is_running() and not channel.is_forked:
            channel.shut_down()
            ended.wait(max(_EXIT_WAIT_S, stop_timeout()))

    def stop_if_exiting() -> None:
        ending = {threading.current_thread(), *thread_pools._threads_queues}
        if all(thread.daemon or thread in ending for thread in threading.enumerate()):
            atexit.unregister(stop)
            stop()

    # Before it calls `atexit`, Python closes all thread pools and awaits their calls, which may be awaiting the stop.
    # Only this private hook runs earlier. It fails if the main thread has already ended.
    if threading.current_thread().daemon:
        with contextlib.suppress(AttributeError, RuntimeError):
            threading._register_atexit(stop_if_exiting)  # type: ignore[attr-defined]
    atexit.register(stop)
    try:
        yield
    finally:
        ended.set()


class _Worker:
    def __init__(self, function: Callable[..., Any], channel: Channel, loop: asyncio.AbstractEventLoop) -> None:
        self._function = function
        self._is_async = any(map(inspect.iscoroutinefunction, [function, type(function).__call__]))
        self._channel = channel
        self._loop = loop
        self._sweeper = Sweeper(loop)
        self._context = contextvars.copy_context()
        # The loop keeps only weak references to tasks.
        self._tasks: set[asyncio.Task[None]] = set()

    async def serve(self) -> None:
        dispatcher = Dispatcher(self._channel, lambda job: self._in_loop(lambda: self._begin(job)))
        ended: asyncio.Future[None] = self._loop.create_future()

        def dispatch() -> None:
            dispatcher.run()
            self._in_loop(lambda: ended.set_result(None))

        self._in_loop(record_existing_tasks)
        threading.Thread(target=dispatch, name="rebalanser", daemon=True).start()
        cancellation = None
        while not ended.done():
            try:
                await asyncio.shield(ended)
            except asyncio.CancelledError as error:
                cancellation = error
                self._channel.shut_down()
        if dispatcher.error is None:
            self._channel.leave()
        if cancellation is not None:
            raise cancellation
        if dispatcher.error is not None:
            raise RuntimeError(
                "received an invalid request; no other code may read standard input before the worker starts"
            ) from dispatcher.error

    def _in_loop(self, callback: Callable[[], None]) -> None:
        # The application may have closed the loop without waiting for `serve`.
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(callback, context=self._context)

    def _begin(self, job: Job) -> None:
        job.loop = self._loop
        try:
            if self._is_async:
                self._begin_task(job)
            else:
                name = f"rebalanser {job.resource}"
                threading.Thread(target=self._context.copy().run, args=(self._call, job), name=name).start()
        except Exception as error:
            job.fail(error)
            self._finish(job)

    def _finish(self, job: Job) -> None:
        job.finish()
        try:
            self._loop.call_soon_threadsafe(self._sweeper.add, job, context=self._context)
        except RuntimeError:
            # A closed loop runs no tasks.
            if not job.calls and not job.subprocesses and not Users().threads(job):
                job.release()

    def _call(self, job: Job) -> None:
        current_job.set(job)
        with self._catching(job):
            if job.begin():
                _reject_unstarted(self._function(Work(job)))
        self._finish(job)

    def _begin_task(self, job: Job) -> None:
        stopped: asyncio.Future[None] = self._loop.create_future()
        job.on_stop = lambda: self._in_loop(lambda: stopped.set_result(None))

        async def call() -> None:
            current_job.set(job)
            with self._catching(job):
                if job.begin():
                    await self._function(AsyncWork(job, stopped))

        # A task that is cancelled before its first step never enters `call`.
        def end(task: asyncio.Task[None]) -> None:
            self._tasks.remove(task)
            job.task = None
            if task.cancelled():
                job.fail(asyncio.CancelledError())
            self._finish(job)

        task = self._loop.create_task(call(), name=f"rebalanser {job.resource}")
        self._tasks.add(task)
        record_origin(task, [self._function])
        job.task = task
        task.add_done_callback(end)

    @contextlib.contextmanager
    def _catching(self, job: Job) -> Iterator[None]:
        """Confines the end of a function, even by `sys.exit`, to its own job."""
        try:
            yield
        except BaseException as error:
            if self._channel.is_forked:
                _exit_fork(error)
            job.fail(error)
        if self._channel.is_forked:
            _exit_fork(SystemExit())


def _reject_unstarted(result: object) -> None:
    """Fails a function whose body has not run, because it would count as completed."""
    if inspect.iscoroutine(result):
        result.close()
    if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError(
            f"the function returned {result!r} instead of doing the work; "
            "use `def` or `async def` without `yield`, and `functools.partial` instead of `lambda`"
        )


def _exit_fork(error: BaseException) -> NoReturn:
    """Ends a child of `os.fork` that has left the function. The work continues in the parent."""
    status = 1
    try:
        if isinstance(error, SystemExit) and (error.code is None or isinstance(error.code, int)):
            status = error.code or 0
        else:
            traceback.print_exception(type(error), error, error.__traceback__)
        sys.stdout.flush()
    finally:
        os._exit(status)
