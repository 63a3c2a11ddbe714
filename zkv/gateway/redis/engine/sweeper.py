"""Deletes the pages that belong to no key any more, expired keys, and expired fields of hashes.

A key that expires, or that a SET replaces without reading it, leaves the pages of its old value behind. A trim leaves
garbage rows, which name the pages that it has cut off.

Deleting pages is safe for this reason: new pages are written together with their metadata row, a rename writes their
owner row in the same commit, and no later value has the same prefix. So if no metadata row names some pages, and their
owner row has not changed since that check, no row will ever name them. A restore keeps this true by sending pages and
owner rows only after their metadata row is acknowledged.

Each deletion has conditions, so it is safe if several gateways sweep at the same time.

Each gateway sweeps the keys whose garbage it knows. One gateway finds the rest by *passes* over a database's garbage
index, and another takes over if it fails. Passes are rarer in a database with few writes, where garbage can stay about
3 hours for each GB that a pass reads.
"""

import asyncio
import logging
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from math import inf
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.core.shardmap.partitioner import after_prefix
from zkv.errors import ZkvError
from zkv.gateway.background import run_together, until_multiple_s
from zkv.gateway.redis.cluster.cluster_rows import ClusterRows
from zkv.gateway.redis.cluster.garbage_scans import read_writes, scan_candidates
from zkv.gateway.redis.cluster.sweep_schedule import Pass, SweepSchedule
from zkv.gateway.redis.engine.attempts import expire_fields
from zkv.gateway.redis.engine.error_replies import is_full_disk, lacks_room
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.expired_keys import delete_expired
from zkv.gateway.redis.model.garbage_pages import Garbage
from zkv.gateway.redis.model.hash_field_ttls import earliest
from zkv.gateway.redis.model.recent_rows import RecentRows
from zkv.gateway.redis.model.row_store import PagesOfKey, RowAddress, version_of
from zkv.gateway.redis.model.tables import DATABASES, scan_pages, table_name
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import RedisError
from zkv.gateway.service import SETTINGS_TABLE
from zkv.net import machine

log = logging.getLogger("zkv")

_PARTS: Final = 4  # the most paged lists of a value


@contextmanager
def _repeated_after_error(current: Pass) -> Iterator[None]:
    try:
        yield
    except ZkvError, RedisError:
        current.repeat_at(r.now_ms())


class Sweeper:
    """Finds and deletes abandoned pages, expired keys and old markers of watched keys.

    It works in two ways. `sweep_keys` often visits the keys that this gateway's own commits have announced through
    `rows`. A pass scans a database, and finds the rest. `SweepSchedule` says which gateway makes passes, and when.
    """

    def __init__(self, client: AsyncClient, rows: ClusterRows | None = None) -> None:
        self._client = client
        self._rows = rows or ClusterRows(client)
        self._waiting_s: dict[tuple[RowAddress, int], float] = {}  # since when an owner row has named no metadata row

    async def run(self) -> None:
        """Sweep until the task is cancelled."""
        await run_together(self._keep_sweeping_keys(), self._keep_making_passes())

    async def _keep_sweeping_keys(self) -> None:
        while True:
            await asyncio.sleep(until_multiple_s(limits.SWEEP_KEYS_S))
            await self.sweep_keys()

    async def _keep_making_passes(self) -> None:
        """Make the passes that are due. While a disk is full, each gateway makes all passes, and more often."""
        schedule, pass_s = SweepSchedule(self._client), machine.monotonic_s()
        while True:
            await asyncio.sleep(min(limits.SWEEP_FULL_DISK_S, limits.SWEEP_INTERVAL_S))
            is_full = await self._is_disk_full()
            if is_full or machine.monotonic_s() - pass_s >= limits.SWEEP_INTERVAL_S:
                await (self.sweep() if is_full else self._claim_and_sweep(schedule))
                pass_s = machine.monotonic_s()

    async def _is_disk_full(self) -> bool:
        """Whether full disks refuse a new row beside the gateway's reports. Its condition never holds."""
        try:
            await self._client.put(b"probe", b"", table=SETTINGS_TABLE, if_version=2**62, timeout_s=limits.REQUEST_S)
        except ZkvError as error:
            return is_full_disk(error)
        return False

    async def _claim_and_sweep(self, schedule: SweepSchedule) -> None:
        try:
            if await self._rows.databases() and await schedule.claim():
                await run_together(schedule.keep(), self._sweep_due(schedule))
        except ZkvError as error:
            if lacks_room(error):
                await self.sweep()

    async def _sweep_due(self, schedule: SweepSchedule) -> None:
        due: dict[int, Pass] = {}
        for database in await self._rows.databases():
            with suppress(ZkvError):
                writes = await read_writes(self._client, table_name(database))
                if schedule.passes.get(database, Pass()).needs_repeat(writes, r.now_ms()):
                    due[database] = Pass(writes, r.now_ms())
        if due:
            await self._make_passes(due)
            schedule.passes |= due
            await schedule.claim()

    async def sweep_keys(self) -> None:
        """Visit the keys in `to_sweep` whose time has come, and delete their expired or abandoned rows and fields.

        This scans no whole database. It stops at the first error, and leaves that key to the next pass.
        """
        now_ms, to_sweep = r.now_ms(), self._rows.to_sweep
        for pages in [one for one, at_ms in to_sweep.items() if at_ms <= now_ms]:
            del to_sweep[pages]
            try:
                await self._sweep_key(pages)
            except ZkvError, RedisError:  # the next pass finds them
                return

    async def _sweep_key(self, pages: PagesOfKey) -> None:
        (database, key), generation = pages
        prefix = RowAddress(database, r.pages_prefix(key, generation))
        metadata = (await self._rows.load([pages.metadata])).rows[pages.metadata]
        if metadata is not None and r.generation_of(metadata.value) == generation:
            if not r.has_expired(metadata.value, r.now_ms()):
                await self._delete_garbage(prefix)
                next_ms = earliest(r.expiry_of(metadata.value), r.field_times(metadata.value).sweep_ms)
                self._rows.sweep_at({pages: next_ms} if next_ms else {})
                await self._delete_fields(pages.metadata, metadata.value)
                return
            await delete_expired(self._rows, {pages.metadata: metadata.version})
        await self._sweep_pages(prefix, None)

    async def _delete_fields(self, metadata: RowAddress, row: bytes) -> None:
        """Delete the expired fields of a hash, in a bounded number of commits.

        Each commit schedules the further ones.
        """
        now_ms, count = r.now_ms(), limits.SWEEP_FIELDS_MAX
        for _ in range(limits.SWEEP_COMMITS_MAX if 0 < r.field_times(row).sweep_ms <= now_ms else 0):
            try:
                if not count or not await expire_fields(self._rows, RecentRows(), metadata, now_ms, count):
                    return
            except RedisError:  # the fields are large, or clients have changed the hash
                count //= 2
            except ZkvError as error:
                if not is_full_disk(error):  # a full disk accepts the other deletions of the pass, and needs them
                    raise
                return

    async def sweep(self) -> int:
        """Scan all available databases, and delete expired keys, fields and markers, and abandoned pages.

        Returns how many pages were deleted.
        """
        return await self._make_passes({database: Pass() for database in range(DATABASES)})

    async def _make_passes(self, passes: dict[int, Pass]) -> int:
        """Sweep these databases, and note in each Pass what it has cost and when it must be repeated."""
        found: list[RowAddress] = []
        for database, current in passes.items():
            with _repeated_after_error(current):
                found += await self._scan(database, current)
        deleted, prefixes = 0, set(found)
        self._waiting_s = {
            one: at_s for one, at_s in self._waiting_s.items() if one[0] in prefixes or one[0].database not in passes
        }
        for prefix in found:
            with _repeated_after_error(passes[prefix.database]):
                deleted += await self._sweep_pages(prefix, passes[prefix.database])
        if deleted:
            log.info("redis: deleted %d pages that belong to no key", deleted)
        return deleted

    async def _scan(self, database: int, current: Pass) -> list[RowAddress]:
        """Scan a database and delete what has expired. Returns the prefixes of pages that may be abandoned.

        These are the prefixes that have garbage rows, or that no metadata row in their slot names.
        """
        found: dict[bytes, None] = {}
        slot, prefixes = b"", set[bytes]()
        async for page in scan_candidates(self._client, table_name(database)):
            current.cost_bytes += page.summary.cost_bytes
            current.repeat_at(page.summary.expires_ms)
            expired, markers, now_ms = dict[RowAddress, int](), dict[RowAddress, int](), page.at_ms
            for key, version, row in page.rows:
                if key[: r.SLOT_BYTES] != slot:
                    slot, prefixes = key[: r.SLOT_BYTES], set()
                if r.is_metadata(key) and r.has_expired(row, now_ms):
                    (markers if r.is_marker(row) else expired)[RowAddress(database, key)] = version
                elif r.is_metadata(key):  # metadata rows come first in a slot
                    prefixes.add(r.pages_prefix_of(key, row))
                    current.repeat_at(earliest(r.expiry_of(row), r.field_times(row).sweep_ms))
                    await self._delete_fields(RowAddress(database, key), row)
                elif r.generation_of_page(key) and (
                    r.prefix_of_page(key) not in prefixes or r.part_of_garbage(key) is not None
                ):
                    found[r.prefix_of_page(key)] = None
            await delete_expired(self._rows, expired)
            await self._rows.delete(markers)
        return [RowAddress(database, prefix) for prefix in found]

    async def _sweep_pages(self, prefix: RowAddress, current: Pass | None) -> int:
        """Delete all rows under a prefix, or only the garbage if a key still owns the pages. Returns their number."""
        deleted = 0
        async for page in scan_pages(self._client, table_name(prefix.database), prefix=prefix.key):
            if page.rows and await self._has_key(prefix, current):  # after the scan, which has the versions
                return deleted + await self._delete_garbage(prefix)
            await self._rows.delete({RowAddress(prefix.database, key): version for key, version, _ in page.rows})
            deleted += len(page.rows)
        return deleted

    async def _has_key(self, prefix: RowAddress, current: Pass | None) -> bool:
        """Whether a metadata row names the pages, or may have done so during this call.

        In a pass, the pages of a renamed key also count as owned for RENAMED_PAGES_S if its metadata row is missing
        and sorts after them. A program that copies rows in the order of their keys may still write that row.
        """
        database, owner = prefix.database, (await self._rows.load([prefix])).rows[prefix]
        if owner is None:
            named = await self._named_in_slot(prefix)
        else:
            address, now_s = RowAddress(database, owner.value), machine.monotonic_s()
            metadata = (await self._rows.load([address])).rows[address]
            named = set() if metadata is None else {r.pages_prefix_of(address.key, metadata.value)}
            if prefix.key in named:  # no copy is still to write this metadata row
                self._waiting_s[prefix, owner.version] = -inf
            if current is not None and address > prefix and (metadata is None or r.is_marker(metadata.value)):
                left_s = self._waiting_s.setdefault((prefix, owner.version), now_s) + limits.RENAMED_PAGES_S - now_s
                if left_s > 0:
                    current.repeat_at(r.now_ms() + int(left_s * 1_000))
                    return True
        return prefix.key in named or version_of((await self._rows.load([prefix])).rows[prefix]) != version_of(owner)

    async def _named_in_slot(self, prefix: RowAddress) -> set[bytes]:
        """Return the prefixes of the pages that the keys in the slot of this prefix name. It fetches no string."""
        first, named = r.metadata_prefix(prefix.key[: r.SLOT_BYTES]), set[bytes]()
        start: bytes | None = first
        while start is not None:
            headers, start = await self._rows.metadata_rows(
                prefix.database, start, after_prefix(first), limits.SWEEP_ROWS_MAX
            )
            others = [RowAddress(prefix.database, key) for key, header in headers if not r.is_string(header)]
            rows = (await self._rows.load_keys(others)).rows
            named |= {r.pages_prefix_of(address.key, row.value) for address, row in rows.items() if row is not None}
        return named

    async def _delete_garbage(self, prefix: RowAddress) -> int:
        deleted = 0
        for part in range(_PARTS):
            scan = scan_pages(self._client, table_name(prefix.database), prefix=r.garbage_prefix(prefix.key, part))
            async for page in scan:
                for key, version, row in page.rows:
                    garbage = Garbage(self._rows, RowAddress(prefix.database, key), version)
                    deleted += await garbage.delete(r.decode_garbage(row))
        return deleted
