"""Finds the parameters that the callers of a decorated function really have.

`inspect.signature` reports those of the innermost function. But a wrapper can supply or change arguments, so its source
must show how it passes them on.
"""

import ast
import inspect
from collections.abc import Iterator
from functools import cache, partial
from inspect import Parameter, Signature
from types import FunctionType
from typing import Any, Final

VARIADIC: Final = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
_LOGGING: Final = ("print", "log", "debug", "info", "warning", "error", "exception")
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
    call = _inner_call(wrapper, {one.name for one in own.parameters.values() if one.kind in VARIADIC})
    if call is None or any(one.default is not one.empty for one in own.parameters.values()):
        return None
    declared = [str(one) for one in own.parameters.values()]  # such as "request", "*args" and "**kwargs"
    passed = [*map(ast.unparse, call.args), *(ast.unparse(one) for one in call.keywords if one.arg is None)]
    supplied = passed[: -len(declared)]
    if passed[-len(declared) :] != declared or any(one.startswith("*") for one in supplied):
        return None
    keywords = {one.arg: None for one in call.keywords if one.arg}
    if (found := _supplied(inner, len(supplied), keywords)) is None:
        return None
    return found.replace(parameters=[one for one in found.parameters.values() if one.name not in keywords])


def _inner_call(wrapper: Any, variadic: set[str]) -> ast.Call | None:
    """Return the wrapper's call of the inner function, if it has one form and nothing else uses `variadic`."""
    try:
        source = inspect.getsource(wrapper.__code__)
        nodes = list(_nodes(ast.parse(f"if True:\n{source}" if source[0].isspace() else source)))
        variables = wrapper.__globals__ | dict(inspect.getclosurevars(wrapper).nonlocals)
    except (OSError, SyntaxError, ValueError):
        return None
    calls = [
        one
        for one in nodes
        if isinstance(one, ast.Call) and variables.get(ast.unparse(one.func)) is wrapper.__wrapped__
    ]
    uses = sum(isinstance(one, ast.Name) and one.id in variadic for one in nodes)
    return calls[0] if len({*map(ast.unparse, calls)}) == 1 and uses == len(calls) * len(variadic) else None


def _nodes(node: ast.AST) -> Iterator[ast.AST]:
    """Yield all nodes, except those of statements that only log."""
    match node:
        case ast.Expr(ast.Call(ast.Name(name) | ast.Attribute(attr=name))) if name in _LOGGING:
            if not any(isinstance(one, ast.Attribute) and one.attr in ("pop", "setdefault") for one in ast.walk(node)):
                return
    yield node
    for child in ast.iter_child_nodes(node):
        yield from _nodes(child)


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
