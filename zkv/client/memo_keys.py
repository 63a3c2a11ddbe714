"""The keys of memoized calls: the function's name and a digest of its arguments, equal in every process."""

import inspect
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from decimal import Decimal
from enum import Enum
from hashlib import blake2b
from inspect import Parameter
from itertools import chain, combinations, count, islice
from typing import Any, Final
from uuid import UUID

from zkv.client.memo_arguments import written
from zkv.client.memo_names import function_name
from zkv.client.memo_signatures import VARIADIC, true_signature
from zkv.core.client.codec_hooks import is_object_id
from zkv.core.client.operations import key_bytes
from zkv.core.formats import apps
from zkv.errors import InvalidRequest

_FORMS_MAX: Final = 512
_UNWRAP: Final = "memoize a plain function that calls the decorated one"


class CallKeys:
    """Makes the keys of one function. Raises InvalidRequest if the function cannot be memoized with these options.

    All forms of a call (by position, by keyword, with defaults) have one key, unless a wrapper may tell them apart.
    """

    def __init__(
        self, function: Callable[..., object], name: str | None, *, app: str = "", ignore: Iterable[str] = ()
    ) -> None:
        if not callable(function) or inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise InvalidRequest(f"memoize needs a function that returns its result, not {function!r}")
        declared, true = inspect.signature(function), true_signature(function)
        if next(iter(declared.parameters), None) in ("self", "cls"):
            raise InvalidRequest("a method cannot be memoized", advice="memoize a function, and call it in the method")
        self._signature = true or declared
        self._has_key_per_form = true is None
        self._parameters = self._signature.parameters
        self._positional = [one.name for one in self._parameters.values() if one.kind < Parameter.VAR_POSITIONAL]
        self.name = function_name(function) if name is None else name
        self._app = app
        self._key([])  # refuses a name that is too long
        if isinstance(ignore, str | bytes) or not isinstance(ignore, Iterable):
            raise InvalidRequest(f"ignore must be a list of parameter names, not {ignore!r}")
        self._ignored = {self._parameter(one, "ignore").name for one in ignore}

    def key(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> bytes:
        """Return the key of a call, which may omit ignored arguments.

        Raises TypeError as the call would, and InvalidRequest for an unstable argument.
        """
        if self._has_key_per_form:
            by_position = zip(chain(self._positional, map(str, count())), args, strict=False)
            return self._key([*by_position, *((ascii(name), kwargs[name]) for name in sorted(kwargs))])
        return self._bound_key(args, kwargs)

    def _bound_key(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> bytes:
        bound = self._signature.bind_partial(*args, **kwargs)
        bound.apply_defaults()
        if missing := self._parameters.keys() - bound.arguments.keys() - self._ignored:
            raise TypeError(f"missing a required argument: {min(missing)!r}")
        return self._key([item for item in bound.arguments.items() if item[0] not in self._ignored])

    def of_all_forms(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> list[bytes]:
        """Return the keys that an invalidation of this call must delete."""
        keys = [self.key(args, kwargs)]
        if self._has_key_per_form:
            keys += islice(self._other_forms(args, kwargs), _FORMS_MAX)
            with suppress(TypeError, InvalidRequest):  # a client of release 0.5.0 has this key for all forms
                keys.append(self._bound_key(args, kwargs))
        if len(keys) > _FORMS_MAX:
            what = (
                f"a decorator of {self.name} may change its arguments, and this call has too many forms to invalidate"
            )
            raise InvalidRequest(what, advice=_UNWRAP)
        return list(dict.fromkeys(keys))

    def require_parameter(self, parameter: str, option: str) -> None:
        """Raise InvalidRequest, which names `option`, unless this parameter has one value and is part of the key."""
        if self._parameter(parameter, option).kind in VARIADIC or parameter in self._ignored:
            what = f"{option} names the parameter {parameter} of {self.name}, which is ignored or has several values"
            raise InvalidRequest(what, advice="name another parameter")

    def argument(self, parameter: str, args: tuple[object, ...], kwargs: Mapping[str, object]) -> Any:
        """Return the value of a parameter in a call that `key` has accepted."""
        if parameter in self._positional[: len(args)]:
            return args[self._positional.index(parameter)]
        one = self._parameters[parameter]
        return one.default if one.kind is Parameter.POSITIONAL_ONLY else kwargs.get(parameter, one.default)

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
        if self._has_key_per_form:
            what = f"{option} cannot name a parameter of {self.name}, because a decorator may change its arguments"
            raise InvalidRequest(what, advice=_UNWRAP)
        if not isinstance(name, str) or name not in self._parameters:
            what = f"{option} names {name!r}, which is no parameter of {self.name}"
            raise InvalidRequest(what, advice=f"its parameters are ({', '.join(self._parameters)})")
        return self._parameters[name]

    def _other_forms(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> Iterator[bytes]:
        """Yield the keys of the calls that the inner function could not tell from this one."""
        defaults = {name: one.default for name, one in self._parameters.items() if _has_key(one.default)}
        values = defaults | dict(zip(self._positional, args, strict=False)) | dict(kwargs)
        optional = [name for name, default in defaults.items() if written(default) == written(values[name])]
        further = args[len(self._positional) :]
        for length in range(len(self._positional) if further else 0, len(self._positional) + 1):
            leading = self._positional[:length]
            if not values.keys() >= set(leading):
                return
            rest = [name for name in optional if name not in leading]
            for omitted in chain.from_iterable(combinations(rest, size) for size in range(len(rest) + 1)):
                keywords = {name: value for name, value in values.items() if name not in (*leading, *omitted)}
                yield self.key((*map(values.get, leading), *further), keywords)

    def _key(self, arguments: list[tuple[str, object]]) -> bytes:
        key = key_bytes(f"{self.name}:{self._digest(arguments)}")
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


def _has_key(value: object) -> bool:
    try:
        written(value)
    except (TypeError, RecursionError):
        return False
    return True
