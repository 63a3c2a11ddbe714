"""Output files that replace old ones only when they are complete, and progress bars for rows."""

import shutil
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, Protocol

from zkv.cli.progress_lines import ProgressLines
from zkv.cli.render import data_output, is_terminal
from zkv.storage.whole_files import whole_file

_REPORT_ROWS = 500


class ReportProgress(Protocol):
    """A function that updates a progress bar with the number of rows so far."""

    def __call__(self, rows: int) -> None: ...


class Position(Protocol):
    """An input that can tell how many bytes were read from it."""

    def tell(self) -> int: ...


@contextmanager
def writing(path: str, *, mode: int = 0o666) -> Iterator[BinaryIO]:
    """Open stdout for "-", or else a file that replaces the one at `path` only when it is complete."""
    if path == "-":
        yield data_output()
    else:
        with whole_file(path, mode=mode) as file:
            yield file


@contextmanager
def writing_with_seeks(path: str) -> Iterator[BinaryIO]:
    """Open an output that supports `seek`. For stdout, a pipe or a device, a temporary file is copied at the end."""
    is_file = path != "-" and (Path(path).is_file() or not Path(path).exists())
    with writing(path) as target:
        if is_file:
            yield target
            return
        with tempfile.TemporaryFile() as file:
            yield file
            file.seek(0)
            shutil.copyfileobj(file, target)
        target.flush()


def counted[T](rows: Iterable[T], report: ReportProgress) -> Iterator[T]:
    """Yield the rows unchanged, and call `report` with their count after every _REPORT_ROWS rows and at the end."""
    count = 0
    for count, row in enumerate(rows, 1):
        yield row
        if not count % _REPORT_ROWS:
            report(count)
    report(count)


@contextmanager
def progress(what: str, source: Position | None, size: int | None) -> Iterator[ReportProgress]:
    """Show a progress bar on stderr, and provide the function that updates it with the number of rows so far.

    `what` is the label after that number. The bar is full when `size` bytes of `source` are read, which also
    gives the time left. If stderr is no terminal, it gets lines instead.
    """
    if not is_terminal(sys.stderr):
        lines = ProgressLines()

        def show_line(rows: int) -> None:
            share = f" ({source.tell() / size:.0%})" if source is not None and size else ""
            lines.show(f"{rows:,} {what}{share}")

        yield show_line
        return
    from rich.console import Console
    from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn, TimeRemainingColumn

    columns = (BarColumn(), TextColumn("{task.fields[rows]:,} {task.description}, {task.fields[rate]:,}/s"))
    left = () if source is None or size is None else (TextColumn("elapsed,"), TimeRemainingColumn(), TextColumn("left"))
    started = time.monotonic()
    with Progress(*columns, TimeElapsedColumn(), *left, console=Console(stderr=True)) as bar:
        task = bar.add_task(what, total=size, rows=0, rate=0)

        def report(rows: int) -> None:
            rate = round(rows / max(time.monotonic() - started, 0.001))
            done = source.tell() if source is not None and size is not None else 0
            bar.update(task, completed=done, rows=rows, rate=rate)

        yield report
