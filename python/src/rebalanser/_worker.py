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
import time
import traceback
import weakref
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import thread as thread_pools
from typing import Any, NoReturn

from ._channel import Channel, NoMemberError, log
from ._dispatcher import Dispatcher
from ._job import Job
from ._multiplex import MultiplexChannel
from ._signals import on_sigterm
from ._single import SingleChannel
from ._tasks import wait_for_new_tasks
from ._timing import stop_timeout
from ._work import AsyncWork, Work

#: The seconds between attempts to take over from another process of the command, and between checks of the exit.
_POLL_INTERVAL_S = 0.1
#: The least seconds for which an exiting interpreter waits for the work of a daemon thread.
_EXIT_WAIT_S = 10.0
#: The least seconds that the script has for its cleanup after the work.
_CLEANUP_S = 5.0

_was_called = False


def run(
    function: Callable[[Work], object] | Callable[[AsyncWork], Awaitable[object]], *, release_on_return: bool = False
) -> None:
    """Calls `function` for each resource of this member: a plain function in a thread, a coroutine function in a task.

    A resource leaves this member only after this process and all its descendants have exited. When one must leave, all
    work is stopped, and this returns once the functions and their tasks have ended. The script must then exit. With
    `--multiplex`, the member starts it again for the other resources.

    With `release_on_return`, the function promises that nothing uses its resource once it has returned or raised. With
    `--multiplex`, the resource then leaves at once, and the others keep running.

    Also stops all work when the member exits or the process receives SIGTERM. Exits with a message if the process was
    not started by `rebalanser run`.
    """
    try:
        asyncio.run(serve(function, release_on_return=release_on_return))
    except NoMemberError as error:
        sys.exit(f"error: {error}")


async def serve(
    function: Callable[[Work], object] | Callable[[AsyncWork], Awaitable[object]], *, release_on_return: bool = False
) -> None:
    """Like `run`, in the running event loop. Cancelling it stops all work, and takes effect when the work has ended.

    An existing handler for SIGTERM is kept. Raises `RuntimeError` if the process was not started by `rebalanser run`.
    """
    if not callable(function):
        raise TypeError(f"expected a function that takes the work as its argument, got {function!r}")
    channel = _open_channel()
    with on_sigterm(channel.shut_down):
        if not await _take_work(channel):
            return
        with _stopping_at_exit(channel, asyncio.get_running_loop()):
            await _Worker(function, channel, release_on_return).serve()
    if channel.exit_status:
        sys.exit(channel.exit_status)


async def _take_work(channel: Channel) -> bool:
    """Waits until no other process of the command does the work. Returns false after a shutdown."""
    with contextlib.ExitStack() as unless_taken:
        unless_taken.callback(channel.close)
        while not channel.try_take():
            await asyncio.sleep(_POLL_INTERVAL_S)
            if channel.is_shutting_down:
                return False
        unless_taken.pop_all()
    return True


def _open_channel() -> Channel:
    global _was_called
    frames = (frame for frame, _ in traceback.walk_stack(inspect.currentframe()))
    if any(it.f_code.co_name == "<module>" and it.f_globals.get("__name__") == "__mp_main__" for it in frames):
        raise RuntimeError(
            "multiprocessing has imported the script again, which would start a second worker; "
            'call rebalanser.run or rebalanser.serve only under `if __name__ == "__main__":`'
        )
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
    def __init__(self, function: Callable[..., Any], channel: Channel, release_on_return: bool) -> None:
        self._function = function
        self._is_async = any(map(inspect.iscoroutinefunction, [function, type(function).__call__]))
        self._channel = channel
        self._release_on_return = release_on_return
        self._loop = asyncio.get_running_loop()
        self._context = contextvars.copy_context()
        self._earlier_tasks = weakref.WeakSet(asyncio.all_tasks())
        #: The thread or task of each job. The loop keeps only weak references to tasks.
        self._runners: dict[Job, threading.Thread | asyncio.Task[None]] = {}
        #: Only the exit of the process releases its resources.
        self._must_exit = not (release_on_return and channel.is_multiplexed)
        restarts = self._must_exit and channel.is_multiplexed
        self._dispatcher = Dispatcher(channel, lambda job: self._in_loop(lambda: self._begin(job)), restarts)
        self._cancellation: asyncio.CancelledError | None = None
        self._exit_at = float("inf")

    async def serve(self) -> None:
        dispatcher = self._dispatcher
        await self._dispatch()
        if not self._release_on_return:
            await self._wait_for_tasks()

        if self._must_exit:
            # The channel stays open, so that no other process of the command takes the work meanwhile.
            self._exit_at = max(dispatcher.grace_ends, time.monotonic() + _CLEANUP_S)
        elif dispatcher.error is None:
            self._channel.leave()
        else:
            self._channel.close()

        if self._cancellation is not None:
            raise self._cancellation
        if dispatcher.error is not None:
            raise RuntimeError(
                "received an invalid request; no other code may read standard input before the worker starts"
            ) from dispatcher.error

    async def _dispatch(self) -> None:
        """Returns when all work is stopped and all functions have ended."""
        ended: asyncio.Future[None] = self._loop.create_future()

        def dispatch() -> None:
            self._dispatcher.run()
            # This applies if a leftover blocks the event loop.
            self._exit_at = max(self._dispatcher.grace_ends, time.monotonic()) + _CLEANUP_S
            self._in_loop(lambda: ended.set_result(None))
            if self._must_exit:
                self._enforce_exit()

        threading.Thread(target=dispatch, name="rebalanser", daemon=True).start()
        while not ended.done():
            try:
                await asyncio.shield(ended)
            except asyncio.CancelledError as error:
                self._cancellation = error
                self._channel.shut_down()

    async def _wait_for_tasks(self) -> None:
        until = self._dispatcher.grace_ends
        self._earlier_tasks.update(it for it in self._hanging() if isinstance(it, asyncio.Task))
        remaining = None
        while remaining is None:
            try:
                remaining = await wait_for_new_tasks(self._earlier_tasks, until)
            except asyncio.CancelledError as error:
                self._cancellation = error
        if remaining:
            log(
                f"The grace period is over, but tasks are still running: {', '.join(remaining)}. To hand resources "
                "over sooner, end them when the work is stopped, or start them with rebalanser.create_shared_task."
            )

    def _enforce_exit(self) -> None:
        """Ends the process when its time is up, because a thread that the work has left would keep it forever."""
        while time.monotonic() < self._exit_at:
            self._channel.report_waiting()
            awaited = {thread for thread in threading.enumerate() if thread.is_alive() and not thread.daemon}
            if awaited and awaited <= self._hanging():
                log("A function has missed its progress deadline and does not return, so the process is ended now.")
                os._exit(0)
            time.sleep(_POLL_INTERVAL_S)
        log(
            "The work has ended, but the process has not exited, and is ended now. If it must keep running, as a web "
            "server must, use --multiplex and pass release_on_return=True."
        )
        self._channel.force_exit()

    def _hanging(self) -> set[threading.Thread | asyncio.Task[None] | None]:
        return set(map(self._runners.get, self._dispatcher.hanging))

    def _finish(self, job: Job) -> None:
        self._runners.pop(job, None)
        self._dispatcher.finish(job)

    def _in_loop(self, callback: Callable[[], None]) -> None:
        # The application may have closed the loop without waiting for `serve`.
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(callback, context=self._context)

    def _begin(self, job: Job) -> None:
        try:
            if self._is_async:
                self._begin_task(job)
            else:
                name = f"rebalanser {job.resource}"
                thread = threading.Thread(target=self._context.copy().run, args=(self._call, job), name=name)
                self._runners[job] = thread
                thread.start()
        except Exception as error:
            job.fail(error)
            self._finish(job)

    def _call(self, job: Job) -> None:
        with self._catching(job):
            if job.begin():
                _reject_unstarted(self._function(Work(job)))
        self._finish(job)

    def _begin_task(self, job: Job) -> None:
        stopped: asyncio.Future[None] = self._loop.create_future()
        job.on_stop = lambda: self._in_loop(lambda: stopped.set_result(None))

        async def call() -> None:
            with self._catching(job):
                if job.begin():
                    await self._function(AsyncWork(job, stopped))

        # A task that is cancelled before its first step never enters `call`.
        def end(task: asyncio.Task[None]) -> None:
            if task.cancelled():
                job.fail(asyncio.CancelledError())
            self._finish(job)

        task = self._loop.create_task(call(), name=f"rebalanser {job.resource}")
        self._runners[job] = task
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
