"""Loads rows, runs commands and commits their writes, and repeats that after a missing row or a conflict.

A run of the commands can use rows from the gateway's cache, and can guess that a row is absent. Its result therefore
counts only after a commit has required the versions of those rows, or a load has confirmed them. This holds for
replies, writes and errors alike.

The cache can change during a run, because a script waits for a worker and a long run pauses. That does no harm: a
working set keeps each row as it first saw it, and the commit requires those versions.

A run that pauses for its loads still takes unknown keys as absent, because one run then finds thousands of them. If a
run finds only a few, the next one pauses for as many keys as are known. After a conflict, it also pauses for unknown
keys for half of the execution's time so far, so that a few keys that other writers have added need no further run.
"""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from zkv.core.client.large_values.uploads import put_operation
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.commands import Delete, Put
from zkv.core.shard.large_values.messages import FIRST_BYTES, LargeValue
from zkv.documents.meter import NotBrief
from zkv.errors import NotPossible, TooLarge, ValueReplaced, ZkvError
from zkv.gateway import client_log
from zkv.gateway.redis.engine.deletion_counts import DeletionCounts, is_counted_by_commit
from zkv.gateway.redis.engine.error_replies import is_full_disk
from zkv.gateway.redis.engine.reply_copies import ReplyCopies
from zkv.gateway.redis.engine.reserved_keys import ReservedKeys
from zkv.gateway.redis.model.collections import HashValue
from zkv.gateway.redis.model.expired_keys import delete_expired
from zkv.gateway.redis.model.keyspace_event_rows import key_of
from zkv.gateway.redis.model.large_strings import LargeWrite
from zkv.gateway.redis.model.loaded_names import MissingNames
from zkv.gateway.redis.model.missing_rows import (
    LoadFailed,
    Missing,
    MissingContent,
    MissingDigest,
    MissingPage,
    OutdatedPage,
    UnrecordedExpiry,
)
from zkv.gateway.redis.model.recent_rows import NewKeys, RecentRows
from zkv.gateway.redis.model.row_store import Loaded, Placed, RowAddress, Rows, StoredRow, version_of
from zkv.gateway.redis.model.rows import now_ms
from zkv.gateway.redis.model.used_rows import UsedRows
from zkv.gateway.redis.model.working_set import WorkingSet
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.pauses import sliced, wait_for, with_pauses
from zkv.gateway.redis.protocol.replies import Abandoned, RedisError
from zkv.gateway.redis.protocol.time_slices import briefly, in_slices, on_rows, slices_of
from zkv.limits import BATCH_OPERATIONS_MAX
from zkv.net import machine

_SMALL_CONFLICT: Final = 0.25  # the weight of a conflict after which the execution has still made progress
_HASHES_MAX: Final = 16  # the hashes whose expired fields one execution records at the same time


class _Run[T]:
    """One run of the commands that has found its rows. `writes` None: the commands have changed nothing."""

    def __init__(self, working_set: WorkingSet, result: T, writes: Sequence[Placed] | None) -> None:
        self.working_set = working_set
        self.result = result
        self.writes = writes


class Attempts[T]:
    """The attempts of one execution. Each loads rows, runs the commands on a new working set, and commits.

    An attempt ends early if the commands miss a row, and its commit fails if another client has changed a row. The next
    attempt then has more rows, or newer ones. After RESTARTS_MAX attempts that missed rows, a run pauses for its loads.

    Invariants:
    - at most one commit takes effect, and `result` returns the result of its run
    - a result or an error without writes counts only after its rows were checked to be of one moment (rules 40 and 41)
    - after a commit with an unknown effect, there is no further attempt

    Arguments and fields:
    - `run` executes the commands on a working set, and `used` has the rows that are known so far
    - `long_executions` limits the number of runs that are paused at the same time
    - `is_divisible`: the commands need not take effect together, so the caller can try them in halves
    - `is_shared`: the commands are of several clients
    - `has_watch`: the commands are a transaction with watched keys; see ReservedKeys
    - `written` has the rows of the commit after `result` has returned
    - `deletions`, if it is set then, must correct the replies

    The caller calls `release` at the end, also after an error.
    """

    deletions: DeletionCounts | None = None

    def __init__(
        self,
        rows: Rows,
        recent: RecentRows,
        used: UsedRows,
        run: Callable[[WorkingSet], T | Coroutine[Any, Any, T]],
        long_executions: asyncio.Semaphore,
        *,
        is_divisible: bool,
        is_shared: bool = False,
        has_watch: bool = False,
    ) -> None:
        self._rows = rows
        self._recent = recent
        self._used = used
        self._run_commands = run
        self._long_executions = long_executions
        self._is_long = False
        self._restarts = 0
        self._missed = 1  # the number of pages that the last run has asked for
        self._is_divisible = is_divisible
        # The commit may exceed one batch; other commands are halved instead, which needs no locks.
        self._may_have_parts = not (is_divisible or is_shared)
        self._began_s = machine.monotonic_s()
        self._generation = machine.token_bytes(8)  # the same for all attempts; see WorkingSet
        self._conflicts = 0.0
        self._has_watch = has_watch
        self.reserved: ReservedKeys | None = None  # None: there is no sign of another writer
        self._has_writes = False  # the last complete run had writes
        # A snapshot helps only reads: the commit of a write checks the versions anyway.
        self._may_only_read = used.has_reads
        self._snapshot_ms = 0  # when the snapshot began that has the loaded rows; 0: they are not of a snapshot
        self._working_set: WorkingSet | None = None
        self._copies: dict[RowAddress, tuple[LargeWrite, LargeValue]] = {}  # uploads that no commit has named
        self._reply_copies: ReplyCopies | None = None
        self.written: dict[RowAddress, StoredRow | None] = {}

    async def result(self) -> T:
        """Make attempts until one takes effect, and return the result of its run.

        Raises RedisError if the commands cannot take effect together, and nothing was written. Raises ZkvError.
        """
        try:
            while True:
                self._drop_working_set()
                while self._used.wanted:
                    await self._load()
                run = await self._run()
                if run is not None and await self._commit(run):
                    return run.result
                del run  # its memory is not counted any more
        finally:
            if self.reserved is not None:
                self.reserved.release()

    def release(self, error: BaseException | None = None) -> None:
        """Free the memory of the execution, which has ended.

        An `error` lives on as a reply. Its tracebacks are therefore removed, so that they keep no rows in memory.
        """
        if self._used.charge.size:
            if self._working_set is not None:
                self._working_set.close()
            self._used.charge.set(0)
        if error is not None:
            self._used.restart()
        while error is not None:
            error = error.with_traceback(None).__cause__ or error.__context__

    @property
    def lookups(self) -> tuple[int, int]:
        """How many keys the last run has found, and how many it has missed."""
        return (0, 0) if self._working_set is None else (self._working_set.hits, self._working_set.misses)

    @property
    def is_streamed(self) -> bool:
        """Whether a reply of the last run has a LargeString, which the connection must send in pieces."""
        return self._working_set is not None and self._working_set.is_streamed

    def version(self, address: RowAddress, *, after_commit: bool) -> int:
        """The version of a row before or after the commit; 0: there is no row, or it is not known."""
        for rows in (self.written if after_commit else {}, self._used.assumed, self._used.loaded):
            if address in rows:
                return version_of(rows[address])
        return 0

    def _drop_working_set(self) -> None:
        if self._working_set is not None and self._used.charge.size:
            self._working_set.close()
        self._working_set = None

    # Load -----------------------------------------------------------------------------------------------------------

    async def _load(self) -> None:
        """Load the wanted rows. Commands that only read take a snapshot instead, after too many conflicts."""
        used, self._snapshot_ms = self._used, 0
        # With so many rows, no run may get far enough to show that it only reads.
        self._may_only_read |= len(used.loaded) + len(used.wanted) > limits.LOAD_ROWS_MAX
        if self._has_writes or not self._may_only_read or self._conflicts < limits.READ_CONFLICTS_MAX:
            load = await self._load_reserved(used.next_load())
            if not await on_rows(len(load.rows) + len(used.loaded), used.add, load):
                self._count_conflict(_SMALL_CONFLICT if load.is_one_moment and used.only_reads else 1)
            return
        self._count_conflict()  # a script can name other keys in each snapshot
        began_ms = now_ms()
        rows = await self._rows.snapshot(used.all_metadata())
        if rows is not None:
            await on_rows(len(rows), used.replace, rows)
            self._snapshot_ms = began_ms

    async def _load_reserved(self, addresses: Sequence[RowAddress]) -> Loaded:
        """Load rows. If there are other writers, reserve the keys first."""
        if self.reserved is None:
            return await self._load_rows(addresses)
        load = await self.reserved.reserve(addresses) or await self._load_rows(addresses)
        self._used.is_reserved = self.reserved.is_held
        await on_rows(len(load.rows), self.reserved.note_load, load.rows)
        return load

    def _load_now(self, addresses: Sequence[RowAddress]) -> None:
        """Pause the run until these rows are loaded."""
        try:
            self._used.extend(wait_for(self._load_reserved(addresses)))
        except (RedisError, ZkvError) as error:
            raise LoadFailed(error) from None

    def _release_keys(self) -> None:
        """End the reservation. A write other than the commit needs this first, or it would wait for the reservation."""
        if self.reserved is not None:
            self.reserved.release()

    def _load_rows(self, addresses: Sequence[RowAddress]) -> Coroutine[Any, Any, Loaded]:
        """Start the cheapest load that suffices: without the content of strings, from the read cache, or in full.

        A read of a single key loads the content anyway, because the read cache can then answer the next read.
        """
        used = self._used
        if used.only_keys and (len(addresses) > 1 or not used.only_reads):
            return self._rows.load_keys(addresses)
        return self._rows.load_cached(addresses) if used.only_reads else self._rows.load(addresses)

    # Run ------------------------------------------------------------------------------------------------------------

    async def _run(self) -> _Run[T] | None:
        """Run the commands on a new working set.

        Returns None if they must run again, such as after a missing row. Raises RedisError if they are refused.
        """
        working_set = self._working_set = WorkingSet(
            self._used,
            self._snapshot_ms or now_ms(),
            self._generation,
            event_flags=self._rows.events.for_writes(),
        )
        try:
            result: Any
            if self._restarts >= limits.RESTARTS_MAX and not self._snapshot_ms:
                result, writes = await with_pauses(self._run_pausing(working_set))
            else:
                result = (
                    await self._run_long(working_set) if self._is_long else briefly(self._run_commands, working_set)
                )
                if isinstance(result, Coroutine):  # there are scripts
                    result = await result
                is_large = self._is_long or working_set.key_count > BATCH_OPERATIONS_MAX
                writes = await in_slices(WorkingSet.writes, working_set) if is_large else working_set.writes()
        except LoadFailed as failed:
            raise failed.error from None
        except NotBrief:
            self._is_long = True
            return None
        except Exception as error:
            failure = error
        else:
            has_writes = bool(writes or working_set.flushed or working_set.large_writes)
            self._may_only_read |= not (has_writes or working_set.guessed)
            return _Run(working_set, result, writes if has_writes else None)
        try:
            if isinstance(failure, OutdatedPage | MissingPage) and not self._used.only_reads:
                await self._note_failure(working_set, ())
                if working_set.guessed:  # with only these rows added, the next run would end at the same page
                    self._used.wanted = [*working_set.guessed]
                    await self._discard_rows(self._used)
                    return None
            if isinstance(failure, Missing | MissingNames):
                await self._want(working_set, failure)
            elif await self._confirm_refusal(working_set):
                raise _refusal(failure) from failure
        finally:
            # Its traceback refers to this frame, which would keep the working set until a garbage collection.
            del failure
        return None

    async def _run_long(self, working_set: WorkingSet) -> T | Coroutine[Any, Any, T]:
        async with self._long_executions:
            working_set.now_ms = self._snapshot_ms or now_ms()
            return await in_slices(self._run_commands, working_set)

    async def _run_pausing(self, working_set: WorkingSet) -> tuple[Any, list[Placed]]:
        """Run the commands with a pause for each load, and return their result and their writes."""
        self._used.load_now = self._load_now
        try:
            async with self._long_executions:
                working_set.now_ms = now_ms()
                result: Any = sliced(self._run_commands, working_set)
            if isinstance(result, Coroutine):
                result = await result
            return result, sliced(WorkingSet.writes, working_set)
        finally:
            self._used.load_now = None

    async def _want(self, working_set: WorkingSet, missing: Missing | MissingNames) -> None:
        """Provide what a run has missed, so that the next run gets further.

        Missing rows are noted for the next load. Content and names of keys are fetched now.
        For expired fields, it commits the record of their expiry.
        """
        used = self._used
        used.wanted = [*working_set.guessed]
        if isinstance(missing, MissingContent | MissingDigest):
            await self._load_content(missing)
        elif isinstance(missing, UnrecordedExpiry):
            await self._expire_fields(working_set)
        elif isinstance(missing, MissingNames):
            await missing.load(self._rows)
            used.names_loaded()
        elif self._snapshot_ms:  # a snapshot has all pages that exist, so these do not exist
            used.loaded |= dict.fromkeys(missing.addresses)
        else:
            # While the runs descend a tree, each asks for more pages at once than a pause would.
            self._restarts += len(missing.addresses) <= self._missed
            self._missed = len(missing.addresses)
            used.wanted = [*dict.fromkeys((*missing.addresses, *missing.ahead, *working_set.guessed))]

    async def _load_content(self, missing: MissingContent | MissingDigest) -> None:
        used, spans = self._used, missing.spans if isinstance(missing, MissingContent) else ()
        used.expect(spans)
        try:
            for span in spans:
                used.content[span] = await self._rows.large.read(span)
            if isinstance(missing, MissingDigest):
                used.digests[tuple(missing.string.parts)] = await self._rows.large.digest(missing.string)
        except ValueReplaced:
            self._count_conflict()
            used.conflict()
            used.restart()

    # Commit ---------------------------------------------------------------------------------------------------------

    async def _commit(self, run: _Run[T]) -> bool:
        """Commit the writes of a run, or without writes check that its rows were current. Returns True on success.

        Returns False if the commands must run again. Raises RedisError if the commit is too large.
        """
        try:
            return await self._confirm(run.working_set, run.writes)
        except (TooLarge, NotPossible) as error:
            if error.effect != "none":
                raise
            what = error.what
        if self._used.assumed:  # loaded pages need no check, which makes the commit smaller
            self._used.restart()
        elif await self._confirm_refusal(run.working_set):
            raise RedisError(f"ERR zkv: {what}")
        return False

    async def _confirm(self, working_set: WorkingSet, writes: Sequence[Placed] | None) -> bool:
        """Commit the writes if the rows are still as the run has seen them. Without writes, only check the rows.

        Returns False if the commands must run again: a row has changed, a guess was not confirmed, or an expired key
        had to be deleted first.
        """
        used, self._has_writes = self._used, writes is not None
        accept = partial(used.accept, has_writes=self._has_writes)
        if not (await on_rows(len(working_set.guessed), accept, working_set.guessed) or await self._were_absent()):
            self._restarts += 1
            return False
        if used.assumed and (writes is None or working_set.expired):
            seen = used.loaded | used.assumed
            used.restart()
            await self._load()
            if working_set.expired or not await on_rows(len(seen), used.has_loaded, seen):
                return False
        self.deletions = None
        if used.only_deletes and writes and is_counted_by_commit(working_set):
            if await self._write_deletions(working_set, writes):
                return True
        elif working_set.expired and not self._snapshot_ms:
            await self._delete_expired(working_set)
        elif (working_set.copied or self._reply_copies) and not await self._copy_replies(working_set):
            pass
        elif await (self._holds(working_set) if writes is None else self._write(working_set, writes)):
            return True
        await self._discard_rows(used)
        return False

    async def _were_absent(self) -> bool:
        """Load the keys that a run with writes has taken as absent. If all are, a second run would only do the same.

        The commit requires their absence, like that of each key that the run has read.
        """
        if not self._has_writes or self._snapshot_ms or len(self._used.wanted) > BATCH_OPERATIONS_MAX:
            return False
        absent = dict.fromkeys(self._used.wanted)
        await self._load()
        return self._used.has_loaded(absent)

    async def _discard_rows(self, used: UsedRows) -> None:
        used.key_pauses_s = (machine.monotonic_s() - self._began_s) / 2  # less than a further run for new keys takes
        if used.assumed:
            await on_rows(len(used.assumed), UsedRows.conflict, used)
        else:
            self._release_keys()
            self._count_conflict()
        await on_rows(len(used.loaded) + len(used.assumed), partial(UsedRows.restart, keeps_content=True), used)

    async def _confirm_refusal(self, working_set: WorkingSet) -> bool:
        """Whether a run that has ended with an error saw current rows. If not, the commands must run again."""
        working_set.copied.clear()
        return await self._confirm(working_set, None)

    async def _delete_expired(self, working_set: WorkingSet) -> None:
        """Delete expired keys before a reply treats them as absent.

        Otherwise a gateway whose clock is behind could show such a key again.
        """
        self._release_keys()
        try:
            await delete_expired(self._rows, working_set.expired)
        except ZkvError as error:
            raise error.with_effect("none") from None  # the client's commands have had no effect

    async def _expire_fields(self, working_set: WorkingSet) -> None:
        """Write to each loaded or assumed hash which of its fields have expired, before a reply hides them.

        It discards the rows of this attempt, and counts a small conflict.
        """
        self._release_keys()
        used, had_full_disk = self._used, self._used.has_full_disk
        used.fields_ms = working_set.fields_ms
        hashes = await on_rows(len(used.loaded) + len(used.assumed), used.due_hashes, used.fields_ms)
        used.restart()
        for start in range(0, len(hashes), _HASHES_MAX):
            some = [
                expire_fields(self._rows, self._recent, address, used.fields_ms)
                for address in hashes[start:][:_HASHES_MAX]
            ]
            for result in await asyncio.gather(*some, return_exceptions=True):
                # If it recurs, WATCH needs the record, so the error is raised.
                if is_full_disk(result) and not had_full_disk:
                    used.has_full_disk = True
                elif isinstance(result, BaseException):
                    raise result.with_effect("none") if isinstance(result, ZkvError) else result
        self._count_conflict(_SMALL_CONFLICT)

    async def _copy_replies(self, working_set: WorkingSet) -> bool:
        self._reply_copies = self._reply_copies or ReplyCopies(self._rows.large)
        try:
            await self._reply_copies.make(working_set.copied)
        except ValueReplaced:
            return False
        return True

    async def _holds(self, working_set: WorkingSet) -> bool:
        """Whether the rows of a run without writes were all current at one moment.

        It also returns False if they are too many to check, and then asks for a snapshot as the next load.
        """
        try:
            return self._used.is_one_moment or await self._rows.hold(working_set.required)
        except TooLarge, NotPossible:  # only a snapshot helps
            self._conflicts, self._may_only_read = max(self._conflicts, limits.READ_CONFLICTS_MAX), True
            return False

    async def _write_deletions(self, working_set: WorkingSet, writes: Sequence[Placed]) -> bool:
        if working_set.expired:
            await self._delete_expired(working_set)
        counts = await on_rows(len(working_set.required), partial(DeletionCounts, self._used, working_set), writes)
        self.deletions = counts
        return await self._write(working_set, counts.writes)

    async def _write(self, working_set: WorkingSet, writes: Sequence[Placed]) -> bool:
        """Upload large values, commit the writes and update the cache of rows. Returns False after a conflict."""
        if self.reserved is not None:
            self.reserved.note_commit()
        if working_set.large_writes or self._copies:
            self._used.fields_ms = working_set.fields_ms
            try:
                writes = [*writes, *await self._uploaded(working_set.large_writes)]
            except ValueReplaced:
                return False
        reservation = None if self.reserved is None else self.reserved.reservation
        required = working_set.conditions() if self.deletions is None else self.deletions.conditions
        versions = await self._rows.commit(required, writes, working_set.flushed, self._may_have_parts, reservation)
        if versions is None:
            await self._note_failure(working_set, writes)
            return False
        if self.deletions is not None:
            await on_rows(len(writes), self.deletions.committed, versions)
        if working_set.left_pages:
            self._rows.sweep_at(working_set.left_pages)
        if working_set.flushed:
            self._recent.clear()
        self.written = {}
        for some in slices_of(len(writes)):
            if some.start:
                await asyncio.sleep(0)
            written = {
                RowAddress(database, write.key): None if isinstance(write, Delete) else StoredRow(write.value, version)
                for (database, write), version in zip(writes[some], versions[some], strict=True)
                if isinstance(write, Delete | Put | PutWithTtl)
            }
            self.written |= written
            self._recent.written(written)
        if working_set.large_writes:  # with an unknown version, the cache forgets a row
            self._recent.written({write.address: StoredRow(b"", 0) for write in working_set.large_writes})
        return True

    async def _note_failure(self, working_set: WorkingSet, writes: Sequence[Placed]) -> None:
        """Let the next attempt reserve its keys.

        A quick attempt with cached or guessed rows does not count, because it can fail without any contention.
        """
        if self._used.assumed and machine.monotonic_s() - self._began_s < limits.UNRESERVED_S:
            return
        if self.reserved is None:
            self.reserved = ReservedKeys(self._rows, self._began_s, has_watch=self._has_watch)
        await on_rows(
            len(working_set.required) + len(writes), partial(self.reserved.note_failure, working_set.required), writes
        )

    async def _uploaded(self, writes: Sequence[LargeWrite]) -> list[Placed]:
        """Upload the large values, and return the writes that name them.

        Uploads of an earlier attempt are used again. Otherwise a busy key could change during each new upload.
        """
        large, copies = self._rows.large, self._copies
        reused = {one.address: _reused(one, *copies[one.address]) for one in writes if one.address in copies}
        for address in [one for one in copies if reused.get(one) is None]:
            await large.discard(address, copies.pop(address)[1])
        placed: list[Placed] = []
        for write in writes:
            row = reused.get(write.address) or await large.row(write.address, write.header, write.string)
            if isinstance(row, LargeValue) and write.string.own_row(write.address) is None:
                copies[write.address] = write, row
            placed.append((write.address.database, put_operation(write.address.key, row, ttl_ms=write.ttl_ms)))
        return placed

    def _count_conflict(self, weight: float = 1) -> None:
        """Count a conflict. Raises RedisError if the execution must give up, or be divided into halves."""
        self._conflicts += weight
        if self._used.only_reads:  # without pauses, one load can have all rows of one moment
            self._restarts = 0
        lost = 0 if self.reserved is None else self.reserved.lost
        has_tried = self._conflicts >= limits.CONFLICTS_MAX or lost >= limits.RESERVED_CONFLICTS_MAX
        is_late = has_tried and machine.monotonic_s() - self._began_s >= limits.REQUEST_S
        if is_late or (self._is_divisible and self._conflicts >= limits.PIPELINE_CONFLICTS_MAX):
            name = "the keys" if self.reserved is None else self.reserved.name
            raise RedisError(f"LOADING zkv: other clients changed {name} during each of {self._conflicts:.0f} attempts")


async def expire_fields(rows: Rows, recent: RecentRows, address: RowAddress, until_ms: int, count: int = 0) -> bool:
    """Record in the metadata row of a hash that its fields have expired up to `until_ms`, and delete some of them.

    Returns whether it has written; it does not if the key is no hash or the row has that record already. With `count`,
    it deletes up to about so many expired fields, also if their expiry was recorded before. It raises the errors of
    `Attempts.result`.
    """

    def run(working_set: WorkingSet) -> bool:
        value = working_set.entry(address.database, key_of(address.key)).value
        if not isinstance(value, HashValue) or not (value.times.is_due(until_ms) or (count and value.times.expired)):
            return False
        value.now_ms, value.to_delete, value.has_new_extra = max(value.now_ms, until_ms), count or 1, True
        return True

    used = UsedRows(recent, NewKeys(), ("", 0))
    used.want([address])
    attempts = Attempts[bool](rows, recent, used, run, asyncio.Semaphore(), is_divisible=count > 1)
    try:
        return await attempts.result()
    finally:
        attempts.release()


def _reused(write: LargeWrite, before: LargeWrite, row: LargeValue) -> LargeValue | None:
    """Return the row for a write that can use the earlier upload `row`, or None if it needs a new upload.

    The upload fits if the value differs only in its first bytes, which hold an expiry time or the id of an entry.
    """
    new, old = write.string.parts, before.string.parts
    if new == old:
        return replace(row, first=write.header + row.first[len(write.header) :])
    if write.header or new[1:] != old[1:] or not isinstance(new[0], bytes) or not isinstance(old[0], bytes):
        return None
    is_alike = len(new[0]) == len(old[0]) and new[0].endswith(memoryview(old[0])[FIRST_BYTES:])
    return replace(row, first=new[0][:FIRST_BYTES] + row.first[len(new[0]) :]) if is_alike else None


def _refusal(error: Exception) -> RedisError:
    """Return the error reply for an exception of a run whose rows were current. An unexpected one is also logged."""
    if isinstance(error, RedisError | Abandoned):
        return RedisError(str(error))
    if isinstance(error, MissingPage):
        name = error.key.decode(errors="replace")
        return RedisError(
            f"ERR zkv: the key '{name}' is damaged: a page is missing; delete the key or restore a backup"
        )
    client_log.unexpected("redis", error)
    return RedisError(
        f"ERR zkv: the command failed with {type(error).__name__} and wrote nothing; see the gateway's log"
    )
