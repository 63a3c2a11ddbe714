"""Runs a call in a forked process."""

import multiprocessing
from collections.abc import Callable

_DEADLINE_S = 10


def run_in_child(call: Callable[[], object]) -> int:
    """Run the call in a forked child. Returns its exit code: 0 if it ended without an exception."""
    child = multiprocessing.get_context("fork").Process(target=call)
    child.start()
    child.join(_DEADLINE_S)
    assert child.exitcode is not None, "the child hangs"
    return child.exitcode
