"""Keeps a retryable write from running twice after the collection with its outcome was forgotten.

A name lists only its latest FORMER_COLLECTIONS_MAX former collections. Before a collection leaves that list, each of
its sessions gets a row under the name itself, with a higher number than the session's last write. A repetition of that
write is then refused as outdated.
"""

from collections.abc import Sequence

from zkv.core.client.scan import ScanPage, ScanRow
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import Collection, forgotten_prefixes
from zkv.documents.store.layout.keys import SESSION, sessions_of_name
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retryable_writes import numbers_in, outdating


def outdate_forgotten(collection: Collection) -> Steps[None]:
    """Outdate the sessions of the former collections that the name forgets when `collection` loses it.

    Call this before the commit that drops or renames the collection.
    """
    target = sessions_of_name(*collection.namespace) + SESSION
    for prefix in forgotten_prefixes(collection):
        start, position = prefix + SESSION, None
        while True:
            page: ScanPage = yield requests.scan_page(
                start, after_prefix(start), limit=limits.GARBAGE_PAGE_ROWS, position=position
            )
            yield from _outdate(page.rows, len(start), target)
            if (position := page.position) is None:
                break


def _outdate(rows: Sequence[ScanRow], prefix_bytes: int, target: bytes) -> Steps[None]:
    numbers: dict[bytes, dict[str, int]] = {}
    for key, _, value in rows:
        if by_owner := (yield from numbers_in(key, value)):
            numbers[target + key[prefix_bytes:]] = by_owner
    while numbers:  # until a read finds that all rows have their numbers
        puts: list[PutWithTtl] = []
        for key, row in (yield requests.read_rows(list(numbers))).items():
            if (put := (yield from outdating(key, row, numbers[key]))) is not None:
                puts.append(put)
            else:
                del numbers[key]
        if puts:
            yield from requests.written(puts, in_parts=True)
