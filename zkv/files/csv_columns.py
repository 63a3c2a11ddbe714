"""Names the columns of a csv file, and recognizes whether its first row has titles or data."""

import re
from collections import Counter
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from zkv.errors import InvalidRequest
from zkv.files.row import Reading

COMMON_TITLES: Final = {
    *("key", "id", "_id", "uid", "uuid", "sku", "code", "number", "name", "user", "username", "email", "phone"),
    *("city", "country", "address", "url", "value", "title", "text", "description", "type", "status", "date", "time"),
    *("price", "amount", "quantity", "count", "total"),
}
RENAME_ADVICE: Final = "change the titles in the file, or replace them with --header --fields NAME,NAME,..."
_VALUE: Final = re.compile(
    r"""[-+\u2212$€£.]{0,2}\d[-+\d.,:/\sTZe]*[%€]?  # a number, an amount, a date or a time
    | [^@\s]+@[\w-]+\.[\w.-]+ | https?://\S+
    | [0-9a-f-]{24,} | true | false""",
    re.VERBOSE | re.IGNORECASE,
)
_PERIOD: Final = re.compile(r"(19|20)\d\d(-\d\d){0,2}")
_YEAR: Final = re.compile(r"[12]\d{3}\b")
_WHOLE: Final = re.compile(r"\d{1,9}")
_DAY_OR_SHARE: Final = re.compile(r"\d+([-/])\d+\1\d+|[\d.]+%")
_MISSING: Final = ("", "na", "n/a", "nan", "null", "none", "\\n", "-", "?")


def check_first_row(rows: list[list[str]], fields: tuple[str, ...] | None) -> bool:
    """Raise InvalidRequest if the first row has only signs of data, or with `fields` looks like a header.

    `rows` are the first rows of a file for which no option says whether it has a header. Returns whether the
    first row is taken for a header, although it could be data.
    """
    first = [cell.strip() for cell in rows[0]]
    others = [[cell.strip() for cell in row] for row in rows if row != rows[0]]
    titles, values = _count_signs(first, others)
    if fields is None and values and not titles and not _may_be_header(first, others):
        raise InvalidRequest(
            f"the first row looks like data, not like a header: {', '.join(first)}",
            advice="use --no-header to import it, with --fields NAME,NAME,... to name the columns; or use --header",
        )
    if fields is not None and (titles > values or tuple(first) == fields):
        raise InvalidRequest(
            f"the first row looks like a header: {', '.join(first)}",
            advice="use --header to skip it, or --no-header to import it",
        )
    return fields is None and first[0] != "_id" and (not titles or values > 0 or any(map(_VALUE.fullmatch, first)))


def begins_with_header(rows: list[list[str]]) -> bool:
    """Whether the first of several rows has only words, and one of them stands above values such as numbers."""
    first, *others = [[cell.strip() for cell in row] for row in rows]
    has_words = all(cell.lower() not in _MISSING and not _VALUE.fullmatch(cell) for cell in first)
    columns = zip(*others, strict=False)
    return has_words and any(all(map(_VALUE.fullmatch, column)) for column in columns)


def _may_be_header(first: list[str], others: list[list[str]]) -> bool:
    """Return whether the values in the first row can be titles: a year above other numbers, or a series of sizes."""
    for place, cell in enumerate(first):
        below = [row[place] for row in others if place < len(row)]
        if _PERIOD.fullmatch(cell) and not all(_YEAR.match(one) or one.lower() in _MISSING for one in below):
            return True
    return _is_series(first) and not all(map(_is_series, others))


def _is_series(row: list[str]) -> bool:
    """Return whether the row's whole numbers rise in equal steps, as in `shoe,36,38,40`."""
    steps = [after - before for before, after in pairwise(int(cell) for cell in row if _WHOLE.fullmatch(cell))]
    return len(steps) > 1 and min(steps) == max(steps) > 0


def _count_signs(first: list[str], others: list[list[str]]) -> tuple[int, int]:
    """Return how many cells of the first row look like titles, and how many look like the values below them."""
    titles = values = 0
    # Several values of these kinds are titles above values of another kind, as in `country,2019,2020`.
    labels = [kind for kind in (_PERIOD, _DAY_OR_SHARE) if sum(bool(kind.fullmatch(cell)) for cell in first) > 1]
    for place, cell in enumerate(first):
        if cell.lower() in _MISSING:
            continue
        below = [row[place] for row in others if place < len(row)]
        below = [one for one in below if one.lower() not in _MISSING]
        has_values = sum(bool(_VALUE.fullmatch(one)) for one in below) * 2 > len(below)
        if below and any(label.fullmatch(cell) and not any(map(label.fullmatch, below)) for label in labels):
            titles += 1
        elif _VALUE.fullmatch(cell):
            values += has_values or not below
        elif has_values or cell.lower() in COMMON_TITLES:
            titles += 1
        elif cell in below:
            values += 1
    return titles, values


def column_names(header: Sequence[str] | None, width: int, reading: Reading) -> list[str]:
    """Return the names of `--fields`, or else the titles of the header, or else `width` names from `field0` on.

    Raises InvalidRequest if a name is repeated, or if none is `reading.key`.
    """
    if reading.fields is not None:
        source, columns = "--fields", list(reading.fields)
        if "" in columns or len(set(columns)) != len(columns):
            raise InvalidRequest("--fields has an empty or repeated name", advice="give each column its own name")
    elif header is None:
        source, columns = "the file", [f"field{place}" for place in range(width)]
    else:
        source, columns = "the first row", [name.strip() for name in header]
        while columns and not columns[-1]:
            columns.pop()
    names = ", ".join(columns)
    if reading.key and reading.key not in columns:
        raise InvalidRequest(f"{source} has no column {reading.key!r}: {names}", advice="use --key with one of them")
    advice = f"skip the lines above the header with --skip-lines N, {RENAME_ADVICE}"
    if columns.count("") > 1:
        raise InvalidRequest(f"the header has columns without a name: {names}", advice=advice)
    if repeated := [name for name, count in Counter(columns).items() if count > 1]:
        raise InvalidRequest(f"the header has a column twice: {', '.join(repeated)}", advice=advice)
    return columns
