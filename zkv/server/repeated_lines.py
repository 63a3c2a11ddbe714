"""Limits the log lines of each kind, so that a lasting fault or a client cannot fill the log.

Lines are of one kind if they differ only in numbers. A caller can pass `extra={"kind": ...}` for lines with text of a
client, of which only one is written in a period, or `extra=UNLIMITED` for lines that must all be written.
"""

import logging
import re
from collections.abc import Callable
from dataclasses import dataclass
from math import inf
from typing import Final

from zkv import limits
from zkv.net import machine

UNLIMITED: Final = {"is_unlimited": True}
_NUMBER: Final = re.compile(r"""\b[0-9a-f]{8,}\b|\d[\d.,]*|\bb'(?:[^'\\]|\\.)*'|\bb"[^"]*\"""")  # also ids and keys
_KINDS_MAX: Final = 1_000  # in one period; the further lines of each level count as one kind
_TEXT_CHARACTERS_MAX: Final = 500


@dataclass(slots=True)
class _Kind:
    room: int  # lines that may still be written; below 0, it counts those left out
    last: str = ""


class RepeatedLines:
    """Passes log records to `write`, except the surplus ones of a period, which one line counts at its end.

    It takes no lock, for the reason given at the log's handler. So a count can be too low if threads log at once.
    """

    def __init__(self, write: Callable[[logging.LogRecord], None]) -> None:
        self._write = write
        self._kinds: dict[tuple[int, str], _Kind] = {}
        self._ends_s = inf

    def handle(self, record: logging.LogRecord) -> None:
        """Write the record, or count it. Debug lines are always written."""
        self.report_if_due()
        if record.levelno <= logging.DEBUG or hasattr(record, "is_unlimited") or self._admits(record):
            self._write(record)

    def report_if_due(self) -> None:
        """Call `report` if the period is over."""
        if self._kinds and machine.monotonic_s() >= self._ends_s:
            self.report()

    def report(self) -> None:
        """End the period, and write how many lines of each kind it has left out."""
        kinds, self._kinds = self._kinds, {}
        for (level, _), kind in kinds.copy().items():
            if kind.room < 0:
                text = f"left out {-kind.room} similar lines; the last was: {kind.last}"
                head = {"levelno": level, "levelname": logging.getLevelName(level)}
                self._write(logging.makeLogRecord({**head, "msg": text, "fields": {"left_out_lines": -kind.room}}))

    def _admits(self, record: logging.LogRecord) -> bool:
        if not self._kinds:
            self._ends_s = machine.monotonic_s() + limits.LOG_PERIOD_S
        text, named = record.getMessage()[:_TEXT_CHARACTERS_MAX], getattr(record, "kind", "")
        key = (record.levelno, named or _NUMBER.sub("#", text))
        if key not in self._kinds and len(self._kinds) >= _KINDS_MAX:
            key = (record.levelno, "")
        kind = self._kinds.setdefault(key, _Kind(1 if named else limits.LOG_SIMILAR_LINES_MAX))
        kind.room, kind.last = kind.room - 1, text
        return kind.room >= 0
