"""Requests to drop tables, and the changes of the map that advance a drop (rule 38).

A drop has two steps. First the table's shards are closed, and their commit records end (`operators.closing`). Then the
shards are marked DROPPING, and their replicas are deleted (`operators.drop`). Both steps go on without the request.
"""

from typing import Final

from msgspec import structs

from zkv.core.coordinator.admin.first_versions import FirstVersions
from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.admin.tables import ADMIN_WAIT_MS, dropping_tables, is_being_dropped
from zkv.core.coordinator.operators.closing import TableClosings
from zkv.core.coordinator.operators.drop import TableDrops
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import DROPPED_SETTINGS_MAX, CoordinatorState
from zkv.core.protocol.drops import ForceDrop
from zkv.core.protocol.messages import AdminError, AdminOk, DropTable, DropTableById
from zkv.core.shard.commands import EFFECT_DONE, EFFECT_NONE, EFFECT_UNKNOWN
from zkv.core.shard.descriptor import ShardState
from zkv.core.staged_names import final_name, is_switching
from zkv.ids import TableId

# After this time in the first step, replies and the status say what a drop waits for. The client then asks again.
# It is below `admin_calls.ATTEMPT_MS`, after which a client suspects the coordinator.
REPORTED_WAIT_MS: Final = 700

_Pending = PendingRequest[DropTable | ForceDrop]


class DropRequests(PendingRequests[DropTable | ForceDrop]):
    """Pending requests to drop tables. The `plan` of a request is the id of its table, once it has been checked."""

    limit = 1_000
    kind = "drops"

    def __init__(
        self,
        state: CoordinatorState,
        closings: TableClosings,
        deletions: TableDrops,
        first_versions: FirstVersions,
    ) -> None:
        super().__init__(state)
        self._closings = closings
        self._deletions = deletions
        self._first_versions = first_versions

    def apply_to(self, changeset: Changeset) -> None:
        """Begin the requested drops, and write the next step of each running drop into the changeset.

        The shards of a closed table, or of a forced drop, are marked DROPPING. A table whose replicas are gone leaves
        the map. A drop that was lost with the map begins again.
        """
        for pending in self._pending.values():
            table = TableId(pending.plan)
            if table not in self._state.map.tables:
                continue
            if isinstance(pending.request, ForceDrop):
                self._begin_deletion(changeset, table)
            elif not is_being_dropped(self._state, table):
                changeset.close_table(table)
        for table in self._closings.forgotten_tables():
            changeset.close_table(table)
        for table in self._closings.tables():
            if self._closings.is_finished(table):
                self._begin_deletion(changeset, table)
        self._remove_deleted_tables(changeset)

    def waiting(self) -> dict[str, str]:
        """Return, by table name, why each drop is held up in its first step."""
        closings = self._closings
        tables = [table for table in closings.tables() if closings.waited_ms(table) >= REPORTED_WAIT_MS]
        reasons = {self._state.map.tables[table].name: closings.wait_reason(table) for table in tables}
        return {name: reason for name, reason in reasons.items() if reason}

    def _begin_deletion(self, changeset: Changeset, table: TableId) -> None:
        shards = self._state.map.shards_of(table)
        for info in changeset.shards_among(info.shard for info in shards if info.state != ShardState.DROPPING):
            if info.table == table:
                changeset.put_shard(structs.replace(info, state=ShardState.DROPPING))

    def _remove_deleted_tables(self, changeset: Changeset) -> None:
        """Remove the tables whose replicas are gone from the map, with their shards, and raise the version floor.

        The creation requests of the last DROPPED_SETTINGS_MAX dropped tables are kept.
        """
        state, deletions = self._state, self._deletions
        dropped = [settings.table for settings in state.settings.values() if settings.dropped]
        gone = self._closings.gone = set(filter(deletions.is_gone, sorted(dropping_tables(state.map))))
        for table in sorted(gone - self._kept_for_switches(gone)):
            shards = state.map.shards_of(table)
            self._first_versions.table_dropped(changeset, shards, is_known=deletions.are_versions_known(table))
            changeset.drop_table(table)
            for info in shards:
                changeset.drop_shard(info.shard)
            settings = state.settings.get(table)
            if settings is not None:
                changeset.put_settings(structs.replace(settings, dropped=True))
                dropped.append(table)
        for old in sorted(dropped)[: max(0, len(dropped) - DROPPED_SETTINGS_MAX)]:
            changeset.drop_settings(old)

    def _kept_for_switches(self, gone: set[TableId]) -> set[TableId]:
        """Return the replaced tables of each switch that still awaits one of them (rule 76).

        They stay in the map, because gateways would take a missing table for an empty one.
        """
        replaced: dict[int, set[TableId]] = {}
        for one in self._state.map.staged.values():
            if one.is_complete and (info := self._state.map.table(one.target)) is not None:
                replaced.setdefault(one.restore, set()).add(info.table)
        return {table for tables in replaced.values() if not tables <= gone for table in tables}

    def _result(self, pending: _Pending, now_ms: int) -> AdminReply | None:
        request = pending.request
        if isinstance(request, ForceDrop):
            return self._forced_result(pending, request)
        table = self._state.map.table(request.name)
        if pending.plan and (table is None or table.table != pending.plan):
            return AdminOk(request.id, self._state.map.version)
        if table is None or (isinstance(request, DropTableById) and request.table_id not in (0, table.table)):
            return AdminError(request.id, "NoSuchTable", f"there is no table {request.name!r}", EFFECT_NONE)
        if is_switching(table.name):
            what = f"table {table.name} is replacing {final_name(table.name)}: drop it when it has that name"
            return AdminError(request.id, "NotPossible", what, EFFECT_NONE)
        if isinstance(request, DropTableById) and not request.table_id:
            return AdminOk(request.id, self._state.map.version)
        pending.plan = table.table
        if not is_being_dropped(self._state, table.table):
            return None
        waited_ms = now_ms - pending.since_ms
        if table.table in self._closings.tables():
            reason = self._closings.wait_reason(table.table) if waited_ms >= REPORTED_WAIT_MS else ""
            what = f"table {table.name} is being dropped in the background, but must wait: {reason}"
            return AdminError(request.id, "Unavailable", what, EFFECT_UNKNOWN) if reason else None
        if awaited := self._deletions.awaited_nodes(table.table):
            what = (
                f"table {request.name} is being dropped, but a majority of its replicas is on nodes that are down: "
                f"start or remove {', '.join(awaited)}"
            )
            return AdminError(request.id, "Unavailable", what, EFFECT_UNKNOWN)
        if waited_ms >= ADMIN_WAIT_MS:
            what = f"table {request.name} was dropped, but some replicas are not deleted yet"
            return AdminError(request.id, "Timeout", what, EFFECT_DONE)
        return None

    def _forced_result(self, pending: _Pending, request: ForceDrop) -> AdminReply | None:
        table = self._state.map.tables.get(request.table_id)
        if table is not None and table.name != request.name:  # the audit log shows only the name
            what = f"the table with id {table.table} is {table.name}, not {request.name}"
            return AdminError(request.id, "NotPossible", what, EFFECT_NONE)
        if request.table_id in self._closings.tables():
            pending.plan = request.table_id
            return None
        if table is not None and not is_being_dropped(self._state, request.table_id):
            return AdminError(request.id, "NotPossible", f"table {request.name} is not being dropped", EFFECT_NONE)
        return AdminOk(request.id, self._state.map.version)
