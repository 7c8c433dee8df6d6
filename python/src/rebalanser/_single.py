"""The channel of a process that `rebalanser run` has started for one resource.

The program releases the resource when this process and all its descendants are gone, so the channel only translates:
the environment is the `start`, SIGTERM is the `stop`, and the exit status is the `stopped`. At a planned stop, the
program spares the descendants of the process that listens on the address for its mark.
"""

from __future__ import annotations

import contextlib
import errno
import os
import signal
import socket
import sys
from pathlib import Path
from typing import Any

from ._channel import Channel

#: The program's shortest progress deadline. It does not pass on the actual one.
_PROGRESS_MS = 2000


class SingleChannel(Channel):
    def __init__(self) -> None:
        self._lock: int | None = None
        super().__init__()
        self._progress_file = os.environ.get("REBALANSER_PROGRESS_FILE")
        self._has_started = False

    def receive(self, timeout: float) -> list[dict[str, Any]]:
        if self._has_started:
            self._wait(timeout)
            return []
        self._has_started = True
        resource, token = os.environ["REBALANSER_RESOURCE"], int(os.environ["REBALANSER_TOKEN"])
        progress_ms = _PROGRESS_MS if self._progress_file else None
        return [{"type": "start", "resource": resource, "token": token, "progress_ms": progress_ms}]

    def send(self, message: dict[str, object]) -> None:
        if message["type"] == "stopped":
            self.exit_status = int("error" in message)
            self.shut_down()
        else:
            self.report_waiting()

    def report_waiting(self) -> None:
        if self._progress_file:
            with contextlib.suppress(OSError):
                Path(self._progress_file).touch()

    def try_take(self) -> bool:
        if sys.platform != "linux" or "REBALANSER_MARK" not in os.environ:
            return True

        # All workers of a pre-forking server have the same token. An abstract address is freed when its process dies.
        with socket.socket(socket.AF_UNIX) as lock:
            try:
                lock.bind(f"\0rebalanser-{os.environ['REBALANSER_MARK']}")
            except OSError as error:
                return error.errno != errno.EADDRINUSE

            # A process that ignores the signal relies on another to get it.
            if signal.getsignal(signal.SIGTERM) != signal.SIG_IGN:
                lock.listen()
            self._lock = lock.detach()
        return True

    def close(self) -> None:
        # The worker keeps the address until it exits, so that no other process starts the work during its cleanup.
        if self.is_forked and self._lock is not None:
            os.close(self._lock)
            self._lock = None
        super().close()

    def force_exit(self) -> None:
        os._exit(self.exit_status)
