"""The staged tables of a restore, which are loaded beside the present tables and replace them at once (rule 76)."""

import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from secrets import randbits
from typing import Final

import zkv
from zkv import limits
from zkv.backup import obstacles
from zkv.backup.format import ArchivedTable
from zkv.backup.gateway_reports import keeping_reports
from zkv.backup.tables import create_from, creation_of
from zkv.core.client import admin
from zkv.core.protocol.staging import STAGING_LEASE_MS
from zkv.core.raft.quorum import majority
from zkv.core.shardmap.shard_map import ShardMap, is_live
from zkv.core.staged_names import Staged, staged
from zkv.errors import NotPossible, Unavailable, ZkvError
from zkv.ids import TableId

_RENEW_S: Final = STAGING_LEASE_MS / 1_000 / 10
_DISCARD_S: Final = 5.0
_POLL_S: Final = 0.5


class StagedTables:
    """Creates, switches or discards the staged tables for `tables`, of which there is at least one.

    `names` has the name of each staged table by its final name. `may_have_switched` is False as long as the present
    tables are certain to stay. `restore` is the id in these names, and by default random.
    """

    def __init__(
        self, client: zkv.Client, tables: Sequence[ArchivedTable], timeout_s: float, restore: int | None = None
    ) -> None:
        self._client, self._tables, self._timeout_s = client, tables, timeout_s
        restore = randbits(32) if restore is None else restore
        self.names = {table.name: Staged(restore, table.name).name for table in tables}
        self.may_have_switched = False
        self.has_switched = False
        self._ids: dict[str, TableId] = {}

    def why_impossible(self) -> str:
        """Return why the cluster cannot stage these tables, apart from disk space, or "". Raises ZkvError."""
        for target, name in self.names.items():
            if len(name) > limits.TABLE_NAME_CHARACTERS_MAX:
                return f"the name {target} is too long for a second table beside it"
        try:
            self._renew()
        except NotPossible as error:
            return error.what
        return ""

    def leftovers(self) -> list[str]:
        """Return the incomplete tables that other restores have staged for these names."""
        found = filter(None, [staged(info.name) for info in self._client.shard_map().tables])
        return [one.name for one in found if one.target in self.names and not one.is_complete]

    @contextmanager
    def kept(self, stay: Callable[[], bool]) -> Iterator[None]:
        """Renew the lease during the block, which can wait long for its file.

        Without a switch, drop the tables at its end, unless they must `stay` for another attempt.
        """
        ended = threading.Event()
        threading.Thread(target=self._keep, args=(ended,), name="zkv-restore", daemon=True).start()
        try:
            yield
        finally:
            ended.set()
            if not self.may_have_switched and not stay():
                self._discard()

    def create(self, floor: int) -> None:
        """Create the staged tables, with versions above `floor` and above those of the present tables."""
        highest = max(floor, self._highest_version())
        for table in self._tables:
            name = self.names[table.name]
            create_from(self._client, admin.stage_table(creation_of(table), name, highest), table, self._timeout_s)
            self._ids[name] = next(
                (one.table for one in self._client.shard_map().tables if one.name == name), TableId(0)
            )

    def continue_with(self, ids: dict[str, TableId]) -> None:
        """Use the tables that an earlier attempt has created, in place of `create`."""
        self._ids = ids

    def switch(self, without_quota: Iterable[str]) -> None:
        """Replace the present tables, and remove the quotas of those in `without_quota`. Raises ZkvError."""
        request = admin.switch_tables(self._ids, self._highest_version(), without_quota)
        obstacles.require_majorities(self._client.shard_map(), obstacles.node_statuses(self._client), self.names)
        with keeping_reports(self._client, self.names):
            self.may_have_switched = True
            try:
                self._client.ask(request, timeout_s=self._timeout_s).result()
            except ZkvError as error:
                self.may_have_switched = error.effect != "none"
                raise
            self.has_switched = True

    def _highest_version(self) -> int:
        """Return the highest version that the present tables have given, also if a shard has lost its majority.

        Raises Unavailable if nodes are up but do not reply, and are a shard's majority with its damaged replicas.
        """
        end_s = time.monotonic() + self._timeout_s
        while True:
            snapshot, statuses = self._client.shard_map(), obstacles.node_statuses(self._client)
            shard_map, shards = ShardMap(snapshot), [info for _, info in obstacles.shards_of(snapshot, self.names)]
            silent: list[str] = []
            for info in shards:
                voters = info.membership.voters
                damaged = sum([info.shard in status.damaged_shards for status in statuses.values()])
                nodes = [one.node for one in voters if is_live(shard_map, one) and one.node not in statuses]
                silent += nodes if len(nodes) + damaged >= majority(len(voters)) else []
            if not silent:
                replicas = [status.shards.get(str(info.shard)) for status in statuses.values() for info in shards]
                return max([one.last_version for one in replicas if one is not None], default=0)
            if time.monotonic() > end_s:
                what = f"no status of {', '.join(sorted(set(silent)))} has arrived"
                raise Unavailable(what, advice="see `zkv health`", effect="none")
            time.sleep(_POLL_S)

    def _renew(self) -> None:
        self._client.ask(admin.renew_staging(self.names[self._tables[0].name]), timeout_s=self._timeout_s).result()

    def _keep(self, ended: threading.Event) -> None:
        while not ended.wait(_RENEW_S):
            with suppress(ZkvError):
                self._renew()

    def _discard(self) -> None:
        for drop in [self._client.ask(admin.drop_table(name), timeout_s=_DISCARD_S) for name in self.names.values()]:
            with suppress(ZkvError):  # the coordinator drops it when the lease has ended
                drop.result()
