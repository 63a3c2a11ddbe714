"""Writes an argument of a memoized call as a text that no other value has, and that is equal in every process.

Stored keys depend on these texts. So state that few values have is appended only where it exists.
"""

import dataclasses
import inspect
import re
import sys
from collections import OrderedDict, deque
from collections.abc import Callable
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, Flag
from fractions import Fraction
from functools import lru_cache
from itertools import takewhile
from pathlib import Path, PurePath, PureWindowsPath
from typing import Any, Final, TypeAlias
from uuid import UUID

from zkv.core.client.codecs.hooks import is_object_id
from zkv.core.client.codecs.object_state import (
    BOOKKEEPING,
    CONTAINERS,
    DICTS,
    attributes_of,
    fields_of,
    items_in,
    layout_of,
)

_Write: TypeAlias = Callable[[Any], str]
# `str` gives the whole value of these classes. A subclass can have more state, so it does not count.
_WRITTEN_BY_STR: Final = frozenset({type(None), bool, float, date, timedelta, UUID, Fraction})
MAIN_MODULES: Final = ("__main__", "__mp_main__")
_BSON_MODULES: Final = ("bson.binary", "bson.decimal128", "bson.timestamp", "bson.datetime_ms")  # of further ids


def written(value: Any, write_part: _Write | None = None) -> str:
    """Write a value with its class and all its state. Raises TypeError if that is impossible."""
    kind: Any = type(value)
    if kind is int or kind is str:  # `str` of an int limits the number of digits
        return f"builtins.int('{value:#x}')" if kind is int else f"builtins.str({value!a})"
    if kind.__module__ == "bson.int64":  # the store returns a large int in this class
        return written(int(value))
    if isinstance(value, PurePath) and kind.__module__.partition(".")[0] == "pathlib":
        # The module of these classes depends on the version of Python.
        return f"{'windows_' if isinstance(value, PureWindowsPath) else ''}path({str(value)!a})"
    text = _scalar_text(value)
    return f"{class_text(kind)}({','.join(_parts(value, write_part or written)) if text is None else ascii(text)})"


def text_of(value: object, write: _Write = written) -> str:
    """Return what `write` does, or "" for a value without a stable text."""
    try:
        return write(value)
    except TypeError, RecursionError:
        return ""


def id_as_text(value: object) -> str | None:
    """Return the text of an id that a URL or a job may carry as text, or None for any other value."""
    if isinstance(value, Enum) and isinstance(value.value, str | int):
        value = value.value
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, int):
        return str(Decimal(value))  # `str` of an int limits the number of digits
    return str(value) if _is_generated_id(value) else None


def _is_generated_id(value: object) -> bool:
    return isinstance(value, UUID) or any(map(is_object_id, type(value).__mro__))


def full_name(defined: Any) -> str:
    """Name a function or class."""
    return f"{module_name(defined.__module__)}.{defined.__qualname__}"


def module_name(module: str) -> str:
    """Name a module. One that runs as a program gets the name by which others import it."""
    if module not in MAIN_MODULES:
        return module
    main = sys.modules[module]
    return main.__spec__.name if main.__spec__ else PurePath(getattr(main, "__file__", module)).stem


@lru_cache(1024)
def name_by_file(module: str) -> str:
    """Name a module by its file and the packages around it. That does not depend on a program's `sys.path`."""
    if not isinstance(file := getattr(sys.modules.get(module), "__file__", None), str):
        return module_name(module)
    path = Path(file).absolute()
    packages = takewhile(lambda one: (one / "__init__.py").exists(), path.parents)
    names = [path.name.partition(".")[0], *(one.name for one in packages)]
    return ".".join(name for name in reversed(names) if name != "__init__")


def runs_by_path_in_package(names: dict[str, Any]) -> bool:
    """Whether the module with these `names` runs as `python shop/pages.py`, while others import it as `shop.pages`."""
    if names.get("__name__") not in MAIN_MODULES or names.get("__spec__") or not names.get("__file__"):
        return False
    return Path(names["__file__"]).with_name("__init__.py").exists()


def found_by_name(defined: Any, names: dict[str, Any]) -> Any:
    """Return what the name of a function or class now means among the `names` of its module, or None."""
    first, *others = defined.__qualname__.split(".")
    found = names.get(first)
    for name in others:
        found = getattr(found, name, None)
    return found


@lru_cache(1024)
def class_text(kind: Any) -> str:
    """Name a class. A function can make many classes of one name, so their constants count too."""
    if runs_by_path_in_package(getattr(sys.modules.get(kind.__module__), "__dict__", {})):
        raise TypeError(f"the class {kind.__name__} has another name in its package, unless `python -m` runs its file")
    constants: list[object] = []
    for one in kind.__mro__:
        if found_by_name(one, getattr(sys.modules.get(one.__module__), "__dict__", {})) is not one:
            constants += _constants(one)
    texts = [full_name(one) if isinstance(one, type) else written(one) for one in constants]
    return full_name(kind) + (f"[{','.join(texts)}]" if texts else "")


def _constants(kind: Any) -> list[object]:
    """The members of an enum, or else the public class variables and what the methods capture."""
    if issubclass(kind, Enum):
        return [(name, member.value) for name, member in kind.__members__.items()]
    found: list[object] = [*vars(kind).get("_fields", ())]
    fields = getattr(kind, "__match_args__", ())
    for name, member in vars(kind).items():
        if name.startswith("__") or name in ("model_config", "model_post_init") or name in fields:
            continue
        method = getattr(member, "fget", None) or getattr(member, "__func__", member)
        if inspect.isfunction(method) and method.__module__ == kind.__module__:
            found += [cell.cell_contents for cell in inspect.unwrap(method).__closure__ or ()]
        elif not name.startswith("_") and not hasattr(member, "__get__"):
            found += [name, member]
    return found


def _scalar_text(value: Any) -> str | None:
    kind = type(value)
    if kind in _WRITTEN_BY_STR or is_object_id(kind) or kind.__module__ == "ipaddress":
        return str(value)
    if kind.__module__ == "pydantic.networks" and hasattr(kind, "unicode_string"):  # a URL
        return str(value)
    if (kind.__module__, kind.__name__) == ("pydantic.networks", "NameEmail"):
        return ascii((value.name, value.email))
    if (kind.__module__, kind.__name__) == ("pydantic.types", "ByteSize"):
        return hex(value)
    if kind is re.Pattern:
        return f"{value.pattern!a} {value.flags}"
    if kind is Decimal:
        return str(value).replace("e", "E")  # the caller's decimal context chooses the letter
    if kind is bytes:
        return bytes.hex(value)
    if kind.__module__ in _BSON_MODULES and hasattr(kind, "_type_marker"):
        return str(sys.modules["bson"].encode({"": value}).hex())
    if kind in (datetime, time):
        return f"{value} {value.fold} {_zone_text(value)}"
    if isinstance(value, Flag):
        return str(value.value)
    if isinstance(value, Enum):  # `_missing_` can make many members of one name
        return value.name if kind.__members__.get(value.name) is value else f"{value.name} {written(value.value)}"
    return None


def _zone_text(value: datetime | time) -> str:
    """What the offset does not say about a time zone: its name and its rules."""
    zone = value.tzinfo
    if zone is None:
        return ""
    if key := getattr(zone, "key", None):
        return str(key)
    if (offset := zone.utcoffset(None)) is not None:
        name, usual = value.tzname() or "", timezone(offset).tzname(None)
        return "" if name in (usual, usual.removeprefix("UTC")) else name and f"named {name}"
    if " at 0x" in repr(zone):
        raise TypeError(f"its time zone, a {type(zone).__name__}, has no name")
    return repr(zone)


def _parts(value: Any, write: _Write) -> list[str]:
    kind: Any = type(value)
    if kind in (list, tuple, set, frozenset, *DICTS, OrderedDict):
        return _content(kind, value, write)
    if kind is deque:
        return [*map(write, value), f"maxlen={value.maxlen}"]
    layout, own = layout_of(kind), getattr(value, "__dict__", {})
    assigned = {name: own[name] for name in layout.skipped.intersection(own) if _is_assigned(value, name, own[name])}
    base, attributes = layout.base, attributes_of(value) | assigned
    if dataclasses.is_dataclass(kind):  # also its private fields count, which can be left at the default in the class
        attributes = {field.name: getattr(value, field.name) for field in dataclasses.fields(kind)} | attributes
    if layout.is_record:
        return _parts(_record_state(value, fields_of(value) | attributes), write) + _content(base, value, write)
    if isinstance(value, str | PurePath) or (isinstance(value, tuple) and hasattr(kind, "_fields")):
        content = _content(base, value, write)
    elif _is_generated_id(value):  # libraries have subclasses of both
        content = [ascii(str(value))]
    else:
        raise TypeError(f"it is or contains a value of type {kind.__name__}")
    return content + ([f"attributes={write(attributes)}"] if attributes else [])


def _content(base: Any, value: Any, write: _Write) -> list[str]:
    """Write what a value holds as an instance of the standard class `base`."""
    if base in (list, tuple):
        return [*map(write, base.__iter__(value))]
    if base in (set, frozenset):
        return sorted(map(write, base.__iter__(value)))
    if base in DICTS:
        return sorted(map(write, base.items(value)))
    if base is OrderedDict:
        return [*map(write, OrderedDict.items(value))]
    if base in (str, PurePath):
        return [ascii(base.__str__(value))]
    if base is object:
        return [*map(write, value.args)] if isinstance(value, BaseException) else []
    raise TypeError(f"it is or contains a {type(value).__name__}, which inherits from {base.__name__}")


def _record_state(value: object, state: dict[str, Any]) -> dict[str, Any]:
    """Add which fields of a model were given. Its extra fields are among the others, unless their names clash."""
    extra = state.pop("__pydantic_extra__", None) or {}
    if extra and not extra.keys().isdisjoint(vars(value)):
        state["__pydantic_extra__"] = extra
    state = extra | state
    return state | {name: getattr(value, name, None) for name in ("__pydantic_private__", "__pydantic_fields_set__")}


def _is_assigned(value: object, name: str, cached: object) -> bool:
    """Whether a cached property holds other data than its function gives. Objects such as connections are no data."""
    if name in BOOKKEEPING or not _is_data(cached):
        return False
    try:
        return bool(getattr(type(value), name).func(value) != cached)
    except ArithmeticError, AttributeError, LookupError, RuntimeError, TypeError, ValueError:  # it cannot be computed
        return True


def _is_data(value: Any) -> bool:
    if isinstance(value, CONTAINERS):
        return all(map(_is_data, items_in(value)))
    layout = layout_of(type(value))
    return value is None or layout.is_record or layout.base is not object or isinstance(value, Enum)
