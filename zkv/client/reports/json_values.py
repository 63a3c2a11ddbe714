"""Converts a stored value to JSON, for a collection of dicts and for a field that has no single type of SQL.

A decimal becomes a text, because DuckDB reads each number of JSON that has a point as a float.
"""

from base64 import b64encode
from datetime import UTC, date, datetime, time
from functools import lru_cache
from math import isfinite
from types import NoneType
from typing import Any, Final

from bson import Binary, DBRef, Decimal128, Int64, ObjectId, json_util
from bson.binary import UUID_SUBTYPE

from zkv.client.models.shapes import ANY, Field, Shape, fields_in
from zkv.client.models.values import Values
from zkv.client.reports.secrets import is_secret
from zkv.documents.values.decimals import as_decimal

_AS_STORED: Final = frozenset((NoneType, str, bool, int))


def as_json(stored: Any, shape: Shape, values: Values) -> Any:
    """Return the value with the names of Python, without secrets, and with only classes that the encoder knows."""
    kind = type(stored)
    if kind in _AS_STORED or (isinstance(stored, float) and isfinite(stored)):
        return stored
    if kind is list:
        items = shape.items if shape.items.options and shape is not ANY else shape
        return [one if type(one) in _AS_STORED else as_json(one, items, values) for one in stored]
    if kind is dict or kind is DBRef:
        return _object(stored if kind is dict else dict(stored.as_doc()), shape, values)
    if kind is datetime:
        if shape.allows(date) and not shape.allows(datetime) and stored.time() == time():
            return stored.date()
        return stored if shape.is_naive(values.times == "naive") else stored.replace(tzinfo=UTC)
    return _scalar(stored)


def _object(stored: dict[str, Any], shape: Shape, values: Values) -> dict[str, Any]:
    entries = shape.entries if shape.entries.options and shape is not ANY else ANY
    if not shape.models:
        return {name: one if type(one) in _AS_STORED else as_json(one, entries, values) for name, one in stored.items()}
    fields, found = _fields(shape, values.model_of(stored, shape)), {}
    for name, one in stored.items():
        if field := fields.get(name):
            found[field.name] = as_json(one, field.shape, values)
        elif name not in fields and shape.entries.options:
            found.setdefault(name, as_json(one, entries, values))
    return found


@lru_cache(1_024)
def _fields(shape: Shape, model: Any) -> dict[str, Field | None]:
    """Return the fields of one model of a shape by their stored names. A secret of any of its models has None.

    An object can fit two models. So a field has the annotations of all of them, and hides the secrets of each.
    """
    declared = [one for kind in shape.models for one in fields_in(kind)]
    found: dict[str, Field | None] = {name: None for one in declared for name in one.names if is_secret(one.shape)}
    for field in fields_in(model):
        hints = [hint for one in declared if one.stored == field.stored for hint in one.shape.annotations]
        found.setdefault(field.stored, field._replace(shape=Shape(*hints)))
    return found


def _scalar(stored: Any) -> Any:
    if isinstance(stored, float):
        return str(stored)
    if isinstance(stored, Int64):
        return int(stored)
    if isinstance(stored, Decimal128):
        return as_decimal(stored)  # the encoder writes it as a text
    if isinstance(stored, ObjectId):
        return str(stored)
    if isinstance(stored, Binary) and stored.subtype == UUID_SUBTYPE and len(stored) == 16:
        return stored.as_uuid()
    if isinstance(stored, bytes):
        return b64encode(stored).decode()
    return as_json(json_util.default(stored, json_util.RELAXED_JSON_OPTIONS), ANY, Values("utc"))
