"""How long the tasks that the work leaves behind get to finish."""

from __future__ import annotations

import os

#: The defaults of `--stop-timeout` and `--stop-budget`, for a worker that is started by hand.
_DEFAULT_STOP_TIMEOUT_S = 10.0
_DEFAULT_STOP_BUDGET_S = 2.0
#: The share of the stop timeout, and the least time, that is kept for the exit of the process.
_EXIT_SHARE = 0.25
_MIN_EXIT_S = 1.0


def stop_timeout() -> float:
    return _seconds("REBALANSER_STOP_TIMEOUT_MS", _DEFAULT_STOP_TIMEOUT_S)


def stop_budget() -> float:
    """The least time that the lease leaves for a stop."""
    return _seconds("REBALANSER_STOP_BUDGET_MS", _DEFAULT_STOP_BUDGET_S)


def grace_period(time_left: float | None = None) -> float:
    """The seconds for which tasks may run after a stop. `time_left` is that of the `stop` request, if there is one."""
    timeout = stop_timeout()
    # A request counts only to the end of the current lease, which the member keeps renewing unless it is running out.
    if time_left is not None and time_left <= stop_budget():
        timeout = min(time_left, timeout)
    reserve = max(timeout * _EXIT_SHARE, _MIN_EXIT_S)
    return max(0.0, timeout - reserve)


def _seconds(variable: str, default: float) -> float:
    milliseconds = os.environ.get(variable, "")
    return int(milliseconds) / 1000 if milliseconds.isdecimal() else default
