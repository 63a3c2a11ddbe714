"""Creates tenants, and lists them."""

from typing import NamedTuple

from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.tenants.tenant import KnownTenants, Tenant
from zkv.core.client import operations as ops
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.scan import Scan
from zkv.core.client.steps import Steps, result_of
from zkv.core.client.transactions.reads import ReadValue
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import apps, tenants, upkeep
from zkv.core.shard.commands import Put
from zkv.errors import ConditionFailed


class Listed(NamedTuple):
    """A tenant row as a scan has found it."""

    name: str
    record: tenants.Record
    version: int


def new_record(around: Surroundings) -> tenants.Record:
    """Return the row of a new tenant, with an id that no other one has had."""
    return tenants.Record(around.token_bytes(tenants.ID_DIGITS // 2).hex(), around.wall_ms())


def announce(app: str) -> Steps[None]:
    """Let workers and gateways know that the app has tenants. This must precede each new tenant row."""
    if (yield ops.get(upkeep.app_key(app), table=apps.TABLE)) is None:
        yield ops.put(upkeep.app_key(app), b"", table=apps.TABLE)


def create(
    tenant: Tenant, known: KnownTenants, around: Surroundings, transaction: TransactionBuffer | None = None
) -> Steps[bool]:
    """Create a tenant, now or at the commit of a transaction. Return False if it exists."""
    value = tenants.encode_record(new_record(around))
    if transaction is not None:
        transaction.require_open()
    yield from announce(tenant.app)
    if transaction is not None:
        if (yield from transaction.get(apps.TABLE, tenant.key, check=True)) is not None:
            return False
        transaction.write(apps.TABLE, Put(tenant.key, value))
        return True
    try:
        version = yield from result_of(ops.put(tenant.key, value, table=apps.TABLE, if_absent=True))
    except ConditionFailed:
        return False
    known.learn(tenant.key, ReadValue(value, version))
    return True


def exists(tenant: Tenant, transaction: TransactionBuffer | None = None) -> Steps[bool]:
    """Read whether a tenant has the name."""
    if transaction is not None:
        return (yield from transaction.get(apps.TABLE, tenant.key, check=True)) is not None
    return (yield ops.get(tenant.key, table=apps.TABLE)) is not None


def listed_in(partition: str) -> Steps[list[Listed]]:
    """Read the tenants of one partition, in the order of their names."""
    prefix = tenants.rows_prefix(partition)
    pages = yield from Scan(apps.TABLE, prefix=prefix).pages()
    rows = [row for page in pages for row in page.rows]
    return [Listed(key[len(prefix) :].decode(), tenants.decode_record(value), version) for key, version, value in rows]


def listed(app: str) -> Steps[list[Listed]]:
    """Read all tenants of an app, in the order of their names. One that exists throughout is among them."""
    parts = yield from concurrently([listed_in(partition) for partition in apps.partitions(app)])
    return sorted([one for part in parts for one in part], key=lambda one: one.name)


def tenant_at(key: bytes) -> Steps[Tenant | None]:
    """Find the tenant whose collections or cached results have this key, or None."""
    if not (tenant_id := tenants.id_in(key)) or not (partition := apps.partition_of(key)):
        return None
    names = [one.name for one in (yield from listed_in(partition)) if one.record.id == tenant_id]
    return Tenant(apps.app_in(partition), names[0], tenant_id) if names else None
