"""Tells whether a type declares a validator or a constraint, in the words of pydantic, annotated_types or msgspec."""

from collections.abc import Iterator
from typing import Annotated, Any, Final, get_args, get_origin

_CONSTRAINTS: Final = (
    *("gt", "ge", "lt", "le", "multiple_of", "max_digits", "decimal_places", "allow_inf_nan", "tz", "uuid_version"),
    *("min_length", "max_length", "pattern", "to_lower", "to_upper", "strip_whitespace", "ascii_only", "func"),
)
_WITHOUT_CHECKS: Final = ("SecretStr", "Secret", "AwareDatetime", "NaiveDatetime", "WithJsonSchema", "Discriminator")


def declares_checks(part: Any) -> bool:
    """Whether this class or annotation has one itself. The types of its fields and arguments answer for themselves."""
    if hasattr(part, "__pydantic_fields__"):
        decorators, config = part.__pydantic_decorators__, getattr(part, "model_config", None)
        options = config or getattr(part, "__pydantic_config__", {})
        is_limited = any(options.get(f"str_{name}") for name in _CONSTRAINTS) or options.get("allow_inf_nan") is False
        has_validators = decorators.field_validators or decorators.validators or decorators.root_validators
        return bool(is_limited or has_validators) or any(map(_is_check, _notes(part.__pydantic_fields__.values())))
    if get_origin(part) is Annotated:
        return any(map(_is_check, _notes(get_args(part)[1:])))
    return isinstance(part, type) and _has_own_schema(part)


def _notes(notes: Any) -> Iterator[object]:
    """A `Field` of pydantic has its constraints as further notes."""
    for note in notes:
        yield from note.metadata if type(note).__name__ == "FieldInfo" else [note]


def _is_check(note: object) -> bool:
    return any(getattr(note, name, None) is not None for name in _CONSTRAINTS) or _has_own_schema(note)


def _has_own_schema(one: object) -> bool:
    """Such a class or note decides what pydantic accepts, as `EmailStr` does."""
    name = one.__name__ if isinstance(one, type) else type(one).__name__
    return hasattr(one, "__get_pydantic_core_schema__") and name not in _WITHOUT_CHECKS
