"""Commands of one session that reach different gateways."""

from uuid import uuid4

import pymongo
import pytest
from bson import Binary, Int64
from pymongo.errors import OperationFailure

from zkv.documents.errors import Code
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def clients():
    with Cluster(nodes=1, gateways=2) as cluster:
        first, second = (pymongo.MongoClient(port=one.mongo_port, directConnection=True) for one in cluster.gateways)
        with first, second:
            first.shop.create_collection("accounts", validator={"money": {"$gte": 0}})
            yield first, second


def send(client, identity, number, command, database="shop"):
    """The reply to a command with this `lsid` and `txnNumber`."""
    with client.start_session() as session:
        session.session_id["id"], own = identity, session.session_id["id"]
        try:
            return client[database].command({**command, "txnNumber": Int64(number)}, session=session)
        except OperationFailure as error:
            return error.details
        finally:
            session.session_id["id"] = own


def test_repeated_write_gets_the_first_answer_or_error(clients):
    identity, accounts = Binary.from_uuid(uuid4()), clients[0].shop.accounts
    accounts.insert_one({"_id": "ada", "money": 15})
    pay = {"update": "accounts", "updates": [{"q": {"_id": "ada"}, "u": {"$inc": {"money": -10}}}]}
    assert [send(client, identity, 1, pay)["nModified"] for client in clients] == [1, 1]
    refused = send(clients[0], identity, 2, pay)["writeErrors"]
    accounts.update_one({"_id": "ada"}, {"$inc": {"money": 100}})
    assert send(clients[1], identity, 2, pay)["writeErrors"] == refused
    assert send(clients[1], identity, 1, pay)["code"] == Code.TransactionTooOld
    assert accounts.find_one({"_id": "ada"})["money"] == 105


@pytest.mark.parametrize("other_end", ["commitTransaction", "abortTransaction"])
def test_transaction_has_one_outcome_at_all_gateways(clients, other_end):
    first, second = clients
    identity = Binary.from_uuid(uuid4())

    def begin(number):
        insert = {"insert": "accounts", "documents": [{"_id": f"{other_end}{number}", "money": 1}]}
        assert send(first, identity, number, {**insert, "startTransaction": True, "autocommit": False})["n"] == 1

    def end(client, name, number):
        reply = send(client, identity, number, {name: 1, "autocommit": False}, "admin")
        return reply.get("code"), reply.get("errorLabels")

    aborted = (Code.NoSuchTransaction, ["TransientTransactionError"])
    begin(1)
    assert end(second, other_end, 1) == end(first, "commitTransaction", 1) == aborted
    begin(2)
    assert end(first, "commitTransaction", 2) == (None, None)
    assert end(second, other_end, 2) == (None if other_end == "commitTransaction" else Code.TransactionCommitted, None)
    assert first.shop.accounts.distinct("_id", {"_id": {"$regex": other_end}}) == [f"{other_end}2"]
