"""Finds which fields an update has changed, for the `updateDescription` of its change event.

MongoDB 7.0 has two rules, which this module follows. An update with operators names the paths that it has written. The
result of a pipeline is compared with the old document, and an object or array is reported whole if listing its
differences would take more bytes.
"""

from collections.abc import Mapping
from typing import Any, Final

from bson import DBRef

from zkv.documents.meter import each
from zkv.documents.store.layout.bson_codec import encode
from zkv.documents.updates.modifiers import Modifier
from zkv.documents.updates.paths import array_index
from zkv.documents.updates.tree import Branch
from zkv.documents.updates.update import Targets
from zkv.documents.values import MISSING

Place = tuple[str | int, ...]  # names of fields, and positions in arrays
_FEW: Final = 64  # fields; more need ticks
# The bytes of the parts of a difference in MongoDB's log.
_ENTRY: Final = 15
_OBJECT: Final = 5
_ARRAY: Final = 9
_SECTION: Final = 8  # of the changed, the new or the removed fields of an object
_NEW_SIZE: Final = 7
_NAME: Final = 2  # beside its characters
_AROUND_VALUE: Final = len(encode({"": None}))


class Differences:
    """The new values, the removed fields, and the new sizes of arrays that have lost their last elements."""

    __slots__ = ("removed", "truncated", "updated")

    def __init__(self) -> None:
        self.updated: list[tuple[Place, Any]] = []
        self.removed: list[Place] = []
        self.truncated: list[tuple[Place, int]] = []

    def extend(self, other: "Differences") -> None:
        """Add the differences that were found in a part of the document."""
        self.updated += other.updated
        self.removed += other.removed
        self.truncated += other.truncated


def differences(before: Mapping[str, Any], after: Mapping[str, Any], targets: Targets | None) -> Differences | None:
    """Compare the exact forms of a document before and after an update.

    `targets` has the paths that the update's operators write, and is None for a pipeline. Returns None if the update
    counts as a replacement, because its differences would be as large as the document.
    """
    found = Differences()
    if targets is not None:
        _written_fields(targets.tree, before, after, (), targets, found)
        return found
    return found if _ENTRY + _compare_objects(before, after, (), found) < len(encode(after)) else None


# Operators ------------------------------------------------------------------------------------------------------------


def _written_fields(
    branch: Branch, before: Mapping[str, Any], after: Mapping[str, Any], at: Place, targets: Targets, found: Differences
) -> None:
    """Add the differences among the fields of an object that the update has written.

    The order is MongoDB's: changed fields, then new fields, then changes within other fields. A new object is reported
    whole.
    """
    new: list[tuple[Place, Any]] = []
    parts: list[Differences] = []
    for name, node in branch.items() if len(branch) < _FEW else each(branch.items()):
        old, value = before.get(name, MISSING), after.get(name, MISSING)
        if value is MISSING:
            found.removed += [(*at, name)] if old is not MISSING else []
        elif old is MISSING:
            new.append(((*at, name), value))
        elif type(node) is not Modifier or node.appends(old, value):
            part = Differences()
            _written(node, old, value, (*at, name), targets, part)
            if part.updated and len(part.updated[0][0]) == len(at) + 1:  # the whole array
                found.extend(part)
            else:
                parts.append(part)
        elif node.rewrites or not _is_same(old, value):
            found.updated.append(((*at, name), value))
    found.updated += new
    for part in parts:
        found.extend(part)


def _written(node: Branch | Modifier, old: Any, new: Any, at: Place, targets: Targets, found: Differences) -> None:
    if old is MISSING:
        found.updated.append((at, new))
    elif isinstance(node, Modifier):
        if node.appends(old, new):
            found.updated += [((*at, place), new[place]) for place in each(range(len(old), len(new)))]
        elif node.rewrites or not _is_same(old, new):
            found.updated.append((at, new))
    elif isinstance(old, list):
        _written_elements(node, old, new, at, targets, found)
    elif isinstance(old, dict | DBRef):
        _written_fields(node, _fields(old), _fields(new), at, targets, found)


def _written_elements(
    branch: Branch, before: list[Any], after: list[Any], at: Place, targets: Targets, found: Differences
) -> None:
    """Add the differences among the elements of an array that the update has written.

    If `$[]` or an array filter has changed one element, that element is reported. If it has changed several, the whole
    array is.
    """
    is_selection = tuple(map(str, at)) in targets.selections
    changed: list[int] = []
    for name, node in each(branch.items()):
        place = array_index(name)
        if place is None or place >= len(after):
            continue
        part = Differences() if is_selection else found
        _written(node, before[place] if place < len(before) else MISSING, after[place], (*at, place), targets, part)
        if is_selection and (part.updated or part.removed):
            changed.append(place)
        if len(changed) > 1:
            found.updated.append((at, after))
            return
    found.updated += [((*at, place), after[place]) for place in changed]


def _fields(value: Any) -> Mapping[str, Any]:
    fields: Mapping[str, Any] = value.as_doc() if isinstance(value, DBRef) else value
    return fields


def _is_same(one: Any, other: Any) -> bool:
    """Whether the two values have the same BSON type and encoding, so that 1 and 1.0 differ."""
    if type(one) is type(other) and type(one) in (int, str):
        return bool(one == other)
    return one is other or encode({"": one}) == encode({"": other})


# Pipelines ------------------------------------------------------------------------------------------------------------


def _compare_objects(before: Mapping[str, Any], after: Mapping[str, Any], at: Place, found: Differences) -> int:
    """Add the differences of two objects, and return their size in MongoDB's log.

    From the first field that is out of its old order on, all fields count as new.
    """
    names, kept, size = list(after), 0, _OBJECT
    changed: list[str] = []
    removed: list[str] = []
    inner = Differences()
    for name, old in before.items() if len(before) < _FEW else each(before.items()):
        if kept == len(names) or name != names[kept]:
            removed += [name] if name not in after else []
            continue
        kept += 1
        if _is_same(old, after[name]):
            continue
        if part_size := _compare_parts(old, after[name], (*at, name), inner):
            size += _NAME + len(name.encode()) + 1 + part_size
        else:
            changed.append(name)
    for section in filter(None, (changed, names[kept:])):
        found.updated += [((*at, name), after[name]) for name in section]
        size += _SECTION + len(encode({name: after[name] for name in section})) - _OBJECT
    if removed:
        found.removed += [(*at, name) for name in removed]
        size += _SECTION + len(encode(dict.fromkeys(removed, False))) - _OBJECT
    found.extend(inner)
    return size


def _compare_arrays(before: list[Any], after: list[Any], at: Place, found: Differences) -> int:
    size = _ARRAY
    if len(after) < len(before):
        found.truncated.append((at, len(after)))
        size += _NEW_SIZE
    for place, value in enumerate(each(after)):
        old = before[place] if place < len(before) else MISSING
        if old is not MISSING and _is_same(old, value):
            continue
        part_size = _compare_parts(old, value, (*at, place), found)
        if not part_size:
            found.updated.append(((*at, place), value))
        size += _NAME + 1 + len(str(place)) + (part_size or _size(value))
    return size


def _compare_parts(old: Any, new: Any, at: Place, found: Differences) -> int:
    """Add the differences of two objects or two arrays, and return their size in MongoDB's log.

    Returns 0 and adds nothing if the new value must be reported whole.
    """
    part = Differences()
    if isinstance(old, list) and isinstance(new, list):
        size = _compare_arrays(old, new, at, part)
    elif isinstance(old, dict | DBRef) and isinstance(new, dict | DBRef):
        size = _compare_objects(_fields(old), _fields(new), at, part)
    else:
        return 0
    if size >= _size(new):
        return 0
    found.extend(part)
    return size


def _size(value: Any) -> int:
    return len(encode({"": value})) - _AROUND_VALUE
