"""Quotas as callers see them, and how locks and leases protect their rows."""

from collections.abc import Iterable
from typing import Final, NamedTuple, cast

from zkv.core.client import admin
from zkv.core.client.operations import item_bytes, operation_of
from zkv.core.client.request import WRITE, AdminRequest, KeyRequest
from zkv.core.client.steps import Steps, result_of
from zkv.core.protocol.quotas import WhenFull
from zkv.core.shard.atomic_batch import ExtendTtl, PutLarge, PutWithTtl
from zkv.errors import InvalidRequest

_WHEN_FULL: Final = {one.text: one for one in WhenFull}


class TableQuota(NamedTuple):
    """The quota of a table.

    `max_bytes` and `when_full` are its settings, and `used_bytes` is its last reported size.
    """

    max_bytes: int
    when_full: str
    used_bytes: int


def quota_change(names: Iterable[str], max_bytes: int | None, when_full: str | None) -> AdminRequest[None]:
    """The request for the arguments of `client.set_quota`. Raises InvalidRequest."""
    if max_bytes is None and when_full is None:
        raise InvalidRequest("a quota needs a number of bytes, or what to do when the table is full")
    if when_full is not None and not (isinstance(when_full, str) and when_full in _WHEN_FULL):
        raise InvalidRequest(f"when_full must be one of {', '.join(_WHEN_FULL)}, not {when_full!r}")
    return admin.set_quota(names, max_bytes, None if when_full is None else _WHEN_FULL[when_full])


def table_quotas() -> Steps[dict[str, TableQuota]]:
    """Ask the coordinator for the quota and size of each table that has a limit, and return them by name."""
    found = (yield from result_of(admin.quotas())).tables
    return {one.name: TableQuota(one.max_bytes, one.when_full.text, size) for one, size in found if one.max_bytes}


def never_evicted(put: KeyRequest[int]) -> KeyRequest[int]:
    """Protect the row of a put with a TTL from eviction, by adding an ExtendTtl on its key to the same batch."""
    write = cast(PutWithTtl | PutLarge, operation_of(put))
    mark = ExtendTtl(write.key, write.ttl_ms)
    return type(put)(WRITE, put.table, put.level, (write, mark), put.convert, put.size + item_bytes(mark))
