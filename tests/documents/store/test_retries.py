"""A repeated write has one effect and gets the first answer, however its attempts overlap."""

from itertools import count, product

import pytest

from tests.documents.store.paused import Paused
from tests.documents.store.retryable_writes import ORDERS, RETRY, WRITES, insert, new_shop, pay, reply, update, user
from tests.documents.store.shop import USERS, Shop
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.documents.errors import Code
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.errors import Unavailable


def contents(shop: Shop) -> list[str]:
    """The documents without their `_id`s, which can be generated."""
    return sorted(repr({**one, "_id": None}) for one in shop.find())


@pytest.fixture
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    sizes = {"WRITE_OPERATIONS": 4, "ROW_BYTES": 500, "BATCHED_STATEMENTS": 3}
    for name, value in {**sizes, "CACHED_SESSIONS": 1, "SESSION_OUTCOMES": 1}.items():
        monkeypatch.setattr(limits, name, value)


@pytest.mark.usefixtures("small")
@pytest.mark.parametrize("name", WRITES)
@pytest.mark.parametrize("is_sharded", [False, pytest.param(True, marks=pytest.mark.slow)])
@pytest.mark.slow
def test_overlapping_attempts_have_one_effect_and_one_answer(name: str, is_sharded: bool) -> None:
    write, alone = WRITES[name], new_shop(is_sharded=is_sharded)
    Paused(alone, write(alone.client)).finish()
    for done in count():
        for is_same_client in (True, False):
            shop = new_shop(is_sharded=is_sharded)
            first = Paused(shop, write(shop.client)).advance(done)
            has_ended = first.request is None
            second = Paused(shop, write(shop.client if is_same_client else shop.new_client())).advance(30)
            while first.request is not None or second.request is not None:  # the second can wait for the first
                first.advance()
                second.advance()
            assert reply(first.result) == reply(second.result), (done, is_same_client)
            assert contents(shop) == contents(alone), (done, is_same_client)
        if has_ended:
            break


def test_generated_ids_of_a_sharded_collection_are_inserted_once() -> None:
    shop = new_shop(is_sharded=True)
    answers = [shop.run(WRITES["insert without ids"](shop.new_client())) for _ in range(3)]
    assert answers == [{"n": 4}] * 3
    assert len(shop.find()) == 8


@pytest.mark.rule(42)
@pytest.mark.parametrize(
    "name",
    [
        *("insert of a duplicate", "update without a match", "update to a duplicate"),
        *("refused update by id", "refused update by a query", "refused findAndModify"),
    ],
)
def test_late_first_attempt_has_no_effect_after_an_error_or_no_match(name: str) -> None:
    shop = new_shop()
    late = Paused(shop, WRITES[name](shop.client))
    answer = Paused(shop, WRITES[name](shop.new_client())).finish()
    other = shop.new_client()
    shop.run(other.update(USERS, [{"q": {}, "u": {"$set": {"money": 15 if "Modify" in name else 99}}, "multi": True}]))
    shop.run(other.modify_collection(USERS, {"validationLevel": "off"}))
    if "duplicate" in name:
        shop.run(other.delete(USERS, [{"q": {"_id": 1 if "insert" in name else 2}, "limit": 1}]))
    before = shop.find()
    assert reply(late.finish()) == reply(answer)
    assert shop.find() == before


@pytest.mark.parametrize("name", ["insert", "update by id", "update by a query", "ordered bulk", "findAndModify"])
def test_late_attempt_has_no_effect_after_a_higher_number(name: str) -> None:
    for namespace, is_same_client in ((USERS, False), (USERS, True), (ORDERS, True)):
        shop = new_shop()
        late = Paused(shop, WRITES[name](shop.client)) if namespace == USERS else None
        later = shop.client if is_same_client else shop.new_client()
        shop.run(later.insert(namespace, [user(20)], retry=RETRY._replace(number=6)))
        before = shop.find()
        assert (late or Paused(shop, WRITES[name](shop.client))).finish().code == Code.TransactionTooOld
        assert shop.find() == before


def test_write_of_many_documents_is_not_retryable() -> None:
    shop = new_shop()
    updated = shop.run(update({**pay({}), "multi": True})(shop.client))
    deleted = shop.run(shop.client.delete(USERS, [{"q": {}, "limit": 0}], retry=RETRY._replace(number=6)))
    assert [one["writeErrors"][0]["code"] for one in (updated, deleted)] == [Code.InvalidOptions] * 2
    assert shop.find() == list(map(user, range(4)))


def test_attempt_that_gives_up_has_an_unknown_outcome(monkeypatch: pytest.MonkeyPatch) -> None:
    shop = new_shop()
    shop.run(shop.new_client().update(USERS, [pay({"_id": 1}, 1)]))
    monkeypatch.setattr(limits, "ATTEMPTS_MAX", 1)
    error = Paused(shop, WRITES["update by id"](shop.client)).finish()
    assert (type(error), error.effect) == (Unavailable, "unknown")


def test_changes_of_many_sessions_share_a_log_entry_without_a_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CACHED_SESSIONS", 0)
    shop = new_shop()
    for number in (1, 2):
        retries = [RetryId(b"session%d" % one, number) for one in range(5)]
        writes = [Paused(shop, shop.client.update(USERS, [pay({"_id": 1}, 1)], retry=one)) for one in retries]
        for _, write in product(range(8), writes):
            write.advance()
        assert [write.result for write in writes] == [{"n": 1, "nModified": 1}] * 5
    assert shop.find({"_id": 1}) == [user(1, money=5)]


@pytest.mark.parametrize("kind", ["upserts", "duplicates"])
def test_stored_outcomes_of_a_long_command_are_not_written_again_and_again(
    kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "WRITE_OPERATIONS", 10)
    monkeypatch.setattr(limits, "SESSION_OUTCOMES", 10)

    def written_bytes(statements: int) -> int:
        shop = new_shop()
        write = insert(*[user(1)] * statements, ordered=False)
        if kind == "upserts":
            write = update(*({**pay({"name": f"new{number}"}, -1), "upsert": True} for number in range(statements)))
        first = shop.run(write(shop.client))
        assert first == shop.run(write(shop.new_client())) == shop.run(write(shop.client))
        return sum(len(one.value) for batch in shop.memory.writes for one in batch if isinstance(one, PutWithTtl))

    assert written_bytes(200) < 6 * written_bytes(50)
