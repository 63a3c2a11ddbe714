"""Reads of any size beside a writer that never stops."""

from collections.abc import Callable
from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import Running, all_of, at_each_step, tiny_pages  # noqa: F401  a fixture
from zkv.core.client.request import Request
from zkv.core.client.transactions.snapshot_requests import DirectRequest, SnapshotRequest
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.errors import SnapshotGone, Unavailable, ZkvError

pytestmark = pytest.mark.usefixtures("tiny_pages")

ACCOUNTS = 12
TOTAL = 10 * ACCOUNTS
ANY = {"money": {"$gte": -10_000}}
SUM = {"$group": {"_id": None, "money": {"$sum": "$money"}}}
JOIN = {"$lookup": {"from": "other", "localField": "_id", "foreignField": "_id", "as": "joined"}}


class Bank(Shop):
    """Accounts. One of them has the token, and each transfer passes it on."""

    def __init__(self, *, is_sharded: bool = False, text: str = "") -> None:
        super().__init__()
        self.run(self.client.create_collection(USERS, is_sharded=is_sharded))
        self.run(self.client.create_indexes(USERS, [{"key": {"money": 1}}, {"key": {"token": 1}}]))
        self.insert(*({"_id": one, "money": 10, "token": one == 0, "text": text} for one in range(ACCOUNTS)))
        self.holder = 0
        self.snapshots = 0
        self.memory.before = self._count

    def _count(self, request: Request[Any]) -> None:
        self.snapshots += isinstance(request, SnapshotRequest)

    def transfer(self) -> None:
        giver, self.holder = self.holder, (self.holder + 5) % ACCOUNTS
        amount = self.random.randrange(1, 9)
        statements = [
            {"q": {"_id": giver}, "u": {"$inc": {"money": -amount}, "$set": {"token": False}}},
            {"q": {"_id": self.holder}, "u": {"$inc": {"money": amount}, "$set": {"token": True}}},
        ]
        transaction = self.client.begin_transaction()
        assert self.run(transaction.within(transaction.store.update(USERS, statements)))["nModified"] == 2
        self.run(transaction.commit())

    def beside(self, write: Callable[[], object], steps: Steps[Any]) -> Any:
        """The outcome of a read with a write after each of its requests."""
        running = Running(self, steps)
        for _ in range(2_000):
            if running.advance(1).is_done:
                assert not self.memory.snapshots
                return running.outcome
            write()
        raise AssertionError("the read does not end")


def total(found: Steps[Any]) -> Steps[int]:
    return sum(one["money"] for one in (yield from all_of(found)))


def copied(client: DocumentStore) -> Steps[int]:
    yield from client.aggregate(USERS, [{"$project": {"money": 1}}, {"$out": "copy"}])
    return (yield from total(client.find(Namespace("shop", "copy"))))


READS: dict[str, tuple[Callable[[DocumentStore], Steps[Any]], object]] = {
    "find": (lambda client: total(client.find(USERS)), TOTAL),
    "backward": (lambda client: total(client.find(USERS, sort={"_id": -1})), TOTAL),
    "ids": (lambda client: total(client.find(USERS, filter={"_id": {"$in": list(range(ACCOUNTS))}})), TOTAL),
    "index order": (lambda client: total(client.find(USERS, sort={"money": -1})), TOTAL),
    "sorted": (lambda client: total(client.find(USERS, sort={"text": 1})), TOTAL),
    "group": (lambda client: total(client.aggregate(USERS, [SUM])), TOTAL),
    "group by an index": (lambda client: total(client.aggregate(USERS, [{"$match": ANY}, SUM])), TOTAL),
    "join": (lambda client: total(client.aggregate(USERS, [JOIN, SUM])), TOTAL),
    "out": (copied, TOTAL),
    "count": (lambda client: client.count(USERS, ANY), ACCOUNTS),
    "count of a scan": (lambda client: client.count(USERS, {"$expr": "$token"}), 1),
    "distinct": (lambda client: client.distinct(USERS, "token", {"$expr": "$token"}), [True]),
}


@pytest.fixture(autouse=True)
def small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MOMENT_ROWS", 2)
    monkeypatch.setattr(limits, "MOMENT_ATTEMPTS", 2)


@pytest.mark.slow
@pytest.mark.parametrize("name", READS)
@pytest.mark.parametrize(("is_sharded", "small_rows"), [(False, 2), (False, 900), (True, 2)])
def test_a_read_beside_transfers_shows_one_moment(
    name: str, small_rows: int, monkeypatch: pytest.MonkeyPatch, *, is_sharded: bool
) -> None:
    monkeypatch.setattr(limits, "MOMENT_ROWS", small_rows)
    bank, (read, expected) = Bank(is_sharded=is_sharded), READS[name]
    client = bank.new_client()
    assert bank.beside(bank.transfer, read(client)) == expected
    assert bank.beside(bank.transfer, read(client)) == expected  # it may begin on a snapshot


def test_a_snapshot_has_the_pieces_of_large_documents(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ROW_BYTES", 200)
    bank = Bank()
    bank.insert({"_id": -1, "money": 7, "text": "a" * 500})
    assert (bank.beside(bank.transfer, total(bank.client.find(USERS))), bank.snapshots) == (TOTAL + 7, 1)


def test_writes_of_other_documents_need_no_snapshot() -> None:
    bank = Bank()
    read = total(bank.client.find(USERS, filter={"_id": {"$lt": ACCOUNTS}}))
    assert (bank.beside(lambda: bank.insert({"money": 1}), read), bank.snapshots) == (TOTAL, 0)


def test_a_large_read_without_writes_is_not_sent_twice() -> None:
    bank = Bank()
    bank.insert(*({"_id": one} for one in range(ACCOUNTS, 100)))
    first, second = (bank.requests_of(lambda: bank.find(batch=1_000)) for _ in range(2))
    assert first < 60  # one for each of the 50 pages
    assert second < first  # it takes the markers first, so no page is read again


@pytest.mark.rule(41)
@pytest.mark.parametrize("is_sharded", [False, True])
def test_a_read_that_takes_its_markers_first_sees_a_write_after_any_request(*, is_sharded: bool) -> None:
    def read_before() -> Bank:
        bank = Bank(is_sharded=is_sharded)
        bank.run(total(bank.client.aggregate(USERS, [SUM])))
        return bank

    for bank, running in at_each_step(read_before, lambda bank: total(bank.client.aggregate(USERS, [SUM]))):
        bank.transfer()
        assert running.finish() == TOTAL


def test_a_read_that_has_become_small_takes_no_markers_again() -> None:
    bank = Bank()
    bank.find()
    bank.run(bank.client.delete(USERS, [{"q": {}, "limit": 0}]))
    assert [bank.requests_of(bank.find) for _ in range(2)] == [2, 1]


@pytest.mark.parametrize("error", [SnapshotGone, Unavailable])
def test_a_read_begins_again_after_its_snapshot_is_lost(error: type[ZkvError]) -> None:
    bank, reads = Bank(), []

    def lose_once(request: Request[Any]) -> None:
        if isinstance(request, DirectRequest):
            reads.append(request.snapshot)
            if len(reads) == 3:
                raise error("the node was killed")

    bank.memory.before = lose_once
    assert bank.beside(bank.transfer, total(bank.client.find(USERS))) == TOTAL
    assert len(set(reads)) == 2


def test_reads_begin_on_a_snapshot_only_for_a_while_after_a_change(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CONTENDED_READS", 2)
    bank = Bank()
    bank.beside(bank.transfer, total(bank.client.find(USERS)))
    assert [bank.run(total(bank.client.find(USERS))) for _ in range(5)] == [TOTAL] * 5
    assert bank.snapshots == 3


def test_a_read_reports_that_no_snapshot_can_be_read() -> None:
    bank = Bank()

    def time_out(request: Request[Any]) -> None:
        assert bank.snapshots <= 3
        if isinstance(request, DirectRequest):
            raise Unavailable("no page came in time")

    bank.memory.before = time_out
    with pytest.raises(Unavailable):
        bank.beside(bank.transfer, total(bank.client.find(USERS)))
    assert not bank.memory.snapshots
