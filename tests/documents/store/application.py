"""A blocking client of documents, rows and jobs on a simulated cluster."""

from collections.abc import Callable
from functools import partial
from itertools import count
from types import SimpleNamespace
from typing import Any

import zkv
from tests.core.apps.queue_site import Site
from zkv.client.documents import blocking as documents
from zkv.client.queues.blocking import Queue
from zkv.client.transactions.blocking import transact
from zkv.core.client import operations as ops
from zkv.core.client.request import CommitRequest, Request
from zkv.core.client.steps import Steps

_NUMBERS = count()
ROWS = "joined"


class Application:
    """A blocking client with a database, a row and a queue of its own. `after` can replace a commit's outcome."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.name = site.name = f"shop{next(_NUMBERS)}"
        self.store = documents.new_store()
        self.shop = self.database(self.name)
        self.mail = Queue(self.ask, site.queue())
        self.after: Callable[[Any], Any] = lambda outcome: outcome
        self.commits = 0
        self.requests: list[Request[Any]] = []
        self.transaction = partial(zkv.Transaction, self.ask)
        self.transact = partial(transact, self.ask, timeout_s=60)

    def database(self, name: str) -> zkv.Database:
        return zkv.Database(documents.Scope(self.ask, lambda: self.store), name)

    def ask(self, request: Request[Any], *, timeout_s: object = None) -> Any:
        def steps() -> Steps[Any]:
            try:
                return (yield request)
            except zkv.ZkvError as error:
                return error

        def result() -> Any:
            if isinstance(outcome, zkv.ZkvError):
                raise outcome
            return outcome

        self.requests.append(request)
        outcome = self.site.do(steps())
        if isinstance(request, CommitRequest):
            outcome, self.commits = self.after(outcome), self.commits + 1
        return SimpleNamespace(result=result, error=lambda: outcome if isinstance(outcome, zkv.ZkvError) else None)

    def order(self, txn: zkv.Transaction, **fields: Any) -> None:
        self.shop.orders.within(txn).insert_one(fields)
        txn.increment(self.name, table=ROWS)
        self.mail.put("ordered", txn=txn)

    def counts(self) -> tuple[int, int, int]:
        row = self.ask(ops.get(self.name, table=ROWS)).result()
        return self.shop.orders.count_documents({}), int(row or 0), self.mail.counts().ready
