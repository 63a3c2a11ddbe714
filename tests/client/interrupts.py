"""Raises before a chosen line of the client's code, as a signal handler can."""

import sys
from collections.abc import Callable
from types import FrameType

from zkv.client import future, pipeline
from zkv.client.io import io_thread, lanes
from zkv.core.client import shortcut

_FILES = {module.__file__ for module in (io_thread, pipeline, future, lanes, shortcut)}


class Interrupt(Exception):
    """What the signal handler raises."""


def is_interrupted(call: Callable[[], object], step: int) -> bool:
    """Call the function and raise before line number `step` of the client's code. False: it runs fewer lines."""
    left = step

    def trace(frame: FrameType, event: str, _: object) -> Callable[..., object] | None:
        nonlocal left
        if frame.f_code.co_filename not in _FILES:
            return None
        if event == "line":
            if not left:
                raise Interrupt
            left -= 1
        return trace

    original = sys.gettrace()
    sys.settrace(trace)
    try:
        call()
    except Interrupt:
        return True
    finally:
        sys.settrace(original)
    return False
