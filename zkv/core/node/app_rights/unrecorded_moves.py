"""Finds a rename between databases that would leave no lasting proof (rule 79). See COLLECTION_HISTORY.

The check looks at the root of each bucket, and not at the catalogue, whose part an older leader may have prepared.
A root that such a leader has prepared is locked, so its bucket takes no further write in the former database.
"""

from typing import Any, Final

from zkv.core.formats.documents import RECORDED_MOVE
from zkv.core.node.app_rights.stored_values import documents_in
from zkv.core.shard.atomic_batch import AtomicGroup, CheckVersion, PutWithTtl
from zkv.core.shard.commands import PutIf

UNRECORDED_MOVE: Final = (
    "a client or gateway of an older release has tried to rename a collection into another database, and its "
    "requests have had no effect; upgrade this client or gateway first"
)
_NOTES: Final = b"/j"
_INDEXES: Final = b"c"


def has_unrecorded_move(group: AtomicGroup) -> bool:
    """Whether the group renames a bucket into another database, and lacks the condition RECORDED_MOVE for it."""
    for one in group.operations:
        if type(one) is PutWithTtl and one.key.endswith(_NOTES) and _is_unrecorded(group, one):
            return True
    return False


def _is_unrecorded(group: AtomicGroup, notes: PutWithTtl) -> bool:
    """A restore also puts notes, but it replaces no index row on condition of its version."""
    root = notes.key[:-1]
    replaces = any(type(one) is PutIf and one.key == root + _INDEXES for one in group.operations)
    return replaces and CheckVersion(root + RECORDED_MOVE, 0) not in group.operations and _tells_of_move(notes.value)


def _tells_of_move(value: bytes) -> bool:
    try:
        note: Any = documents_in(value)[0]
        if note["type"] == "gate":
            return bool(note["names"][0][0] != note["names"][-1][0])
        is_rename = note["type"] == "rename"
        return bool(is_rename and note["ns"]["database"] != note["fields"]["operationDescription"]["to"]["db"])
    except ValueError, LookupError, TypeError:
        return False  # no release writes such a note
