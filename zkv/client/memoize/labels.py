"""The label of a cached result: a digest of its type and of the form of its call. A changed label costs only a miss."""

import inspect
from annotationlib import Format, ForwardRef
from collections.abc import Callable
from enum import EnumType
from hashlib import blake2b
from types import SimpleNamespace
from typing import Any, Union, get_args, get_origin, get_type_hints

from zkv.core.client.codecs.annotations import annotations_of
from zkv.core.client.codecs.object_state import layout_of
from zkv.core.client.codecs.validation import declared_parts


def label_of(types: str, form: str) -> bytes:
    """Return the label of a call, from its `result_types` and from what a wrapper can see of its form."""
    return b"~" + blake2b(f"{types} {form}".encode(), digest_size=12).hexdigest().encode()


def return_type(function: Callable[..., Any]) -> Any:
    """Evaluate the return annotation alone, because the other types may be imported only for type checkers."""
    inner = inspect.unwrap(function)
    result = SimpleNamespace(__annotations__={"return": annotations_of(inner).get("return", Any)})
    return get_type_hints(result, getattr(inner, "__globals__", {}), include_extras=True)["return"]


def result_types(function: Callable[..., Any], codec: object) -> str:
    """Describe the codec and the return type, with the fields of all classes in them, equally in every process."""
    try:
        return _described(codec, []) + _described(return_type(function), [])
    except NameError, AttributeError, TypeError, SyntaxError:  # a function with a codec needs no valid annotation
        return _name(codec) + _written(annotations_of(inspect.unwrap(function)).get("return"))


def _written(kind: object) -> str:
    """Describe an annotation that cannot be evaluated by the names of its parts."""
    if isinstance(kind, ForwardRef):
        return repr(kind.evaluate(format=Format.STRING))
    return _name(kind) + "".join(f"[{_written(one)}]" for one in get_args(kind))


def _described(kind: Any, seen: list[object]) -> str:
    if kind in seen:
        return f"#{seen.index(kind)}"
    seen.append(kind)
    parts = declared_parts(kind)
    if fields := getattr(kind, "__pydantic_fields__", None):
        parts = [field.annotation for field in fields.values()]
    elif isinstance(kind, EnumType):
        parts = [f"{name}={_name(member.value)}" for name, member in dict[str, Any](kind.__members__).items()]
    names = (layout_of(kind).fields or [*annotations_of(kind)]) if isinstance(kind, type) else ()
    return f"{_name(kind)}{names}[{','.join(_described(part, seen) for part in parts)}]"


def _name(kind: object) -> str:
    if kind is Union or get_origin(kind) is Union:
        return "UnionType"  # stored labels have the name that `A | B` had before Python 3.14
    return repr(kind) if isinstance(kind, str | int) else getattr(kind, "__name__", type(kind).__name__)
