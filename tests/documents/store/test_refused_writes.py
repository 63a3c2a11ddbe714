"""A full disk is a lasting error for drivers. It says "nothing was written" only if no attempt can take effect."""

import pytest

from tests.documents.store.shop import USERS, Shop
from zkv.core.client.request import WRITE
from zkv.core.shard.commands import PutIf
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.documents.store.transactions.transaction import commit_again
from zkv.errors import OutOfDiskSpace, QuotaExceeded, ZkvError
from zkv.gateway.mongo.error_replies import Repetition, error_reply

RETRY = RetryId(b"session", 1)
WRITES = {
    "insert": lambda client: client.insert(USERS, [{"_id": 1}, {"_id": 2}], ordered=False, retry=RETRY),
    "by id": lambda client: client.update(USERS, [{"q": {"_id": 0}, "u": {"$inc": {"n": 1}}}] * 2, retry=RETRY),
    "by query": lambda client: client.update(USERS, [{"q": {}, "u": {"$inc": {"n": 1}}}], retry=RETRY),
}
each_write = pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)


def full_shop(refused: type = PutIf, meanwhile=lambda: None, error: type[ZkvError] = OutOfDiskSpace) -> Shop:
    """A store that refuses the batches with an operation of this type. Documents are written by PutIf."""
    shop = Shop()
    shop.insert({"_id": 0})

    def refuse(request) -> None:
        if request.kind == WRITE and any(isinstance(operation, refused) for operation in request.items):
            meanwhile()
            raise error("disk full")

    shop.memory.before = refuse
    return shop


def reply_to(shop: Shop, steps, repetition: Repetition = Repetition.WRITE):
    with pytest.raises(ZkvError, match="disk full") as raised:
        shop.run(steps)
    reply = error_reply(raised.value, repetition)
    return reply["codeName"], "nothing was written" in reply["errmsg"], reply.get("errorLabels")


@each_write
def test_no_attempt_takes_effect_after_a_refusal(write) -> None:
    shop = full_shop()
    assert reply_to(shop, write(shop.client)) == ("OutOfDiskSpace", True, None)
    shop.memory.before = lambda request: None
    assert reply_to(shop, write(shop.new_client())) == ("OutOfDiskSpace", True, None)
    assert shop.find() == [{"_id": 0}]


@each_write
def test_a_refused_attempt_reports_the_success_of_another(write) -> None:
    def other_attempt() -> None:
        shop.memory.before = lambda request: None
        answers.append(shop.run(write(shop.new_client())))

    shop, answers = full_shop(meanwhile=other_attempt), list[object]()
    assert [shop.run(write(shop.client))] == answers


@each_write
def test_a_refusal_that_cannot_be_stored_has_an_unknown_effect(write) -> None:
    shop = full_shop(object)
    assert reply_to(shop, write(shop.client)) == ("OutOfDiskSpace", False, None)


@pytest.mark.parametrize("retry", [RETRY, None])
def test_a_statement_is_not_refused_for_the_growth_of_the_next(retry) -> None:
    shop = Shop()
    shop.insert({"_id": 0, "text": "x"}, {"_id": 1})

    def refuse(request) -> None:
        if request.kind == WRITE and any(b"large" in getattr(one, "value", b"") for one in request.items):
            raise OutOfDiskSpace("disk full")

    shop.memory.before = refuse
    statements = [{"q": {"_id": 0}, "u": {"$unset": {"text": 1}}}, {"q": {"_id": 1}, "u": {"$set": {"text": "large"}}}]
    assert reply_to(shop, shop.client.update(USERS, statements, retry=retry)) == ("OutOfDiskSpace", False, None)
    assert shop.find() == [{"_id": 0}, {"_id": 1}]


@pytest.mark.parametrize("error", [OutOfDiskSpace, QuotaExceeded])
def test_only_the_first_attempt_of_a_commit_is_refused_for_certain(error) -> None:
    first = error_reply(error("disk full"), Repetition.COMMIT)
    assert (first["codeName"], "errorLabels" in first) == ("OutOfDiskSpace", False)
    repeated = reply_to(full_shop(object, error=error), commit_again(RETRY), Repetition.COMMIT)
    assert repeated == ("HostUnreachable", False, ["RetryableWriteError"])
