"""The collection `items` for the tests of copies, with one client that has copies and one that writes."""

from tests.documents.store.copies.both_ways import BothWays
from zkv.core.client.request import WATCH
from zkv.documents.store.layout.collection import Namespace

ITEMS = Namespace("shop", "items")
ALL = {"n": {"$gte": 0}}


class Items(BothWays):
    """It begins with `count` documents. `sent` has the requests of both clients."""

    def __init__(self, count=10, **options):
        super().__init__(**options)
        self.sent, self._added = [], 0
        self.add(count)
        self.shop.memory.before = self.sent.append

    def add(self, count, name="items"):
        """Insert further documents in one commit."""
        first, self._added = self._added, self._added + count
        self.usual[name].insert_many([{"_id": n, "n": n} for n in range(first, self._added)])

    def count(self, name="items"):
        return self.copied[name].count_documents(ALL)

    def counting(self):
        """The steps of `count`."""
        return self.store.count(ITEMS, ALL)

    def warm(self, name="items", call=None):
        """Repeat a query until a copy answers it."""
        assert any(self.is_answered(call or (lambda: self.count(name))) for _ in range(1_000))
        self.sent.clear()
        return self

    def has_copy(self, name="items"):
        """Whether `explain` says that a copy would answer. That counts as a use of the copy."""
        return self.copied[name].find({"n": 0}).explain()["copy"]["answers"]

    @property
    def copies(self):
        return [account.copy for account in self.pool._holders]

    @property
    def refreshes(self):
        return len(list(filter(is_refresh, self.sent)))


def is_refresh(request):
    return getattr(request, "kind", None) == WATCH
