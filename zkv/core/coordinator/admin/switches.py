"""Lets the staged tables of a restore replace the present ones, or drops them if the restore has ended (rule 76).

One map command marks all tables of a restore as complete. That is the decision, and the rest needs no client: the
replaced tables are dropped as usual, and one command removes them from the map and renames the staged tables.
"""

from collections.abc import Collection
from typing import Final

from msgspec import structs

from zkv.core.coordinator.admin.drops import REPORTED_WAIT_MS, DropRequests
from zkv.core.coordinator.admin.first_versions import STAGING_GAP, first_version_of, highest_first_version
from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.admin.tables import is_being_dropped, is_serving
from zkv.core.coordinator.nodes.replica_reports import ReplicaReports
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.messages import AdminError, AdminOk
from zkv.core.protocol.staging import JOURNAL_LEASE_MS, STAGING_LEASE_MS, RenewStaging, SwitchTables
from zkv.core.raft.eras import era_of
from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN
from zkv.core.shardmap.copies import DAMAGE_ADVICE
from zkv.core.shardmap.recoveries import is_from_before_recovery
from zkv.core.staged_names import Staged, final_name, staged
from zkv.ids import TableId

_VERSIONS_LEFT_MIN: Final = STAGING_GAP // 2  # that a replaced table can still give without reaching the staged one


class SwitchRequests(PendingRequests[RenewStaging | SwitchTables]):
    """Pending requests of restores, and the changes of the map that follow from the names of staged tables."""

    limit = 100
    kind = "requests of restores"

    def __init__(self, state: CoordinatorState, drops: DropRequests, reports: ReplicaReports) -> None:
        super().__init__(state)
        self._drops = drops
        self._reports = reports
        self._renewed_ms: dict[int, int] = {}  # by restore
        self._with_journal: set[int] = set()  # restores

    def clear(self) -> None:
        """Forget when the restores were last renewed, because they renew at another leader from now on."""
        self._renewed_ms.clear()

    def has_expired(self, now_ms: int) -> bool:
        """Whether the lease of a restore has ended, so that `apply_to` must drop its tables."""
        return any(now_ms - renewed_ms >= self._lease_ms(one) for one, renewed_ms in self._renewed_ms.items())

    def _lease_ms(self, restore: int) -> int:
        return JOURNAL_LEASE_MS if restore in self._with_journal else STAGING_LEASE_MS

    def apply_to(self, changeset: Changeset, now_ms: int) -> list[str]:
        """Drop abandoned tables, and begin or continue switches. Return the names whose quotas must be removed.

        Call it after the drops of the changeset, and before its creations.
        """
        self._drop_abandoned(changeset, now_ms)
        complete = {table: one for table, one in self._state.map.staged.items() if one.is_complete}
        for restore in sorted({one.restore for one in complete.values()}):
            self._continue(changeset, {table: one for table, one in complete.items() if one.restore == restore})
        for request in [pending.request for pending in self._pending.values()]:
            if isinstance(request, SwitchTables) and self._refusal(changeset, request) is None:
                tables = {table: self._state.map.staged[table] for table in request.tables.values()}
                for table, one in tables.items():
                    self._rename(changeset, table, one._replace(is_complete=True).name)
                return [one.target for one in tables.values() if one.target in request.without_quota]
        return []

    def _drop_abandoned(self, changeset: Changeset, now_ms: int) -> None:
        """Drop each incomplete table whose lease has ended, or whose versions another table of its name may reach.

        A table from before a recovery of the map has no lease, because the lost map may have had its switch.
        """
        state = self._state
        before, self._renewed_ms = self._renewed_ms, {}
        self._with_journal = {one.restore for one in state.map.staged.values() if one.is_journal}
        for table, one in state.map.staged.items():
            if one.is_complete or is_being_dropped(state, table):
                continue
            renewed_ms = now_ms
            if not is_from_before_recovery(table, state.counters.table):
                renewed_ms = self._renewed_ms[one.restore] = before.get(one.restore, now_ms)
            is_overtaken = self._is_near(table, highest_first_version(state.map, one.target, besides=table))
            if is_overtaken or now_ms - renewed_ms >= self._lease_ms(one.restore):
                changeset.close_table(table)

    def _is_near(self, table: TableId, version: int) -> bool:
        return version + _VERSIONS_LEFT_MIN > first_version_of(self._state.map, table)

    def _continue(self, changeset: Changeset, tables: dict[TableId, Staged]) -> None:
        """Drop the tables that have the final names. Once all are gone, give these names to the staged tables."""
        targets = {one.target for one in tables.values()}
        replaced = [info.table for info in changeset.tables() if info.name in targets]
        for table in replaced:
            changeset.close_table(table)
        if not replaced:
            for table, one in tables.items():
                self._rename(changeset, table, one.target)

    def _rename(self, changeset: Changeset, table: TableId, name: str) -> None:
        changeset.put_table(structs.replace(self._state.map.tables[table], name=name))
        changeset.put_settings(structs.replace(self._state.settings[table], name=name))

    def _refusal(self, changeset: Changeset, request: SwitchTables) -> AdminError | None:
        """Return why the switch cannot begin in this changeset, or None if it can."""
        state = self._state
        switching = {one.target for one in state.map.staged.values() if one.is_complete}
        for name, table in request.tables.items():
            one, error = state.map.staged.get(table), "NotPossible"
            if one is None or one.name != name or changeset.is_closed(table) or is_being_dropped(state, table):
                why = "its loaded rows were dropped, as after a long pause of the restore or the start of another one"
            elif self._is_near(table, request.highest_version):
                why = "its versions have risen too far during the restore"
            elif one.target in switching:
                error, why = "Unavailable", "an earlier restore is still replacing it"
            elif any(era_of(info.term) for info in state.map.shards_of(table)):
                why = "a shard of its loaded rows was recovered from one copy, and may lack some of them"
            elif damage := self._damage((name, one.target)):
                why = damage
            elif not is_serving(state.map, table):
                error, why = "Unavailable", "a shard of its loaded rows has no leader"
            else:
                continue
            effect = EFFECT_NONE if table in state.settings else EFFECT_UNKNOWN
            return AdminError(request.id, error, f"table {final_name(name)} cannot be replaced: {why}", effect)
        return None

    def _damage(self, names: Collection[str]) -> str:
        """Describe a shard of these tables that is damaged and lacks a sound majority. "": there is none."""
        shard_map = self._state.map
        for info in self._reports.damaged_shards(shard_map):
            name, copies = shard_map.tables[info.table].name, self._reports.copies(shard_map, info)
            if name in names and copies.damaged and not copies.has_majority:
                return f"shard {info.shard} of table {name} is {copies.damage_text} ({DAMAGE_ADVICE})"
        return ""

    def _result(self, pending: PendingRequest[RenewStaging | SwitchTables], now_ms: int) -> AdminReply | None:
        request, state = pending.request, self._state
        if isinstance(request, RenewStaging):
            return self._renew(request, now_ms)
        names = {state.settings[table].name for table in request.tables.values() if table in state.settings}
        targets = [final_name(name) for name in request.tables]
        if not names.isdisjoint(targets):  # the settings outlast a later drop
            return AdminOk(request.id, state.map.version)
        if not any(one is not None and one.is_complete for one in map(staged, names)):
            return self._refusal(Changeset(state), request)
        if now_ms - pending.since_ms < REPORTED_WAIT_MS:
            return None
        reasons = [f"{name} ({why})" for name, why in self._drops.waiting().items() if name in targets]
        what = f"the switch waits for the drop of {', '.join(reasons) or 'the old tables'}"
        if damage := self._damage(targets):
            what += f": {damage}"
        return AdminError(request.id, "Unavailable", what, EFFECT_UNKNOWN)

    def _renew(self, request: RenewStaging, now_ms: int) -> AdminReply:
        one = staged(request.name)
        if one is not None and one.restore in self._renewed_ms:
            self._renewed_ms[one.restore] = now_ms
        return AdminOk(request.id, self._state.map.version)
