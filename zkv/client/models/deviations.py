"""Derives from a model in which other forms a document can hold the value at a path, and still be read."""

from collections.abc import Iterator, Sequence
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any, Final, NamedTuple
from uuid import UUID

from bson import Binary, Decimal128, ObjectId

from zkv.client.models.form_checks import stored_types
from zkv.client.models.mapping import ModelMapping
from zkv.client.models.shapes import Field, Shape, fields_in, has_hooks, is_pydantic
from zkv.client.models.values import Values
from zkv.documents.store.catalogue.forms import Cause, Deviation
from zkv.documents.values.index_entries import index_values
from zkv.documents.values.order import BINARY, BOOLEAN, DATE, NUMBER, OBJECT, OBJECT_ID, STRING

_RANKS: Final[dict[type, int]] = {
    **dict.fromkeys((int, float, Decimal128), NUMBER),
    **dict.fromkeys((bytes, Binary), BINARY),
    str: STRING,
    dict: OBJECT,
    ObjectId: OBJECT_ID,
    bool: BOOLEAN,
    datetime: DATE,
}
_FROM_TEXT: Final = (UUID, date, datetime, timedelta, Decimal, bytes)  # both libraries parse these
_BY_PYDANTIC: Final[dict[type, tuple[int, ...]]] = {  # what it also accepts, by the stored class
    int: (STRING, BOOLEAN),
    bool: (NUMBER, STRING),
    datetime: (NUMBER,),
}


class _Step(NamedTuple):
    """A field of the model `kind` on a path, and the `rest` of the path within that field."""

    kind: Any
    field: Field
    rest: Sequence[str]


def deviations(mapping: ModelMapping[Any], path: str) -> tuple[Deviation, ...]:
    """List the deviations that are possible at a stored path."""
    values, (first, *rest) = Values(mapping.times), path.split(".")
    steps = [_Step(mapping.model, field, rest) for field in mapping.fields if field.stored == first]
    if not steps:
        return ()
    shape, has_nulls, has_arrays = steps[0].field.shape, False, False
    for at, name in enumerate(rest):
        has_arrays = has_arrays or bool(shape.items.options)
        has_nulls = has_nulls or has_arrays or shape.allows_none or len(shape.models) != 1
        kinds = [*shape.models, *shape.items.models]
        found = [_Step(kind, one, rest[at + 1 :]) for kind in kinds for one in fields_in(kind) if one.stored == name]
        steps += found
        inner = [one.field.shape for one in found] or [shape.entries, shape.items]
        shape = Shape(*(annotation for one in inner for annotation in one.annotations))
    base = Deviation(path, Cause.OTHER, has_nulls=has_nulls or shape.allows_none, has_arrays=has_arrays)
    of_missing = () if path == "_id" else _of_missing_field(base, steps, values)
    if shape.items.options and len(shape.options) == 1:
        shape = shape.items
    return (*of_missing, *_of_types(base, steps, shape, values))


def _of_missing_field(base: Deviation, steps: Sequence[_Step], values: Values) -> Iterator[Deviation]:
    defaults = []
    for _, field, rest in steps:
        if field.is_constant and field.default is not None:
            try:
                default = values.store(field.default(), field.shape, field.name)
            except ValueError:  # only the model can convert this default
                yield base._replace(cause=Cause.NAME)
                continue
            defaults += [one for one in index_values({"value": default}, ".".join(["value", *rest])) if one is not None]
    if defaults:
        yield base._replace(cause=Cause.DEFAULT, values=tuple(defaults))
    if names := tuple(name for step in steps for name in step.field.other_names):
        is_declared = any(name != step.field.name for step in steps for name in step.field.other_names)
        # An index has the same entry for None and a missing field. An alias alone must not make queries read all Nones.
        yield base._replace(cause=Cause.NAME, values=names, is_sampled=base.has_nulls and not is_declared)


def _of_types(base: Deviation, steps: Sequence[_Step], shape: Shape, values: Values) -> Iterator[Deviation]:
    own = stored_types(shape, values) or set()
    is_lax = any(is_pydantic(step.kind) for step in steps)
    ranks = {STRING for kind, _ in shape.options if kind in _FROM_TEXT}
    ranks.update(rank for kind in own if is_lax for rank in _BY_PYDANTIC.get(kind, ()))
    if own and steps[-1].field.converts:
        ranks.update(_RANKS.values())
    own_ranks = sorted({_RANKS[kind] for kind in own if kind in _RANKS})
    runs: dict[int, list[int]] = {}  # the types between two of the field's own form one range of an index
    for rank in sorted(ranks.difference(own_ranks)):
        runs.setdefault(sum(one < rank for one in own_ranks), []).append(rank)
    for run in runs.values():
        yield base._replace(cause=Cause.TYPE, values=tuple(run))
    if shape.only in (float, Decimal):
        yield base._replace(cause=Cause.ROUNDING, values=(shape.only,))
    if is_lax or shape.models or shape.allows(UUID) or any(has_hooks(step.kind) for step in steps):
        yield base._replace(is_sampled=True)
