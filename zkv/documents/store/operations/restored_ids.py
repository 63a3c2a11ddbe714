"""Keeps the users of apps away from the saved collections during a restore that writes into the serving table.

Their ids are unlisted until the end. Nodes open such ids to each app, unless the catalogue has RESTORE_MARK (rule 79).
"""

from collections.abc import Collection
from contextlib import suppress

from zkv.core.client.steps import Pause
from zkv.core.formats import tenants
from zkv.core.formats.documents import RESTORE_MARK
from zkv.core.protocol.owners import UNLISTED_END_MS
from zkv.core.shard.atomic_batch import CheckRange
from zkv.core.shard.commands import Delete, Put
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.errors import DocumentError
from zkv.documents.store.layout import keys as k
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.bson_codec import decode
from zkv.documents.store.layout.requests import Steps
from zkv.errors import Conflict


def id_in(key: bytes, value: bytes) -> bytes:
    """The id of the collection that has this row, or that the row lists or marks as garbage. Else it is empty.

    The ids of tenants do not count, because they have the name of their app.
    """
    if tenants.data_prefix_of(key[len(k.CATALOGUE_DROPPED) :] if key.startswith(k.CATALOGUE) else key):
        return b""
    if key.startswith(k.CATALOGUE_NAMES):
        with suppress(DocumentError, KeyError, TypeError):
            return bytes(decode(value)["id"])
    if key.startswith((k.CATALOGUE_DROPPED, k.CATALOGUE_GARBAGE)):
        return key[len(k.CATALOGUE_DROPPED) :][: k.COLLECTION_ID_BYTES]
    return key[: k.COLLECTION_ID_BYTES] if k.is_in_bucket(key) else b""


def reserve_ids(ids: Collection[bytes], *, has_users: bool) -> Steps[None]:
    """Write the mark, wait until all nodes obey it, and delete what apps have stored under the ids until then."""
    yield requests.write([Put(RESTORE_MARK, b"")])
    if not has_users:
        return
    yield Pause(UNLISTED_END_MS / 1_000)
    while not (yield from _clear(k.CATALOGUE, ids)):
        yield Pause(UNLISTED_END_MS / 1_000)  # a deleted name has given its database a lease
    for collection in sorted(ids):
        while not (yield from _clear(collection, ids)):
            yield Pause(0.1)


def _clear(prefix: bytes, ids: Collection[bytes]) -> Steps[bool]:
    """Delete the rows of the ids under this prefix. Returns True if none was stored or prepared."""
    is_clear, end = True, after_prefix(prefix)
    start: bytes | None = prefix
    while start is not None:  # by pages, because the condition on a range must lie in one shard
        page = yield requests.scan_page(start, end, limit=limits.PAGE_ROWS)
        found = [Delete(key, version) for key, version, value in page.rows if id_in(key, value) in ids]
        for deletion in found:
            yield requests.write([deletion])
        newest = max([version for _, version, _ in page.rows], default=0)
        try:
            outcome = yield requests.write([CheckRange(start, page.position or end, len(page.rows), newest)])
        except Conflict:  # the shard was split meanwhile
            return False
        is_clear = is_clear and not found and outcome.failed is None
        start = page.position
    return is_clear
