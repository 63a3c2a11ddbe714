"""Applies a projection to documents: keeps, removes and computes fields as a tree of field names says."""

from collections.abc import Callable, Mapping
from enum import Enum
from typing import Any, NamedTuple

from zkv.documents.expressions import Evaluate, Variables
from zkv.documents.meter import each
from zkv.documents.scalars.sizes import (
    metered,
    produced,
)
from zkv.documents.values import MISSING
from zkv.documents.values.paths import as_document

_FEW = 32  # fields; more need ticks


class Fate(Enum):
    """What happens to a field that the specification names without an expression."""

    KEPT = "kept"
    LEFT_OUT = "left out"


class Shape(NamedTuple):
    """One level of a compiled projection. It applies to a document, or to each document in an array.

    `fields` says for each name whether it is kept, left out, computed, or has a Shape of its own. `keeps_others` says
    whether unnamed fields stay. `computes` says whether there is an expression on this level or below.
    """

    fields: "dict[str, Fate | Evaluate | Shape]"
    keeps_others: bool
    computes: bool


def shaping(shape: Shape) -> Callable[[Mapping[str, Any], Variables], dict[str, Any]]:
    """Return a function of a document and variables that applies the projection `shape` and returns a new document."""

    def transform(document: Mapping[str, Any], variables: Variables) -> dict[str, Any]:
        return _shape_document(shape, document, document, variables)

    is_flat = all(type(part) is Fate for part in shape.fields.values())
    return transform if is_flat else metered(transform)


def _shape_document(shape: Shape, document: Mapping[str, Any], root: Any, variables: Variables) -> dict[str, Any]:
    """Return a new document with the fields kept, removed and computed as `shape` says.

    Expressions are evaluated on `root`, the top-level document. Computed fields come after the kept ones. If all others
    are kept, a computed field keeps its old place.
    """
    fields, keeps_others = shape.fields, shape.keeps_others
    result: dict[str, Any] = {}
    for name, value in document.items() if len(document) < _FEW else each(document.items()):
        part = fields.get(name)
        if part is None:
            if keeps_others:
                result[name] = value
        elif part is Fate.KEPT:
            result[name] = value
        elif type(part) is Shape:
            shaped = _shape_value(part, value, root, variables)
            if shaped is not MISSING:
                result[name] = shaped
        elif keeps_others and part is not Fate.LEFT_OUT:
            result[name] = value
    if shape.computes:
        _compute(fields, document, result, root, variables)
    return result


def _compute(
    fields: Mapping[str, Any], document: Mapping[str, Any], result: dict[str, Any], root: Any, variables: Variables
) -> None:
    for name, part in fields.items() if len(fields) < _FEW else each(fields.items()):
        if type(part) is Fate:
            continue
        if type(part) is not Shape:
            value = part(root, variables)
        elif part.computes and name not in document:
            value = produced(_shape_document(part, {}, root, variables))
        else:
            continue
        if value is MISSING:
            result.pop(name, None)
        else:
            result[name] = value


def _shape_value(shape: Shape, value: Any, root: Any, variables: Variables) -> Any:
    if isinstance(value, list):
        parts = [_shape_value(shape, item, root, variables) for item in each(value)]
        return produced([part for part in parts if part is not MISSING])
    document = as_document(value)
    if document is None and not shape.computes:
        return value if shape.keeps_others else MISSING
    return produced(_shape_document(shape, document or {}, root, variables))
