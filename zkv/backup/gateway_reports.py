"""Keeps the list of gateways through a restore that replaces its table.

The reports describe the present cluster, not the saved one. Without its report, a failed gateway would be unknown to
`zkv health`. An error here is ignored, because it must not stop the restore of data.
A restore that ends between the drop and the writes loses the reports; running gateways then write theirs again.
"""

from collections.abc import Container, Iterator
from contextlib import contextmanager, suppress

import msgspec

import zkv
from zkv.backup.format import ArchivedRow, ArchivedTable
from zkv.client.runners import run
from zkv.core.formats.redis import REDIS_CHANNELS
from zkv.documents.store.layout import keys
from zkv.errors import ZkvError
from zkv.monitoring import gateways

_MEMBERS = {keys.TABLE: (keys.GATEWAYS,), gateways.TABLE: (b"cluster/", b"sentinel/"), REDIS_CHANNELS: (b"gateways/",)}
TABLES = frozenset(_MEMBERS)
_LAST_MESSAGE = REDIS_CHANNELS, b"messages/"  # subscribers would get it again


def describes_gateway(table: ArchivedTable, row: ArchivedRow) -> bool:
    """Whether a saved row is a report, a message, or an address by which drivers would be sent to the saved cluster."""
    prefixes = _MEMBERS.get(table.name, ()) if table.delimiter and row.ttl_ms else ()  # a program can use these names
    return _is_note(table.name, row.key) or row.key.startswith(prefixes)


def _is_note(table: str, key: bytes) -> bool:
    return gateways.is_report(table, key) or (table, key) == _LAST_MESSAGE


def has_data(client: zkv.Client, table: str) -> bool:
    """Whether a table has other rows than those that an idle gateway writes. It waits until the map has the table."""
    keys = (key for limit in (1, None) for key, _ in client.scan(table=table, limit=limit))  # one row usually decides
    return any(not (_is_note(table, key) or key.startswith(_MEMBERS.get(table, ()))) for key in keys)


@contextmanager
def keeping_reports(client: zkv.Client, tables: Container[str]) -> Iterator[None]:
    """Read the reports before a block that replaces these tables, and write them with their ages after it.

    A newer report stays. Without the table of the reports, this does nothing.
    """
    cluster, known = 0, list[gateways.Gateway]()
    if gateways.TABLE in tables:
        with suppress(ZkvError):
            cluster = client.shard_map().cluster
            known = run(client.ask, gateways.read_gateways(cluster))
    yield
    for gateway in known:
        key, value = gateways.key_of(cluster, gateway.report.name), msgspec.json.encode(gateway.report)
        with suppress(ZkvError):
            client.put(key, value, table=gateways.TABLE, if_version=0, ttl_s=gateways.KEPT_S - gateway.silent_s)
