"""Makes the documents of an import fit the outlines of their collection's models, or says why one does not."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from datetime import date, datetime, time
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
_SHOWN_CHARACTERS_MAX: Final = 40


class _Misfit(Exception):
    """Says why a model could not read a document."""


class ModelFit:
    """The models of one collection. A cell with a text of `empty` has no value; a JSON file has no such texts."""

    def __init__(self, outlines: Sequence[Outline], empty: Sequence[str]) -> None:
        self._outlines, self._empty = outlines, frozenset(empty)
        self.advice = ""  # for the user, after a document did not fit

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
                document = self._whole(document, outline)
        except _Misfit as misfit:
            self.advice = _ADVICE
            return DocumentLine(line.number, {}, f"{name or 'the app'} could not read it: {misfit}")
        return line._replace(document=document)

    def _readers(self, document: Document) -> list[Outline]:
        """A kind that no model has can be one of another program. A document without a tag gets the only kind."""
        tag, kinds = self._outlines[0].tag, list(dict.fromkeys(kind for one in self._outlines for kind in one.kinds))
        if kinds and self._is_empty(document.get(tag)) and all(one.kinds for one in self._outlines):
            if kinds[1:]:
                raise _Misfit(f"it lacks the tag `{tag}`, which is one of {', '.join(map(repr, kinds))}")
            document[tag] = kinds[0]
        return [one for one in self._outlines if not one.kinds or document.get(tag) in one.kinds]

    def _whole(self, document: Document, outline: Outline) -> Document:
        document = _with_stored_names(document, outline.fields)
        id = next((one for one in outline.fields if one.name == "_id"), None)
        if id is not None and self._is_empty(document.get("_id")):
            if id.types and id.types not in _NEW_IDS and "objectid" not in id.types:
                raise _Misfit(f"it lacks `{(*id.other_names, '_id')[0]}`, and no id of that type can be generated")
            document["_id"] = _NEW_IDS.get(id.types, ObjectId)()
        unknown = document.keys() - {"_id", *(one.name for one in outline.fields)}
        if unknown and outline.forbids_other_fields:
            raise _Misfit(f"the model forbids the field `{min(unknown)}`")
        return self._object(document, outline.fields, "")

    def _object(self, given: Document, fields: Sequence[FieldOutline], parent: str) -> Document:
        document = _with_stored_names(given, fields)
        for field in fields:
            name, path = field.name, parent + field.name
            if self._empty and name in document and self._is_empty(document[name]):
                _fill_empty_cell(document, field)
            if name not in document:
                if field.is_required:
                    raise _Misfit(f"it lacks `{path}`, which has no plain default")
                continue
            document[name] = _converted(document[name], field.types)
            if reason := _misfit(document[name], field):
                raise _Misfit(f"`{path}` is {extended_json(document[name])[:_SHOWN_CHARACTERS_MAX]}, not {reason}")
            if field.fields and isinstance(document[name], dict):
                document[name] = self._object(document[name], field.fields, f"{path}.")
        return document

    def _is_empty(self, value: object) -> bool:
        return value is None or (isinstance(value, str) and value in self._empty)


def _columns(fields: Sequence[FieldOutline], parent: str) -> Iterator[tuple[str, FieldOutline]]:
    for field in fields:
        for name in (field.name, *field.other_names):
            yield parent + name, field
            yield from _columns(field.fields, f"{parent}{name}.")


def _column_type(types: tuple[str, ...], *others: tuple[str, ...]) -> str:
    return _COLUMN_TYPES.get(types[0], types[0]) if len(types) == 1 and not others else ""


def _with_stored_names(document: Document, fields: Sequence[FieldOutline]) -> Document:
    """Rename the fields that have another name than their stored one, such as `id`."""
    stored = {one.name for one in fields}
    names = {
        other: one.name for one in fields for other in one.other_names if other in document and other not in stored
    }
    for other, name in names.items():
        if name in document and name != "_id":
            raise _Misfit(f"it has both `{other}` and `{name}`, which are one field")
    names = {other: name for other, name in names.items() if name not in document}
    return {names.get(name, name): value for name, value in document.items()} if names else document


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
