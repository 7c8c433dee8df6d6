"""The connection to `rebalanser run`, apart from what depends on its mode."""

from __future__ import annotations

import abc
import contextlib
import io
import os
import select
import sys
from typing import Any

from . import _program


class NoMemberError(RuntimeError):
    """The process has no connection to `rebalanser run`."""

    def __init__(self, reason: str) -> None:
        missing = "" if _program.find() else f". Also, {_program.MISSING}"
        super().__init__(
            f"this worker was not started by `rebalanser run` ({reason}); "
            "start it with `rebalanser run --group NAME --multiplex -- python3 SCRIPT`, "
            f"or without `--multiplex` for one process per resource{missing}"
        )


def log(text: str) -> None:
    # A broken standard error must not keep a resource from being released.
    with contextlib.suppress(Exception):
        sys.stderr.write(f"{text}\n")


class Channel(abc.ABC):
    """One thread receives, and any thread can send."""

    #: Whether the process can serve more than one resource.
    is_multiplexed = False

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._wake_reader, self._wake_writer = os.pipe()
        os.set_blocking(self._wake_writer, False)
        self._descriptors = [self._wake_reader, self._wake_writer]
        self._readable = select.poll()
        self._readable.register(self._wake_reader, select.POLLIN)
        #: The input has ended, the output is closed, or `shut_down` was called.
        self.is_shutting_down = False
        #: The input has ended, so nothing renews the lease.
        self.is_disconnected = False
        #: The received part of an incomplete request.
        self.partial_line = b""
        #: Not zero if the process must exit to report a failure.
        self.exit_status = 0
        os.register_at_fork(after_in_child=self.close)
        # Lines must not wait in the buffer, because the process can be killed.
        if isinstance(sys.stdout, io.TextIOWrapper):
            with contextlib.suppress(OSError, ValueError):
                sys.stdout.reconfigure(line_buffering=True)

    @property
    def is_forked(self) -> bool:
        """Whether this process is a fork of the worker."""
        return os.getpid() != self._pid

    @abc.abstractmethod
    def try_take(self) -> bool:
        """Makes this process the one that does the work, unless another process of the command is."""

    def leave(self) -> None:
        """Declares that nothing uses the work that this process took, and closes the channel."""
        self.close()

    @abc.abstractmethod
    def report_waiting(self) -> None:
        """Keeps the wait for the exit from counting as a hang."""

    @abc.abstractmethod
    def force_exit(self) -> None:
        """Ends a process that has outlived its work, and so keeps the resources."""

    @abc.abstractmethod
    def receive(self, timeout: float) -> list[dict[str, Any]]:
        """Waits for requests. Returns none after the timeout or after `wake`."""

    @abc.abstractmethod
    def send(self, message: dict[str, object]) -> None:
        """Writes one message, or shuts down if the output is closed."""

    def wake(self) -> None:
        """Makes `receive` return. Takes no lock, so that a signal handler can call it."""
        if self._descriptors:
            with contextlib.suppress(BlockingIOError):
                os.write(self._wake_writer, b"\0")

    def shut_down(self) -> None:
        """Makes the receiving thread stop all work."""
        self.is_shutting_down = True
        self.wake()

    def close(self) -> None:
        """Closes the descriptors. No other thread may be using the channel."""
        descriptors, self._descriptors = self._descriptors, []
        for descriptor in descriptors:
            os.close(descriptor)

    def _wait(self, timeout: float) -> dict[int, int]:
        """Returns the events by descriptor."""
        ready = dict(self._readable.poll(timeout * 1000))
        if self._wake_reader in ready:
            os.read(self._wake_reader, 4096)
        return ready
