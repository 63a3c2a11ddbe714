"""The audit log: one JSON object a line for each login, refusal, administrative command and use of a tenant.

It contains no secrets. A thread writes it. If that fails, the process goes on serving, because otherwise any client
that fills the log could stop it. Each missing event is counted in a metric, in the log of the process, and in the file
once it can be written again.
"""

import json
import logging
import os
import time
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from zkv import limits
from zkv.core.protocol.audit_events import Outcome
from zkv.core.protocol.client_access import ClientAccess
from zkv.errors import StartError
from zkv.net.access import AccessControl
from zkv.net.keys import ADMIN_FILE
from zkv.server.line_writer import LineWriter, write_all
from zkv.server.repeated_lines import UNLIMITED

log = logging.LoggerAdapter(logging.getLogger("zkv"), UNLIMITED)  # its lines stand in for missing events

_REPEATED_S: Final = 1.0  # the same event is written again after this time, so that a client cannot fill the disk
_EVENTS_MAX: Final = 1_000


class AuditLog:
    """Appends to a file. It opens the file again after `logrotate` has moved it. Raises StartError if it cannot write.

    `process`: the name of the process, which each line states. `requires_keys`: whether a client without a user has
    proved an administrator's key.
    """

    def __init__(self, path: Path, process: str, clock: Callable[[], float] = time.monotonic) -> None:
        self.requires_keys: Callable[[], bool] = lambda: False
        self._process = process
        self._path = path
        self._clock = clock
        self._written_s: dict[str, float] = {}  # when each recent event was written
        try:
            self._file = _open(path)
        except OSError as error:
            advice = "choose a writable file"
            raise StartError(f"cannot write the audit log {path}: {error.strerror}", advice=advice) from error
        self._writer = LineWriter(self._append, self._gap)
        self._lost_events = 0  # before they reached this object
        self._logged_lost = 0
        self._log_at_s = 0.0

    def write(self, event: str, user: str, source: str, **fields: object) -> None:
        """Queue a line for an event of the client at the address `source`, unless the same one came within a second.

        A change that may have taken effect is never left out. `user` is "" for a client without a login. Long texts are
        shortened.
        """
        entry: dict[str, object] = {"process": self._process, "event": event, "user": user or None, "source": source}
        if not user and event != "login refused" and self.requires_keys():
            entry |= {"user": ADMIN_FILE, "has_key": True}  # a user can have the same name
        entry |= fields
        text, now_s = json.dumps({name: _cut(value) for name, value in entry.items()}), self._clock()
        is_change = event != "login" and fields.get("outcome") in (Outcome.DONE, Outcome.UNKNOWN)
        if not is_change and now_s - self._written_s.get(text, -_REPEATED_S) < _REPEATED_S:
            return
        if len(self._written_s) >= _EVENTS_MAX:
            self._written_s.clear()
        self._written_s[text] = now_s
        line = f'{{"time": "{_now()}", {text[1:]}\n'
        self._writer.put(line.encode())
        if self._writer.dropped > self._logged_lost and now_s >= self._log_at_s:
            self._log_at_s = now_s + _REPEATED_S
            self._log_lost()

    def write_events(self, clients: ClientAccess) -> None:
        """Take the events that `clients` has collected and write them, with a line that counts any lost ones."""
        if clients.lost_events > self._lost_events:
            count, self._lost_events = clients.lost_events - self._lost_events, clients.lost_events
            log.error("the audit log %s lacks %d events: too many have come at once", self._path, count)
            self._writer.put(self._gap(count))
        for source, event, user, fields in clients.take_events():
            self.write(event, user, clients.host_of(source), **fields)

    @property
    def lost(self) -> int:
        """The number of events that are missing in the file."""
        return self._writer.dropped + self._lost_events

    def close(self) -> None:
        """Write the events that wait, within a time limit, and close the file."""
        if self._writer.close():  # otherwise the thread still uses the file
            self._close_file()
        if self._writer.dropped > self._logged_lost:
            self._log_lost()

    def _log_lost(self) -> None:
        count, self._logged_lost = self._writer.dropped - self._logged_lost, self._writer.dropped
        log.error("the audit log %s lacks %d events: its disk is too slow, or has failed", self._path, count)

    def _gap(self, count: int) -> bytes:
        entry = {"process": self._process, "event": "events lost", "user": None, "source": "", "count": count}
        return json.dumps({"time": _now(), **entry}).encode() + b"\n"

    def _append(self, lines: bytes) -> None:
        """Append lines to the file, in the writer's thread. If that fails, log them and raise the OSError."""
        try:
            self._follow_rotation()
            write_all(self._file, lines)
        except OSError as error:
            for line in lines.decode().splitlines():
                log.error("cannot write the audit log %s: %s; the event is %s", self._path, error.strerror, line)
            raise

    def _follow_rotation(self) -> None:
        if self._file < 0 or not self._path.exists() or not os.path.samestat(self._path.stat(), os.fstat(self._file)):
            self._close_file()
            self._file = _open(self._path)

    def _close_file(self) -> None:
        if self._file >= 0:
            file, self._file = self._file, -1
            os.close(file)


def audit_log_of(path: Path | None, process: str, access: AccessControl | None) -> AuditLog | None:
    """Open the audit log of a node or coordinator, if it has one. `access` is None in a cluster without keys."""
    audit = None if path is None else AuditLog(path, process)
    if audit is not None and access is not None:
        audit.requires_keys = lambda: not access.accepts_plain()
    return audit


def _now() -> str:
    return datetime.now(UTC).isoformat(timespec="milliseconds")


def check_writable(path: Path | None) -> None:
    """Raise StartError if this process could not write an audit log at `path`. This creates no file."""
    if path is None:
        return
    can_be_file = os.path.isdir(path.parent) and not os.path.isdir(path)
    if not (can_be_file and os.access(path if os.path.exists(path) else path.parent, os.W_OK)):
        raise StartError(f"cannot write the audit log {path}", advice="choose a writable file")


def _open(path: Path) -> int:
    """Open the file for appending. Only its owner can read a new one."""
    return os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)


def _cut(value: object) -> object:
    """Shorten a text to the audit log's limit, because even a client without a login chooses names.

    The size in the file counts, where the escape for one character takes up to 12 bytes.
    """
    if not isinstance(value, str):
        return value
    text = value[: limits.AUDIT_TEXT_BYTES_MAX]
    while len(json.dumps(text)) - len('""') > limits.AUDIT_TEXT_BYTES_MAX:
        text = text[: len(text) // 2]
    return text if text == value else f"{text}..."
