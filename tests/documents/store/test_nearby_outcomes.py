"""The outcome of a transaction lies beside its collections, and each gateway finds it by the session alone."""

from itertools import product

import pytest

from tests.documents.store.paused import Paused
from tests.documents.store.shop import Shop
from zkv.core.formats.apps import digits_of
from zkv.documents.errors import Code
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.retention_times import OUTCOME_TTL_MS
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.documents.store.transactions.transaction import commit_again

pytestmark = pytest.mark.rule(42)

SESSION = b"session"
HOUR_MS = 3_600_000


def two_databases() -> Shop:
    shop = Shop()
    for name in product(("shop", "blog"), ("a", "b")):
        shop.run(shop.client.create_collection(Namespace(*name)))
        shop.run(shop.client.count(Namespace(*name)))  # a transaction need not read a cached name
    return shop


def commit(shop: Shop, number: int, database: str = "shop", owner: str = "") -> Paused:
    transaction = shop.client.begin_transaction()
    for name in ("a", "b"):
        shop.run(transaction.within(transaction.store.insert(Namespace(database, name), [{"_id": number}])))
    return Paused(shop, transaction.commit(RetryId(SESSION, number, owner)))


def pass_time(shop: Shop, ms: int) -> None:
    for key in list(shop.memory.ttls):
        shop.memory.ttls[key] -= ms
        if shop.memory.ttls[key] <= 0:
            del shop.memory.ttls[key]
            shop.memory.store(key, None)


def written_digits(shop: Shop) -> set[bytes]:
    return {operation.key[:4] for operation in shop.memory.writes[-1]}


@pytest.mark.parametrize("owner", ["", "ann"])
def test_later_commits_of_a_session_stay_within_their_database(owner: str) -> None:
    shop = two_databases()
    for first, database in ((1, "shop"), (3, "blog"), (5, "blog")):
        assert commit(shop, first, database, owner).finish() is None
        assert shop.requests_of(commit(shop, first + 1, database, owner).finish) == 2
        assert written_digits(shop) == {digits_of(database)}
        assert shop.run(commit_again(RetryId(SESSION, first + 1, owner)))
        pass_time(shop, HOUR_MS)


def test_session_that_alternates_between_databases_does_not_move_its_outcome_each_time() -> None:
    shop = two_databases()
    commit(shop, 1).finish()
    commit(shop, 2, "blog").finish()
    assert written_digits(shop) == {digits_of("shop"), digits_of("blog")}
    assert shop.run(commit_again(RetryId(SESSION, 2)))


@pytest.mark.parametrize("idle_ms", [0, HOUR_MS, OUTCOME_TTL_MS, 2 * OUTCOME_TTL_MS])
@pytest.mark.parametrize("database", ["shop", "blog"])
def test_repeated_commit_agrees_with_the_first_one(idle_ms: int, database: str) -> None:
    outcomes = set()
    for done, again_done in product(range(5), range(5)):
        shop = two_databases()
        commit(shop, 1).finish()
        pass_time(shop, idle_ms)
        first = commit(shop, 2, database).advance(done)
        again = Paused(shop, commit_again(RetryId(SESSION, 2))).advance(again_done)
        is_committed = first.finish() is None
        assert again.finish() is is_committed
        assert shop.run(shop.client.count(Namespace(database, "a"))) == is_committed + (database == "shop")
        outcomes.add(is_committed)
    assert outcomes == {False, True}


def test_reader_that_meets_a_move_of_the_outcome_reports_no_abort() -> None:
    shop = two_databases()
    commit(shop, 1).finish()
    pass_time(shop, HOUR_MS)
    again = Paused(shop, commit_again(RetryId(SESSION, 1), aborts=False)).advance()
    commit(shop, 2, "blog").finish()
    assert again.finish().code == Code.TransactionTooOld


def test_each_outcome_of_a_long_session_is_found_for_its_whole_time() -> None:
    shop = two_databases()
    for number in range(6):
        assert commit(shop, number).finish() is None
        pass_time(shop, OUTCOME_TTL_MS - 1)
        assert shop.run(commit_again(RetryId(SESSION, number)))


def test_users_with_the_same_session_id_have_their_own_outcomes() -> None:
    shop = two_databases()
    for number, owner in ((5, "ann"), (1, "bob"), (6, "ann"), (2, "bob")):
        assert commit(shop, number, owner=owner).finish() is None
    assert shop.run(commit_again(RetryId(SESSION, 2, "bob")))
    assert not shop.run(commit_again(RetryId(SESSION, 6, "bob")))
    assert shop.run(commit_again(RetryId(SESSION, 6, "ann")))
