"""Records in the cluster which shares a large restore has written, so that its repetition skips them (rule 122).

The *journal* is a staged table (rule 76), which is never switched. Its name has a digest of the backup and the options.
While it exists, the coordinator keeps all tables of its restore for a day.

The row `plan` says into which tables the shares go. Each attempt writes that row anew, and so takes the restore over.
Each of its processes records a client id before it writes under it, and then checks that the plan still has its
version. So a successor finds all ids that can still write, and ends their sessions in the restored tables.
"""

import time
from collections.abc import Callable, Collection, Container, Iterable, Iterator
from contextlib import suppress
from hashlib import sha256
from itertools import product
from secrets import randbits, token_hex
from typing import Final, NamedTuple

import msgspec

import zkv
from zkv.backup.obstacles import shards_of
from zkv.backup.piece_writer import Written
from zkv.backup.queues import QueueChanges
from zkv.backup.row_writer import RowWriter
from zkv.backup.tables import end_session
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.operations import VersionedValue
from zkv.core.raft.eras import era_of
from zkv.core.shard.descriptor import ShardState
from zkv.core.shardmap.messages import MapSnapshot
from zkv.core.staged_names import JOURNAL, Staged, staged
from zkv.errors import AccessDeniedError, ConditionFailed, NoSuchTable, NotPossible, ZkvError
from zkv.ids import ClientId, TableId

_PLAN: Final = b"plan"
_WRITERS: Final = "writers/"  # each process has a row with its client ids
_DROP_S: Final = 5.0


class TakenOver(NotPossible):
    """The journal of a running restore is gone, or belongs to a later attempt."""

    def __init__(self, what: str = "another restore has taken over, or the record of this one was dropped") -> None:
        super().__init__(what, advice="let the other one end, or repeat the command", effect="unknown")


class Plan(NamedTuple):
    """`tables` has the id of each table that gets rows, and the number of its last recovery, by its present name."""

    is_staged: bool
    tables: dict[str, tuple[TableId, int]]
    queues: QueueChanges


class Turn(NamedTuple):
    """The journal's table, and the version of the plan that one attempt has written."""

    table: str
    version: int

    def join(self, client: zkv.Client, writer: RowWriter) -> None:
        """Record the ids of this writer. Once this attempt has lost its turn, a new id raises TakenOver."""
        key = _WRITERS + token_hex(8)

        def announce(ids: list[ClientId]) -> None:
            with suppress(NoSuchTable):
                client.put(key, msgspec.msgpack.encode(ids), table=self.table)
                if (plan := _plan_row(client, self.table)) is not None and plan.version == self.version:
                    return
            raise TakenOver

        writer.announce_ids(announce)


def _writers(client: zkv.Client, table: str) -> set[ClientId]:
    rows = client.scan(prefix=_WRITERS, table=table)
    return {one for _, value in rows for one in msgspec.msgpack.decode(value, type=list[ClientId])}


def _plan_row(client: zkv.Client, table: str) -> VersionedValue | None:
    with suppress(NoSuchTable, AccessDeniedError):
        return client.ask(ops.get_entry(_PLAN, table=table)).result()
    return None


class Journal:
    """The journal of the restore that `subject` describes. The constructor only looks for that of an earlier attempt.

    `plan` is the plan of that attempt, if all its tables are still there. `restore` is the id in the names of the
    staged tables. `turn` is set from `begin` until `close`. Without a subject, or without the right to create the
    table, nothing is recorded.
    """

    def __init__(self, client: zkv.Client, subject: object, timeout_s: float) -> None:
        self._client, self._timeout_s = client, timeout_s
        self._target = "" if subject is None else JOURNAL + sha256(msgspec.msgpack.encode(subject)).hexdigest()[:16]
        self._version = 0  # of the plan that was found
        self._others: set[ClientId] = set()  # the writers of the dropped journals
        self.restore = randbits(32)
        self.plan: Plan | None = None
        self.turn: Turn | None = None
        if self._target:
            shard_map = client.shard_map()
            for one, plan, version in _plans(client, shard_map, lambda one: one.target == self._target):
                if plan.tables == _ids(shard_map, plan.tables):
                    self.restore, self.plan, self._version = one.restore, plan, version

    @property
    def name(self) -> str:
        """The name of the journal's table."""
        return Staged(self.restore, self._target).name

    @property
    def is_open(self) -> bool:
        """Whether another attempt could continue this one, or has done so."""
        return self.turn is not None or self.plan is not None

    def ignore_earlier(self) -> None:
        """Do not continue the earlier attempt. The coordinator drops its journal when the new one exists."""
        self.restore, self.plan, self._version = randbits(32), None, 0

    def drop_others(self, tables: Container[str]) -> None:
        """Make sure that no other restore of one of these tables continues after this one. Raises ZkvError."""
        client = self._client
        for one, plan, _ in _plans(client, client.shard_map(), lambda one: one.restore != self.restore):
            if any((found.target if (found := staged(name)) else name) in tables for name in plan.tables):
                with suppress(NoSuchTable, AccessDeniedError):
                    client.delete(_PLAN, table=one.name)
                    self._others |= _writers(client, one.name)
                    client.drop_table(one.name, timeout_s=self._timeout_s)

    def begin(self, tables: Collection[str], queues: QueueChanges, *, is_staged: bool) -> None:
        """Take the turn, and make sure that no earlier restore writes into these tables any more. Raises ZkvError."""
        if self._target:
            self._write_plan(tables, queues, is_staged=is_staged)
        try:
            earlier = _writers(self._client, self.name) if self.plan else set()
        except NoSuchTable:
            raise TakenOver from None
        for other, table in product(earlier | self._others, tables):
            end_session(self._client, table, other, self._timeout_s)

    def _write_plan(self, tables: Iterable[str], queues: QueueChanges, *, is_staged: bool) -> None:
        """Take over the earlier attempt, or else record that the shares go into these tables."""
        client = self._client
        try:
            if self.plan is None:
                creation = admin.create_table(self._target, randbits(62), partitioner="range")
                client.ask(admin.stage_table(creation, self.name, 0), timeout_s=self._timeout_s).result()
            plan = self.plan or Plan(is_staged, _ids(client.shard_map(), tables), queues)
            version = client.put(_PLAN, msgspec.msgpack.encode(plan), table=self.name, if_version=self._version)
        except AccessDeniedError:
            if self.plan is not None:
                raise
            self.abandon()
            return
        except ConditionFailed, NoSuchTable:
            raise TakenOver from None
        self.turn = Turn(self.name, version)

    def recorded(self, step: str) -> dict[int, Written]:
        """Return the shares for which earlier attempts have completed this step."""
        rows = self._client.scan(prefix=f"{step}/", table=self.name) if self.plan else ()
        return {int(key.partition(b"/")[2]): msgspec.msgpack.decode(value, type=Written) for key, value in rows}

    def finds_emptied_table(self, step: str) -> bool:
        """Whether a serving table has lost all samples that should still exist, of the shares with this step."""
        samples: dict[str, list[bytes]] = {}
        for written in self.recorded(step).values():
            for table, (until_s, key) in written.samples.items():
                if time.time() < until_s:
                    samples.setdefault(table, []).append(key)
        return any(all(self._client.get(key, table=table) is None for key in keys) for table, keys in samples.items())

    def record(self, step: str, number: int, written: Written) -> None:
        """Record a step of a share. The caller has received the acknowledgements of all its rows."""
        if self.turn is None:
            return
        self._client.ask(admin.renew_staging(self.name))  # the rows need no coordinator, so this does not wait
        try:
            self._client.put(f"{step}/{number}", msgspec.msgpack.encode(written), table=self.name)
        except NoSuchTable:
            raise TakenOver from None

    def close(self) -> None:
        """Make sure that no other attempt has taken over, and drop the journal. Raises ZkvError."""
        if self.turn is None:
            return
        try:
            self._client.delete(_PLAN, table=self.name, if_version=self.turn.version)
        except ConditionFailed, NoSuchTable:
            raise TakenOver from None
        self.abandon()

    def abandon(self) -> None:
        """Drop the journal, so that the next attempt begins anew. If that fails, it stays for a day."""
        self.turn = self.plan = None
        if self._target:
            with suppress(ZkvError):
                self._client.ask(admin.drop_table(self.name), timeout_s=_DROP_S).result()


def _plans(
    client: zkv.Client, shard_map: MapSnapshot, is_wanted: Callable[[Staged], bool]
) -> Iterator[tuple[Staged, Plan, int]]:
    """Yield each wanted journal that has a plan, with that plan and its version."""
    for one in filter(None, [staged(info.name) for info in shard_map.tables]):
        if one.is_journal and is_wanted(one) and _ids(shard_map, [one.name]) and (row := _plan_row(client, one.name)):
            yield one, msgspec.msgpack.decode(row.value, type=Plan), row.version


def _ids(shard_map: MapSnapshot, names: Iterable[str]) -> dict[str, tuple[TableId, int]]:
    """Return `Plan.tables` for those of the tables that exist, and are not being dropped."""
    shards = shards_of(shard_map, set(names))
    dropping = {name for name, info in shards if info.state is ShardState.DROPPING}
    shards.sort(key=lambda one: era_of(one[1].term))
    return {name: (info.table, era_of(info.term)) for name, info in shards if name not in dropping}
