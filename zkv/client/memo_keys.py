"""The keys of memoized calls: the function's name and a digest of its arguments, equal in every process."""

import inspect
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from decimal import Decimal
from enum import Enum
from hashlib import blake2b
from inspect import BoundArguments, Parameter
from itertools import chain, count
from typing import Any, TypeAlias
from uuid import UUID

from zkv.client.memo_arguments import written
from zkv.client.memo_names import function_name
from zkv.client.memo_signatures import VARIADIC, declared_by, positional_names
from zkv.core.client.codec_hooks import is_object_id
from zkv.core.client.operations import key_bytes
from zkv.core.formats import apps
from zkv.errors import InvalidRequest

_Named: TypeAlias = Mapping[str, object]


class CallKeys:
    """Makes the keys of one function. Raises InvalidRequest if the function cannot be memoized with these options.

    All forms of a call (by position, by keyword, with defaults) have one key. A wrapper may tell them apart, so the
    row records the `form` of its call.
    """

    def __init__(
        self, function: Callable[..., object], name: str | None, *, app: str = "", ignore: Iterable[str] = ()
    ) -> None:
        if not callable(function) or inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise InvalidRequest(f"memoize needs a function that returns its result, not {function!r}")
        if next(iter(inspect.signature(function).parameters), None) in ("self", "cls"):
            raise InvalidRequest("a method cannot be memoized", advice="memoize a function, and call it in the method")
        declared = declared_by(function)
        self._is_exact = declared.is_exact
        self._signatures = declared.readings()
        self._parameters = declared.signature.parameters
        self._positional = positional_names(declared.signature)
        self._takes_keywords = any(one.kind is Parameter.VAR_KEYWORD for one in self._parameters.values())
        self._defaults = {name: one.default for name, one in self._parameters.items() if one.default is not one.empty}
        self.name = function_name(function) if name is None else name
        self._app = app
        self.unstored = self._key([("?", None)])  # no row has this key; making it refuses a name that is too long
        if isinstance(ignore, str | bytes) or not isinstance(ignore, Iterable):
            raise InvalidRequest(f"ignore must be a list of parameter names, not {ignore!r}")
        self._ignored = {self._parameter(one, "ignore").name for one in ignore}

    def key(self, args: tuple[object, ...], kwargs: _Named) -> bytes:
        """Return the key of a call, which may omit ignored arguments.

        Raises TypeError as the call would, and InvalidRequest for an unstable argument. If a later reading ignores
        that argument, the call may be right but cannot be identified, and its key is `unstored`.
        """
        for reading in (readings := self._readings(args, kwargs)):
            try:
                return self._key(self._keyed(reading))
            except InvalidRequest:
                if not any(all(_text(value) for _, value in self._keyed(other)) for other in readings):
                    raise
                return self.unstored
        return self._form_key(args, kwargs)

    def form(self, args: tuple[object, ...], kwargs: _Named) -> str:
        """Return what a wrapper can see of a call beyond its key. That is "" if all arguments are positional."""
        if self._is_exact or not (kwargs or self._ignored or len(args) != len(self._positional)):
            return ""
        # A wrapper that shifts the arguments can put one that counts at the position of an ignored parameter.
        return f"{[*map(_text, args)] if self._ignored else len(args)} {sorted(kwargs.keys() - self._ignored)}"

    def to_invalidate(self, args: tuple[object, ...], kwargs: _Named) -> list[bytes]:
        """Return the keys that an invalidation of this call must delete."""
        keys = [self.key(args, kwargs)]
        if self._is_exact:
            return keys
        for reading in self._readings(args, kwargs):
            with suppress(InvalidRequest):  # no row has the key of a reading with an unstable argument
                keys.append(self._key(self._keyed(reading)))
            keys += self._keys_by_position(reading, kwargs)
        with suppress(InvalidRequest):
            keys.append(self._form_key(args, kwargs))
        return list(dict.fromkeys(keys))

    def _keys_by_position(self, reading: BoundArguments, kwargs: _Named) -> Iterator[bytes]:
        """Yield the keys of a call with each number of positional arguments, on which its first reading depends."""
        names, args = positional_names(reading.signature), reading.args
        named = {name: value for name, value in reading.arguments.items() if name in names} | dict(kwargs)
        for length in range(len(args) if len(args) > len(names) else 0, len(args) + 1):
            rest = {n: v for n, v in named.items() if n not in names[:length] and not self._is_default(n, v)}
            with suppress(InvalidRequest):
                yield self.key(args[:length], rest)
                if reading.signature is self._signatures[0]:
                    yield self._form_key(args[:length], rest)

    def require_parameter(self, parameter: str, option: str) -> None:
        """Raise InvalidRequest, which names `option`, unless this parameter has one value and is part of the key."""
        if self._parameter(parameter, option).kind in VARIADIC or parameter in self._ignored:
            what = f"{option} names the parameter {parameter} of {self.name}, which is ignored or has several values"
            raise InvalidRequest(what, advice="name another parameter")

    def values_of(self, parameter: str, args: tuple[object, ...], kwargs: _Named) -> list[Any]:
        """Return the values that a parameter has in the readings of a call that `key` has accepted."""
        if self._is_exact and parameter in self._positional[: len(args)]:
            return [args[self._positional.index(parameter)]]
        return [*filter(_text, [one.arguments.get(parameter, ...) for one in self._readings(args, kwargs)])]

    def digest(self, parameter: str, value: object) -> str:
        """Return the digest of a group's value. An id has the group of its text, which a URL or a job may carry."""
        if isinstance(value, Enum) and isinstance(value.value, str | int):
            value = value.value
        if isinstance(value, str):
            value = str.__str__(value)
        elif isinstance(value, int):
            value = str(Decimal(value))  # `str` of an int limits the number of digits
        elif isinstance(value, UUID) or is_object_id(type(value)):
            value = str(value)
        return self._digest([(parameter, value)])

    def _parameter(self, name: object, option: str) -> Parameter:
        if not isinstance(name, str) or name not in self._parameters:
            what = f"{option} names {name!r}, which is no parameter of {self.name}"
            raise InvalidRequest(what, advice=f"its parameters are ({', '.join(self._parameters)})")
        return self._parameters[name]

    def _readings(self, args: tuple[object, ...], kwargs: _Named) -> Iterator[BoundArguments]:
        """Bind a call to each signature that fits. Those that need further arguments from a wrapper come last."""
        incomplete, known, further = [], kwargs, {}
        if kwargs and not (self._is_exact or self._takes_keywords):  # a wrapper can have keywords of its own
            known = {name: value for name, value in kwargs.items() if name in self._parameters}
            further = {ascii(name): kwargs[name] for name in sorted(kwargs.keys() - known.keys())}
        for signature in self._signatures:
            try:
                reading = signature.bind_partial(*args, **known)
            except TypeError:
                if self._is_exact:
                    raise
                continue
            reading.apply_defaults()
            missing = signature.parameters.keys() - reading.arguments.keys()
            reading.arguments.update(further)
            if not missing:
                yield reading
            elif self._is_exact and missing - self._ignored:
                raise TypeError(f"missing a required argument: {min(missing - self._ignored)!r}")
            else:
                incomplete.append(reading)
        yield from incomplete

    def _keyed(self, reading: BoundArguments) -> list[tuple[str, object]]:
        kept = [item for item in reading.arguments.items() if item[0] not in self._ignored]
        # A wrapper can replace a default that has no key, such as `Depends(connect)`.
        return kept if self._is_exact else [(n, v) for n, v in kept if v is not self._defaults.get(n, ...) or _text(v)]

    def _is_default(self, name: str, value: object) -> bool:
        return name in self._defaults and _text(value) == _text(self._defaults[name])

    def _form_key(self, args: tuple[object, ...], kwargs: _Named) -> bytes:
        """The key of a call that fits no signature. Clients of release 0.6.0 give it to many decorated calls."""
        by_position = zip(chain(self._positional, map(str, count())), args, strict=False)
        return self._key([*by_position, *((ascii(name), kwargs[name]) for name in sorted(kwargs))])

    def _key(self, arguments: list[tuple[str, object]]) -> bytes:
        return self.with_suffix(f":{self._digest(arguments)}")

    def with_suffix(self, suffix: str) -> bytes:
        """Return a key of this function. The suffix begins with ":" for a call, and with "#" for a generation."""
        key = key_bytes(f"{self.name}{suffix}")
        return key_bytes(apps.result_key(self._app, key)) if self._app else key

    def _digest(self, arguments: list[tuple[str, object]]) -> str:
        parts = []
        for name, value in arguments:
            try:
                parts.append(f"{name}={written(value)}")
            except (TypeError, RecursionError) as error:
                what = f"the argument {name} of {self.name} has no stable key: {error}"
                advice = "pass a value that identifies it, such as its id, or `ignore` it if no result depends on it"
                raise InvalidRequest(what, advice=advice) from None
        return blake2b(",".join(parts).encode(), digest_size=20).hexdigest()


def _text(value: object) -> str:
    try:
        return written(value)
    except (TypeError, RecursionError):
        return ""
