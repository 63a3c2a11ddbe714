"""Finds the stored item of each item that a model shows in a list.

A set or a validator can reorder or drop items, and a read converts their types and names. So each stored item is read
alone, and compared with the shown ones. All values here are BSON.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from zkv.client.models.building import by_either_library
from zkv.client.models.shapes import Shape, fields_in
from zkv.client.models.values import StoredSet, Values
from zkv.documents.values import MISSING, sort_key


class Alignment(NamedTuple):
    """`items` has the stored version of each shown item, or MISSING.

    It is not sure if a validator of the whole list has changed the items, and the rest allows two answers.
    """

    items: list[Any]
    is_sure: bool = True


def aligned(values: Values, stored: list[Any], shown: list[Any], shape: Shape) -> Alignment:
    """Match the two versions of a list that has this shape."""
    if _contains(stored, shown):
        return Alignment(stored)
    read = _read_alone(values, stored, shape)
    if {dict, list}.isdisjoint(map(type, stored)):
        return Alignment(stored if _contains(read, shown) else shown)
    places = _nearest(read, shown)
    is_sure = all(at is not None and _is_only_match(read, at, one) for at, one in zip(places, shown, strict=True))
    return Alignment([MISSING if at is None else stored[at] for at in places], is_sure)


def _contains(stored: Any, shown: Any) -> bool:
    """Whether the stored value has all that is shown, at the same places."""
    if isinstance(stored, dict) and isinstance(shown, dict):
        return all(name in stored and _contains(stored[name], one) for name, one in shown.items())
    if isinstance(stored, list) and isinstance(shown, list):
        return len(stored) == len(shown) and all(map(_contains, stored, shown))
    return sort_key(stored) == sort_key(shown)


def _read_alone(values: Values, stored: Any, shape: Shape) -> Any:
    """Return a value as its own annotation reads it, or unchanged if only an outer validator can read it."""
    if isinstance(stored, list):
        return [_read_alone(values, one, shape.item(at)) for at, one in enumerate(stored)]
    if isinstance(stored, dict) and shape.models:
        return _read_object(values, stored, shape)
    if isinstance(stored, dict):
        return {name: _read_alone(values, one, shape.entries) for name, one in stored.items()}
    if not shape.allows(type(stored)) and not shape.allows(object):
        for kind, _ in shape.options:
            with suppress(Exception):  # any error of a validator
                return values.store(by_either_library(kind, values.load(stored, shape)), shape, "an item")
    return stored


def _read_object(values: Values, stored: dict[str, Any], shape: Shape) -> Any:
    """The result lacks the defaults that can differ between two reads."""
    kind = values.model_of(stored, shape)
    generated = {one.stored for one in fields_in(kind) if not one.is_constant and not one.is_required} - stored.keys()
    with suppress(Exception):  # any error of a validator
        read = values.store(by_either_library(kind, values.load_fields(stored, kind)), shape, "an item")
        return {name: one for name, one in read.items() if name not in generated}
    return stored


def _nearest(stored: Sequence[Any], shown: Sequence[Any]) -> list[int | None]:
    """Give each shown item the position of the first remaining stored item that differs least."""
    left = list(range(len(stored)))
    places: list[int | None] = []
    for item in shown:
        distances = []
        for at in left:
            distances.append(len(set(_differences(stored[at], item))))
            if not distances[-1]:
                break
        places.append(left.pop(distances.index(min(distances))) if left else None)
    return places


def _is_only_match(read: Sequence[Any], at: int, shown: Any) -> bool:
    """Whether the item at this position equals the shown one, or each other item differs there too, and elsewhere.

    A validator that sorts and numbers the items makes each one resemble two stored ones.
    """
    own = set(_differences(read[at], shown))
    return not own or all(own < set(_differences(one, shown)) for one in read if one != read[at])


def _differences(read: Any, shown: Any, path: tuple[Any, ...] = ()) -> Iterator[tuple[Any, ...]]:
    """Yield the paths of the different values, under the names that both versions have."""
    if isinstance(read, dict) and isinstance(shown, dict):
        for name in read.keys() & shown.keys():
            yield from _differences(read[name], shown[name], (*path, name))
    elif isinstance(read, list) and isinstance(shown, list) and len(read) == len(shown):
        for at, one in enumerate(sorted(read, key=sort_key) if isinstance(shown, StoredSet) else read):
            yield from _differences(one, shown[at], (*path, at))
    elif sort_key(read) != sort_key(shown):
        yield path
