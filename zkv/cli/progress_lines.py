"""Shows the progress of long work as lines on stderr, which also suit a pipe or the log of a deployment."""

import sys
import time
from typing import Final

from zkv.cli.render import is_terminal, note

_TERMINAL_S: Final = 2.0  # between two lines
_LOG_S: Final = 5.0


class ProgressLines:
    """Prints a line every few seconds. It skips an unchanged one, so idle work is quiet.

    The first line waits too, so that short work prints nothing, unless `at_once` is set.
    """

    def __init__(self, *, at_once: bool = False) -> None:
        self._pause_s = _TERMINAL_S if is_terminal(sys.stderr) else _LOG_S
        self._next_s = 0.0 if at_once else time.monotonic() + self._pause_s
        self._last = ""

    def show(self, line: str) -> None:
        """Print the line if it has changed, and enough time has passed since the last one."""
        if line != self._last and (now_s := time.monotonic()) >= self._next_s:
            self._next_s, self._last = now_s + self._pause_s, line
            note(line)
