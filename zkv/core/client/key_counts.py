"""Asks the leaders of a Redis database's shards for their numbers of keys."""

from zkv.core.client.request import LINEARIZABLE, SCAN, KeyRequest
from zkv.core.client.scan import ScanPage, ScanWindow
from zkv.core.client.steps import Steps
from zkv.core.shard.commands import OPERATION_BYTES
from zkv.core.shard.key_counts import KeyCounts, decode_counts


def count_keys(table: str) -> Steps[KeyCounts]:
    """Add up the key counts of all shards, asking one after the other.

    The sum includes all writes that had ended before the call.
    """
    total = KeyCounts()
    position: bytes | None = b""
    while position is not None:
        window = ScanWindow(b"", b"", b"", 1, False, position, 1, is_count=True)
        page: ScanPage = yield KeyRequest[ScanPage](
            SCAN, table, LINEARIZABLE, (window,), lambda raw, _: raw, OPERATION_BYTES
        )
        if not page.rows:
            continue
        start, evicted, counts = page.rows[0]
        if start == position:
            total, position = total.plus(decode_counts(counts)._replace(evicted=evicted)), page.position
        else:  # the shard was merged with one that is counted already
            total, position = KeyCounts(), b""
    return total
