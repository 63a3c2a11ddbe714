"""Requests that change quotas."""

from collections.abc import Collection

from msgspec import structs

from zkv import limits
from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.formats.redis import is_redis_database
from zkv.core.formats.tables import never_evicted
from zkv.core.protocol.messages import AdminError, AdminOk
from zkv.core.protocol.quotas import Quota, SetQuota, WhenFull
from zkv.core.shard.commands import EFFECT_NONE


class QuotaRequests(PendingRequests[SetQuota]):
    """Pending changes of quotas."""

    limit = 100
    kind = "changes of quotas"

    def apply_to(self, changeset: Changeset, removed: Collection[str]) -> None:
        """Write the quotas of the oldest pending request, if it is allowed, and remove the quotas of dropped tables.

        The quota of a Redis database outlasts its table, unless its name is in `removed`. Any other quota is also
        removed if the same changeset gives the name of its table to another table.
        """
        quotas = {quota.name: quota for quota in self._state.quotas.tables}
        request = next((pending.request for pending in self._pending.values()), None)
        if request is not None and self._refusal(request) is None:
            quotas = self._changed(request)
        before = self._state.map.tables
        kept = [one for one in changeset.tables() if one.table in before] if quotas else []
        names = {one.name for one in kept if one.name == before[one.table].name}
        names = names.union(filter(is_redis_database, quotas)).difference(removed)
        changeset.put_quotas([one for name, one in quotas.items() if name in names])

    def _changed(self, request: SetQuota) -> dict[str, Quota]:
        """Return all quotas by name, as they would be after the request."""
        quotas = {quota.name: quota for quota in self._state.quotas.tables}
        for name in request.names:
            quota = quotas.pop(name, Quota(name))
            if request.max_bytes is not None:
                quota = structs.replace(quota, max_bytes=request.max_bytes)
            if request.when_full is not None:
                quota = structs.replace(quota, when_full=request.when_full, label=request.label)
            if quota != Quota(name):
                quotas[name] = quota
        return quotas

    def _refusal(self, request: SetQuota) -> AdminError | None:
        for name in request.names:
            table = self._state.map.table(name)
            if table is None and not is_redis_database(name):
                return AdminError(request.id, "NoSuchTable", f"there is no table {name!r}", EFFECT_NONE)
            rows = never_evicted(name, table.delimiter if table is not None else b"")
            if rows and request.when_full not in (None, WhenFull.REFUSE):
                what = f"table {name} has {rows}, which must not be evicted: use `refuse`"
                return AdminError(request.id, "InvalidRequest", what, EFFECT_NONE)
        if len(self._changed(request)) > limits.QUOTAS_MAX:
            return AdminError(request.id, "TooLarge", f"at most {limits.QUOTAS_MAX} tables have a quota", EFFECT_NONE)
        return None

    def _result(self, pending: PendingRequest[SetQuota], now_ms: int) -> AdminReply | None:
        request = pending.request
        if (refusal := self._refusal(request)) is not None:
            return refusal
        if set(self._changed(request).values()) == set(self._state.quotas.tables):
            return AdminOk(request.id, self._state.map.version)
        return None
