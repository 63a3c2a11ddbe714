import asyncio

import pytest

from zkv.client.documents.blocking import new_store
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.gateway.mongo.limits import TRANSACTION_IDLE_S
from zkv.gateway.mongo.owners_and_user_shares import memory_shares, owner_of
from zkv.gateway.mongo.transactions import Transactions

SESSION = b"0123456789abcdef"
OWNER = owner_of(None, "client")


async def refusal(entering):
    with pytest.raises(DocumentError) as caught:
        await entering
    return caught.value.code


def test_a_command_waits_for_the_one_in_progress():
    async def scenario():
        transactions, retry = Transactions(memory_shares(), id), RetryId(SESSION, 1)
        transactions.begin(retry, OWNER, new_store())
        first = await transactions.enter(retry)
        second, third = (asyncio.create_task(transactions.enter(retry)) for _ in range(2))
        await asyncio.sleep(0)
        assert not second.done()
        transactions.leave(retry, first)
        transactions.end(retry, await second)
        assert await refusal(third) == Code.NoSuchTransaction

    asyncio.run(scenario())


def test_the_end_of_a_session_aborts_its_transaction():
    transactions, retry = Transactions(memory_shares(), id), RetryId(SESSION, 1)
    transactions.begin(retry, OWNER, new_store())
    transactions.abort_of(lambda _, session: session == SESSION)
    assert asyncio.run(refusal(transactions.enter(retry))) == Code.NoSuchTransaction


def test_a_new_transaction_ends_the_earlier_one_of_its_session():
    async def scenario():
        now = 0.0
        transactions, store = Transactions(memory_shares(), id, lambda: now), new_store()
        for number in (1, 2):
            transactions.begin(RetryId(SESSION, number), OWNER, store)
        assert await refusal(transactions.enter(RetryId(SESSION, 1))) == Code.NoSuchTransaction
        with pytest.raises(DocumentError, match="not newer"):
            transactions.begin(RetryId(SESSION, 1), OWNER, store)
        transactions.leave(RetryId(SESSION, 2), await transactions.enter(RetryId(SESSION, 2)))
        now = TRANSACTION_IDLE_S + 1
        assert await refusal(transactions.enter(RetryId(SESSION, 2))) == Code.NoSuchTransaction

    asyncio.run(scenario())
