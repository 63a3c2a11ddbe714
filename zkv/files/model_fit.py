"""Makes the documents of an import fit the outlines of their collection's models, or says why one does not."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from copy import deepcopy
from datetime import date, datetime, time
from decimal import Decimal
from functools import lru_cache
from typing import Any, Final
from uuid import UUID, uuid4

from bson import UUID_SUBTYPE, Binary, Decimal128, Int64, ObjectId
from bson.errors import InvalidId

from zkv.documents.store.catalogue.outlines import FieldOutline, Outline
from zkv.files.documents import TEXT, Document, DocumentLine
from zkv.files.extended_json import LongFloat, extended_json
from zkv.files.stored_forms import NeedsModel, stored_form

_ADVICE: Final = (
    "the import has compared the documents with the collection's model; if the model has changed, run `zkv migrate`;"
    " to store them unchecked, use --raw"
)
_COLUMN_TYPES: Final = {"text": TEXT, "day": "date", "array": "json", "object": "json"}
_USUAL_TYPES: Final[dict[type, str]] = {str: "text", int: "int", float: "float", bool: "bool", datetime: "date"}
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
    """The models of one collection.

    A cell with null or a text of `empty` has no value. `empty` is None for a JSON file, which has no cells. With
    `has_code`, the models decide afterwards, so a value that does not fit stays as it is, and no id is generated.
    """

    def __init__(self, outlines: Sequence[Outline], empty: Sequence[str] | None, *, has_code: bool = False) -> None:
        self._outlines, self._empty, self._has_cells = outlines, frozenset(empty or ()), empty is not None
        self._has_code = has_code
        self._declared = {"_id", *(field.name for one in outlines for field in one.fields)}
        self._undeclared: set[str] = set()
        self._has_misfit = False

    def remarks(self) -> Iterator[str]:
        """Yield what the user should know after the last document."""
        if names := ", ".join(sorted(self._undeclared)[:_SHOWN_FIELDS_MAX]):
            yield f"the app does not read these fields, which its model lacks: {names}"
        if self._has_misfit and not self._has_code:
            yield _ADVICE

    @property
    def needs_digits(self) -> bool:
        """Whether a number can become a decimal, which must then not pass through a float."""
        return any('"decimal"' in one.encoded() for one in self._outlines)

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
            if self._has_code:
                document.pop("_id", None)
            elif id.types and id.types not in _NEW_IDS and "objectid" not in id.types:
                raise _Misfit(f"it lacks `{(*id.other_names, '_id')[0]}`, and no id of that type can be generated")
            else:
                document["_id"] = _NEW_IDS.get(id.types, ObjectId)()
        return self._object(document, outline, "", (_ALL_LEVELS if has_paths else 1) if self._has_cells else 0)

    def _object(self, document: Document, model: Outline | FieldOutline, parent: str, cell_levels: int) -> Document:
        """The values of the first `cell_levels` are cells. Deeper ones are JSON, in which an empty text is a text."""
        if model.forbids_other_fields and not self._has_code:
            known = {*(one.name for one in model.fields), *(() if parent else ("_id",))}
            if unknown := document.keys() - known:
                raise _Misfit(f"the model forbids the field `{parent}{min(unknown)}`")
        for field in model.fields:
            name, path = field.name, parent + field.name
            if cell_levels > 0 and name in document and self._is_empty(document[name]):
                _fill_empty_cell(document, field)
            if name in document:
                document[name] = self._value(document[name], field, path, cell_levels - 1)
            elif field.is_required and not self._has_code:
                raise _Misfit(f"it lacks `{path}`, which has no plain default")
        return document

    def _value(self, given: Any, field: FieldOutline, path: str, cell_levels: int = 0) -> Any:
        if given is None and field.allows_none:
            return None
        if not (field.choices or field.class_name or field.alternatives) and _is_as_declared(given, field.types):
            return given
        try:
            value = _checked(given, field, path)
            if field.alternatives:
                return self._of_union(value, field, path, cell_levels)
        except _Misfit:
            if self._has_code:
                return given
            raise
        if isinstance(value, list):
            return self._items(value, field, path)
        if not isinstance(value, dict):
            return value
        if field.fields:
            return self._object(_with_stored_names(value, field.fields, f"{path}."), field, f"{path}.", cell_levels)
        if field.keys is not None:
            for key in value:
                self._value(key, field.keys, f"{path}.{key}")
        entries = field.entries
        return {key: self._value(one, entries, f"{path}.{key}") for key, one in value.items()} if entries else value

    def _items(self, items: list[Any], field: FieldOutline, path: str) -> list[Any]:
        if field.positions:
            if len(items) != len(field.positions):
                raise _Misfit(f"`{path}` has {len(items)} items, not {len(field.positions)}")
            return [self._value(items[at], one, f"{path}.{at}") for at, one in enumerate(field.positions)]
        each = field.items
        return [self._value(item, each, f"{path}.{at}") for at, item in enumerate(items)] if each else items

    def _of_union(self, value: Any, field: FieldOutline, path: str, cell_levels: int) -> Any:
        """An alternative that takes the value as it is comes before one that converts it."""
        strict, fitting, reasons = ModelFit((), tuple(self._empty)) if self._has_code else self, [], []
        for one in field.alternatives:
            try:
                fitting.append(strict._value(deepcopy(value), one, path, cell_levels))
            except _Misfit as misfit:
                reasons.append(str(misfit))
        if not fitting:
            raise _Misfit("; and ".join(dict.fromkeys(reasons)))
        return value if value in fitting else fitting[0]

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
    if not (field.types or field.class_name or field.alternatives):
        return
    is_text = "text" in field.types and field.class_name in ("", "SecretStr") and document[field.name] is not None
    if field.allows_none:
        document[field.name] = None
    elif not is_text or (field.choices and "" not in field.choices):
        del document[field.name]


def _is_as_declared(value: Any, types: tuple[str, ...]) -> bool:
    """Whether a usual scalar needs neither a conversion nor a further check."""
    kind = type(value)
    return _USUAL_TYPES.get(kind) in types and (kind is not int or -(2**63) <= value < 2**63)


def _checked(given: Any, field: FieldOutline, path: str) -> Any:
    """Return a value in its stored form, without a look at its parts. Raises _Misfit."""
    value = _converted(given, field.types)
    if not (reason := _misfit(value, field)):
        try:
            return stored_form(field.class_name, value) if field.class_name else value
        except NeedsModel:
            raise _Misfit(f"only its code can check this {field.class_name} in `{path}`; use --module") from None
        except ValueError, OverflowError:
            reason = f"a valid {field.class_name}"
    raise _Misfit(f"`{path}` is {extended_json(value)[:_SHOWN_CHARACTERS_MAX]}, not {reason}")


def _misfit(value: Any, field: FieldOutline) -> str:
    """Say what the value should be, or return "" if it fits."""
    if not field.types:
        return ""
    if field.choices:
        return "" if value in field.choices else f"one of {', '.join(map(repr, field.choices))}"
    return "" if any(_has_type(value, kind) for kind in field.types) else f"of the type {' or '.join(field.types)}"


def _converted(value: Any, types: tuple[str, ...]) -> Any:
    """Return a value of another type as one of these, if it is their text or an equal number."""
    if type(value) in (int, Int64, float, LongFloat) and "decimal" in types:
        own = "float" if isinstance(value, float) else "int"
        if own not in types or (isinstance(value, LongFloat) and value.loses_digits):
            value, types = value.text if isinstance(value, LongFloat) else str(value), ("decimal",)
    for kind in types:
        if _has_type(value, kind):
            return value
    for kind in types:
        with suppress(ValueError, ArithmeticError, InvalidId):
            if isinstance(value, str) and kind in _FROM_TEXT:
                return _FROM_TEXT[kind](value)
            if isinstance(value, Decimal128) and kind == "float":
                return float(value.to_decimal())
            if isinstance(value, float | Decimal128) and kind == "int":
                return _whole_number(value)
    return value


def _whole_number(value: float | Decimal128) -> int:
    number = Decimal(value.text if isinstance(value, LongFloat) else str(value))
    if abs(number) >= 2**63 or number != int(number):
        raise ValueError(value)
    return int(number)


def _has_type(value: Any, kind: str) -> bool:
    if isinstance(value, bool):
        return kind == "bool"
    if isinstance(value, int):
        return kind in ("int", "float") and -(2**63) <= value < 2**63
    if isinstance(value, float | Decimal128):
        return kind == ("float" if isinstance(value, float) else "decimal")
    if isinstance(value, datetime):
        return kind == "date" or (kind == "day" and value.time() == time())
    if isinstance(value, Binary):
        return kind == "uuid" and value.subtype == UUID_SUBTYPE
    classes = {"text": str, "objectid": ObjectId, "uuid": UUID, "array": list, "object": dict}
    return isinstance(value, classes.get(kind, ()))
