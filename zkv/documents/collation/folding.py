"""Folds values: replaces each string by its collation key, so that an ordinary comparison follows the collation."""

from collections.abc import Mapping
from typing import Any

from bson import Code, DBRef, Regex

from zkv.documents.collation.approximate_keys import approximate_key
from zkv.documents.collation.icu import icu_key
from zkv.documents.collation.keys import collation_key
from zkv.documents.collation.options import Collation
from zkv.documents.meter import each
from zkv.documents.values.order import unwrapped


def fold(value: Any, collation: Collation) -> Any:
    """Return the value with a collation key in place of each string, at any depth. The names of fields stay."""
    value = unwrapped(value)
    if isinstance(value, str):
        return _key(value, collation)
    if isinstance(value, DBRef) and not (collation.of_icu or collation.is_approximate):  # see `_key`
        value = value.as_doc()
    if isinstance(value, dict):
        return {name: fold(item, collation) for name, item in each(value.items())}
    return [fold(item, collation) for item in each(value)] if isinstance(value, list) else value


def _key(text: str, collation: Collation) -> str:
    """Return the collation key of a string.

    The built-in collations leave JavaScript code unchanged, and fold the fields of a DBRef. ICU and approximate
    collations do the opposite, because stored index entries depend on that.
    """
    if collation.of_icu:
        return icu_key(text, collation.of_icu)
    if collation.is_approximate:
        return approximate_key(text, collation)
    return text if isinstance(text, Code) else collation_key(text, collation)


def has_string(value: Any) -> bool:
    """Return whether the value is or contains a string, a regular expression or a DBRef."""
    if isinstance(value, dict):
        return any(map(has_string, value.values()))
    return any(map(has_string, value)) if isinstance(value, list) else isinstance(unwrapped(value), str | Regex | DBRef)


def without_strings(spec: Mapping[str, Any]) -> dict[str, Any]:
    """Return the filter's conditions on fields that contain no string or pattern, so no collation affects them.

    The result holds whenever the filter does. Of the top-level operators, it keeps only `$and` and `$or`.
    """
    kept: dict[str, Any] = {}
    for name, value in spec.items():
        if name in ("$and", "$or"):
            kept[name] = [without_strings(part) for part in each(value)]
        elif not name.startswith("$") and not has_string(value):
            kept[name] = value
    return kept
