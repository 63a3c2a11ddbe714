"""The exported names of the package, with their signatures and docstrings."""

import inspect
import re
import textwrap
import types
import typing
from collections.abc import Iterator
from enum import Enum
from typing import Any

import zkv
import zkv.testing
from tools.reference.markdown import link, names, prose
from zkv.core.client.operations import Value

_LINE_CHARACTERS = 88
_Parameter = inspect.Parameter


def paragraphs() -> Iterator[str]:
    """See `pages`."""
    exported = {name: getattr(zkv, name) for name in zkv.__all__ if not name.startswith("_")}
    modules = {name: one for name, one in exported.items() if inspect.ismodule(one)} | {"testing": zkv.testing}
    functions = {name: one for name, one in exported.items() if inspect.isfunction(one)}
    classes = {name: one for name, one in exported.items() if inspect.isclass(one) and not typing.get_origin(one)}
    errors = {name: one for name, one in classes.items() if issubclass(one, BaseException)}
    twins = {name: one for name, one in classes.items() if name.startswith("Async") and name[5:] in classes}
    plain = sorted(classes.keys() - errors.keys() - twins.keys(), key=lambda name: (name != "Client", name))
    aliases = sorted(exported.keys() - modules.keys() - functions.keys() - classes.keys())
    shown = _Types({one: name for name, one in classes.items()})

    yield "Python API"
    yield "These are the names of the package `zkv`. The [guide](../guides/python.md) shows their use."
    yield f"`Value` stands for any of {names(map(shown.of, sorted(typing.get_args(Value), key=shown.of)))}."
    yield " · ".join(map(link, ["Functions", *plain, "Asyncio", "Errors", *(f"zkv.{name}" for name in modules)]))
    yield "## Functions"
    for name, function in functions.items():
        yield from _function(name, function, shown)
    for name in plain:
        yield f"## {name}"
        yield from _class(name, classes[name], shown)
    yield "## Asyncio"
    for name, twin in twins.items():
        yield from _twin(name, twin, classes[name[5:]], shown)
    yield "## Errors"
    for name, error in sorted(errors.items(), key=lambda item: (item[0] != "ZkvError", item[0])):
        yield f"### {name}"
        yield _docstring(error)
        yield f"A subclass of {names(map(shown.of, error.__bases__))}."
    if aliases:
        yield "## Type aliases"
        yield _python("\n".join(f"{name} = {shown.of(exported[name])}" for name in aliases))
    for name, module in modules.items():
        yield from _module(name, module, shown)


class _Types:
    """Writes annotations, because their `repr` depends on the version of Python. `exported`: names of classes."""

    def __init__(self, exported: dict[type, str]) -> None:
        self._exported = exported

    def of(self, kind: Any) -> str:
        origin, arguments = typing.get_origin(kind), typing.get_args(kind)
        if isinstance(kind, str | typing.ForwardRef):
            return kind if isinstance(kind, str) else kind.__forward_arg__
        if isinstance(kind, list):
            return f"[{', '.join(map(self.of, kind))}]"
        if origin in (typing.Union, types.UnionType):
            return self._union({*map(self.of, arguments)})
        if origin is typing.Literal:
            return f"Literal[{', '.join(map(_value, arguments))}]"
        if isinstance(kind, typing.ParamSpecArgs | typing.ParamSpecKwargs):
            return "Any"
        if origin is not None:
            return f"{self.of(origin)}[{', '.join(map(self.of, arguments))}]"
        special = {None: "None", types.NoneType: "None", ...: "..."}
        return special.get(kind) or self._exported.get(kind) or str(kind.__name__)

    def _union(self, members: set[str]) -> str:
        values = {*map(self.of, typing.get_args(Value))}
        members = (members - values) | {"Value"} if members >= values else members
        return " | ".join(sorted(members, key=lambda text: (text == "None", text.lower())))

    def signature(self, name: str, function: Any) -> str:
        signature, words = inspect.signature(function), list[str]()
        for one in signature.parameters.values():
            if one.kind is _Parameter.KEYWORD_ONLY and not any(word.startswith("*") for word in words):
                words.append("*")
            stars = "*" * (one.kind is _Parameter.VAR_POSITIONAL) + "**" * (one.kind is _Parameter.VAR_KEYWORD)
            annotation = "" if one.annotation is one.empty else f": {self.of(one.annotation)}"
            default = "" if one.default is one.empty else f" = {_value(one.default)}"
            if one.name not in ("self", "cls"):
                words.append(f"{stars}{one.name}{annotation}{default}")
        has_result = signature.return_annotation is not signature.empty and function.__name__ != "__init__"
        result = f" -> {self.of(signature.return_annotation)}" if has_result else ""
        head = f"async {name}" if inspect.iscoroutinefunction(function) else name
        line = f"{head}({', '.join(words)}){result}"
        if len(line) <= _LINE_CHARACTERS:
            return line
        lines = textwrap.wrap(", ".join(word.replace(" ", "\0") for word in words), _LINE_CHARACTERS - 4, **_WHOLE)
        return "\n".join([f"{head}(", *(f"    {one}" for one in lines), f"){result}"]).replace("\0", " ")


_WHOLE: dict[str, Any] = {"break_long_words": False, "break_on_hyphens": False}


def _value(value: object) -> str:
    if isinstance(value, Enum):
        return f"{type(value).__name__}.{value.name}"
    if value is None or isinstance(value, bytes | str | int | float | tuple):
        return repr(value).replace("'", '"')
    return value.__name__ if isinstance(value, type) else "..."


def _python(code: str) -> str:
    return f"```python\n{code}\n```"


def _docstring(thing: Any) -> str:
    """An indented paragraph is code."""
    parts = re.split(r"\n\n(?! {4})", inspect.cleandoc(thing.__doc__ or ""))
    split = [part.partition("\n\n") for part in parts]
    return "\n\n".join(
        prose(text) + (f"\n\n{_python(textwrap.dedent(code))}" if code else "") for text, _, code in split
    )


def _function(heading: str, function: Any, shown: _Types) -> Iterator[str]:
    name = heading.rpartition(".")[2]
    yield f"### {heading}"
    yield _python("\n".join(shown.signature(name, one) for one in typing.get_overloads(function) or [function]))
    yield _docstring(function)


def _own_bases(kind: type) -> list[type]:
    return [base for base in kind.__mro__ if base.__module__.startswith("zkv.")]


def _members(kind: type) -> dict[str, Any]:
    """The public methods and properties, also inherited ones. A lazy or local client omits those of its base."""
    found: dict[str, Any] = {}
    for base in [kind] if kind in (zkv.LazyClient, zkv.AsyncLazyClient, zkv.LocalClient) else _own_bases(kind):
        for name, member in vars(base).items():
            member = getattr(member, "__func__", member)
            if not name.startswith("_") and (inspect.isfunction(member) or isinstance(member, property)):
                found.setdefault(name, member)
    return found


def _member(heading: str, member: Any, shown: _Types) -> Iterator[str]:
    if isinstance(member, property) and member.fget is not None:
        yield f"### {heading}"
        yield _python(f"{heading.rpartition('.')[2]}: {shown.of(inspect.signature(member.fget).return_annotation)}")
        yield _docstring(member)
    else:
        yield from _function(heading, member, shown)


def _class(name: str, kind: type, shown: _Types) -> Iterator[str]:
    fields = {key: one for base in reversed(_own_bases(kind)) for key, one in inspect.get_annotations(base).items()}
    lines = [f"{key}: {shown.of(one)}" for key, one in fields.items() if not key.startswith("_")]
    yield _python("\n".join(lines)) if lines else ""
    yield _docstring(kind)
    for key, member in _members(kind).items():
        yield from _member(f"{name}.{key}", member, shown)


def _twin(name: str, twin: type, original: type, shown: _Types) -> Iterator[str]:
    members, originals = _members(twin), _members(original)
    awaited = sorted(key for key in members.keys() & originals.keys() if _is_awaited(members[key]))
    missing = sorted(originals.keys() - members.keys())
    yield f"### {name}"
    yield _docstring(twin)
    yield (
        f"It has the members of {link(name[5:])}{f', without {names(missing)}' if missing else ''}."
        + (f" These are coroutines: {names(awaited)}." if awaited else "")
    )
    for key in sorted(members.keys() - originals.keys()):
        yield from _member(f"{name}.{key}", members[key], shown)


def _module(name: str, module: types.ModuleType, shown: _Types) -> Iterator[str]:
    yield f"## zkv.{name}"
    yield _docstring(module)
    for key in getattr(module, "__all__", ()):
        one = getattr(module, key)
        if inspect.isfunction(one):
            yield from _function(f"{name}.{key}", one, shown)
        elif inspect.isclass(one):
            yield f"### {key}"
            if module is zkv.testing and not hasattr(one, "__dataclass_fields__"):  # users call this constructor
                yield _python(shown.signature(key, one.__init__))
            yield from _class(key, one, shown)


def _is_awaited(member: Any) -> bool:
    """Whether the member is an `async def`, perhaps behind a decorator."""
    return inspect.iscoroutinefunction(inspect.unwrap(member, stop=inspect.iscoroutinefunction))
