"""Output files that replace old ones only when they are complete, and progress bars for rows."""

import os
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from secrets import token_hex
from typing import BinaryIO, Protocol, TypeVar

from zkv.cli.render import data_output, is_terminal

_REPORT_ROWS = 500

T = TypeVar("T")


class ReportProgress(Protocol):
    """Called with the number of rows so far."""

    def __call__(self, rows: int) -> None: ...


@contextmanager
def writing(path: str, *, mode: int = 0o666) -> Iterator[BinaryIO]:
    """Open the target. A regular file is written beside its path, flushed and renamed, so a failure keeps the old one.

    `mode`: the permissions of a new file, before the umask.
    """
    target = Path(path).resolve()
    if path == "-":
        yield data_output()
    elif target.exists() and not target.is_file():  # a pipe or a device
        with target.open("wb") as opened:
            yield opened
    else:
        part = target.with_name(f"{target.name}.{token_hex(4)}.part")  # unique, because another export can be running
        try:
            with open(part, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
                yield file
                file.flush()
                os.fsync(file.fileno())
            part.replace(target)
        except OSError as error:
            if error.filename == str(part):
                error.filename = path
            raise
        finally:
            part.unlink(missing_ok=True)


def counted(rows: Iterable[T], report: ReportProgress) -> Iterator[T]:
    """Yield the rows, and report their number at regular intervals."""
    count = 0
    for count, row in enumerate(rows, 1):
        yield row
        if not count % _REPORT_ROWS:
            report(count)
    report(count)


@contextmanager
def progress(what: str, source: BinaryIO | None, size: int | None) -> Iterator[ReportProgress]:
    """Show a progress bar with the rate on a terminal. It is complete when `size` bytes of `source` are read."""
    if not is_terminal(sys.stderr):
        yield lambda rows: None
        return
    from rich.console import Console
    from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn

    columns = (BarColumn(), TextColumn("{task.fields[rows]:,} {task.description}, {task.fields[rate]:,}/s"))
    started = time.monotonic()
    with Progress(*columns, TimeElapsedColumn(), console=Console(stderr=True)) as bar:
        task = bar.add_task(what, total=size, rows=0, rate=0)

        def report(rows: int) -> None:
            rate = round(rows / max(time.monotonic() - started, 0.001))
            done = source.tell() if source is not None and size is not None else 0
            bar.update(task, completed=done, rows=rows, rate=rate)

        yield report
