"""Repairs the tenant rows of a partition, and finds its collections for `definitions`.

A lost tenant row is written again if a name row still shows the tenant's name and ID. A name row never stays beside a
tenant row with another ID, because a newer tenant of that name would see the older one's collection.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from zkv.core.apps.tenants import directory
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client.read_views.ranges import Snapshot, live_pages
from zkv.core.client.steps import Steps
from zkv.core.formats import apps, collection_ids, tenants, upkeep
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.core.shard.commands import Delete, PutIf
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.catalogue.catalogue import name_in, read_rows
from zkv.documents.store.catalogue.placements import searched_key
from zkv.documents.store.layout import keys as k
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.collection import Collection, decode_name_row
from zkv.lost_parts.losses import Loss, Report

_ALL_APPS: Final = (b"0", b"g")
_BY_ID: Final = (upkeep.APPS_WITH_TENANTS, after_prefix(k.CATALOGUE_GARBAGE))  # the rows of `catalogue/` for tenants


class Owner(NamedTuple):
    """The database of a tenant, and the condition that its tenant row is unchanged."""

    database: str
    check: CheckVersion


class Contents(NamedTuple):
    """The collections of a partition by their ids. One without a name has its tenant, or None if that is lost too."""

    named: dict[bytes, Collection]
    unnamed: dict[bytes, Owner | None]


def catalogue_span(partition: str) -> tuple[bytes, bytes]:
    """[start, end) of the keys of a partition's catalogue."""
    return tenants.catalogue_prefix(partition), after_prefix(tenants.catalogue_prefix(partition))


def repair_tenants(losses: Sequence[Loss], now_ms: int, report: Report) -> Steps[list[str]]:
    """Make the tenant rows fit the name rows, and return the partitions that the losses can have damaged."""
    spans = [(loss.start[: apps.DIGITS], loss.end and after_prefix(loss.end[: apps.DIGITS])) for loss in losses]
    if any(loss.overlaps(*_BY_ID) for loss in losses):
        spans = [_ALL_APPS]
    prefixes: set[bytes] = set()
    for start, end in spans:
        prefixes |= yield from live_pages(k.TABLE, start, end).prefixes(_owner_prefix)
    partitions = sorted(filter(None, [apps.partition_of(prefix + b"t.") for prefix in prefixes]))
    for app in sorted(set(map(apps.app_in, partitions))):
        yield from directory.announce(app)
        yield from requests.written([Delete(searched_key(app))])  # records of its names can be lost
    for partition in partitions:
        if any(loss.overlaps(*catalogue_span(partition)) for loss in losses):
            names = tenants.catalogue_prefix(partition) + b"n"
            for row in (yield from live_pages(k.TABLE, names, after_prefix(names)).all()):
                yield from _repair_name(_collection_in(*row), now_ms, report)
    return partitions


def _owner_prefix(key: bytes, value: bytes) -> bytes:
    """A prefix of the key below which no further partition can begin."""
    partition = apps.partition_of(key)
    return apps.app_prefix(partition) if partition else collection_ids.id_of(key)


def _collection_in(key: bytes, version: int, value: bytes) -> Collection:
    return decode_name_row(name_in(k.name_in_key(key)), value, version)


def _repair_name(collection: Collection, now_ms: int, report: Report) -> Steps[None]:
    """Write the tenant row for a collection's name, or delete the name if it cannot be that tenant's."""
    named, tenant_id = tenants.tenant_of(collection.namespace.database), tenants.id_in(collection.id)
    assert named is not None
    tenant, key = Tenant(*named), k.name_key(*collection.namespace)
    mark, version = upkeep.garbage_key(tenant.partition, tenant_id), collection.name_versions[-1]
    rows = yield from read_rows([tenant.key, mark])
    if rows[tenant.key] is None and rows[mark] is None:
        value = tenants.encode_record(tenants.Record(tenant_id, now_ms, holds_jobs=True))
        if (yield from requests.written([PutIf(tenant.key, value, 0), CheckVersion(key, version)])).failed is None:
            report(f"Wrote the tenant {tenant.name!r} of app {tenant.app} again. It holds its jobs; release them.")
        rows = yield from read_rows([tenant.key])
    row = rows[tenant.key]
    if row is None or tenants.decode_record(row.value).id != tenant_id:
        yield from requests.written([Delete(key, version)])


def contents_of(snapshot: Snapshot, partition: str, *, may_lack_names: bool) -> Steps[Contents]:
    """Find the collections of a partition, except those of a tenant that was dropped or is being restored."""
    found, owners, marks = Contents({}, {}), {}, set()
    for key, version, value in (yield from snapshot.between(*catalogue_span(partition)).all()):
        if k.name_in_key(key):
            collection = _collection_in(key, version, value)
            found.named[collection.id] = collection
        elif tenants.is_row_key(key):
            database = tenants.database_of(*tenants.named_by(key))
            owners[tenants.decode_record(value).id] = Owner(database, CheckVersion(key, version))
        else:
            marks.add(key)
    if may_lack_names:
        data = snapshot.pages(apps.app_prefix(partition) + tenants.DATA)
        for one in (yield from data.prefixes(lambda key, _: collection_ids.id_of(key))) - found.named.keys():
            if upkeep.garbage_key(partition, tenants.id_in(one)) not in marks:
                found.unnamed[one] = owners.get(tenants.id_in(one))
    return found
