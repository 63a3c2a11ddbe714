"""The log of slow requests of a node or gateway. It names tables and commands, but no keys, values or passwords."""

import json
import logging
import re
from math import inf
from typing import Final

from zkv.net import machine
from zkv.server.repeated_lines import UNLIMITED

log = logging.getLogger("zkv")

LINES_MAX: Final = 10  # in one second: when everything is slow, the log must not add to it
_TEXT_CHARACTERS_MAX: Final = 128
_PLAIN: Final = re.compile(r"[\w.:/@|\-]+", re.ASCII)


class SlowLog:
    """Logs the requests that take `after_s` or longer. The caller compares the time, so fast requests cost no call."""

    def __init__(self) -> None:
        self.after_s = inf
        self._second_ends_s = -inf
        self._written = self._omitted = 0

    def set_threshold(self, milliseconds: int) -> None:
        """Log the requests that take at least this long. 0 turns the log off."""
        self.after_s = milliseconds / 1_000 or inf

    def write(self, seconds: float, **about: str | int) -> None:
        """Log a slow request, and leave out its empty fields.

        Above LINES_MAX lines a second, requests are omitted, and the next line says how many.
        """
        now_s = machine.monotonic_s()
        if now_s >= self._second_ends_s:
            self._second_ends_s, self._written = now_s + 1, 0
        if self._written >= LINES_MAX:
            self._omitted += 1
            return
        fields: dict[str, str | int] = {"duration_ms": round(seconds * 1_000)}
        for name, value in about.items():
            if value != "":
                fields[name] = value[:_TEXT_CHARACTERS_MAX] if isinstance(value, str) else value
        if self._omitted:
            fields["omitted_before"] = self._omitted
        self._written, self._omitted = self._written + 1, 0
        pairs = " ".join([f"{name}={_quoted(str(value))}" for name, value in fields.items()])
        log.warning("slow request: %s", pairs, extra={**UNLIMITED, "fields": {"event": "slow request", **fields}})


def _quoted(text: str) -> str:
    return text if _PLAIN.fullmatch(text) else json.dumps(text)


SLOW_LOG: Final = SlowLog()  # of this process
