"""Finds the signatures by which the arguments of a memoized call get their names.

A wrapper with `*args` or `**kwargs` declares the signature of its function. But it may supply leading arguments, such
as a connection, or take some for itself. So a call through it can have several readings.
"""

import inspect
from functools import cache, partial
from inspect import Parameter, Signature
from types import FunctionType
from typing import Any, Final, NamedTuple

VARIADIC: Final = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
_RETRYING: Final = ("tenacity", "backoff")  # these pass the arguments on unchanged, through further functions
_LRU_CACHE: Final = type(cache(len))


def without_caches(function: Any) -> Any:
    """Return the function inside `lru_cache` and `memoize`, which change neither arguments nor results."""
    while isinstance(function, _LRU_CACHE) or type(function).__module__ == "zkv.client.memoized":
        function = function.__wrapped__
    return function


def is_retrying(wrapper: object) -> bool:
    """Whether this wrapper is from a library that only repeats calls."""
    return getattr(wrapper, "__globals__", {}).get("__name__", "").partition(".")[0] in _RETRYING


class Declared(NamedTuple):
    """The parameters of the outermost function that names them all."""

    signature: Signature
    is_exact: bool = True  # no wrapper around that function can tell `f(1)` from `f(item=1)`
    own: int = 0  # how many positional parameters those wrappers name

    def readings(self) -> list[Signature]:
        """Return the signatures that callers may see, beginning with the declared one."""
        if self.is_exact:
            return [self.signature]
        inner = list(self.signature.parameters.values())
        required = sum(one.kind < Parameter.VAR_POSITIONAL and one.default is one.empty for one in inner)
        own = [Parameter(f"_wrapper_{index}", Parameter.POSITIONAL_ONLY) for index in range(self.own)]
        shorter = [Signature(inner[supplied:]) for supplied in range(required + 1)]
        return shorter + [Signature(own[index:] + inner) for index in range(self.own)]


def declared_by(function: Any) -> Declared:
    """Return the parameters of any callable."""
    function = without_caches(function)
    if inspect.ismethod(function):
        return _supplied(declared_by(function.__func__), 1, {})
    if isinstance(function, partial):
        return _supplied(declared_by(function.func), len(function.args), function.keywords)
    if not hasattr(function, "__wrapped__"):
        is_decorated = hasattr(type(function).__call__, "__wrapped__")
        return declared_by(function.__call__) if is_decorated else Declared(inspect.signature(function))
    if type(function) is not FunctionType:
        return Declared(inspect.signature(function), is_exact=False)
    # A bare copy has no `__signature__`, which `functools.wraps` takes over from the inner function.
    bare = FunctionType(function.__code__, {}, None, function.__defaults__, function.__closure__)
    bare.__kwdefaults__ = function.__kwdefaults__
    own = inspect.signature(bare)
    if not any(one.kind in VARIADIC for one in own.parameters.values()):
        return Declared(own)
    inner = declared_by(vars(function)["__wrapped__"])
    if is_retrying(function):
        return inner
    signature = vars(function).get("__signature__") or inner.signature
    return Declared(signature, is_exact=False, own=inner.own + len(positional_names(own)))


def positional_names(signature: Signature) -> list[str]:
    """Return the names of the parameters that a call can fill by position."""
    return [one.name for one in signature.parameters.values() if one.kind < Parameter.VAR_POSITIONAL]


def _supplied(declared: Declared, count: int, keywords: dict[str, Any]) -> Declared:
    """Return the parameters that remain when the first `count` arguments and `keywords` are given."""

    def stand_in(*_args: object, **_kwargs: object) -> None: ...

    vars(stand_in)["__signature__"] = declared.signature
    try:
        return declared._replace(signature=inspect.signature(partial(stand_in, *[None] * count, **keywords)))
    except ValueError:
        return declared._replace(is_exact=False)
