"""Handles SIGTERM in the worker, but not in its forks."""

from __future__ import annotations

import contextlib
import os
import signal
import threading
from collections.abc import Callable, Iterator


@contextlib.contextmanager
def on_sigterm(action: Callable[[], None]) -> Iterator[None]:
    """Calls `action` on SIGTERM, unless the application handles the signal or runs the worker in another thread."""
    is_main_thread = threading.current_thread() is threading.main_thread()
    if not is_main_thread or signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
        yield
        return

    # `loop.add_signal_handler` would also run for a signal to a fork, and not while the loop is blocked.
    def handle(_number: int, _frame: object) -> None:
        action()

    def uninstall() -> None:
        if signal.getsignal(signal.SIGTERM) is handle:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)

    # multiprocessing ends its processes with SIGTERM. Python discards a signal that a fork receives before its hooks
    # have run, so the signal is blocked until then.
    saved = threading.local()

    def block() -> None:
        saved.mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])

    def unblock() -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, saved.mask)

    os.register_at_fork(after_in_child=uninstall)
    os.register_at_fork(before=block, after_in_parent=unblock, after_in_child=unblock)
    signal.signal(signal.SIGTERM, handle)
    try:
        yield
    finally:
        uninstall()
