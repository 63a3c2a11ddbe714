"""Recognizes the delimiter and the header of a csv file from its first rows."""

import csv
import io
import re
from operator import ne
from typing import NamedTuple

from zkv.errors import InvalidRequest
from zkv.files.csv_columns import COMMON_TITLES, begins_with_header, check_first_row
from zkv.files.row import Reading

_DELIMITERS = {",": "comma", ";": "semicolon", "\t": "tab", "|": "pipe"}
_NAMES = {name: delimiter for delimiter, name in _DELIMITERS.items()}
_SEPARATOR_LINE = re.compile(r'"?sep=(.)"?\r?\n')  # Excel reads it and does not show it
_NUMBER = re.compile(r"[-+]?[\d., ]*\d")
_NUMBERED_ROWS_MIN = 2
_LINE_END = re.compile(r"\r\n|\r|\n")
_SHOWN_LINES_MAX = 5

Rows = list[list[str]]


class Layout(NamedTuple):
    """How the rows of a csv file are written. `skipped` is the number of lines before the first row."""

    delimiter: str
    skips_spaces: bool  # after a delimiter
    has_header: bool
    skipped: int
    width: int  # the most columns that one of the first rows has
    unsure_titles: list[str]  # those of the header, if it could also be data


def layout_of(head: str, reading: Reading, *, is_whole: bool) -> Layout:
    """Determine the delimiter and the header of a csv file from the options in `reading`, or else from its text.

    `head` is the beginning of the file, and `is_whole` says that it is the whole file. Raises InvalidRequest if the
    file is ambiguous and no option settles it.
    """
    separator = _SEPARATOR_LINE.match(head)
    skipped = max(reading.skipped_lines, separator is not None)
    lines = _LINE_END.split(head, skipped) if skipped else [head]
    if len(lines) <= skipped:
        advice = "give a lower number" if is_whole else "delete so many lines from the file"
        raise InvalidRequest(f"--skip-lines {skipped} leaves none of the first lines", advice=advice)
    head = lines[-1]
    if reading.delimiter is not None:
        delimiter = _delimiter_named(reading.delimiter)
    elif separator is not None:
        delimiter = separator[1]
    else:
        delimiter = _delimiter(head, is_whole=is_whole)
        _check_spaces(head, delimiter, is_whole=is_whole)
    skips_spaces = len(delimiter) == 2
    delimiter = delimiter[0]
    all_rows = _all_rows(head, delimiter, is_whole=is_whole, skips_spaces=skips_spaces)
    rows = list(filter(has_content, all_rows))
    has_header, is_unsure = reading.header, False
    if has_header is None:
        has_header = reading.key is not None and reading.fields is None
    if reading.key is None:
        _check_pairs(rows, head, reading)
    elif rows:
        if has_header and reading.fields is None:
            _check_header(all_rows, skipped)
        has_key_title = bool(reading.key) and has_header and reading.key in map(str.strip, rows[0])
        if reading.header is None and not has_key_title:
            is_unsure = check_first_row(rows, reading.fields)
        if reading.header is None and has_header and not has_key_title:
            _check_labels(all_rows, skipped)
    width = max(map(len, rows), default=0)
    return Layout(delimiter, skips_spaces, has_header, skipped, width, rows[0] if is_unsure else [])


def _delimiter_named(given: str) -> str:
    """Convert the value of `--delimiter` into the delimiter. Raises InvalidRequest if it is none.

    The value is a name such as "tab", or one character. A space after that character stays in the result.
    """
    delimiter = _NAMES.get(given.lower(), "\t" if given == "\\t" else given)
    if len(delimiter.removesuffix(" ") or delimiter) != 1 or delimiter[0] in '"\r\n':
        names = ", ".join(_NAMES)
        raise InvalidRequest(f"{given!r} is not a delimiter", advice=f"use one character, or one of {names}")
    return delimiter


def has_content(row: list[str]) -> bool:
    """Whether the row has a field that is not empty. If it has only one field, white space counts as empty."""
    return any(row) if len(row) > 1 else bool(row and row[0].strip())


def has_titles(key: str, value: str) -> bool:
    """Whether the two fields are different common titles of columns, such as "id" and "name", in any letter case."""
    key, value = key.strip().lower(), value.strip().lower()
    return key in COMMON_TITLES and value in COMMON_TITLES and key != value


def _check_spaces(head: str, delimiter: str, *, is_whole: bool) -> None:
    """Raise InvalidRequest if a space follows the delimiter in most rows: it may or may not belong to the text."""
    kept = _rows(head, delimiter, is_whole=is_whole)
    omitted = _rows(head, delimiter, is_whole=is_whole, skips_spaces=True)
    if len(kept) > 1 and sum(map(ne, kept, omitted)) * 2 > len(kept):
        raise InvalidRequest(
            f"a space follows the {_DELIMITERS[delimiter]}",
            advice=f"use --delimiter '{delimiter} ' to omit it, or --delimiter {_DELIMITERS[delimiter]} to keep it",
        )


def _check_pairs(rows: Rows, head: str, reading: Reading) -> None:
    """Raise InvalidRequest if the file has more columns than key and value, or seems to have a header.

    Further columns count only if all rows have the same number of them. The header is not checked if `reading.header`
    says whether there is one.
    """
    if _is_regular(rows) and any(any(row[2:]) for row in rows):
        raise InvalidRequest(
            f"the file has {len(rows[0])} columns",
            advice="use --key COLUMN with a name from the header; the other columns become a JSON object",
        )
    if reading.header is None and len(rows) > 1 and len(rows[0]) > 1 and _is_header(rows, head):
        raise InvalidRequest(
            f"the first row looks like a header: {', '.join(rows[0])}",
            advice="use --header to skip it, or --no-header to import it",
        )


def _check_header(all_rows: Rows, skipped: int) -> None:
    """Raise InvalidRequest if the first row seems to stand above the header, because most rows have more fields."""
    widths = [max([place for place, cell in enumerate(row, 1) if cell]) if has_content(row) else 0 for row in all_rows]
    filled = list(filter(None, widths))
    usual = sorted(filled)[(len(filled) - 1) // 2]
    if filled[0] >= usual:
        return
    header = next(place for place, width in enumerate(widths) if width >= usual)
    if filled[0] == 1:
        raise _lines_above(
            "the first row looks like a title", all_rows, header, skipped, "--no-header if there is none"
        )
    other = "--header --fields NAME,NAME,... if the first row is the header"
    raise _lines_above("the first row has fewer columns than most rows", all_rows, header, skipped, other)


def _check_labels(all_rows: Rows, skipped: int) -> None:
    """Raise InvalidRequest if a header follows the first empty row, as it does below lines of labels."""
    filled = [place for place, row in enumerate(all_rows) if has_content(row)]
    header = next((place for place in filled[1:] if not has_content(all_rows[place - 1])), None)
    if header is not None and begins_with_header(list(filter(has_content, all_rows[header:]))):
        other = "--header if the first row is the header"
        raise _lines_above("a row below an empty one looks like the header", all_rows, header, skipped, other)


def _lines_above(reason: str, all_rows: Rows, header: int, skipped: int, other: str) -> InvalidRequest:
    """The refusal of the rows before the one at the place `header`. `other` is the option for another reading."""
    above = all_rows[:header]
    count = skipped + len(above) + sum(len(_LINE_END.findall(cell)) for row in above for cell in row)
    shown = [repr(", ".join(filter(None, row))[:80]) for row in above if has_content(row)]
    listed = ", ".join(shown[:_SHOWN_LINES_MAX]) + ", ..." * (len(shown) > _SHOWN_LINES_MAX)
    lines = f"line {count} stands" if count == skipped + 1 else f"lines {skipped + 1} to {count} stand"
    what = f"{reason}: {lines} above the header {', '.join(all_rows[header])!r}: {listed}"
    return InvalidRequest(what, advice=f"use --skip-lines {count}, or {other}")


def _is_header(rows: Rows, head: str) -> bool:
    """Whether the first row has common titles of columns, or has a word as its key while the others have numbers.

    A first row that begins with a quote is no header, unless the second line does too.
    """
    first, _, second = head.partition("\n")
    if first.startswith('"') and not second.startswith('"'):  # `zkv export` quotes a data row that looks like titles
        return False
    keys = [row[0] for row in rows[1:]]
    is_word = rows[0][0].strip().isidentifier()
    are_numbers = len(keys) >= _NUMBERED_ROWS_MIN and all(map(_NUMBER.fullmatch, keys))
    return has_titles(*rows[0][:2]) or (is_word and are_numbers)


def _rows(head: str, delimiter: str, *, is_whole: bool, skips_spaces: bool = False) -> Rows:
    """Return those of `_all_rows` that are not empty."""
    return list(filter(has_content, _all_rows(head, delimiter, is_whole=is_whole, skips_spaces=skips_spaces)))


def _all_rows(head: str, delimiter: str, *, is_whole: bool, skips_spaces: bool) -> Rows:
    """Parse the beginning of a file with this delimiter.

    Unless `is_whole`, the last of several rows is left out, because it may be cut. A csv error ends the list early.
    """
    rows: Rows = []
    try:
        rows.extend(csv.reader(io.StringIO(head, newline=""), delimiter=delimiter, skipinitialspace=skips_spaces))
    except csv.Error:
        return rows
    return rows if is_whole or len(rows) == 1 else rows[:-1]


def _delimiter(head: str, *, is_whole: bool) -> str:
    """Infer the delimiter. Raises InvalidRequest if several fit.

    A delimiter fits if it gives all rows the same number of columns. If none does, one fits that divides most rows. The
    default is the comma.
    """
    rows_of = {one: _rows(head, one, is_whole=is_whole) for one in _DELIMITERS}
    likely = [one for one, rows in rows_of.items() if _is_regular(rows) and not _has_stray_quotes(head, one)]
    if not likely:
        likely = [one for one, rows in rows_of.items() if sum(len(row) > 1 for row in rows) * 2 > len(rows)]
    if len(likely) > 1:
        names = [_DELIMITERS[one] for one in likely]
        raise InvalidRequest(
            f"the delimiter can be a {' or a '.join(names)}", advice=f"use --delimiter {' or --delimiter '.join(names)}"
        )
    return likely[0] if likely else ","


def _is_regular(rows: Rows) -> bool:
    """Whether all rows have the same number of columns, at least 2."""
    widths = {*map(len, rows)}
    return len(widths) == 1 and min(widths) > 1


def _has_stray_quotes(head: str, delimiter: str) -> bool:
    """Whether there are quotes that do not enclose a field. They show that the delimiter is another one."""
    field = rf'(?:^|(?<={re.escape(delimiter)}))"(?:[^"]++|"")*+(?:"(?=[{re.escape(delimiter)}\r\n]|\Z)|\Z)'
    return '"' in head and '"' in re.sub(field, "", head, flags=re.MULTILINE)
