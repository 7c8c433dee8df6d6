"""The JSON lines to and from `rebalanser run --multiplex`, on descriptors that no other code can reach."""

from __future__ import annotations

import contextlib
import io
import json
import os
import select
import stat
import sys
import threading
from typing import Any

_MAX_LINE_BYTES = 64 * 1024


class NotMultiplexedError(RuntimeError):
    """The process has no connection to `rebalanser run --multiplex`."""


class Channel:
    """Takes over standard input and output. One thread receives, and any thread can send.

    The descriptors can be one socket, whose non-blocking flag is shared with other processes. The flag is therefore
    never changed, and both of its values work.
    """

    _is_taken = False

    def __init__(self) -> None:
        if Channel._is_taken:
            raise RuntimeError("a process can call rebalanser.run or rebalanser.serve only once")
        _check_parent()
        Channel._is_taken = True
        self._pid = os.getpid()
        self._input, self._output = _take_standard_streams()
        self._wake_reader, self._wake_writer = os.pipe()
        os.set_blocking(self._wake_writer, False)
        self._descriptors = [self._input, self._output, self._wake_reader, self._wake_writer]
        self._readable = select.poll()
        self._readable.register(self._input, select.POLLIN)
        self._readable.register(self._wake_reader, select.POLLIN)
        self._partial_line = b""
        self._sending = threading.Lock()
        #: The input has ended, the output is closed, or `shut_down` was called.
        self.is_shutting_down = False
        os.register_at_fork(after_in_child=self.close)

    @property
    def is_forked(self) -> bool:
        """Whether this process is a fork of the worker."""
        return os.getpid() != self._pid

    def receive(self, timeout: float | None) -> list[dict[str, Any]]:
        """Waits for requests. Returns none after the timeout or after `wake`."""
        ready = dict(self._readable.poll(None if timeout is None else timeout * 1000))
        if self._wake_reader in ready:
            os.read(self._wake_reader, _MAX_LINE_BYTES)
        if self._input not in ready:
            return []
        try:
            received = os.read(self._input, _MAX_LINE_BYTES)
        except BlockingIOError:
            return []
        except OSError:
            received = b""
        if not received:
            self._readable.unregister(self._input)
            self.is_shutting_down = True
        *lines, self._partial_line = (self._partial_line + received).split(b"\n")
        if len(self._partial_line) > _MAX_LINE_BYTES:
            raise ValueError(f"a request is longer than {_MAX_LINE_BYTES} bytes")
        return [json.loads(line) for line in lines]

    def send(self, message: dict[str, object]) -> None:
        """Writes one message, or shuts down if the output is closed."""
        # The first line break ends any partial line from code that had standard output before this channel took it.
        unwritten = f"\n{json.dumps(message)}\n".encode()
        with self._sending:
            while unwritten and self._descriptors:
                try:
                    unwritten = unwritten[os.write(self._output, unwritten) :]
                except BlockingIOError:
                    writable = select.poll()
                    writable.register(self._output, select.POLLOUT)
                    writable.poll()
                except OSError:
                    self.shut_down()
                    return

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


def _check_parent() -> None:
    if "REBALANSER_MEMBER" not in os.environ:
        reason = "REBALANSER_MEMBER is not set"
    elif not (_is_stream(0) and _is_stream(1)):
        reason = "standard input and output are not pipes"
    else:
        return
    raise NotMultiplexedError(
        f"this worker was not started by `rebalanser run --multiplex` ({reason}); "
        "start it with `rebalanser run --group NAME --multiplex -- python3 SCRIPT`"
    )


def _is_stream(descriptor: int) -> bool:
    try:
        mode = os.fstat(descriptor).st_mode
    except OSError:
        return False
    return stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode)


def _take_standard_streams() -> tuple[int, int]:
    """Returns non-inheritable copies of descriptors 0 and 1, and points these at /dev/null and standard error."""
    null = os.open(os.devnull, os.O_RDWR)
    private = os.dup(0), os.dup(1)
    os.dup2(null, 0)
    os.dup2(2, 1)
    # If standard error was closed, /dev/null has taken its number and must keep it.
    if null != 2:
        os.close(null)
    # Text that was printed earlier and is still buffered now goes to standard error. Later lines must not wait in the
    # buffer, because the process can be killed.
    if isinstance(sys.stdout, io.TextIOWrapper):
        with contextlib.suppress(OSError, ValueError):
            sys.stdout.reconfigure(line_buffering=True)
    return private
