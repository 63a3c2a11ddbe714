"""Refuses the commit of a transaction whose code has read, without `within(txn)`, a table or collection that it writes.

The commit would not check that read, so the write could undo a concurrent one. Each way to read calls
`note_plain_read`. The steps that zkv runs for itself, such as those of a lock, are hidden by `own_writes`.
"""

import inspect
from typing import TYPE_CHECKING, Any

from zkv.client.own_writes import RUNS
from zkv.client.transactions.plain_writes import OUTSIDE, refuse_if_write
from zkv.client.transactions.same_cluster import AnyAsk, is_same
from zkv.core.client.changefeeds.changefeed import Changefeed, ChangesRequest
from zkv.core.client.request import KeyRequest, Request
from zkv.core.client.transactions.snapshot_requests import PageRequest
from zkv.core.formats import apps
from zkv.errors import InvalidRequest

if TYPE_CHECKING:  # the document store and transactions take long to load
    from zkv.core.client.transactions.transaction import TransactionBuffer
    from zkv.documents.store.layout.collection import Namespace


def note_plain_read(ask: AnyAsk, source: "str | Namespace") -> None:
    """Record that the running code has read this table or collection through `ask`, and through no transaction."""
    for run in RUNS.get():
        if (transaction := run.transaction) is not None and run.covers_caller:
            buffer = transaction._buffer
            if buffer.check_commit is None:
                buffer.check_commit = _PlainReads(run.ask)
            buffer.check_commit.reads[source, ask] = None


def check_plain_request(request: Request[Any], ask: AnyAsk) -> None:
    """Refuse a caller's request that writes inside a transaction, and record one that reads."""
    refuse_if_write(request, ask)
    read = request.feed if isinstance(request, ChangesRequest) else request
    if isinstance(read, KeyRequest | PageRequest | Changefeed) and read.table != apps.TABLE:
        note_plain_read(ask, read.table)  # in the table of apps, each collection counts by itself


class _PlainReads:
    """The plain reads of one attempt. Their clusters are compared last, because that can need a request."""

    def __init__(self, ask: AnyAsk) -> None:
        self._ask = ask
        self.reads: dict[tuple[str | Namespace, AnyAsk], None] = {}

    def __call__(self, buffer: "TransactionBuffer") -> None:
        written = buffer.written()
        for source, ask in list(self.reads):
            if source in written and is_same(self._ask, inspect.unwrap(ask)):
                buffer.is_finished = True
                name = f"table {source}" if isinstance(source, str) else f"collection {source}"
                what = f"the transaction writes the {name}, but its code has read that without `within(txn)`"
                advice = f"read it through `within(txn)`, so that the commit checks it, or on purpose inside {OUTSIDE}"
                raise InvalidRequest(what, advice=advice)
