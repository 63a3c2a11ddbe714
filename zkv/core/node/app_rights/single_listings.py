"""Keeps the user of an app from listing an id twice. The second row would outlive a rename into another database.

A batch may list an id that is new, or whose present name it replaces on condition of its version. Any other listing
becomes a put that fails. It is not refused, because a correct client sends it too: in a retry, which must get the
stored results, and after a concurrent change.
"""

from collections.abc import Iterable, Sequence
from typing import Any, Final

from msgspec.structs import replace

from zkv.core.formats import tenants
from zkv.core.formats.collection_ids import ID_BYTES
from zkv.core.node.app_rights.catalogue_index import DROPPED, GARBAGE, NAMES, CatalogueIndex, listing_in, row_in
from zkv.core.node.app_rights.row_needs import Forbidden
from zkv.core.shard.atomic_batch import WITH_VALUE, CheckVersion
from zkv.core.shard.block_puts import unpacked
from zkv.core.shard.commands import Delete, PutIf, WriteGroup
from zkv.core.shard.request_groups import WritingGroup

_NO_VERSION: Final = 2**63 - 1
_CONDITIONAL: Final = (CheckVersion, Delete, PutIf)  # not their subclasses, some of which can hold at other versions


class SingleListings:
    """Checks one request group at the catalogue's leader. `unapplied` has the groups that were accepted before."""

    def __init__(self, index: CatalogueIndex, unapplied: Iterable[WritingGroup]) -> None:
        self._index = index
        rows = [row for group in unapplied for row in _puts(unpacked(group.operations))] + index.prepared_rows()
        self._pending = {listing_in(key, value)[0] for key, value in rows}

    def checked(self, group: WritingGroup) -> WritingGroup:
        """Return the group as it may enter the log. Raises Forbidden."""
        if isinstance(group, WriteGroup):
            return replace(group, operations=tuple([self._batch([one])[0] for one in group.operations]))
        batches = [replace(batch, operations=self._batch(batch.operations)) for batch in group.batches]
        return replace(group, batches=tuple(batches))

    def _batch(self, operations: Sequence[Any]) -> tuple[Any, ...]:
        written = {one.key for one in operations if type(one) in WITH_VALUE or type(one) is Delete}
        conditions = [one for one in operations if type(one) in _CONDITIONAL and one.version > 0]
        names = [one for one in conditions if one.key.startswith(NAMES) and one.key in written]
        released = {self._id_at(one.key, one.version) for one in names}
        puts = _puts(operations)
        dropped = {key.removeprefix(DROPPED) for key, _ in puts if key.startswith(DROPPED)}
        if dropped and not names:  # only the version of a name proves which collection is dropped
            raise Forbidden("drop a collection without the version of its name")
        failing = {key for key, value in puts if not self._admit(key, value, released, dropped)}
        return tuple([_failing(one) if type(one) in WITH_VALUE and one.key in failing else one for one in operations])

    def _admit(self, key: bytes, value: bytes, released: set[bytes], dropped: set[bytes]) -> bool:
        if key.startswith(GARBAGE):  # only an index or a dropped collection can be garbage
            subject = key.removeprefix(GARBAGE)
            return len(subject) > ID_BYTES or subject in dropped or self._has(DROPPED + subject)
        collection = listing_in(key, value)[0]
        if not collection:
            return True
        if collection in self._pending:
            return False
        self._pending.add(collection)
        return collection in released or not (self._index.owners(collection) or self._has(GARBAGE + collection))

    def _id_at(self, key: bytes, version: int) -> bytes:
        row = row_in(self._index.machine, key)
        return listing_in(key, row.value)[0] if row is not None and row.version == version else b""

    def _has(self, key: bytes) -> bool:
        return row_in(self._index.machine, key) is not None


def _puts(operations: Iterable[Any]) -> list[tuple[bytes, bytes]]:
    """The ids of tenants are left out, because they show their owner and need no listing."""
    puts = [(one.key, one.value) for one in operations if type(one) in WITH_VALUE]
    return [(key, value) for key, value in puts if not tenants.data_prefix_of(key[len(DROPPED) :])]


def _failing(put: Any) -> PutIf:
    return PutIf(put.key, b"", _NO_VERSION)
