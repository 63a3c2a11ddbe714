"""Waits for a condition on a real cluster, with a deadline."""

import time
from collections.abc import Callable

import zkv

_POLL_S = 0.1


def wait_until(condition: Callable[[], bool], what: str, *, within_s: float = 60.0) -> None:
    """Block until the condition holds. Errors of the cluster count as "not yet"."""
    end = time.monotonic() + within_s
    while True:
        try:
            if condition():
                return
        except zkv.ZkvError as error:
            reason = str(error)
        else:
            reason = "the condition does not hold"
        assert time.monotonic() < end, f"timeout after {within_s:g} s: {what} ({reason})"
        time.sleep(_POLL_S)


def has_no_operators(client: zkv.Client) -> bool:
    """Whether a coordinator answers, and none reports a running operator."""
    lists = [one["operators"] for one in client.status().values() if one and "operators" in one]
    return bool(lists) and not any(lists)
