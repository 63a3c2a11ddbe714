"""Derives from a model in which other forms a document can hold the value at a path, and still be read."""

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from decimal import Decimal
from enum import Enum
from types import NoneType
from typing import Any, Final, Literal, NamedTuple
from uuid import UUID

from bson import Binary, Decimal128, Int64, ObjectId

from zkv.client.models.building import build
from zkv.client.models.dict_keys import changed_keys
from zkv.client.models.factories import made_by, varies
from zkv.client.models.form_checks import stored_types
from zkv.client.models.kinds import conditions, reads_any_value
from zkv.client.models.libraries import SAMPLES, schema_of
from zkv.client.models.mapping import ModelMapping
from zkv.client.models.shapes import (
    Field,
    Shape,
    converts_objects,
    extra_of,
    fields_in,
    has_hooks,
    is_array,
    is_model,
    is_pydantic,
)
from zkv.client.models.text_forms import changed_texts
from zkv.client.models.values import Values
from zkv.documents.store.catalogue.forms import NO_UUID_TESTS, TYPE_NAMES, Cause, Deviation
from zkv.documents.store.layout.bson_codec import Document, encode
from zkv.documents.text.fields import ALL_FIELDS
from zkv.documents.values.indexed_values import index_values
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
_ARRAY_DEPTH_MAX: Final = 8  # an alias can contain itself
_NAMES: Final = {"$map": {"input": {"$objectToArray": "$$this"}, "in": "$$this.k"}}
_BSON_TYPES: Final[dict[type, str]] = {
    **{kind: TYPE_NAMES[rank] for kind, rank in _RANKS.items()},
    int: "int",
    Int64: "long",
    float: "double",
    Decimal128: "decimal",
    list: "array",
    NoneType: "null",
}


class _Step(NamedTuple):
    """A field of the model `kind` on a path, and the `rest` of the path within that field."""

    kind: Any
    field: Field
    rest: Sequence[str]


def deviations(mapping: ModelMapping[Any], path: str) -> tuple[Deviation, ...]:
    """List the deviations that are possible at a stored path."""
    if path == ALL_FIELDS:  # a default matters only to a search for its words; all other deviations share one guard
        defaults = [one for one in _of_texts(mapping, mapping.fields, "") if one.cause is Cause.DEFAULT]
        return (*defaults, Deviation(path, Cause.NESTED))
    base, steps, shape = _follow(mapping, path)
    if not steps or (path == mapping.tag and mapping.kinds):  # only a stored tag counts
        return ()
    values = Values(mapping.times)
    of_missing = () if path == "_id" else _of_missing_field(base, steps, values, is_kind=bool(mapping.kinds))
    shapes = _indexed_shapes(shape)
    of_parts = [base] if path != "_id" and any(one.models or _has_deep_values(one) for one in shapes) else []
    if patterns := tuple(dict.fromkeys(pattern for one in shapes for pattern in changed_texts(one))):
        of_parts.append(base._replace(cause=Cause.SPELLING, values=patterns))
    if dicts := tuple(one for one in _prefixes(path) if changed_keys(_indexed(_follow(mapping, one)[2]))):
        of_parts.append(base._replace(cause=Cause.KEY, values=dicts))
    has_validator = any(step.field.converts or converts_objects(step.kind) for step in steps)
    if path != "_id" and (has_validator or any(map(converts_objects, _indexed(shape).models))):
        return (*of_missing, base._replace(cause=Cause.VALIDATOR, values=_kept_types(steps, values)), *of_parts)
    of_types = dict.fromkeys(found for one in shapes for found in _of_types(base, steps, one, values))
    return (*of_missing, *of_types, *of_parts)


def selector(mapping: ModelMapping[Any], path: str, place: int) -> bytes:
    """Encode a filter for the documents with the deviation at this place of `deviations`, or return b"" if none can."""
    tests = list(_tests(mapping, deviations(mapping, path)[place]))
    if not tests:
        return b""
    deviates = tests[0] if len(tests) == 1 else {"$or": tests}
    return encode({"$and": [deviates, *conditions(mapping.model, mapping.fields, "")]})


def values_of_factories(mapping: ModelMapping[Any], path: str) -> list[Any] | None:
    """Implement `Form.values_of_factories`."""
    steps = _follow(mapping, path)[1]
    found: list[Any] = []
    values: list[Any] | None
    for step in steps:
        if not step.field.has_factory:
            values = [] if _default_values(step, steps, Values(mapping.times)) is not None else None
        elif not varies(step.field):
            constant = step._replace(field=step.field._replace(is_constant=True))
            values = _default_values(constant, steps, Values(mapping.times))
        else:  # a top-level field then counts as missing
            values = [] if step is steps[0] and made_by(step.field) and not has_hooks(step.kind) else None
        if values is None:
            return None
        found += values
    return found


def varying_part(mapping: ModelMapping[Any], path: str) -> list[str]:
    """Return the names of a path up to its first nested field whose default can vary, or none."""
    names, step = path.split("."), next((one for one in _follow(mapping, path)[1][1:] if varies(one.field)), None)
    return names[: len(names) - len(step.rest)] if step else []


class TextField(NamedTuple):
    """A field that reads text as another type. `kind` is that class, or `object` if a validator reads the text."""

    shape: Shape
    kind: type


def text_field(mapping: ModelMapping[Any], path: str) -> TextField | None:
    """Describe the values or items at a stored path, if the model stores no text there but can read it."""
    _, steps, shape = _follow(mapping, path)
    shape = _indexed(shape)
    for one in deviations(mapping, path):
        if one.cause is Cause.NO_UUID or (one.cause is Cause.TYPE and STRING in one.values):
            return TextField(shape, object if steps[-1].field.converts else shape.only)
        if one.cause is Cause.VALIDATOR and str not in (stored_types(shape, Values(mapping.times)) or {str}):
            return TextField(shape, object)
    return None


def _follow(mapping: ModelMapping[Any], path: str) -> tuple[Deviation, list[_Step], Shape]:
    """Return what all deviations at a path share, the fields on the path, and the shape at its end."""
    first, *rest = path.split(".")
    steps = [_Step(mapping.model, field, rest) for field in mapping.fields if field.stored == first]
    if not steps:
        return Deviation(path, Cause.NESTED), [], Shape()
    shape, has_nulls, has_arrays = steps[0].field.shape, False, False
    for at, name in enumerate(rest):
        has_arrays = has_arrays or bool(shape.items.options)
        has_nulls = has_nulls or has_arrays or shape.allows_none or len(shape.models) != 1
        kinds = [*shape.models, *shape.items.models]
        fields = [(kind, one) for kind in kinds for one in fields_in(kind) if one.stored == name]
        found = [_Step(kind, one, rest[at + 1 :]) for kind, one in fields]
        steps += found
        inner = [one.field.shape for one in found] or [shape.entries, shape.items]
        shape = Shape(*(annotation for one in inner for annotation in one.annotations))
    base = Deviation(path, Cause.NESTED, has_nulls=has_nulls or shape.allows_none, has_arrays=has_arrays)
    return base, steps, shape


def _kept_types(steps: Sequence[_Step], values: Values) -> tuple[type, ...]:
    """List the classes that a top-level field stores, if only a value of another class can deviate by a validator."""
    kind, field, rest = steps[0]
    return () if rest or converts_objects(kind) else tuple(stored_types(field.shape, values) or ())


def _indexed(shape: Shape) -> Shape:
    return shape.items if shape.items.options and len(shape.options) == 1 else shape


def _indexed_shapes(shape: Shape) -> list[Shape]:
    """List the shapes of the values that an index has. A union of an array and something else has two."""
    return [shape, shape.items] if shape.items.options and len(shape.options) > 1 else [_indexed(shape)]


def _has_deep_values(shape: Shape) -> bool:
    """Whether an indexed dict or array has values that a read may convert. Texts and coordinates do not count."""
    if any(kind not in (str, object) for kind, _ in shape.entries.options):
        return True
    inner = shape.items
    for _ in range(_ARRAY_DEPTH_MAX):
        if any(kind not in (str, object, int, float) and not is_array(kind) for kind, _ in inner.options):
            return True
        inner = inner.items
    return False


def _prefixes(path: str) -> list[str]:
    names = path.split(".")
    return [".".join(names[:end]) for end in range(1, len(names) + 1)]


def _of_texts(mapping: ModelMapping[Any], fields: Sequence[Field], prefix: str) -> Iterator[Deviation]:
    """Yield the deviations of the fields that can hold text, at any depth."""
    for path in dict.fromkeys(prefix + field.stored for field in fields):
        base, steps, shape = _follow(mapping, path)
        inner = _indexed(shape)
        own = stored_types(inner, Values(mapping.times))
        if own is None or own & {str, dict, list}:
            yield from (one for one in deviations(mapping, path) if one.cause not in (Cause.NESTED, Cause.KEY))
        if _has_unreachable_models(inner, steps):
            yield base
        else:
            yield from _of_texts(mapping, [one for kind in inner.models for one in fields_in(kind)], f"{path}.")


def _has_unreachable_models(shape: Shape, steps: Sequence[_Step]) -> bool:
    """No filter reaches each depth of a model that contains itself, or each key of a dict."""
    return bool(_indexed(shape.entries).models) or any(step.kind in shape.models for step in steps)


def _of_missing_field(base: Deviation, steps: Sequence[_Step], values: Values, *, is_kind: bool) -> Iterator[Deviation]:
    found = [_default_values(step, steps, values) for step in steps]
    if None in found:
        made = made_by(steps[0].field)
        # The documents of other kinds can lack the field for ever, so each range of times would read them.
        has_nulls = base.has_nulls or (is_kind and made is not None)
        yield base._replace(cause=Cause.COMPUTED, made=made, has_nulls=has_nulls)
    if defaults := tuple(value for some in found for value in some or ()):
        yield base._replace(cause=Cause.DEFAULT, values=defaults)


def _default_values(step: _Step, steps: Sequence[_Step], values: Values) -> list[Any] | None:
    """List the index values of a default, apart from null. Returns None if only a read can tell them."""
    field = step.field
    if field.is_required:
        return []
    if field.default is None or field.has_factory or field.has_derived_default:
        return None
    if any(has_hooks(one.kind) for one in steps):
        return None
    try:
        default = values.store(field.default(), field.shape, field.name)
    except ValueError:
        return None
    return [one for one in index_values({"value": default}, ".".join(["value", *step.rest])) if one is not None]


def _of_types(base: Deviation, steps: Sequence[_Step], shape: Shape, values: Values) -> Iterator[Deviation]:
    if shape.only is UUID and base.path != "_id":
        yield base._replace(cause=Cause.NO_UUID)
        return
    own = stored_types(shape, values) or set()
    ranks = set(_accepted_ranks(steps, shape)) if own else set()
    if base.path == "_id":  # see `Form.other_ids`
        ranks.discard(BINARY)
    own_ranks = sorted({_RANKS[kind] for kind in own if kind in _RANKS})
    runs: dict[int, list[int]] = {}  # the types between two of the field's own form one range of an index
    for rank in sorted(ranks.difference(own_ranks)):
        runs.setdefault(sum(one < rank for one in own_ranks), []).append(rank)
    for run in runs.values():
        yield base._replace(cause=Cause.TYPE, values=tuple(run))
    if shape.only in (float, Decimal):
        yield base._replace(cause=Cause.ROUNDING, values=(shape.only,))


def _accepted_ranks(steps: Sequence[_Step], shape: Shape) -> Iterator[int]:
    """Yield the BSON types that a read does not refuse as such."""
    for step in steps:
        if is_pydantic(step.kind):
            yield from schema_of(step.kind).field(step.field.name).accepted_ranks
    for kind, _ in () if is_pydantic(steps[-1].kind) else shape.options:
        if reads_any_value(kind):
            yield from SAMPLES
        elif kind is not Literal and not (kind in shape.models or is_array(kind) or issubclass(kind, Enum | Mapping)):
            yield from (rank for rank, samples in SAMPLES.items() if any(_may_build(kind, one) for one in samples))


def _may_build(kind: type, sample: Any) -> bool:
    try:
        build(kind, sample)
    except (ValueError, TypeError) as error:
        return not str(error).startswith("Expected `")  # so msgspec refuses a type
    return True


def _tests(mapping: ModelMapping[Any], deviation: Deviation) -> Iterator[Document]:
    """Yield filters on stored documents. Each document with the deviation matches one of them."""
    path, cause = deviation.path, deviation.cause
    _, steps, shape = _follow(mapping, path)
    if path == ALL_FIELDS:
        for inner in _of_texts(mapping, mapping.fields, ""):
            if inner.cause is not Cause.DEFAULT:
                yield from _tests(mapping, inner)
    elif cause is Cause.VALIDATOR:
        yield from _validator_tests(mapping, path.split("."), steps)
    elif cause is Cause.NO_UUID:
        yield from ({path: test} for test in NO_UUID_TESTS)
    elif cause is Cause.SPELLING:
        yield from ({path: {"$regex": pattern}} for pattern in deviation.values)
    elif cause is Cause.KEY:
        yield from (_has_changed_key(mapping, one) for one in deviation.values)
    elif cause is Cause.TYPE:
        yield {path: {"$type": [TYPE_NAMES[rank] for rank in deviation.values]}}
    elif cause is Cause.ROUNDING:
        yield {path: {"$type": "double" if deviation.values[0] is Decimal else "decimal"}}
    elif cause is Cause.NESTED:
        for one in _indexed_shapes(shape):
            yield from _nested_tests(mapping, path, one, steps)
    else:
        for step in steps:
            defaults = _default_values(step, steps, Values(mapping.times))
            if defaults if cause is Cause.DEFAULT else defaults is None:
                yield _missing(step, path.split(".")[: -1 - len(step.rest)], "")


def _validator_tests(mapping: ModelMapping[Any], names: list[str], steps: Sequence[_Step]) -> Iterator[Document]:
    values = Values(mapping.times)
    for path in _prefixes(".".join(names)):
        shape = _follow(mapping, path)[2]
        own, of_items = stored_types(shape, values), stored_types(shape.items, values)
        if own and of_items is not None:
            yield {path: {"$type": _other_types(own | of_items)}}
        if own and list in own:  # `$type` also tests the items of an array
            yield {path: {"$type": _other_types(own), "$not": {"$type": "array"}}}
    is_supplied = False
    for step in steps:
        is_supplied = is_supplied or converts_objects(step.kind)
        if is_supplied:
            yield _missing(step._replace(kind=None), names[: -1 - len(step.rest)], "")
        is_supplied = is_supplied or step.field.converts


def _other_types(own: set[type]) -> list[str]:
    return sorted({*_BSON_TYPES.values(), "timestamp", "regex"}.difference(map(_BSON_TYPES.get, own)))


def _nested_tests(mapping: ModelMapping[Any], path: str, shape: Shape, steps: Sequence[_Step]) -> Iterator[Document]:
    if _has_unreachable_models(shape, steps):
        yield {path: {"$type": "object"}}
        return
    if _has_deep_values(shape):
        yield {path: {"$type": "object" if shape.entries.options else "array"}}
    if shape.models:
        yield _has_other_names(mapping, path, shape)
    for name in dict.fromkeys(field.stored for kind in shape.models for field in fields_in(kind)):
        for inner in deviations(mapping, f"{path}.{name}"):
            if inner.cause not in (Cause.DEFAULT, Cause.COMPUTED):
                yield from _tests(mapping, inner)


def _has_object(mapping: ModelMapping[Any], path: str, condition: Document) -> Document:
    """Build the filter for an object at the path that meets a condition on `_NAMES`."""
    parts = []
    for prefix in _prefixes(path):
        parent, _, name = prefix.rpartition(".")
        if not (name.isdecimal() and _follow(mapping, parent)[2].items.options):
            parts.append(name)
    found: Any = ["$" + ".".join(parts)]
    for _ in parts:  # each can be an array
        items = {"$cond": [{"$isArray": "$$this"}, "$$this", ["$$this"]]}
        found = {"$reduce": {"input": found, "initialValue": [], "in": {"$concatArrays": ["$$value", items]}}}
    meets = {"$cond": [{"$eq": [{"$type": "$$this"}, "object"]}, condition, False]}
    return {"$expr": {"$anyElementTrue": [{"$map": {"input": found, "in": meets}}]}}


def _has_changed_key(mapping: ModelMapping[Any], path: str) -> Document:
    """Build the filter for a dict at the path with a key that a read may change."""
    patterns = changed_keys(_indexed(_follow(mapping, path)[2]))
    matches = {"$or": [{"$regexMatch": {"input": "$$this", "regex": {"$literal": one}}} for one in patterns]}
    return _has_object(mapping, path, {"$anyElementTrue": [{"$map": {"input": _NAMES, "in": matches}}]})


def _has_other_names(mapping: ModelMapping[Any], path: str, shape: Shape) -> Document:
    """Build the filter for an object at the path that does not have exactly the fields of a model, in their order."""
    differences = []
    for kind in shape.models:
        own = [one.stored for one in fields_in(kind)]
        declared = {"$slice": [_NAMES, len(own)]} if extra_of(kind) == "allow" else _NAMES
        differences.append({"$not": {"$eq" if is_model(kind) else "$setIsSubset": [declared, {"$literal": own}]}})
    return _has_object(mapping, path, {"$and": differences})


def _missing(step: _Step, parents: Sequence[str], prefix: str) -> Document:
    """Build the filter for an object at the path `parents` that lacks the field. Each parent can be an array."""
    if parents:
        parent = prefix + parents[0]
        in_item = _missing(step, parents[1:], "")
        in_object = _missing(step, parents[1:], f"{parent}.")
        return {"$or": [{parent: {"$elemMatch": in_item}}, in_object]}
    tests: list[Document] = [{prefix + step.field.stored: {"$exists": False}}]
    if prefix:
        tests.append({prefix[:-1]: {"$type": "object"}})
    if step.kind is None:  # a validator can supply its required fields too
        return {"$and": tests}
    others = [one for one in fields_in(step.kind) if one.name != "id"]  # at the top, that has another stored name
    return {"$and": [*tests, *conditions(step.kind, others, prefix)]}
