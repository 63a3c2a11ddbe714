"""Turns csv columns with dots in their names, such as `name.common`, into nested fields."""

from collections.abc import Callable
from typing import Any, Final

from zkv.errors import InvalidRequest
from zkv.files.csv_columns import RENAME_ADVICE

_LEVELS_MAX: Final = 100


def field_paths(names: list[str], tell: Callable[[str], None]) -> dict[str, list[str]]:
    """Return the path of each column that becomes a nested field. `tell` gets each name that is no path, such as `No.`.

    Raises InvalidRequest if one column would lie inside another.
    """
    paths, known = {}, set(names)
    for name in names:
        path = name.split(".")
        if not name:
            tell(f"a column has no title, so its field has an empty name; {RENAME_ADVICE}")
        elif "" in path or len(path) > _LEVELS_MAX:
            tell(f"column {name!r} keeps its dots, so a filter on this name does not find it; {RENAME_ADVICE}")
        elif len(path) > 1:
            paths[name] = path
    for name, path in paths.items():
        if outer := known.intersection(".".join(path[:end]) for end in range(1, len(path))):
            what = f"column {name!r} would be a field inside {min(outer)!r}, which has a value of its own"
            raise InvalidRequest(what, advice=RENAME_ADVICE)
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
