"""How long the tasks that a function leaves behind get to finish."""

from __future__ import annotations

import os

#: The defaults of `--stop-timeout` and `--stop-budget`. Programs up to 0.3.0 do not pass on the actual values.
_DEFAULT_STOP_TIMEOUT_S = 10.0
_DEFAULT_STOP_BUDGET_S = 2.0
#: The share of the stop timeout, and the least time, that is kept for cancelled tasks to end.
_CANCEL_SHARE = 0.25
_MIN_CANCEL_S = 1.0


def stop_timeout(default: float = _DEFAULT_STOP_TIMEOUT_S) -> float:
    return _seconds("REBALANSER_STOP_TIMEOUT_MS", default)


def stop_budget() -> float:
    """The least time that the lease leaves for a stop."""
    return _seconds("REBALANSER_STOP_BUDGET_MS", _DEFAULT_STOP_BUDGET_S)


def grace_period(time_left: float | None = None) -> float:
    """The seconds from a stop to the cancellation. `time_left` is that of the `stop` request, if there is one."""
    if time_left is None:
        timeout = stop_timeout()
    elif time_left <= stop_budget():
        # The lease is running out, or the stop timeout is this short.
        timeout = min(time_left, stop_timeout(default=time_left))
    else:
        # The request counts only to the end of the current lease, which the member keeps renewing.
        timeout = stop_timeout(default=time_left)
    reserve = max(timeout * _CANCEL_SHARE, _MIN_CANCEL_S)
    return max(0.0, timeout - reserve)


def _seconds(variable: str, default: float) -> float:
    milliseconds = os.environ.get(variable, "")
    return int(milliseconds) / 1000 if milliseconds.isdecimal() else default
