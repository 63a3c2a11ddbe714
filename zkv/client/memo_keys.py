"""The keys of memoized calls: the function's name and a digest of its arguments, equal in every process."""

import inspect
import sys
from collections import OrderedDict
from collections.abc import Callable, Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, Flag
from functools import cached_property
from hashlib import blake2b
from pathlib import PurePath
from typing import Any, Final
from uuid import UUID

from zkv.core.client.codec_diagnosis import fields_of
from zkv.core.client.operations import key_bytes
from zkv.core.formats import apps
from zkv.errors import InvalidRequest

# `str` gives the whole value of these classes. A subclass can have more state, so it does not count.
_WRITTEN_BY_STR: Final = frozenset({type(None), bool, float, str, date, timedelta, Decimal, UUID})
_OBJECT_ID: Final = "bson.objectid.ObjectId"  # by name, because bson is loaded only for documents


class CallKeys:
    """Makes the keys of one function. Raises InvalidRequest if the function cannot be memoized under this name."""

    def __init__(self, function: Callable[..., object], name: str | None, *, app: str = "") -> None:
        if not callable(function) or inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise InvalidRequest(f"memoize needs a function that returns its result, not {function!r}")
        self._signature = inspect.signature(function)
        if next(iter(self._signature.parameters), None) in ("self", "cls"):
            raise InvalidRequest("a method cannot be memoized", advice="memoize a function, and call it in the method")
        self._name = _function_name(function) if name is None else name
        self._app = app
        self._key([])  # refuses a name that is too long

    def key(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> bytes:
        """Return the key of a call. Raises TypeError as the call would, and InvalidRequest for an unstable argument."""
        bound = self._signature.bind(*args, **kwargs)
        bound.apply_defaults()
        parts = []
        for name, value in bound.arguments.items():
            try:
                parts.append(f"{name}={_written(value)}")
            except (TypeError, RecursionError) as error:
                what = f"the argument {name} of {self._name} has no stable key: {error}"
                raise InvalidRequest(what, advice="pass a value that identifies it, such as its id") from None
        return self._key(parts)

    def _key(self, parts: list[str]) -> bytes:
        key = key_bytes(f"{self._name}:{blake2b(','.join(parts).encode(), digest_size=20).hexdigest()}")
        return key_bytes(apps.result_key(self._app, key)) if self._app else key


def _function_name(function: Callable[..., object]) -> str:
    inner = inspect.unwrap(function, stop=inspect.ismethod)
    if not inspect.isfunction(inner) or inner.__name__ == "<lambda>" or inner.__closure__:
        what = f"{function!r} has no name that identifies it: it is a closure, a lambda, or no plain function"
        raise InvalidRequest(what, advice="give memoize a `name` that only functions with the same results have")
    return _full_name(inner)


def _full_name(defined: Any) -> str:
    """Name a function or class. A module that runs as a program gets the name by which others import it."""
    module = defined.__module__
    if module in ("__main__", "__mp_main__"):
        main = sys.modules[module]
        module = main.__spec__.name if main.__spec__ else PurePath(getattr(main, "__file__", module)).stem
    return f"{module}.{defined.__qualname__}"


def _written(value: Any) -> str:
    """Write a value with its type, so that no other value has the same text. Raises TypeError if there is none."""
    if isinstance(value, PurePath):  # the module of these classes depends on the version of Python
        return f"path({str(value)!a})"
    text = _scalar_text(value)
    return f"{_full_name(type(value))}({','.join(_parts(value)) if text is None else ascii(text)})"


def _scalar_text(value: Any) -> str | None:
    kind = type(value)
    if kind in _WRITTEN_BY_STR or _full_name(kind) == _OBJECT_ID:
        return str(value)
    if kind is int:
        return hex(value)  # `str` limits the number of digits
    if kind is bytes:
        return bytes.hex(value)
    if kind in (datetime, time):
        return f"{value} {value.fold} {getattr(value.tzinfo, 'key', '')}"
    if isinstance(value, Enum):
        return str(value.value) if isinstance(value, Flag) else value.name
    return None


def _parts(value: Any) -> list[str]:
    kind = type(value)
    if kind in (list, tuple) or (isinstance(value, tuple) and hasattr(kind, "_fields")):
        return [*map(_written, value)]
    if kind in (set, frozenset):
        return sorted(map(_written, value))
    if kind is dict:
        return sorted(map(_written, value.items()))
    if kind is OrderedDict:
        return [*map(_written, value.items())]
    if (fields := fields_of(value)) is not None:
        return _parts(fields | _further_state(value))
    raise TypeError(f"it is or contains a value of type {kind.__name__}")


def _further_state(value: object) -> dict[str, object]:
    """What can distinguish objects with equal fields: other attributes, and which fields of a model were given."""
    state = {
        name: attribute
        for name, attribute in getattr(value, "__dict__", {}).items()
        if not name.startswith("__") and not isinstance(getattr(type(value), name, None), cached_property)
    }
    return state | {name: getattr(value, name, None) for name in ("__pydantic_private__", "__pydantic_fields_set__")}
