"""The audit log: one JSON object a line for each login, refusal and administrative command. It contains no secrets."""

import json
import logging
import os
import time
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from zkv import limits
from zkv.errors import StartError

log = logging.getLogger("zkv")

_REPEATED_S: Final = 1.0  # the same event is written again after this time, so that a client cannot fill the disk
_EVENTS_MAX: Final = 1_000


class AuditLog:
    """Appends to a file. It opens the file again after `logrotate` has moved it. Raises StartError if it cannot write.

    `process`: the name of the process, which each line states.
    """

    def __init__(self, path: Path, process: str, clock: Callable[[], float] = time.monotonic) -> None:
        self._process = process
        self._path = path
        self._clock = clock
        self._written_s: dict[str, float] = {}  # when each recent event was written
        try:
            self._file = _open(path)
        except OSError as error:
            advice = "choose a writable file"
            raise StartError(f"cannot write the audit log {path}: {error.strerror}", advice=advice) from error

    def write(self, event: str, user: str, source: str, **fields: object) -> None:
        """Write an event. `user` "": a client with an administrator's key. `source`: the address of the client."""
        entry = {"process": self._process, "event": event, "user": user or None, "source": source, **fields}
        text, now_s = json.dumps({name: _cut(value) for name, value in entry.items()}), self._clock()
        if now_s - self._written_s.get(text, -_REPEATED_S) < _REPEATED_S:
            return
        if len(self._written_s) >= _EVENTS_MAX:
            self._written_s.clear()
        self._written_s[text] = now_s
        line = f'{{"time": "{datetime.now(UTC).isoformat(timespec="milliseconds")}", {text[1:]}\n'
        try:
            self._follow_rotation()
            os.write(self._file, line.encode())
        except OSError as error:
            log.error("cannot write the audit log %s: %s", self._path, error.strerror)

    def close(self) -> None:
        """Close the file."""
        if self._file >= 0:
            os.close(self._file)
            self._file = -1

    def _follow_rotation(self) -> None:
        if self._file < 0 or not self._path.exists() or not os.path.samestat(self._path.stat(), os.fstat(self._file)):
            self.close()
            self._file = _open(self._path)


def _open(path: Path) -> int:
    """Only the owner can read a new file."""
    return os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)


def _cut(value: object) -> object:
    """A client chooses names, also without a login. The size in the file counts: an escape takes up to 12 bytes."""
    if not isinstance(value, str):
        return value
    text = value[: limits.AUDIT_TEXT_BYTES_MAX]
    while len(json.dumps(text)) - len('""') > limits.AUDIT_TEXT_BYTES_MAX:
        text = text[: len(text) // 2]
    return text if text == value else f"{text}..."
