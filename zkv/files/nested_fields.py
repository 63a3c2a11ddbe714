"""Turns csv columns with dots in their names, such as `name.common`, into nested fields."""

import re
from collections.abc import Callable
from itertools import accumulate
from typing import Any, Final

from zkv.files.csv_columns import RENAME_ADVICE

_LEVELS_MAX: Final = 100
# A dot that separates no names: a decimal point as in `PM2.5` or `p<.05`, or an abbreviation as in `Avg. price`.
_PUNCTUATION: Final = re.compile(r"\d\.\d|[\s<>=]\.|\.[^\w$@#]")


def field_paths(names: list[str], tell: Callable[[str], None]) -> dict[str, list[str]]:
    """Return the path of each column that becomes a nested field. `tell` gets each name that is no path, such as `No.`.

    A name that would lie inside another column, as `price.1` beside `price`, is no path either.
    """
    paths, known = {}, set(names)
    for name in names:
        path = name.split(".")
        is_path = "" not in path and len(path) <= _LEVELS_MAX and not _PUNCTUATION.search(name)
        if not name:
            tell(f"a column has no title, so its field has an empty name; {RENAME_ADVICE}")
        elif not is_path or known.intersection(accumulate(path[:-1], "{}.{}".format)):
            tell(f"column {name!r} keeps its dots, so a filter on this name does not find it; {RENAME_ADVICE}")
        elif len(path) > 1:
            paths[name] = path
    if paths:
        tell(f"columns with dots, such as {next(iter(paths))!r}, become nested fields")
    return paths


def nested(cells: dict[str, Any], paths: dict[str, list[str]]) -> dict[str, Any]:
    """Return the document of a row. `paths` is the result of `field_paths`."""
    document: dict[str, Any] = {}
    for name, value in cells.items():
        *parents, last = paths.get(name, [name])
        inner = document
        for parent in parents:
            inner = inner.setdefault(parent, {})
        inner[last] = value
    return document
