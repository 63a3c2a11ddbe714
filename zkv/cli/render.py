"""Output of the commands: aligned tables, bars and JSON. Colours are used only on a terminal."""

import errno
import json
import os
import shutil
import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import BinaryIO, TextIO

from zkv.cli.terminal import unescaped_output
from zkv.core.control_characters import escaped
from zkv.files.json_field import json_field

_GAP = "  "  # between two columns
_ON_ONE_LINE = str.maketrans({"\n": "\\n", "\r": "\\r", "\t": "\\t"})


class Number(str):
    """The text of a number, which a table shows unchanged."""

    __slots__ = ()


class _Column:
    """One column of a table: its texts and its width."""

    def __init__(self, name: str, cells: Sequence[object]) -> None:
        values = [cell for cell in cells if cell is not None]
        self.name = name
        self.texts = [on_one_line(cell_text(cell)) for cell in cells]
        self.width = max(map(_width_of, [name, *self.texts]))
        self.is_numeric = bool(values) and all(isinstance(cell, int | float | Number) for cell in values)
        self.is_empty = not {*self.texts} - {"", "-"}

    def padded(self, text: str) -> str:
        """Return the text padded to the width of the column. Numbers are aligned to the right."""
        fill = " " * (self.width - _width_of(text))
        return fill + text if self.is_numeric else text + fill


def show_table(
    columns: Sequence[str], rows: Iterable[Sequence[object]], *, title: str = "", spare: Sequence[str] = ()
) -> None:
    """Print an aligned table on stdout. Numbers are aligned to the right and have thousands separators.

    Cells are never truncated. On a narrow terminal, columns in `spare` are dropped: empty ones first, then in the order
    of `spare`. If that is not enough, the lines stay too long. The names of the dropped columns that have values are
    printed.
    """
    lines = list(rows)
    available = [_Column(name, [line[number] for line in lines]) for number, name in enumerate(columns)]
    shown = _fitting(available, spare, shutil.get_terminal_size().columns) if is_terminal(sys.stdout) else available
    if title:
        print(title)
    _print_bold(_GAP.join(column.padded(column.name) for column in shown).rstrip())
    for texts in zip(*(column.texts for column in shown), strict=True):
        print(_GAP.join(column.padded(text) for column, text in zip(shown, texts, strict=True)).rstrip())
    dropped = [column.name for column in available if column not in shown and not column.is_empty]
    if dropped:
        print(f"columns not shown: {', '.join(dropped)} (use --json, or a wider terminal)")


def _fitting(columns: list[_Column], spare: Sequence[str], width: int) -> list[_Column]:
    """Drop columns of `spare` until the table fits into `width`, or until none of them is left."""
    droppable = [column for column in columns if column.name in spare]
    droppable.sort(key=lambda column: (not column.is_empty, spare.index(column.name)))
    while droppable and sum(column.width + len(_GAP) for column in columns) - len(_GAP) > width:
        dropped = droppable.pop(0)
        columns = [column for column in columns if column is not dropped]
    return columns


def _print_bold(line: str) -> None:
    """Print the line in bold on a terminal that supports it."""
    if not is_terminal(sys.stdout):
        print(line)
        return
    # Imported here because the import takes longer than most commands.
    from rich.console import Console
    from rich.text import Text

    Console(file=unescaped_output(), highlight=False).print(Text(escaped(line), style="bold"), soft_wrap=True)


def _width_of(text: str) -> int:
    """Return the width in terminal columns. A character can take two columns or none."""
    if text.isascii():
        return len(text)
    from rich.cells import cell_len  # imported here for the same reason as above

    return cell_len(text)


def show_rows(rows: Sequence[Mapping[str, object]], *, as_json: bool, spare: Sequence[str] = ()) -> None:
    """Print rows with equal fields as a JSON array of objects, or as a table with a column for each field.

    `spare` has the fields that may be dropped on a narrow terminal, see `show_table`. Without rows, no table is
    printed.
    """
    if as_json:
        print_json(rows)
    elif rows:
        names = [name.replace("_", " ") for name in rows[0]]
        spared = [name.replace("_", " ") for name in spare]
        show_table(names, [list(row.values()) for row in rows], spare=spared)


def show_fields(row: Mapping[str, object]) -> None:
    """Print one row with a line for each field."""
    width = max(map(len, row))
    for name, value in row.items():
        print(f"{name.replace('_', ' '):<{width}}{_GAP}{cell_text(value)}")


def on_one_line(text: str) -> str:
    """Return the text with an escape for each tab and line end."""
    return text.translate(_ON_ONE_LINE)


def cell_text(cell: object) -> str:
    """Format a value for a table: None as "-", a bool as yes or no, and a list as its items between spaces.

    An integer gets thousands separators, and a float two decimals.
    """
    if cell is None:
        return "-"
    if isinstance(cell, bool):
        return "yes" if cell else "no"
    if isinstance(cell, list | tuple):
        return " ".join(map(str, cell))
    if isinstance(cell, int):
        return f"{cell:,}"
    return f"{cell:.2f}" if isinstance(cell, float) else str(cell)


def bar(value: float, maximum: float, width: int = 40) -> str:
    """Draw `value` as a bar of block characters, in steps of an eighth. `maximum` would fill `width` characters."""
    eighths = round(width * 8 * value / maximum) if maximum else 0
    whole, rest = divmod(eighths, 8)
    return "█" * whole + ("", "▏", "▎", "▍", "▌", "▋", "▊", "▉")[rest]


def human_bytes(count: int) -> str:
    """Return the size with a binary unit, such as `3.4 MiB`."""
    size = float(count)
    for unit in ("B", "KiB", "MiB", "GiB"):
        if size < 1024:
            return f"{size:.0f} {unit}" if unit == "B" else f"{size:.1f} {unit}"
        size /= 1024
    return f"{size:.1f} TiB"


def row_json(key: bytes, value: bytes | None) -> dict[str, object]:
    """Return a row as a JSON object: text, or base64 for invalid UTF-8. A missing value is null."""
    row: dict[str, object] = dict(json_field("key", key))
    return row | ({"value": None} if value is None else json_field("value", value))


def print_json(data: object) -> None:
    """Print a JSON document on one line of stdout."""
    print(json.dumps(data, ensure_ascii=False))


def print_json_array(items: Iterable[object]) -> None:
    """Print a JSON array as `print_json` does, with only one item in memory."""
    is_first = True
    for item in items:
        print("[" if is_first else ", ", json.dumps(item, ensure_ascii=False), sep="", end="")
        is_first = False
    print("[]" if is_first else "]")


def is_terminal(stream: TextIO | None) -> bool:
    """Whether the stream is a terminal. Python sets a closed standard stream to None."""
    return stream is not None and stream.isatty()


def data_input() -> BinaryIO:
    """Return stdin as a stream of bytes. Raises OSError if it is closed (`<&-`)."""
    if sys.stdin is None:
        raise OSError(errno.EBADF, "stdin is closed")
    return sys.stdin.buffer


def data_output() -> BinaryIO:
    """Return stdout as a stream of bytes, after a flush of the printed text. Raises OSError if it is closed."""
    if sys.stdout is None:
        raise OSError(errno.EBADF, "stdout is closed")
    sys.stdout.flush()
    return sys.stdout.buffer


def print_bytes(data: bytes) -> None:
    """Print the bytes and a newline."""
    output = data_output()
    output.write(data + b"\n")
    output.flush()


def note(text: str) -> None:
    """Print a message on stderr, so that it does not mix with data. Does nothing if stderr is closed."""
    if sys.stderr is not None:  # with `file=None`, `print` would use stdout
        try:
            print(escaped(text) if is_terminal(sys.stderr) else text, file=sys.stderr)
        except BrokenPipeError:
            discard(sys.stderr)


def discard(stream: TextIO) -> None:
    """Drop all further output to a stream whose reader has left. Otherwise its flush at the exit would fail."""
    with open(os.devnull, "wb") as nowhere:
        os.dup2(nowhere.fileno(), stream.fileno())
