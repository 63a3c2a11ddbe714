"""Finds the parameters that the callers of a decorated function really have.

`inspect.signature` reports those of the innermost function. But a wrapper can supply or change arguments, so its code
must show how it passes them on.
"""

import inspect
from contextlib import suppress
from functools import cache, partial
from inspect import Parameter, Signature
from types import FunctionType
from typing import Any, Final

from zkv.client.memo_forwarding import inner_call

VARIADIC: Final = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
_RETRYING: Final = ("tenacity", "backoff")  # these pass the arguments on unchanged, through further functions
_LRU_CACHE: Final = type(cache(len))


def without_caches(function: Any) -> Any:
    """Return the function inside `lru_cache` and `memoize`, which change neither arguments nor results."""
    while isinstance(function, _LRU_CACHE) or type(function).__module__ == "zkv.client.memoized":
        function = function.__wrapped__
    return function


def true_signature(function: Any) -> Signature | None:
    """Return a signature under which calls that bind equally are the same call, or None if none is known."""
    function = without_caches(function)
    if inspect.ismethod(function):
        return _supplied(true_signature(function.__func__), 1, {})
    if isinstance(function, partial):
        return _supplied(true_signature(function.func), len(function.args), function.keywords)
    if not hasattr(function, "__wrapped__"):
        is_decorated = hasattr(type(function).__call__, "__wrapped__")
        return true_signature(function.__call__) if is_decorated else inspect.signature(function)
    if type(function) is not FunctionType:
        return None
    # A bare copy has no `__signature__`, which `functools.wraps` takes over from the inner function.
    bare = FunctionType(function.__code__, {}, None, function.__defaults__, function.__closure__)
    bare.__kwdefaults__ = function.__kwdefaults__
    own = inspect.signature(bare)
    if not any(one.kind in VARIADIC for one in own.parameters.values()):
        return own
    return _through_wrapper(function, own)


def _through_wrapper(wrapper: Any, own: Signature) -> Signature | None:
    inner = true_signature(wrapper.__wrapped__)
    if inner is None or wrapper.__globals__.get("__name__", "").partition(".")[0] in _RETRYING:
        return inner
    variadic = {one.name for one in own.parameters.values() if one.kind in VARIADIC}
    call = inner_call(wrapper.__code__, _names_of_wrapped(wrapper), variadic)
    if call is None or any(one.default is not one.empty for one in own.parameters.values()):
        return None
    declared = [str(one) for one in own.parameters.values()]  # such as "request", "*args" and "**kwargs"
    passed = list(call.passed)
    supplied = passed[: -len(declared)]
    if passed[-len(declared) :] != declared or any(one.startswith("*") for one in supplied):
        return None
    keywords = dict.fromkeys(call.keywords)
    if (found := _supplied(inner, len(supplied), keywords)) is None:
        return None
    return found.replace(parameters=[one for one in found.parameters.values() if one.name not in keywords])


def _names_of_wrapped(wrapper: Any) -> set[str]:
    variables = {name: wrapper.__globals__.get(name) for name in wrapper.__code__.co_names}
    for name, cell in zip(wrapper.__code__.co_freevars, wrapper.__closure__ or (), strict=True):
        with suppress(ValueError):  # the variable has no value yet
            variables[name] = cell.cell_contents
    return {name for name, value in variables.items() if value is wrapper.__wrapped__}


def _supplied(signature: Signature | None, count: int, keywords: dict[str, Any]) -> Signature | None:
    """Return what remains of a signature when the first `count` arguments and `keywords` are given."""
    if signature is None:
        return None

    def stand_in(*_args: object, **_kwargs: object) -> None: ...

    vars(stand_in)["__signature__"] = signature
    try:
        return inspect.signature(partial(stand_in, *[None] * count, **keywords))
    except ValueError:
        return None
