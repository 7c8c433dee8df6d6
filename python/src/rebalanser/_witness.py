"""Reports the death of this process to the program.

The program sees only the end of its command and of the pipes. A parent such as gunicorn's master keeps both alive.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from pathlib import Path

# A shell needs little memory, and `sys.executable` is not Python in an embedding server or a frozen application.
_SCRIPT = r"""read -r _ || printf '\n{"type":"died"}\n'"""


class Witness:
    """A process that writes `died` to `output` if its input ends before it is dismissed."""

    def __init__(self, output: int) -> None:
        self._process: subprocess.Popen[bytes] | None = None
        if _is_the_command():
            return
        try:
            # With a session of its own, it survives a signal to the worker's group.
            self._process = subprocess.Popen(
                ["/bin/sh", "-c", _SCRIPT], bufsize=0, stdin=subprocess.PIPE, stdout=output, start_new_session=True
            )
        except FileNotFoundError:
            print("Without /bin/sh, rebalanser notices only the end of the whole command.", file=sys.stderr)

    def dismiss(self) -> None:
        if self._process is not None:
            self._process.communicate(b"\n")

    def close(self) -> None:
        if self._process is not None and self._process.stdin is not None:
            self._process.stdin.close()


def _is_the_command() -> bool:
    with contextlib.suppress(OSError):
        parent = Path(f"/proc/{os.getppid()}")
        if (parent / "cmdline").read_bytes().startswith(b"rebalanser\0guard\0"):
            # The guard's later children are orphans that it has adopted.
            return (parent / "task" / parent.name / "children").read_text().split()[:1] == [str(os.getpid())]
    return False
