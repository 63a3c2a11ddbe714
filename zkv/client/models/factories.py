"""Decides whether the result of a default factory may stand in for a stored value."""

from collections.abc import Callable
from datetime import date, time
from typing import Any

from zkv.client.models.shapes import fields_in
from zkv.core.client.codecs.object_state import parts_of


def is_steady(factory: Callable[[], Any]) -> bool:
    """Whether two calls agree on a result that is no time. Two calls show nothing about a clock that ticks slowly."""
    first = factory()
    return not (_may_be_time(first) or has_unsteady_default(first)) and bool(first == factory())


def has_unsteady_default(value: Any) -> bool:
    """Whether a pydantic model within this value has taken a field from a factory that is not steady."""
    if (given := getattr(value, "model_fields_set", None)) is not None:
        factories = [one.default for one in fields_in(type(value)) if one.has_factory and one.name not in given]
        if not all(is_steady(one) for one in factories if one):
            return True
    return any(has_unsteady_default(part) for _, part in parts_of(value))


def _may_be_time(value: Any) -> bool:
    """A plain default can hold a constant number or text, so a factory of one has probably computed it."""
    if type(value) is str:
        return any(map(str.isdigit, value))
    return bool(value) if type(value) in (int, float) else _has_time(value)


def _has_time(value: Any) -> bool:
    return isinstance(value, date | time) or any(_has_time(part) for _, part in parts_of(value))
