"""Tells a running cached function what the cached calls inside it have returned, also those of its tasks."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Any, Final

from zkv.client.tenants.context import only
from zkv.client.transactions.same_cluster import AnyAsk, compare_at_once
from zkv.core.apps.memoize.entry import MemoEntry
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client.computation import COMPUTATION, running
from zkv.errors import InvalidRequest

ENCLOSING: Final = ContextVar[tuple[tuple[MemoEntry[Any], AnyAsk], ...]]("zkv.memoize", default=())


def may_claim(entry: MemoEntry[Any]) -> bool:
    """A call does not wait for the claim of an enclosing call, which would never end."""
    return entry.refusal is None and not any(one.is_held and one.is_same_call(entry) for one, _ in ENCLOSING.get())


@contextmanager
def computing(entry: MemoEntry[Any], ask: AnyAsk, tenant: Tenant | None) -> Iterator[None]:
    """The block in which a function runs, and its result is stored."""
    calls, computation = ENCLOSING.set((*ENCLOSING.get(), (entry, ask))), COMPUTATION.set(entry.computation)
    try:
        with only(tenant):
            yield
    finally:
        entry.computation.end()
        COMPUTATION.reset(computation)
        ENCLOSING.reset(calls)
    report_result(entry, ask)
    if entry.refusal is not None:
        logging.getLogger("zkv.memoize").warning("cannot store %s: %s", entry.name.decode(), entry.refusal)


def report_result(entry: MemoEntry[Any], ask: AnyAsk) -> None:
    """Let the enclosing function, if any, depend on the result of this call."""
    computation = running()
    for outer, outer_ask in [one for one in ENCLOSING.get() if one[0].computation is computation]:
        if _is_same_cluster(outer_ask, ask):
            outer.use(entry)
        else:
            report_failure()
            what = "it was computed from a cached result in another cluster"
            outer.refusal = InvalidRequest(what, advice="cache both functions in one cluster")


def _is_same_cluster(one: AnyAsk, other: AnyAsk) -> bool:
    with suppress(InvalidRequest):
        return compare_at_once(one, other)
    return False


def report_failure() -> None:
    """Let the enclosing function store nothing. It can catch the error, and no row shows when that is outdated."""
    if (computation := running()) is not None:
        computation.rely_on(None)
