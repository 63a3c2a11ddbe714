"""Quotas as callers see them, and the refusal of evicting tables by locks, leases and queues."""

from collections.abc import Iterable
from typing import Final, NamedTuple, TypeVar

from zkv.core.client import admin
from zkv.core.client.request import AdminRequest, AtomicRequest, Request
from zkv.core.client.steps import Steps, result_of
from zkv.core.protocol.quotas import WhenFull
from zkv.errors import Effect, InvalidRequest, NotPossible

R = TypeVar("R", bound=Request[object])
_WHEN_FULL: Final = {one.text: one for one in WhenFull}


class TableQuota(NamedTuple):
    """The quota of a table: `max_bytes` and `when_full`, as set. `used_bytes`: as last reported."""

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
    """The result of `client.quotas`."""
    found = (yield from result_of(admin.quotas())).tables
    return {one.name: TableQuota(one.max_bytes, one.when_full.text, size) for one, size in found if one.max_bytes}


def kept(request: R, what: str) -> R:
    """Let the atomic batch fail if its table evicts rows. `what`: such as "a lock"."""
    assert isinstance(request, AtomicRequest)
    request.kept = what
    return request


def evicting_table(table: str, what: str, effect: Effect = "none") -> NotPossible:
    """The error for a lock, a lease or a queue in a table that evicts."""
    advice = f"use another table, or run `zkv table set {table} --when-full refuse`"
    return NotPossible(f"table {table} evicts rows, so it cannot have {what}", effect=effect, advice=advice)
