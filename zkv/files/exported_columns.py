"""Turns the values of documents into csv cells, and finds the options with which an import restores them."""

import math
import shlex
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import Any, Final

from bson import UUID_SUBTYPE, Binary, Decimal128, Int64, ObjectId

from zkv.files.csv_file import FIELD_CHARACTERS_MAX
from zkv.files.csv_layout import has_content
from zkv.files.extended_json import extended_json, parse_json, without_repeated_names
from zkv.files.nested_fields import field_paths

_TEXT: Final = "text"
_KINDS: Final[dict[type, tuple[str, ...]]] = {  # the types of `--type` that restore a value, the best one first
    str: (_TEXT,),
    int: ("int", "json"),
    bool: ("bool", "json"),
    datetime: ("date",),
    Decimal128: ("decimal",),
    ObjectId: ("objectid",),
}
_PRINTED: Final = frozenset((str, int, Int64, float, ObjectId, Decimal128))
NUMBERS: Final = frozenset(("int", "long", "float", "decimal"))
_UUID_BYTES: Final = 16


class ExportedColumns:
    """The columns of one export. `remark` gets each reason why an import would not restore the current document."""

    def __init__(self, remark: Callable[[str], None]) -> None:
        self.places: dict[str, int] = {}  # of each column
        self._remark = remark
        self._kinds: dict[str, tuple[str, ...]] = {}  # those that restore all values of a column so far
        self._own_kinds = defaultdict[str, set[str]](set)  # those of a column's cells
        self._with_null: set[str] = set()
        self._counts = Counter[str]()  # of the documents that have the field
        self._documents = 0
        self._last_names: list[str] = []

    def cells(self, document: dict[str, Any]) -> dict[str, tuple[str, str]]:
        """Return the cell of each field, as `Table` has it."""
        self._documents += 1
        fields = without_repeated_names(document, self._remark)
        cells = {name: self._cell(name, value) for name, value in fields.items()}
        self._counts.update(cells.keys())
        if (names := list(cells)) != self._last_names:
            self._last_names = names
            places = [self.places.setdefault(name, len(self.places)) for name in names]
            if places != sorted(places):
                self._remark("an import puts the fields in the order of the columns")
        texts = [text for text, _ in cells.values()]
        if not cells.get("_id", ("",))[0].strip() and not has_content(texts):
            self._remark("an import skips a row whose cells are all empty")
        if max(map(len, texts), default=0) > FIELD_CHARACTERS_MAX:
            self._remark(f"an import rejects a cell of over {FIELD_CHARACTERS_MAX:,} characters")
        return cells

    def types(self) -> dict[str, str]:
        """Return the type of each column, as `--type` names it, or "text"."""
        return {name: self._kind(name) for name in self.places}

    def import_options(self) -> str:
        """Return the options of `zkv import` for this file, as they are typed in a shell."""
        words = ["--header", "--delimiter", "comma", "--decimal", "point"]
        for name in filter(_is_title, self.places):
            kind = self._kind(name)
            words.append(f"--text={name}" if kind == _TEXT else f"--type={name}={kind}")
        return shlex.join(words)

    def losses(self, *, is_exact: bool) -> Iterator[str]:
        """Yield what an import with `import_options` changes in whole columns. See `document_table`."""
        paths = field_paths(list(self.places), lambda _: None)
        for name in self.places:
            is_text = self._kind(name) == _TEXT and not is_exact
            if self._kinds.get(name) == ():
                yield f"column {name!r} has values of several types, which an import does not restore"
            elif is_text and name in self._with_null:
                yield f"column {name!r} has nulls, which an import reads as empty text"
            if missing := self._documents - self._counts[name]:
                filling = "empty text" if is_text else "null"
                yield f"column {name!r} is missing in {missing:,} documents, to which an import adds {filling}"
            if not is_exact and (name in paths or not _is_title(name)):
                yield f"column {name!r} has a name that an import does not keep"

    def _kind(self, name: str) -> str:
        if kinds := self._kinds.get(name, ("json",)):
            return kinds[0]
        own = self._own_kinds[name]
        return "long" if own <= {"int", "long"} else "decimal" if own <= NUMBERS else _TEXT

    def _cell(self, name: str, value: Any) -> tuple[str, str]:
        if value is None:
            self._with_null.add(name)
            return "", ""
        kinds = _KINDS.get(type(value)) or _kinds_of(value)
        if (known := self._kinds.setdefault(name, kinds)) != kinds:
            self._kinds[name] = tuple(kind for kind in known if kind in kinds)
        self._own_kinds[name].add(kinds[0])
        if type(value) in _PRINTED:
            return str(value), kinds[0]
        if isinstance(value, datetime):
            return value.isoformat(timespec="milliseconds") + "Z", kinds[0]
        return extended_json(value, self._remark), kinds[0]


def readable(cell: tuple[str, str] | None, kind: str) -> tuple[str, str]:
    """Return a cell as it is written into a column of this type. Only a column of UUIDs shows them as text."""
    if kind != "uuid" or not cell or not cell[0]:
        return cell or ("", "")
    value = parse_json(cell[0])
    return str(value.as_uuid() if isinstance(value, Binary) else value), kind


def _kinds_of(value: object) -> tuple[str, ...]:
    """As `_KINDS`, for the other classes."""
    if isinstance(value, Int64):
        return ("long",) if -(2**31) <= value < 2**31 else ("int", "long", "json")
    if isinstance(value, float):
        return ("float", "json") if math.isfinite(value) else ("float",)
    if isinstance(value, Binary) and (value.subtype, len(value)) == (UUID_SUBTYPE, _UUID_BYTES):
        return ("uuid", "json")
    return ("json",)


def _is_title(name: str) -> bool:
    """Whether an import finds a column by this name. It strips titles, and drops an empty last one."""
    return bool(name) and name == name.strip()
