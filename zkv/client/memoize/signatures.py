"""Finds the signatures by which the arguments of a memoized call get their names.

A wrapper with `*args` or `**kwargs` declares the signature of its function. But it may supply arguments, such
as a connection, or take some for itself. So a call through it can have several readings.
"""

import inspect
from functools import cache, partial
from inspect import Parameter, Signature
from types import FunctionType
from typing import Any, Final, NamedTuple

from zkv.client.memoize.forwarding import forwards_positions
from zkv.core.client.codecs.annotations import signature_of
from zkv.errors import InvalidRequest

VARIADIC: Final = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
TAKEN: Final = "_taken_"  # with a number, it names an argument that a wrapper may take out of `*args`
_TAKEN_MAX: Final = 3
_RETRYING: Final = ("tenacity", "backoff")  # these pass the arguments on unchanged, through further functions
_LRU_CACHE: Final = type(cache(len))


def without_caches(function: Any) -> Any:
    """Return the function inside `lru_cache` and `memoize`, which change neither arguments nor results."""
    while _is_cache(function):
        function = function.__wrapped__
    return function


def without_local_cache(function: Any) -> Any:
    """Return what `memoize` must call: `lru_cache` would still return a result after its invalidation.

    Raises InvalidRequest for such a cache below another wrapper.
    """
    while isinstance(function, _LRU_CACHE):
        function = function.__wrapped__
    inner = inspect.unwrap(function.func if isinstance(function, partial) else function, stop=_is_cache)
    if isinstance(inner, _LRU_CACHE) and inner.cache_parameters()["maxsize"] != 0:
        what = f"{function!r} calls a function with `functools.cache` or `lru_cache`, which no invalidation reaches"
        raise InvalidRequest(what, advice="remove that decorator; the client's read cache keeps hits in memory")
    return function


def _is_cache(function: object) -> bool:
    return isinstance(function, _LRU_CACHE) or type(function).__module__ == "zkv.client.memoize.memoized"


class Declared(NamedTuple):
    """The parameters of the outermost function that names them all."""

    signature: Signature
    is_exact: bool = True  # no wrapper around that function can tell `f(1)` from `f(item=1)`
    own: int = 0  # how many further positional parameters those wrappers name
    passed: tuple[int, ...] = (0,)  # for each wrapper, how many leading parameters of the function it names too
    keywords: frozenset[object] = frozenset()  # the constants of the wrappers, which include each literal keyword
    keeps_positions: bool = True  # each positional argument certainly reaches the parameter at its position

    def readings(self) -> list[Signature]:
        """Return the signatures that callers may see, beginning with the declared one."""
        if self.is_exact:
            return [self.signature]
        inner = list(self.signature.parameters.values())
        required = sum(one.kind < Parameter.VAR_POSITIONAL and one.default is one.empty for one in inner)
        own = [Parameter(f"_wrapper_{index}", Parameter.POSITIONAL_ONLY) for index in range(self.own)]
        found = [inner] + [inner[:at] + inner[end + 1 :] for at in self.passed for end in range(at, required)]
        found += [[one for one in reading if one.name not in self.keywords] for reading in found]
        return [*map(Signature, found + [own[index:] + inner for index in range(self.own)])]

    def shifted(self) -> list[Signature]:
        """Return the signatures that callers see if a wrapper takes leading arguments without naming them."""
        if self.keeps_positions:
            return []
        inner = self.signature.parameters.values()
        taken = [Parameter(f"{TAKEN}{index}", Parameter.POSITIONAL_ONLY) for index in range(self.own + _TAKEN_MAX)]
        return [Signature([*taken[:count], *inner]) for count in range(self.own + 1, len(taken) + 1)]


def declared_by(function: Any) -> Declared:
    """Return the parameters of any callable."""
    function = without_caches(function)
    if inspect.ismethod(function):
        return _supplied(declared_by(function.__func__), 1, {})
    if isinstance(function, partial):
        return _supplied(declared_by(function.func), len(function.args), function.keywords)
    if not hasattr(function, "__wrapped__"):
        is_decorated = hasattr(type(function).__call__, "__wrapped__")
        return declared_by(function.__call__) if is_decorated else Declared(signature_of(function))
    if type(function) is not FunctionType:
        return Declared(signature_of(function), is_exact=False, keeps_positions=False)
    # A bare copy has no `__signature__`, which `functools.wraps` takes over from the inner function.
    bare = FunctionType(function.__code__, {}, None, function.__defaults__, function.__closure__)
    bare.__kwdefaults__ = function.__kwdefaults__
    own = inspect.signature(bare)
    if not any(one.kind in VARIADIC for one in own.parameters.values()):
        return Declared(own)
    inner = declared_by(vars(function)["__wrapped__"])
    if function.__globals__.get("__name__", "").partition(".")[0] in _RETRYING:
        return inner
    signature = vars(function).get("__signature__") or inner.signature
    names = positional_names(own)
    same = len(names) if names == positional_names(signature)[: len(names)] else 0
    constants = [one if type(one) is tuple else (one,) for one in function.__code__.co_consts]
    passed = (same,) if inner.is_exact else (same, *inner.passed)
    keeps = inner.keeps_positions and positional_names(signature) == positional_names(inner.signature)
    keeps = keeps and forwards_positions(function, vars(function)["__wrapped__"])
    return Declared(signature, False, inner.own + len(names) - same, passed, inner.keywords.union(*constants), keeps)


def positional_names(signature: Signature) -> list[str]:
    """Return the names of the parameters that a call can fill by position."""
    return [one.name for one in signature.parameters.values() if one.kind < Parameter.VAR_POSITIONAL]


def _supplied(declared: Declared, count: int, keywords: dict[str, Any]) -> Declared:
    """Return the parameters that remain when the first `count` arguments and `keywords` are given."""

    def stand_in(*_args: object, **_kwargs: object) -> None: ...

    vars(stand_in)["__signature__"] = declared.signature
    try:
        signature = inspect.signature(partial(stand_in, *[None] * count, **keywords))
    except ValueError:
        return declared._replace(is_exact=False, keeps_positions=False)
    return declared._replace(signature=signature, passed=tuple(max(0, at - count) for at in declared.passed))
