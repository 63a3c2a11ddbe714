"""Decides whether WATCH makes an EXEC fail.

WATCH reads the version of each key's metadata row, and EXEC runs its commands only if all these versions are unchanged.
An absent key gets a marker row, so that EXEC also notices a key that was created and deleted again.
"""

from collections.abc import Sequence

from zkv.core.shard.commands import Put
from zkv.gateway.redis.engine.rights import Rights
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.keyspace_event_rows import EventLog
from zkv.gateway.redis.model.recent_rows import RecentRows
from zkv.gateway.redis.model.row_store import RowAddress, Rows, StoredRow, Versions, version_of
from zkv.gateway.redis.model.working_set import WorkingSet
from zkv.gateway.redis.protocol import limits


async def versions_to_watch(
    store: Rows, recent: RecentRows, rights: Rights, database: int, addresses: Sequence[RowAddress]
) -> dict[RowAddress, int]:
    """Return the versions of the metadata rows of keys to watch, after writing a marker for each absent key.

    An absent key gets the version 0 instead if the client may not write.
    """
    versions = dict[RowAddress, int]()
    while addresses:
        rows, now_ms = (await store.load(addresses)).rows, r.now_ms()
        recent.loaded(rows)
        absent = {address: version_of(row) for address, row in rows.items() if _needs_marker(row, now_ms)}
        versions |= {address: 0 if address in absent else version_of(row) for address, row in rows.items()}
        if not absent or not rights.may_use(database):
            break
        marker = r.encode_marker(now_ms + int(limits.WATCH_S * 1_000))
        markers = [(one.database, Put(one.key, marker)) for one in absent]
        events = EventLog(store.events.for_writes()).writes([one for one in absent if absent[one]])
        written = await store.commit(absent, [*markers, *events], in_parts=True)
        marked = {one: version for one, version in zip(absent, written or (), strict=False) if version}
        recent.written({one: StoredRow(marker, version) for one, version in marked.items()})
        versions |= marked
        addresses = [one for one in absent if one not in marked]
    return versions


def has_changed(working_set: WorkingSet, watched: Versions) -> bool:
    """Whether a watched key has expired or has another version than at WATCH, so that EXEC must fail."""
    return any(working_set.version(address) != version for address, version in watched.items())


def _needs_marker(row: StoredRow | None, now_ms: int) -> bool:
    return row is None or r.state_of(row.value, now_ms) == r.EXPIRED
