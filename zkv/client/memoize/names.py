"""Names a memoized function, so that no callable with other results has the same name.

The name of a `def` belongs to what its module defines under that name, decorators included. Any other wrapper of that
function gets a digest of its own name and of the values that it captures. It is refused if these have no stable text.

Two programs can have different modules of one name, so a function's label covers the source of its module. They can
also import one module by different names, so a function also has the keys of its name by the module's file.
"""

import inspect
import linecache
import logging
from functools import WRAPPER_ASSIGNMENTS, partial
from hashlib import blake2b
from types import CodeType, FunctionType, ModuleType, SimpleNamespace
from typing import Any, Final, NamedTuple

from zkv.client.memoize.arguments import (
    MAIN_MODULES,
    class_text,
    found_by_name,
    full_name,
    module_name,
    name_by_file,
    runs_by_path_in_package,
    text_of,
    written,
)
from zkv.client.memoize.signatures import without_caches
from zkv.core.client.codecs.validation import reachable
from zkv.errors import InvalidRequest

_OWNERS: Final[dict[str, tuple[Any, object]]] = {}  # by name: the callable, and the `__spec__` that its module had
_MODULES: Final[dict[str, str]] = {}  # by file: the name of the first module that has memoized a function of it
_LINES: Final[dict[tuple[str, str], int]] = {}  # by file and place: the line of the first wrapper that had the place


class FunctionName(NamedTuple):
    """The `names` in the keys of a callable, beginning with that of its results, and a `state` for its labels.

    `old_state` is in the labels of an older form of results, which a call reads but never writes. Those lack the keys
    of equal values, so under one label, the writers of the two forms would replace each other's results.
    """

    names: tuple[str, ...]
    state: str = "named"
    old_state: str = ""


def function_name(function: Any) -> FunctionName:
    """Name a callable. Raises InvalidRequest if it has no name."""
    function = without_caches(function)
    inner = inspect.unwrap(function, stop=inspect.ismethod)
    if not inspect.isfunction(inner) or inner.__name__ == "<lambda>" or inner.__closure__:
        raise _refusal(function, "it is a closure, a lambda, or not a plain function")
    _require_one_module_name(function, inner)
    names = [full_name(inner), f"{name_by_file(inner.__module__)}.{inner.__qualname__}"]
    if _owns_name(function, inner):
        _reserve(names[0], function, inner)
    else:
        try:
            wrapper = blake2b(_captured(function, (inner,)).encode(), digest_size=16).hexdigest()
        except (TypeError, ValueError, RecursionError) as error:
            raise _refusal(function, f"its wrapper captures a value that cannot be part of a key ({error})") from None
        names = [f"{name}.{wrapper}" for name in names]
    is_program = inner.__module__ in MAIN_MODULES and "." not in module_name(inner.__module__)
    return FunctionName(tuple(dict.fromkeys(names)), source := _source_digest(inner), source if is_program else "")


def _require_one_module_name(function: Any, inner: FunctionType) -> None:
    """Refuse a function of a module with two names, which would not see each other's invalidations."""
    names, module = inner.__globals__, module_name(inner.__module__)
    what, advice = f"the module of {function!r} has two names", "give memoize a `name`, or "
    if runs_by_path_in_package(names):
        advice += f"run the program as `python -m PACKAGE.{module}`"
        raise InvalidRequest(f"{what}: it runs by its path, and lies in a package", advice=advice)
    if (file := names.get("__file__")) and (first := _MODULES.setdefault(file, module)) != module:
        raise InvalidRequest(f"{what}, {first} and {module}", advice=advice + "import it by one of them")


def _source_digest(inner: FunctionType) -> str:
    code = inner.__code__
    source = "".join(linecache.getlines(code.co_filename, inner.__globals__))  # `python -c` has none
    constants = [text_of(one) for one in code.co_consts]
    return blake2b(ascii(source or (code.co_code, code.co_names, constants)).encode(), digest_size=12).hexdigest()


def _owns_name(function: Any, inner: FunctionType) -> bool:
    if "<locals>" in inner.__qualname__:  # each run of the enclosing function can apply other decorators
        return function is inner
    defined = without_caches(found_by_name(inner, inner.__globals__))
    is_being_defined = inspect.unwrap(defined) is not inner
    return is_being_defined or defined is function


def _reserve(name: str, function: Any, inner: FunctionType) -> None:
    """Refuse a second callable of one name, as from a loop. A reloaded module or a new notebook cell may replace it."""
    spec, code = inner.__globals__.get("__spec__"), inner.__code__
    owner, owner_spec = _OWNERS.get(name, (function, spec))
    earlier = inspect.unwrap(owner)
    if owner is not function and earlier.__globals__ is inner.__globals__ and owner_spec is spec:
        if earlier.__code__ is code:
            differs = owner is not earlier or function is not inner  # else only defaults differ, and keys have those
        else:
            is_in_module = earlier.__code__.co_filename == code.co_filename == inner.__globals__.get("__file__")
            differs = is_in_module and earlier.__code__ != code
        if differs:
            raise _refusal(function, f"another memoized function is called {name}")
    _OWNERS[name] = function, spec


def _captured(value: Any, enclosing: tuple[object, ...]) -> str:
    """Write a wrapper, or a value that it holds. Raises TypeError for one that can change or has no stable text."""
    value = without_caches(value)
    for index, one in enumerate(enclosing):
        if value is one:
            return f"#{index}"
    if type(value) is tuple:
        return f"({','.join(_captured(item, enclosing) for item in value)})"
    if type(value) is partial:
        return "partial" + _captured((value.func, value.args, *sorted(value.keywords.items())), enclosing)
    if type(value) is FunctionType and value.__code__.co_name != "<lambda>":
        return "function" + _captured(_function_state(value), (*enclosing, value))
    if isinstance(value, type):
        return f"class({class_text(value)})"
    if isinstance(value, ModuleType | logging.Logger):
        return f"{type(value).__name__}({value.__name__ if isinstance(value, ModuleType) else value.name!a})"
    hash(value)  # refuses lists and other values that can change later
    return written(value)


def _function_state(function: FunctionType) -> tuple[object, ...]:
    cells = tuple(cell.cell_contents for cell in function.__closure__ or ())
    defaults = function.__defaults__, *sorted((function.__kwdefaults__ or {}).items())
    attributes = sorted(
        item for item in vars(function).items() if item[0] not in ("__signature__", *WRAPPER_ASSIGNMENTS)
    )
    return module_name(function.__globals__.get("__name__", "")), _place(function), cells, defaults, *attributes


def _place(function: FunctionType) -> str:
    """Name the `def` of a wrapper. A decorator can choose among several of one name, so they are numbered.

    The line is used only if the decorator is unknown or defined twice, because an edit of other code changes it.
    """
    code = function.__code__
    decorator = SimpleNamespace(__qualname__=code.co_qualname.partition(".<locals>")[0])
    outer = getattr(inspect.unwrap(found_by_name(decorator, function.__globals__)), "__code__", None)
    codes = reachable(outer, lambda one: [part for part in one.co_consts if isinstance(part, CodeType)])
    namesakes = [one for one in codes if one.co_qualname == code.co_qualname] if outer else []
    if code in namesakes:
        place = f"{code.co_qualname}#{sum(one.co_firstlineno < code.co_firstlineno for one in namesakes)}"
        if _LINES.setdefault((code.co_filename, place), code.co_firstlineno) == code.co_firstlineno:
            return place
    return f"{code.co_qualname}:{code.co_firstlineno}"


def _refusal(function: object, reason: str) -> InvalidRequest:
    what = f"cannot derive a unique cache key for {function!r}: {reason}"
    return InvalidRequest(what, advice="give memoize a `name` that is unique to this function and its state")
