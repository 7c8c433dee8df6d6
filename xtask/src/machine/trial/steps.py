"""Runs commands, and waits for conditions."""

from __future__ import annotations

import shlex
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

Item = TypeVar("Item")

FILES = Path("/files")
# With `--image`, the machine has only roundsman's image.
HAS_RELEASE = any(FILES.glob("*.deb"))
# Software emulation on a busy host is slow, so limits only detect what never happens.
LIMIT_SECONDS = 420
POLL_SECONDS = 5
# Concurrent commands overload an emulated daemon until it rightly counts as not responding.
ONE_COMMAND = threading.Lock()


class Failure(Exception):
    """An expectation that is not met."""


def expect(is_met: object, otherwise: str) -> None:
    if not is_met:
        raise Failure(otherwise)


def attempt_concurrently(command: str) -> subprocess.CompletedProcess[str]:
    """Like `attempt`, for a command that mostly waits, and should not delay those of other scenarios."""
    return subprocess.run(
        shlex.split(command),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        timeout=2 * LIMIT_SECONDS,
    )


def attempt(command: str) -> subprocess.CompletedProcess[str]:
    """Runs a command without a shell. Its `stdout` includes the standard error."""
    with ONE_COMMAND:
        return attempt_concurrently(command)


def run(command: str) -> str:
    result = attempt(command)
    expect(result.returncode == 0, f"`{command}` exited with {result.returncode}: {result.stdout}")
    return result.stdout.strip()


def each(items: list[Item], check: Callable[[Item], object]) -> Callable[[], object]:
    """A check that passes if `check` passes for every item."""
    return lambda: [check(item) for item in items]


def eventually(check: Callable[[], object], seconds: float = LIMIT_SECONDS) -> None:
    """Repeats `check` until it raises no `Failure`."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            check()
            return
        except Failure as failure:
            if time.monotonic() > deadline:
                raise Failure(f"after {seconds} s: {failure}") from None
        time.sleep(POLL_SECONDS)


def throughout(seconds: float, check: Callable[[], object]) -> None:
    """Repeats `check` for this long, and lets its first `Failure` through."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        check()
        time.sleep(POLL_SECONDS)
    check()
