"""Two Python clients on one memory: one has copies, and the other asks the nodes."""

from functools import cache, partial
from threading import RLock
from types import SimpleNamespace

import zkv
from tests.documents.store.shop import Shop
from zkv.client.documents.blocking import Scope
from zkv.documents.store.copies.pool import Copies, Pool
from zkv.documents.store.document_store import DocumentStore
from zkv.errors import ZkvError

MIB = 1024 * 1024


class BothWays:
    """`copied` and `usual` are the same database. Both hide expired documents, as the handles of an app do."""

    def __init__(self, *, is_eager: bool = True, bytes_max: int = 64 * MIB) -> None:
        self.shop, self.slow = Shop(), []
        self.pool = Pool(bytes_max, RLock(), is_eager=is_eager)
        self.store = self.new_store(Copies(self.pool, object(), 1.0))
        self.copied, self.usual = self.database(self.store), self.database(self.new_store(None))

    def new_store(self, copies: Copies | None) -> DocumentStore:
        def environment():
            return self.shop.environment()._replace(report_slow=self.slow.append if copies else None)

        store = DocumentStore(environment, runs_together=True, copies=copies)
        store.share_with_apps()
        return store

    def database(self, store: DocumentStore) -> zkv.Database:
        def ask(request, timeout_s=None):
            result = cache(partial(self.shop.memory.answer, request))
            result()
            error = partial(_error_of, result)
            return SimpleNamespace(result=partial(_raising, result), error=error)

        return zkv.Database(Scope(ask, lambda: store, per_tenant={}), "shop")

    def is_answered(self, call) -> bool:
        """Whether a copy answers the call."""
        before = self.pool.answered
        call()
        return self.pool.answered > before


def outcome(call, *arguments):
    """The result of a call, or the class and the text of its error."""
    try:
        return call(*arguments)
    except ZkvError as error:
        return type(error), str(error)


def _error_of(result):
    return result() if isinstance(result(), ZkvError) else None


def _raising(result):
    if error := _error_of(result):
        raise error
    return result()
