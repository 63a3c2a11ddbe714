"""What an update has changed in a document, as the field `updateDescription` of a change event says it."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from zkv.documents.meter import each
from zkv.documents.store.layout.bson_codec import encode

_FEW = 64  # fields; more need ticks
_PATH_CHARACTERS = 256
_APPENDED = 50_000  # elements; more do not fit into an event one by one


class Differences(NamedTuple):
    """Values by their dotted paths, and the paths that the new document lacks."""

    updated: dict[str, Any]
    removed: list[str]


def differences(before: Mapping[str, Any], after: Mapping[str, Any]) -> Differences:
    """The smallest set of fields that turns one document into the other.

    An array with fewer elements, or with several changed ones, counts as one value.
    """
    found = Differences({}, [])
    _compare(before, after, "", found)
    return found


def _compare(before: Mapping[str, Any], after: Mapping[str, Any], prefix: str, found: Differences) -> None:
    for name, value in after.items() if len(after) < _FEW else each(after.items()):
        if name in before:
            _compare_values(before[name], value, prefix + name, found)
        else:
            found.updated[prefix + name] = value
    found.removed.extend(prefix + name for name in before if name not in after)


def _compare_values(before: Any, after: Any, path: str, found: Differences) -> None:
    kind = type(after)
    if kind is not type(before):
        found.updated[path] = after
    elif len(path) > _PATH_CHARACTERS and kind in (dict, list):  # each changed part would repeat the path
        found.updated.update({path: after} if encode({"": before}) != encode({"": after}) else {})
    elif kind is dict and before and after:
        _compare(before, after, f"{path}.", found)
    elif kind is list and 0 <= len(after) - len(before) <= _APPENDED:
        _compare_arrays(before, after, path, found)
    elif before != after and (before == before or after == after):  # NaN is not equal to itself
        found.updated[path] = after


def _compare_arrays(before: list[Any], after: list[Any], path: str, found: Differences) -> None:
    changed: list[Differences] = []
    for place, (old, new) in enumerate(zip(each(before), after, strict=False)):
        part = Differences({}, [])
        _compare_values(old, new, f"{path}.{place}", part)
        if part.updated or part.removed:
            changed.append(part)
        if len(changed) > 1:
            found.updated[path] = after
            return
    for part in changed:
        found.updated.update(part.updated)
        found.removed.extend(part.removed)
    found.updated.update({f"{path}.{place}": after[place] for place in range(len(before), len(after))})
