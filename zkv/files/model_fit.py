"""Makes the documents of an import fit the outlines of their collection's models, or says why one does not."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from datetime import date, datetime, time
from functools import lru_cache
from typing import Any, Final
from uuid import UUID, uuid4

from bson import UUID_SUBTYPE, Binary, Decimal128, ObjectId
from bson.errors import InvalidId

from zkv.documents.store.catalogue.outlines import FieldOutline, Outline
from zkv.files.documents import TEXT, Document, DocumentLine
from zkv.files.extended_json import extended_json

_ADVICE: Final = (
    "the import has compared the documents with the collection's model; if the model has changed, run `zkv migrate`;"
    " to store them unchecked, use --raw"
)
_COLUMN_TYPES: Final = {"text": TEXT, "day": "date", "array": "json", "object": "json"}
_NEW_IDS: Final[dict[tuple[str, ...], Callable[[], object]]] = {
    ("uuid",): lambda: Binary.from_uuid(uuid4()),
    ("text",): lambda: str(ObjectId()),
}
_FROM_TEXT: Final[dict[str, Callable[[str], object]]] = {
    "int": int,
    "float": float,
    "decimal": Decimal128,
    "objectid": ObjectId,
    "date": datetime.fromisoformat,
    "uuid": lambda text: Binary.from_uuid(UUID(text)),
    "day": lambda text: datetime.combine(date.fromisoformat(text), time()),
}
_ALL_LEVELS: Final = 100
_SHOWN_CHARACTERS_MAX: Final = 40
_SHOWN_FIELDS_MAX: Final = 20


class _Misfit(Exception):
    """Says why a model could not read a document."""


class ModelFit:
    """The models of one collection. A cell with a text of `empty` has no value; a JSON file has no such texts."""

    def __init__(self, outlines: Sequence[Outline], empty: Sequence[str]) -> None:
        self._outlines, self._empty = outlines, frozenset(empty)
        self._declared = {"_id", *(field.name for one in outlines for field in one.fields)}
        self._undeclared: set[str] = set()
        self._has_misfit = False

    def remarks(self) -> Iterator[str]:
        """Yield what the user should know after the last document."""
        if names := ", ".join(sorted(self._undeclared)[:_SHOWN_FIELDS_MAX]):
            yield f"the app does not read these fields, which its model lacks: {names}"
        if self._has_misfit:
            yield _ADVICE

    def column_types(self, key: str | None) -> dict[str, str]:
        """Return the type of each column on which the models agree. The column `key` becomes the `_id`."""
        found: dict[str, set[tuple[str, ...]]] = {}
        for outline in self._outlines:
            for title, field in _columns(outline.fields, ""):
                found.setdefault(title, set()).add(field.types)
        types = {title: _column_type(*some) for title, some in found.items()}
        if key is not None and "_id" in types:
            types[key] = types["_id"]
        return {title: kind for title, kind in types.items() if kind}

    def fitted(self, line: DocumentLine) -> DocumentLine:
        """Return the line with the stored names and an id of the model's type, or with a fault."""
        if line.fault:
            return line
        document, name = line.document, ""
        try:
            for outline in self._readers(document):
                name = outline.name
                document = self._whole(document, outline, line.has_paths)
        except _Misfit as misfit:
            self._has_misfit = True
            return DocumentLine(line.number, {}, f"{name or 'the app'} could not read it: {misfit}")
        if name and len(self._undeclared) < _SHOWN_FIELDS_MAX:
            self._undeclared |= document.keys() - self._declared
        return line._replace(document=document)

    def _readers(self, document: Document) -> list[Outline]:
        """A kind that no model has can be one of another program. A document without a tag gets the only kind."""
        tag, kinds = self._outlines[0].tag, list(dict.fromkeys(kind for one in self._outlines for kind in one.kinds))
        if kinds and self._is_empty(document.get(tag)) and all(one.kinds for one in self._outlines):
            if kinds[1:]:
                raise _Misfit(f"it lacks the tag `{tag}`, which is one of {', '.join(map(repr, kinds))}")
            document[tag] = kinds[0]
        return [one for one in self._outlines if not one.kinds or document.get(tag) in one.kinds]

    def _whole(self, document: Document, outline: Outline, has_paths: bool) -> Document:
        document = _with_stored_names(document, outline.fields, "")
        id = next((one for one in outline.fields if one.name == "_id"), None)
        if id is not None and self._is_empty(document.get("_id")):
            if id.types and id.types not in _NEW_IDS and "objectid" not in id.types:
                raise _Misfit(f"it lacks `{(*id.other_names, '_id')[0]}`, and no id of that type can be generated")
            document["_id"] = _NEW_IDS.get(id.types, ObjectId)()
        unknown = document.keys() - {"_id", *(one.name for one in outline.fields)}
        if unknown and outline.forbids_other_fields:
            raise _Misfit(f"the model forbids the field `{min(unknown)}`")
        return self._object(document, outline.fields, "", (_ALL_LEVELS if has_paths else 1) if self._empty else 0)

    def _object(self, document: Document, fields: Sequence[FieldOutline], parent: str, cell_levels: int) -> Document:
        """The values of the first `cell_levels` are cells. Deeper ones are JSON, in which an empty text is a text."""
        for field in fields:
            name, path = field.name, parent + field.name
            if cell_levels > 0 and name in document and self._is_empty(document[name]):
                _fill_empty_cell(document, field)
            if name not in document:
                if field.is_required:
                    raise _Misfit(f"it lacks `{path}`, which has no plain default")
                continue
            document[name] = self._value(document[name], field, path, cell_levels - 1)
        return document

    def _value(self, given: Any, field: FieldOutline, path: str, cell_levels: int = 0) -> Any:
        value = _converted(given, field.types)
        if reason := _misfit(value, field):
            raise _Misfit(f"`{path}` is {extended_json(value)[:_SHOWN_CHARACTERS_MAX]}, not {reason}")
        if field.positions and isinstance(value, list):
            if len(value) != len(field.positions):
                raise _Misfit(f"`{path}` has {len(value)} items, not {len(field.positions)}")
            return [self._value(value[at], one, f"{path}.{at}") for at, one in enumerate(field.positions)]
        if field.items is not None and isinstance(value, list):
            return [self._value(item, field.items, f"{path}.{at}") for at, item in enumerate(value)]
        if field.entries is not None and isinstance(value, dict):
            return {key: self._value(entry, field.entries, f"{path}.{key}") for key, entry in value.items()}
        if field.fields and isinstance(value, dict):
            named = _with_stored_names(value, field.fields, f"{path}.")
            return self._object(named, field.fields, f"{path}.", cell_levels)
        return value

    def _is_empty(self, value: object) -> bool:
        return value is None or (isinstance(value, str) and value in self._empty)


def _columns(fields: Sequence[FieldOutline], parent: str) -> Iterator[tuple[str, FieldOutline]]:
    for field in fields:
        for name in (field.name, *field.other_names):
            yield parent + name, field
            yield from _columns(field.fields, f"{parent}{name}.")


def _column_type(types: tuple[str, ...], *others: tuple[str, ...]) -> str:
    return _COLUMN_TYPES.get(types[0], types[0]) if len(types) == 1 and not others else ""


def _with_stored_names(document: Document, fields: Sequence[FieldOutline], parent: str) -> Document:
    """Rename the fields that have another name than their stored one, such as `id`."""
    stored = {one.name for one in fields}
    names = {
        other: one.name for one in fields for other in one.other_names if other in document and other not in stored
    }
    for other, name in names.items():
        if name in document and name != "_id":
            raise _Misfit(f"it has both `{other}` and `{name}`, which are one field")
    names = {other: name for other, name in names.items() if name not in document}
    renamed = {names.get(name, name): value for name, value in document.items()} if names else document
    if undeclared := {_letters(name): name for name in renamed if name not in stored and name != "_id"}:
        absent = (own for one in fields if one.name not in renamed for own in (*one.other_names, one.name))
        if meant := next((own for own in absent if _letters(own) in undeclared), None):
            what = f"it has `{parent}{undeclared[_letters(meant)]}`, but the model's field is `{parent}{meant}`"
            raise _Misfit(f"{what}; rename it in the file, or rename the columns by --header --fields NAME,NAME,...")
    return renamed


@lru_cache(1_024)
def _letters(name: str) -> str:
    """What is left of a name without its letter case, spaces, hyphens and underscores."""
    return "".join(name.casefold().replace("_", " ").replace("-", " ").split())


def _fill_empty_cell(document: Document, field: FieldOutline) -> None:
    """An empty cell means None if the field allows that, else an empty text, and else the default."""
    if field.types and field.allows_none:
        document[field.name] = None
    elif field.types and ("text" not in field.types or (field.choices and "" not in field.choices)):
        del document[field.name]


def _misfit(value: Any, field: FieldOutline) -> str:
    """Say what the value should be, or return "" if it fits."""
    if not field.types or (value is None and field.allows_none):
        return ""
    if field.choices:
        return "" if value in field.choices else f"one of {', '.join(map(repr, field.choices))}"
    return "" if any(_has_type(value, kind) for kind in field.types) else f"of the type {' or '.join(field.types)}"


def _converted(value: Any, types: tuple[str, ...]) -> Any:
    """Return a value of another type as one of these, if it is their text or a whole number such as 12.0."""
    if any(_has_type(value, kind) for kind in types):
        return value
    for kind in types:
        with suppress(ValueError, ArithmeticError, InvalidId):
            if isinstance(value, str) and kind in _FROM_TEXT:
                return _FROM_TEXT[kind](value)
            if isinstance(value, float) and kind == "int" and value.is_integer():
                return int(value)
    return value


def _has_type(value: Any, kind: str) -> bool:
    if isinstance(value, bool):
        return kind == "bool"
    if isinstance(value, int):
        return kind in ("int", "float", "decimal") and -(2**63) <= value < 2**63
    if isinstance(value, float | Decimal128):
        return kind in ("float", "decimal")
    if isinstance(value, datetime):
        return kind == "date" or (kind == "day" and value.time() == time())
    if isinstance(value, Binary):
        return kind == "uuid" and value.subtype == UUID_SUBTYPE
    classes = {"text": str, "objectid": ObjectId, "uuid": UUID, "array": list, "object": dict}
    return isinstance(value, classes.get(kind, ()))
