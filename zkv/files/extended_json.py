r"""Converts between BSON values and the lines of relaxed Extended JSON, so that a value keeps its type.

A stored object can have the fields of a typed value, as `{"$date": "today"}` has. Its dollar signs are then written as
`\u0024`, and only `parse_json` tells the two spellings apart. For other programs, both are the same JSON.
"""

import json
import re
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal, InvalidOperation
from typing import Any, Final

from bson import Code, DatetimeConversion, DBRef, Int64, json_util
from bson.errors import BSONError

from zkv.documents.store.layout.bson_codec import Document, Repeated
from zkv.documents.store.layout.exact_bson import without_bytes
from zkv.documents.values.order import SYMBOL_TYPE, Verbatim

_OPTIONS: Final = json_util.JSONOptions(datetime_conversion=DatetimeConversion.DATETIME_AUTO)
_UNDEFINED_TYPE, _POINTER_TYPE = 6, 12
_SINGLE_FIELDS: Final = (
    *("$oid", "$date", "$binary", "$uuid", "$timestamp", "$regex", "$regularExpression", "$code", "$minKey", "$maxKey"),
    *("$numberInt", "$numberLong", "$numberDouble", "$numberDecimal", "$symbol", "$undefined", "$dbPointer"),
)
_TYPED_FIELDS: Final = (
    *({name} for name in _SINGLE_FIELDS),
    {"$regex", "$options"},
    {"$binary", "$type"},
    {"$code", "$scope"},
)
_FIRST_FIELDS: Final = frozenset((*_SINGLE_FIELDS, "$ref"))
# In Python, a NUL stands for the escaped dollar sign, because no name in BSON has one.
_NUL_NAME: Final = re.compile(r'(?<!\\)"\\u0000(?=\w*": )')
_ESCAPED_NAME: Final = re.compile(r'(?<!\\)"\\u0024(?=\w*"\s*:)')
_RESEMBLES: Final = "an object has the fields of Extended JSON; zkv imports it as it is, but other programs may not"
_REPEATS: Final = "a field name is repeated, and only its last value is exported"
_CHANGES: Final = "JSON cannot hold a value exactly, such as an unknown flag of a regular expression"


def extended_json(value: object, remark: Callable[[str], None] = lambda _: None) -> str:
    """Encode a value, which can have exact parts. `remark` gets what an import may not restore."""
    text = json.dumps(_plain(value, remark), ensure_ascii=False)
    return _NUL_NAME.sub(r'"\\u0024', text) if "\\u0000" in text else text


class LongFloat(float):
    """A number of a JSON text that has other digits than its float. A decimal takes them from `text`."""

    text: str

    @property
    def loses_digits(self) -> bool:
        """Whether the text is more than a spelling of the float."""
        return not _spells(self.text, self)


_SEARCHED: Final = frozenset((dict, list, LongFloat))


def parse_json(text: str, *, keeps_digits: bool = False) -> Any:
    """Decode a value. An object with further fields beside those of a type stays an object. Raises ValueError.

    A number becomes a LongFloat if a float would lose digits of it. With `keeps_digits`, so does one such as 4.50.
    """
    text, escapes = _ESCAPED_NAME.subn(r'"\\u0000', text) if "\\u0024" in text else (text, 0)
    try:
        hook = _unescaped_or_typed if escapes else _typed
        return json.loads(text, object_hook=hook, parse_float=_with_digits if keeps_digits else _with_lost_digits)
    except (TypeError, AttributeError, LookupError, ArithmeticError, RecursionError, BSONError) as error:
        raise ValueError(error) from error


def lost_digits(document: Document) -> str:
    """Return a number of a parsed document of which its float loses digits, or ""."""
    pending: list[Any] = [document]
    for part in pending:
        if type(part) is not LongFloat:
            pending += [one for one in (part.values() if type(part) is dict else part) if type(one) in _SEARCHED]
        elif part.loses_digits:
            return part.text
    return ""


def without_repeated_names(fields: Document, remark: Callable[[str], None]) -> Document:
    """Return the fields of an exact form with only the last value of each name."""
    if Repeated not in map(type, fields):
        return fields
    remark(_REPEATS)
    return {name: value for name, value in fields.items() if type(name) is not Repeated}


def _with_digits(text: str) -> float:
    return number if repr(number := float(text)) == text else _long(text)


def _with_lost_digits(text: str) -> float:
    number = float(text)
    is_usual = 1e-300 < abs(number) < 1e12 and len(text.lstrip("-0.")) <= 17  # quicker than `_spells`
    return number if is_usual or _spells(text, number) else _long(text)


def _long(text: str) -> LongFloat:
    long = LongFloat(text)
    long.text = text
    return long


def _spells(text: str, number: float) -> bool:
    """Whether programs print the float as this text: in its shortest form, or rounded to any number of digits.

    Some choose a 16th or 17th digit that is not the nearest. That passes, except where the digit can be a cent.
    """
    digits = len(text.lower().partition("e")[0].replace(".", "").strip("-0"))
    if not digits or (digits <= 17 and 1e-300 < abs(number) < 1e12):
        return True
    with suppress(InvalidOperation):  # the exponent is huge
        return Decimal(text) in (Decimal(repr(number)), Decimal(f"{number:.{digits - 1}e}"))
    return False


def _is_typed(fields: Document) -> bool:
    if _FIRST_FIELDS.isdisjoint(fields):
        return False
    return fields.keys() in _TYPED_FIELDS or ("$ref" in fields and "$id" in fields)


def _plain(value: Any, remark: Callable[[str], None]) -> Any:
    """Return the value in the types that `json` encodes."""
    if value is None or type(value) in (str, int, bool):
        return value
    if isinstance(value, dict):
        return _plain_object(value, remark)
    if isinstance(value, list):
        return [_plain(one, remark) for one in value]
    if isinstance(value, Int64):
        return {"$numberLong": str(int(value))}
    if isinstance(value, DBRef):
        return {name: _plain(one, remark) for name, one in value.as_doc().items()}
    if isinstance(value, Code) and value.scope is not None:
        return {"$code": str(value), "$scope": _plain(value.scope, remark)}
    if isinstance(value, Verbatim):
        return _plain_verbatim(value, remark)
    return json_util.default(value, json_util.RELAXED_JSON_OPTIONS)


def _plain_object(fields: Document, remark: Callable[[str], None]) -> Document:
    plain = {name: _plain(one, remark) for name, one in without_repeated_names(fields, remark).items()}
    if not _is_typed(plain):
        return plain
    remark(_RESEMBLES)
    return {re.sub(r"^\$(?=\w*\Z)", "\0", name): one for name, one in plain.items()}


def _plain_verbatim(value: Verbatim, remark: Callable[[str], None]) -> Any:
    plain = _plain(value.decoded, remark)
    if value.kind == SYMBOL_TYPE:
        return {"$symbol": plain}
    if value.kind == _UNDEFINED_TYPE:
        return {"$undefined": True}
    if value.kind == _POINTER_TYPE:
        return {"$dbPointer": plain}
    remark(_CHANGES)
    return plain


def _unescaped_or_typed(fields: Document) -> Any:
    if not any(name.startswith("\0") for name in fields):
        return _typed(fields)
    return {re.sub(r"^\0", "$", name): one for name, one in fields.items()}


def _typed(fields: Document) -> Any:
    """Return the value that a JSON object stands for. A reference is a dict, because a DBRef has no exact parts."""
    if not _is_typed(fields):
        return fields
    if "$ref" in fields:
        reference = json_util.object_hook(fields, _OPTIONS)
        return dict(reference.as_doc()) if isinstance(reference, DBRef) else reference
    if "$dbPointer" in fields:
        pointer = json_util.object_hook({"$dbPointer": json_util.object_hook(fields["$dbPointer"])})
        return Verbatim(pointer, _POINTER_TYPE, _text_bytes(pointer.collection) + pointer.id.binary)
    if "$undefined" in fields:
        return Verbatim(None, _UNDEFINED_TYPE, b"")
    value = json_util.object_hook(without_bytes(fields) if "$scope" in fields else fields, _OPTIONS)
    return Verbatim(value, SYMBOL_TYPE, _text_bytes(value)) if "$symbol" in fields else value


def _text_bytes(text: str) -> bytes:
    data = text.encode() + b"\0"
    return len(data).to_bytes(4, "little") + data
