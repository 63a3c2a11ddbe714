"""Which format the rows of a table have, judging by its name and delimiter."""

from typing import Final

from zkv.core.formats.documents import DOCUMENTS, DocumentLayout
from zkv.core.formats.layout import Layout
from zkv.core.formats.queues import DELIMITER, QueueLayout
from zkv.core.formats.redis import REDIS_CHANNELS, RedisLayout, is_redis_database
from zkv.core.staged_names import final_name

_NEVER_EVICTED: Final = {
    DOCUMENTS: "documents and their index entries, and the rows of apps",
    "http-requests": "the outcomes of requests with an Idempotency-Key",
    "redis-16": "Redis's scripts and functions",
    REDIS_CHANNELS: "the addresses of gateways",
}
_GATEWAY_ROWS: Final[dict[str, tuple[bytes, ...]]] = {
    "gateway-settings": (b"cluster/", b"sentinel/", b"status/", b"sweeper/", b"used/"),
    "redis-16": (b"flushes/",),
}


def layout_of(table: str, delimiter: bytes = b"") -> Layout:
    """Return the layout that tells quotas what the table's rows mean.

    Redis databases and documents are known by the table's name, and queues by the delimiter "/". All other tables get
    the base class. `Layout.of_group` then gives the layout of one key group.
    """
    if is_redis_database(table):
        return RedisLayout()
    if table == DOCUMENTS:
        return DocumentLayout()
    if table in _GATEWAY_ROWS:
        return Layout(_GATEWAY_ROWS[table])
    return QueueLayout() if delimiter == DELIMITER else Layout()


def is_of_gateways(table: str) -> bool:
    """Whether gateways or document clients keep rows of their own layout in the table with this name."""
    name = final_name(table)
    return name in _NEVER_EVICTED or name == "gateway-settings" or is_redis_database(name)


def never_evicted(table: str, delimiter: bytes = b"") -> str:
    """Return why rows of this table must not be evicted, as a phrase for an error, or "" if they may be."""
    can_have_queues = delimiter == DELIMITER and not is_redis_database(table)
    return _NEVER_EVICTED.get(table, 'the delimiter "/", and so can have work queues' if can_have_queues else "")
