"""Chooses the repairs that a table needs, by the format of its rows."""

from collections.abc import Callable, Mapping, Sequence

from zkv.core.client.steps import Steps
from zkv.core.formats.queues import DELIMITER
from zkv.core.shardmap.key_groups import key_text
from zkv.core.shardmap.messages import TableInfo
from zkv.documents.environment import Environment
from zkv.documents.store.catalogue.name_rules import is_temporary
from zkv.documents.store.layout import keys as k
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.parallel import each
from zkv.gateway.redis.model.rows import is_metadata
from zkv.gateway.redis.model.tables import DATABASES, table_name
from zkv.lost_parts.definitions import repair_definitions
from zkv.lost_parts.documents import CollectionRepair, document_name
from zkv.lost_parts.jobs import repair_queues
from zkv.lost_parts.large_values import delete_incomplete_values
from zkv.lost_parts.losses import Loss, Report
from zkv.lost_parts.redis_keys import delete_incomplete_keys, key_name
from zkv.lost_parts.tenants import repair_tenants


def repair_table(
    table: TableInfo, losses: Sequence[Loss], environment: Callable[[], Environment], report: Report
) -> Steps[None]:
    """Delete what has lost a part in these ranges of the table, and repair what follows from other rows.

    A large value or a queue lies in one shard, so an outdated shard cannot break it.
    """
    ranges = [loss.with_headers() for loss in losses]
    collections: list[Collection] = []
    if table.name == k.TABLE:
        partitions = yield from repair_tenants(ranges, environment().now_ms, report)
        collections = yield from repair_definitions(ranges, partitions, report)
    names = {collection.id: collection.namespace for collection in collections}

    def on_deletion(key: bytes) -> None:
        report(f"Deleted {_value_name(table.name, names, key)}: part of its data was lost.")

    for loss in losses:
        if not loss.is_outdated:
            yield from delete_incomplete_values(table, loss, on_deletion)
    if _is_of_redis(table.name):
        yield from delete_incomplete_keys(table.name, ranges, report)
    elif table.delimiter == DELIMITER:
        missing = [loss for loss in ranges if not loss.is_outdated]
        yield from repair_queues(table.name, missing, lambda: environment().now_ms, report)
    lasting = [collection for collection in collections if not is_temporary(collection.namespace)]
    yield from each([CollectionRepair(collection, ranges, environment, report).run() for collection in lasting])


def _is_of_redis(table: str) -> bool:
    return table in map(table_name, range(DATABASES + 1))  # the last one has the scripts


def _value_name(table: str, collections: Mapping[bytes, Namespace], key: bytes) -> str:
    if _is_of_redis(table) and is_metadata(key):
        return key_name(table, key)
    collection = collections.get(k.collection_id_of(key))
    if collection is not None and k.kind_of(key) == k.DOCUMENT:
        return document_name(collection, key)
    return f"the large value {key_text(key)} of table {table}"
