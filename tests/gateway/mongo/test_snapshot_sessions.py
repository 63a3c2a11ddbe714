"""On real processes, the reads of a driver's snapshot session and of a native transaction show one moment."""

from collections.abc import Iterator
from typing import Any

import pymongo
import pytest
from pymongo.read_concern import ReadConcern

import zkv
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]

ACCOUNTS = [{"_id": number, "money": 10} for number in range(2_500)]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, gateways=1) as started:
        yield started


@pytest.fixture
def driver(cluster: Cluster) -> Iterator[pymongo.MongoClient[dict[str, Any]]]:
    with pymongo.MongoClient[dict[str, Any]](cluster.mongo_uri) as client:
        client.drop_database("bank")
        client.admin.command("shardCollection", "bank.accounts", key={"_id": "hashed"})
        client.bank.accounts.insert_many(ACCOUNTS)
        yield client


def test_session_keeps_its_moment(driver: pymongo.MongoClient[dict[str, Any]]) -> None:
    bank, loan = driver.bank, {"_id": 7, "text": "x" * 1_500_000}
    bank.loans.insert_one(loan)
    with driver.start_session(snapshot=True) as session:
        cursor = bank.accounts.find(sort=[("_id", 1)], batch_size=500, session=session)
        first = next(cursor)
        bank.accounts.update_many({}, {"$inc": {"money": 1}})
        bank.accounts.insert_one({"_id": -1})
        bank.loans.drop()
        assert [first, *cursor] == ACCOUNTS
        assert bank.accounts.distinct("money", session=session) == [10]
        assert bank.accounts.count_documents({}, session=session) == len(ACCOUNTS)
        join = {"$lookup": {"from": "loans", "localField": "_id", "foreignField": "_id", "as": "loans"}}
        assert next(bank.accounts.aggregate([{"$match": {"_id": 7}}, join], session=session))["loans"] == [loan]
    at_one_moment = bank.accounts.with_options(read_concern=ReadConcern("snapshot"))
    for _ in range(40):  # more than the gateway keeps
        assert at_one_moment.find_one({"_id": 7}) == {"_id": 7, "money": 11}


def test_cursor_of_a_native_transaction_does_not_mix_moments(
    cluster: Cluster, driver: pymongo.MongoClient[dict[str, Any]]
) -> None:
    attempts = []

    def amounts(bank: zkv.Database) -> set[int]:
        attempts.append(bank)
        cursor = iter(bank.accounts.find())
        first = next(cursor)
        if len(attempts) == 1:
            driver.bank.accounts.update_many({}, {"$inc": {"money": 1}})
        return {account["money"] for account in (first, *cursor)}

    with cluster.client() as client:
        assert client.documents("bank").transact(amounts, timeout_s=60) == {11}
        assert len(attempts) == 2
        with pytest.raises(zkv.UnsupportedArgument):
            client.documents("bank").accounts.find({}, read_concern=ReadConcern("snapshot"))
