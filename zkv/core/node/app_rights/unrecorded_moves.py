"""Finds a rename between databases that would leave no lasting proof (rule 79). See COLLECTION_HISTORY."""

from typing import Any, Final

from zkv.core.node.app_rights.catalogue_index import NAMES, losses_of
from zkv.core.shard.atomic_batch import WITH_VALUE, AtomicBatch, AtomicGroup
from zkv.core.shard.commands import Delete

UNRECORDED_MOVE: Final = (
    "a client or gateway of an older release has tried to rename a collection into another database, and its "
    "requests have had no effect; upgrade this client or gateway first"
)


def has_unrecorded_move(group: AtomicGroup) -> bool:
    """Whether a batch would move a name out of a database without the row of that departure."""
    for operation in group.operations:
        if type(operation) is Delete and operation.key.startswith(NAMES):
            return any(map(_is_unrecorded, group.batches))
    return False


def _is_unrecorded(batch: AtomicBatch) -> bool:
    operations: tuple[Any, ...] = batch.operations
    stored = [one.key for one in operations if type(one) in WITH_VALUE]
    sources = _databases([one.key for one in operations if type(one) is Delete])
    left = [source for source in sources if _databases(stored) - {source}]
    return not all(any(key.startswith(losses_of(source) + b"\0") for key in stored) for source in left)


def _databases(keys: list[bytes]) -> set[bytes]:
    return {key.removeprefix(NAMES).partition(b"\0")[0] for key in keys if key.startswith(NAMES)}
