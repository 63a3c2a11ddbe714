"""The log of the long-running processes: one line for each event on stderr, as text or as JSON.

No message can end its line, so text that a client has sent cannot pass for a line of its own. A thread
writes to stderr, so a process serves and exits also while nothing reads it.
"""

import atexit
import json
import logging
import os
import re
import sys
from collections.abc import Iterable
from datetime import UTC, datetime
from functools import partial
from typing import Final, Literal, TextIO, get_args

from zkv.core.log_lines import is_warning
from zkv.server.line_writer import LineWriter, queued_stream, write_all
from zkv.server.repeated_lines import RepeatedLines

LogLevel = Literal["debug", "info", "warning", "error"]
LogFormat = Literal["text", "json"]
LEVEL_VARIABLE: Final = "ZKV_LOG_LEVEL"
FORMAT_VARIABLE: Final = "ZKV_LOG_FORMAT"
_LEVEL_OF_LINE: Final = re.compile(rb'(?:[-\d]+T[:.\d]+Z |\{"time": "[^"]*", "level": ")([A-Z]+)[ "]')
_PRIORITIES: Final = {"DEBUG": 7, "INFO": 6, "WARNING": 4, "ERROR": 3, "CRITICAL": 2}  # of syslog

log = logging.getLogger("zkv")
_stderr: LineWriter | None = None


def begin_logging(process: str, level: LogLevel | None = None, form: LogFormat | None = None) -> None:
    """Send all log records to stderr, with the process's name and the time in UTC. Call it once per process.

    Without `level` or `form`, ZKV_LOG_LEVEL or ZKV_LOG_FORMAT decides. Libraries log no debug lines.
    """
    is_json = (form or os.environ.get(FORMAT_VARIABLE)) == "json"
    formatter: logging.Formatter = _JsonLines(process) if is_json else _TextLines(process)
    if is_stderr_the_journal():
        formatter = _WithPriorities(formatter)
    queue_stderr(formatter)
    handler = _UnlockedHandler(sys.stderr)
    handler.setFormatter(formatter)
    logging.basicConfig(handlers=[handler], force=True)
    set_level(level or os.environ.get(LEVEL_VARIABLE, ""))


def is_stderr_the_journal() -> bool:
    """Whether systemd's journal reads stderr. Its variable is no proof, since a child with a pipe inherits it too."""
    try:
        status = os.fstat(2)
    except OSError:
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"


def level_named(name: str) -> LogLevel | None:
    """Return the level for a name in any case, or None if it is unknown. `warn` means `warning`."""
    levels: dict[str, LogLevel] = {level: level for level in get_args(LogLevel)} | {"warn": "warning"}
    return levels.get(name.lower())


def set_level(name: str) -> None:
    """Set the lowest level that is logged. An unknown name means `info`, and `debug` applies only to zkv."""
    number = logging.getLevelNamesMapping()[(level_named(name) or "info").upper()]
    logging.root.setLevel(max(number, logging.INFO))
    log.setLevel(logging.DEBUG if number == logging.DEBUG else logging.NOTSET)


def queue_stderr(formatter: logging.Formatter) -> None:
    """Replace `sys.stderr` by a queue that a thread writes out, unless the program has replaced it already.

    Tracebacks and messages then use the queue too. `formatter` formats the line that reports dropped lines.
    """
    global _stderr
    original = sys.__stderr__
    if sys.stderr is original and original is not None:
        _stderr = LineWriter(partial(write_all, original.fileno()), partial(_gap_line, formatter))
        sys.stderr = queued_stream(_stderr, original)
        atexit.register(end_logging)


def end_logging() -> None:
    """Write the queued log lines within a time limit, and close the queue, which drops all later lines.

    Call it before `os._exit`. A normal exit calls it by itself.
    """
    for repeated in _limiters():
        repeated.report()
    if _stderr is not None:
        _stderr.close()


def report_left_out_lines() -> None:
    """Log the counts of repeated lines whose period is over. Without this call, they wait for the next line."""
    for repeated in _limiters():
        repeated.report_if_due()


def _limiters() -> list[RepeatedLines]:
    return [handler.repeated for handler in logging.root.handlers if isinstance(handler, _UnlockedHandler)]


def dropped_log_lines() -> int:
    """The number of log lines that were dropped because stderr was not read in time or could not be written."""
    return _stderr.dropped if _stderr is not None else 0


def _gap_line(formatter: logging.Formatter, count: int) -> bytes:
    what = f"dropped {count} lines of the log here: stderr was not read in time, or could not be written"
    record = logging.makeLogRecord({"levelname": "WARNING", "msg": what, "fields": {"dropped_lines": count}})
    return f"{formatter.format(record)}\n".encode()


def log_lines(lines: Iterable[str]) -> None:
    """Log the lines that the core has returned: as warnings if it has marked them so, and otherwise as info."""
    for line in lines:
        log.log(logging.WARNING if is_warning(line) else logging.INFO, "%s", line)


def level_of(line: bytes) -> int:
    """The level of a line that a process has written, as text or JSON. Other output, such as a traceback, is ERROR."""
    found = _LEVEL_OF_LINE.match(line)
    return logging.getLevelNamesMapping().get(found[1].decode() if found else "", logging.ERROR)


def one_line(text: str) -> str:
    """The text with escapes in place of line ends and other characters that cannot be printed."""
    return text if text.isprintable() else "".join([one if one.isprintable() else ascii(one)[1:-1] for one in text])


class _UnlockedHandler(logging.StreamHandler[TextIO]):
    """Gives each record to the stream in one write, and holds no lock meanwhile.

    The caller can wait for the thread of the queue, in which the garbage collector can run a finalizer that logs.
    """

    def __init__(self, stream: TextIO) -> None:
        super().__init__(stream)
        self.repeated = RepeatedLines(self.emit)

    def handle(self, record: logging.LogRecord) -> bool:
        try:
            self.repeated.handle(record)
        except TypeError, ValueError, KeyError:  # the arguments do not fit the message
            self.handleError(record)
        return True

    def flush(self) -> None:
        self.stream.flush()


class _WithPriorities(logging.Formatter):
    """Begins each line with its priority, such as `<4>`. The journal stores the priority, and removes the prefix."""

    def __init__(self, lines: logging.Formatter) -> None:
        super().__init__()
        self._lines = lines

    def format(self, record: logging.LogRecord) -> str:
        prefix = f"<{_PRIORITIES.get(record.levelname, _PRIORITIES['INFO'])}>"
        return prefix + self._lines.format(record).replace("\n", f"\n{prefix}")


class _Lines(logging.Formatter):
    """The base of both log formats. The JSON format also writes the values in a record's attribute `fields`."""

    def __init__(self, process: str) -> None:
        super().__init__()
        self._process = process

    def _head(self, record: logging.LogRecord) -> dict[str, str]:
        time = datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
        return {"time": time, "level": record.levelname, "process": self._process, "message": record.getMessage()}

    def _traceback(self, record: logging.LogRecord) -> str:
        return self.formatException(record.exc_info) if record.exc_info else ""


class _TextLines(_Lines):
    """Formats a record as `time level process message`. The lines of a traceback follow, indented."""

    def format(self, record: logging.LogRecord) -> str:
        lines = [" ".join(self._head(record).values()), *self._traceback(record).splitlines()]
        return "\n    ".join(map(one_line, lines))


class _JsonLines(_Lines):
    def format(self, record: logging.LogRecord) -> str:
        entry: dict[str, object] = {**self._head(record)}
        entry |= {name: value for name, value in getattr(record, "fields", {}).items() if name not in entry}
        if traceback := self._traceback(record):
            entry["traceback"] = traceback
        return json.dumps(entry)
