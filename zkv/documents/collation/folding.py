"""Documents whose strings are replaced by their keys: compared by code points, they are in the order of a collation."""

from collections.abc import Mapping
from typing import Any

from bson import Regex

from zkv.documents.collation.icu import icu_key
from zkv.documents.collation.keys import collation_key
from zkv.documents.collation.options import Collation
from zkv.documents.meter import each
from zkv.documents.values.order import unwrapped


def fold(value: Any, collation: Collation) -> Any:
    """Return the value with a key in place of each string. The names of fields stay."""
    value = unwrapped(value)
    if isinstance(value, str):
        return icu_key(value, collation.of_icu) if collation.of_icu else collation_key(value, collation)
    if isinstance(value, dict):
        return {name: fold(item, collation) for name, item in each(value.items())}
    return [fold(item, collation) for item in each(value)] if isinstance(value, list) else value


def has_string(value: Any) -> bool:
    """Return whether the value is or contains a string, or a regular expression."""
    if isinstance(value, dict):
        return any(map(has_string, value.values()))
    return any(map(has_string, value)) if isinstance(value, list) else isinstance(value, str | Regex)


def without_strings(spec: Mapping[str, Any]) -> dict[str, Any]:
    """Return the conditions of a filter that mean the same in each collation."""
    return {path: value for path, value in spec.items() if not path.startswith("$") and not has_string(value)}
