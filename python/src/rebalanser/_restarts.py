"""Remembers which resources' failures have restarted the process, in a file that the member's next process reads.

The program does not report earlier failures. Without the file, no restart is postponed.
"""

from __future__ import annotations

import contextlib
import json
import os
import time
from collections.abc import Iterator
from typing import TextIO

#: The member moves a resource after this many failures, so postponing their restarts would delay the move.
_PROMPT_RESTARTS = 3
#: The seconds for which a restart counts.
_MEMORY_S = 300.0


def is_repeated(resource: str) -> bool:
    """Whether the resource has used up its prompt restarts."""
    with contextlib.suppress(Exception), _open(0) as file:
        return len(_read(file).get(resource, [])) >= _PROMPT_RESTARTS
    return False


def record(resources: list[str]) -> None:
    with contextlib.suppress(Exception), _open(os.O_CREAT) as file:
        restarts = _read(file)
        for resource in resources:
            restarts.setdefault(resource, []).append(time.time())
        file.seek(0)
        json.dump(restarts, file)
        file.truncate()


def forget() -> None:
    for path in _paths():
        with contextlib.suppress(OSError):
            os.remove(path)


def _read(file: TextIO) -> dict[str, list[float]]:
    try:
        restarts = json.load(file)
    except ValueError:
        return {}
    recent = {name: [at for at in times if abs(time.time() - at) < _MEMORY_S] for name, times in restarts.items()}
    return {name: times for name, times in recent.items() if times}


def _open(flags: int) -> TextIO:
    for path in _paths():
        # Other users can create files in these directories.
        with contextlib.suppress(OSError):
            descriptor = os.open(path, flags | os.O_RDWR | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600)
            status = os.fstat(descriptor)
            if status.st_uid == os.geteuid() and status.st_nlink == 1:
                return os.fdopen(descriptor, "r+")
            os.close(descriptor)
    raise FileNotFoundError


def _paths() -> Iterator[str]:
    mark = os.environ.get("REBALANSER_MARK", "")
    if mark.isdecimal():
        for directory in filter(None, [os.environ.get("TMPDIR"), "/tmp", "/dev/shm"]):
            # The upper half of the mark is the same for all commands of one `rebalanser run`.
            yield os.path.join(directory, f"rebalanser-restarts-{int(mark) >> 32}")
