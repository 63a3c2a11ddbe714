"""Decides which tenant a name means.

A name can outlive its tenant: after a drop or a restore, it means a tenant with another id. A process caches the tenant
rows, but only as hints. Each operation requires the version of the row, or of another row that a drop deletes.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

from zkv.core.client import operations as ops
from zkv.core.client.computation import rely_on_row
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.reads import ReadValue, read_value
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import apps, tenants
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.errors import NoSuchTenant

KNOWN_MAX: Final = 20_000  # tenant rows that one client caches


class KnownTenants:
    """The tenant rows that a client has read last, by their keys."""

    def __init__(self) -> None:
        self._rows: dict[bytes, ReadValue] = {}

    def get(self, key: bytes) -> ReadValue | None:
        """Return the cached row, which can be outdated."""
        return self._rows.get(key)

    def learn(self, key: bytes, row: ReadValue) -> None:
        """Cache a row that was read or written. The absence of a tenant is never cached."""
        if row.value is None or not row.version:
            self._rows.pop(key, None)
            return
        if len(self._rows) >= KNOWN_MAX and key not in self._rows:
            self._rows = dict(list(self._rows.items())[KNOWN_MAX // 2 :])
        self._rows[key] = row


class Found(NamedTuple):
    """A tenant row. `check` holds while the tenant is this one, and `prefix` begins its collections and results."""

    record: tenants.Record
    check: CheckVersion
    prefix: bytes


class Outdated(Exception):
    """The `check` of a tenant row has failed, so the attempt has had no effect."""


class Tenant:
    """One use of a tenant's name: a `with` block, a job, or a command.

    Invariant: after one operation has succeeded, `id` is that of its tenant, and no operation uses another one. So a
    late request cannot carry the data of a dropped tenant into a new one of the same name. A job begins with its `id`.
    """

    __slots__ = ("_id", "_pending", "app", "database", "key", "name", "partition")

    def __init__(self, app: str, name: str, id: str = "") -> None:
        self.app = app
        self.name = name
        self.partition = tenants.partition_of(app, name)
        self.key = tenants.rows_prefix(self.partition) + name.encode()
        self.database = tenants.database_of(app, name)
        self._id = id
        self._pending: dict[TransactionBuffer, str] = {}

    @property
    def id(self) -> str:
        """The id of the tenant to which this use is bound, or "" before the first successful operation."""
        for transaction, id in self._pending.items():
            if transaction.has_committed:
                self._id, self._pending = self._id or id, {}
        return self._id

    def admits(self, id: str) -> bool:
        """Whether an operation may use the tenant with this id."""
        return self.id in ("", id)

    def bind(self, id: str) -> None:
        """Record that an operation has succeeded in the tenant with this id. Raises NoSuchTenant if another one has."""
        if not self.admits(id):
            raise self.missing(is_replaced=True).with_effect("unknown")
        self._id = id
        rely_on_row(apps.TABLE, self.key, id)

    def bind_at_commit(self, transaction: TransactionBuffer, id: str) -> None:
        """Record that a transaction uses the tenant with this id, which its commit will confirm."""
        rely_on_row(apps.TABLE, self.key, id)
        if not self.id:
            others = {one: its for one, its in self._pending.items() if one.may_have_effect or not one.is_finished}
            self._pending = {**others, transaction: id}

    def missing(self, *, is_replaced: bool = False) -> NoSuchTenant:
        """The error for a tenant that does not exist, or whose name now means another one."""
        if is_replaced:
            what = f"the tenant {self.name!r} of app {self.app} was dropped or restored while this code used it"
            return NoSuchTenant(what, advice="a new `with app.tenant(...)` block uses the present one", effect="none")
        return NoSuchTenant(f"app {self.app} has no tenant {self.name!r}", effect="none")

    def found_in(self, row: ReadValue) -> Found:
        """Decode the tenant row. Raises NoSuchTenant if there is none, or if this use may not have its tenant."""
        if row.value is None:
            raise self.missing()
        record = tenants.decode_record(row.value)
        if not self.admits(record.id):
            raise self.missing(is_replaced=True)
        return Found(record, CheckVersion(self.key, row.version), tenants.data_prefix(self.partition, record.id))

    def read(self, known: KnownTenants) -> Steps[Found]:
        """Read the tenant row, and bind this use to it. Raises NoSuchTenant."""
        row = read_value((yield ops.get_entry(self.key, table=apps.TABLE)))
        known.learn(self.key, row)
        found = self.found_in(row)
        self.bind(found.record.id)
        return found

    def run[T](self, known: KnownTenants, attempt: Callable[[Found], Steps[T]]) -> Steps[T]:
        """Run an operation outside a transaction, from the cached row if there is one. Raises NoSuchTenant.

        `attempt` must send the `check` with its requests, and raise Outdated if that fails. It then runs again.
        """
        hint = self._hint(known)
        while True:
            found = self.found_in(hint) if hint is not None else (yield from self.read(known))
            try:
                result = yield from attempt(found)
            except Outdated:
                hint = None
                continue
            self.bind(found.record.id)
            return result

    def within(self, known: KnownTenants, transaction: TransactionBuffer) -> Steps[Found]:
        """Find the tenant as a read of a transaction, which has no use for the `check`. Raises NoSuchTenant."""
        hint = self._hint(known)
        if hint is not None:
            transaction.assume(apps.TABLE, self.key, hint)
        is_read = transaction.needs_read(apps.TABLE, self.key)
        value = yield from transaction.get(apps.TABLE, self.key, check=True)
        if is_read:
            known.learn(self.key, ReadValue(value, transaction.version(apps.TABLE, self.key)))
        found = self.found_in(ReadValue(value, 0))
        self.bind_at_commit(transaction, found.record.id)
        return found

    def cached(self, known: KnownTenants) -> Found | None:
        """Return the cached row, if this use may try it. The operation must still confirm its `check`."""
        hint = self._hint(known)
        return None if hint is None else self.found_in(hint)

    def _hint(self, known: KnownTenants) -> ReadValue | None:
        row = known.get(self.key)
        if row is None or row.value is None or (self.id and tenants.decode_record(row.value).id != self.id):
            return None
        return row
