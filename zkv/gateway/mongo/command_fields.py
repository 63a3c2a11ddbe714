"""The types that the fields of commands can have, and the check of a command against them."""

from collections.abc import Mapping
from math import isfinite
from typing import Any, Final, NamedTuple

from bson import Binary, Decimal128, Int64

from zkv.documents.errors import Code, DocumentError
from zkv.documents.scalars.types import type_name

UNKNOWN_FIELD: Final = 40415
_NAME_CHARACTERS: Final = 100  # of a field in a message
_INT64_MAX: Final = 2**63 - 1


class Kind(NamedTuple):
    """The type that a field of a command must have. A null counts as a missing field.

    `what` names the type in errors. `types` are the Python types that BSON decodes it to. `fields` restricts the fields
    of a document, and `elements` the elements of an array. For these three, None allows anything.
    """

    what: str
    types: frozenset[type] | None
    fields: "Fields | None" = None
    elements: "Kind | None" = None


Fields = Mapping[str, Kind]

ANY: Final = Kind("anything", None)
BOOLEAN: Final = Kind("a boolean", frozenset({bool}))
FLAG: Final = Kind("a boolean or a number", frozenset({bool, int, Int64, float}))
NUMBER: Final = Kind("a number", frozenset({int, Int64, float, Decimal128}))
INTEGER: Final = Kind("an integer", frozenset({int, Int64, float}))
TEXT: Final = Kind("a string", frozenset({str}))
BYTES: Final = Kind("binary data", frozenset({bytes, Binary}))
DOCUMENT: Final = Kind("a document", frozenset({dict}))
ARRAY: Final = Kind("an array", frozenset({list}))
HINT: Final = Kind("a string or a document", frozenset({str, dict}))


def document_of(**fields: Kind) -> Kind:
    """Return the type of a document that may have only these fields."""
    return DOCUMENT._replace(fields=fields)


def array_of(elements: Kind) -> Kind:
    """Return the type of an array whose elements must all be of the given kind."""
    return ARRAY._replace(elements=elements)


def either(first: Kind, second: Kind) -> Kind:
    """Return the type that accepts the values of both kinds. They must have different Python types."""
    assert first.types is not None
    assert second.types is not None
    what, types = f"{first.what} or {second.what}", first.types | second.types
    return Kind(what, types, first.fields or second.fields, first.elements or second.elements)


def check_fields(path: str, given: Mapping[str, Any], fields: Fields, *, takes_others: bool = False) -> None:
    """Raise DocumentError if a field is not of its kind in `fields`, or is unknown while `takes_others` is false.

    Null is accepted for each known field. `path` names the document in the error.
    """
    for name, value in given.items():
        kind = fields.get(name)
        if kind is None:
            if not takes_others:
                raise unknown_field(path, name)
        elif value is not None and kind.types is not None:
            found = type(value)
            if found not in kind.types or found is float or kind.fields is not None or kind.elements is not None:
                check_value(f"{path}.{name}", value, kind)


def check_value(path: str, value: Any, kind: Kind) -> None:
    """Raise DocumentError unless the value is of this kind."""
    found = dict if isinstance(value, dict) else type(value)
    if kind.types is not None and found not in kind.types:
        raise DocumentError(f"the field '{path}' must be {kind.what}, not {type_name(value)}", Code.TypeMismatch)
    if found is float and kind is INTEGER and not (isfinite(value) and value.is_integer() and abs(value) <= _INT64_MAX):
        raise DocumentError(f"the field '{path}' must be an integer of 64 bits", Code.TypeMismatch)
    if found is dict and kind.fields is not None:
        check_fields(path, value, kind.fields)
    elif found is list and kind.elements is not None:
        for element in value:
            check_value(path, element, kind.elements)


def unknown_field(path: str, name: str) -> DocumentError:
    """The error for a field that the document at `path` cannot have."""
    return DocumentError(f"BSON field '{path}.{name[:_NAME_CHARACTERS]}' is an unknown field.", UNKNOWN_FIELD)


SESSION: Final = document_of(id=BYTES)
CURSOR: Final = document_of(batchSize=INTEGER)
# Every command accepts these fields. `read_concern` and `write_concern` check the two concerns.
GENERIC_FIELDS: Final[Fields] = {
    **dict.fromkeys(("$db", "apiVersion"), TEXT),
    **dict.fromkeys(("lsid", "$clusterTime", "$readPreference", "readConcern", "writeConcern"), DOCUMENT),
    **dict.fromkeys(("txnNumber", "maxTimeMS", "maxTimeMSOpOnly", "stmtId"), INTEGER),
    **dict.fromkeys(("apiStrict", "apiDeprecationErrors", "autocommit", "startTransaction"), BOOLEAN),
    **dict.fromkeys(("allowDiskUse", "bypassEmptyTsReplacement", "rawData"), FLAG),
    "stmtIds": ARRAY,
    "comment": ANY,
}
