"""Converts the results of a pipeline to dicts with the names and values of Python, or to the caller's model."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import timedelta
from decimal import Decimal
from functools import cache, lru_cache, partial
from typing import Any, Final

from bson import Decimal128

from zkv.client.models.building import by_either_library
from zkv.client.models.computed_shapes import as_object, document_shape, item_of
from zkv.client.models.loading import Convert
from zkv.client.models.mapping import ModelMapping
from zkv.client.models.pipelines import translated
from zkv.client.models.shapes import ANY, Shape
from zkv.documents.methods import Spec
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.values.decimals import as_decimal

_PLANS_MAX: Final = 1_024  # the keys of a dict can make any number
_mapping_of: Final[Callable[..., ModelMapping[Any]]] = lru_cache(256)(ModelMapping)


class ModelPipeline:
    """The translated `stages` of a pipeline, and what reads its results. Raises CodecError."""

    def __init__(self, mapping: ModelMapping[Any], pipeline: Sequence[Spec], into: type[Any] | None) -> None:
        self._mapping, self._loader = mapping, mapping.values().loader
        self._into = None if into is None else _mapping_of(into, mapping.times, mapping.collection)
        with mapping.refusing("the pipeline is invalid"):
            self.stages, self._shape = translated(mapping, pipeline, document_shape(mapping))
        # Each decision is made once for a shape, and for the names or the class of its values.
        self._converter: Callable[[Shape, Any], Convert] = cache(self._choose_converter)
        self._plan: Callable[..., list[tuple[str, str, Convert]]] = lru_cache(_PLANS_MAX)(self._make_plan)
        self._targets = lru_cache(_PLANS_MAX)(_targets)
        self._shape_of_model: Callable[[Any], Shape] = cache(Shape)
        self._item = lru_cache(_PLANS_MAX)(_item)

    def read(self, result: Document) -> Any:
        """Convert one result. Raises CodecError."""
        if self._into is None:
            return self._mapping.attempt("a result cannot be read", self._object, self._shape, result)
        what = f"a result of the pipeline is not a valid {self._into.model.__name__}"
        return self._mapping.attempt(what, self._model, self._into, result)

    def _object(self, shape: Shape, stored: Document) -> Document:
        plan = self._plan(self._variant(stored, shape), tuple(stored), *map(type, stored.values()))
        return {name: stored[key] if convert is None else convert(stored[key]) for key, name, convert in plan}

    def _array(self, shape: Shape, stored: list[Any]) -> list[Any]:
        converters = map(self._converter, self._items(stored, shape), map(type, stored))
        return [one if convert is None else convert(one) for one, convert in zip(stored, converters, strict=True)]

    def _make_plan(self, shape: Shape, keys: tuple[str, ...], *kinds: type) -> list[tuple[str, str, Convert]]:
        kind_of = dict(zip(keys, kinds, strict=True))
        return [(key, name, self._converter(inner, kind_of[key])) for key, name, inner in _fields(shape, *keys)]

    def _model(self, into: ModelMapping[Any], result: Document) -> Any:
        return into.load(self._as_stored_by(result, self._shape, into.shape))

    def _as_stored_by(self, stored: Any, shape: Shape, wanted: Shape) -> Any:
        """Give the fields the names under which the `wanted` model stores them."""
        if isinstance(stored, list):
            return list(map(self._as_stored_by, stored, self._items(stored, shape), self._items(stored, wanted)))
        if not isinstance(stored, dict):
            return stored
        targets = self._targets(self._variant(stored, shape), wanted, *stored)
        return {name: self._as_stored_by(stored[key], inner, target) for key, inner, name, target in targets}

    def _variant(self, stored: Document, shape: Shape) -> Shape:
        return self._shape_of_model(self._loader.model_of(stored, shape)) if shape.models[1:] else shape

    def _items(self, stored: list[Any], shape: Shape) -> list[Shape]:
        if issubclass(shape.only, tuple):
            return [self._item(shape, at) for at in range(len(stored))]
        return [self._item(shape, 0)] * len(stored)

    def _choose_converter(self, shape: Shape, kind: type) -> Convert:
        if issubclass(kind, dict | list):
            return partial(self._object if issubclass(kind, dict) else self._array, shape)
        if shape.only is Decimal and issubclass(kind, int) and kind is not bool:  # the sum of no values is the int 0
            return Decimal
        if shape.only is timedelta and issubclass(kind, Decimal128):  # a product with a Decimal
            return lambda seconds: timedelta(seconds=float(as_decimal(seconds)))
        if kind is str and not shape.choices and shape.only not in (str, object):
            return partial(_parsed, shape.only)
        return self._loader.converter(shape, kind)


def _fields(shape: Shape, *keys: str) -> list[tuple[str, str, Shape]]:
    """List the stored name, the name in Python and the shape of each field. As a read does, skip undeclared ones."""
    known, found = as_object(shape), []
    for key in keys:
        if (name := known.names.get(key)) is not None:
            found.append((key, name, known.fields[name][1]))
        elif (known.entries.options or not shape.models) and key not in known.fields:
            found.append((key, key, known.entries if known.entries.options else ANY))
    return found


def _targets(shape: Shape, wanted: Shape, *keys: str) -> list[tuple[str, Shape, str, Shape]]:
    """Pair the stored name and shape of each field with those in the `wanted` model, whose `id` can take an `_id`."""
    target, fields, found = as_object(wanted), _fields(shape, *keys), []
    names = {name for _, name, _ in fields}
    for key, name, inner in fields:
        others = [one for one in (key, "id" if key == "_id" else key) if one not in names]
        own = next((one for one in map(target.own_name, (name, *others)) if one in target.fields), None)
        if own is not None:
            found.append((key, inner, *target.fields[own]))
        elif name != "_id" or not wanted.models:
            found.append((key, inner, name, target.entries))
    return found


def _item(shape: Shape, at: int) -> Shape:
    return shape.item(at) if issubclass(shape.only, tuple) else item_of(shape)


def _parsed(kind: type, text: str) -> Any:
    """Return the URL, path or the like that is stored as this text. A document of another kind can have any text."""
    with suppress(ValueError, TypeError):
        return by_either_library(kind, text)
    return text
