"""The JSON lines to and from `rebalanser run --multiplex`, on descriptors that no other code can reach."""

from __future__ import annotations

import errno
import fcntl
import json
import os
import select
import stat
import threading
from typing import Any

from ._channel import Channel, NoMemberError
from ._witness import Witness

_MAX_LINE_BYTES = 64 * 1024


class MultiplexChannel(Channel):
    """Takes over standard input and output.

    The descriptors can be one socket, whose non-blocking flag is shared with other processes. The flag is therefore
    never changed, and both of its values work.
    """

    is_multiplexed = True

    def __init__(self) -> None:
        self._witness: Witness | None = None
        if not (_is_stream(0) and _is_stream(1)):
            raise NoMemberError("standard input and output are not pipes")
        self._input, self._output = _take_standard_streams()
        # This flushes text that was printed earlier, which now goes to standard error.
        super().__init__()
        self._descriptors += [self._input, self._output]
        self._readable.register(self._input, select.POLLIN)
        self._sending = threading.Lock()

    def try_take(self) -> bool:
        # The workers of a web server inherit the same pipes, and a `stop` must reach the one that got the `start`.
        # This kind of lock belongs to the process, and ends when it closes the pipe.
        try:
            fcntl.lockf(self._output, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            # Other errors mean that the system cannot lock pipes.
            if error.errno in (errno.EAGAIN, errno.EACCES):
                return False
        self._witness = Witness(self._output)
        return True

    def leave(self) -> None:
        if self._witness is not None:
            self._witness.dismiss()
        super().leave()

    def report_waiting(self) -> None:
        """The program knows of the wait from `restart`."""

    def force_exit(self) -> None:
        # Unlike an exit, this shuts a web server down in order.
        self.send({"type": "died"})

    def close(self) -> None:
        if self._witness is not None:
            self._witness.close()
        super().close()

    def receive(self, timeout: float) -> list[dict[str, Any]]:
        if self._input not in self._wait(timeout):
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
            self.is_disconnected = True
            self.partial_line = b""
        *lines, self.partial_line = (self.partial_line + received).split(b"\n")
        if len(self.partial_line) > _MAX_LINE_BYTES:
            raise ValueError(f"a request is longer than {_MAX_LINE_BYTES} bytes")
        return [json.loads(line) for line in lines]

    def send(self, message: dict[str, object]) -> None:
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
    return private
