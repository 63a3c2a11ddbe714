"""Change streams and their resume tokens beside a gateway of the last release."""

from contextlib import ExitStack
from itertools import islice
from typing import Any

import pymongo
import pytest

from tests.cluster.released_cluster import GATEWAYS, ReleasedCluster, cluster

__all__ = ["cluster"]
pytestmark = [pytest.mark.cluster, pytest.mark.release]

Orders = pymongo.collection.Collection[dict[str, Any]]


def orders_of(cluster: ReleasedCluster, gateway: str, stack: ExitStack) -> Orders:
    address = cluster.gateway(gateway).mongo_port
    return stack.enter_context(pymongo.MongoClient("127.0.0.1", address, directConnection=True)).shop.orders


def write(orders: Orders, name: str) -> None:
    """An outbox in a transaction, with a shortened array."""
    orders.insert_one({"_id": name, "items": ["x" * 50] * 4})
    with orders.database.client.start_session() as session, session.start_transaction():
        orders.insert_one({"_id": f"{name} message"}, session=session)
        orders.update_one({"_id": name}, {"$set": {"state": "paid"}}, session=session)
        orders.delete_one({"_id": f"{name} message"}, session=session)
        orders.update_one({"_id": name}, {"$set": {"state": "sent"}}, session=session)
    orders.update_one({"_id": name}, [{"$set": {"items": {"$slice": ["$items", 2]}}}])
    orders.delete_one({"_id": name})


def after(orders: Orders, token: Any, count: int) -> list[dict[str, Any]]:
    with orders.watch(resume_after=token, full_document="updateLookup", max_await_time_ms=100) as stream:
        return list(islice(stream, count))


def states(events: list[dict[str, Any]]) -> list[tuple[Any, Any]]:
    return [(event["documentKey"]["_id"], event.get("fullDocument")) for event in events]


def test_each_gateway_continues_at_each_token_of_the_other(cluster: ReleasedCluster) -> None:
    with ExitStack() as stack:
        old = orders_of(cluster, GATEWAYS[0], stack)
        old.insert_one({"_id": "first"})
        with old.watch() as stream:
            start = stream.resume_token
        write(old, "old")
        cluster.upgrade(GATEWAYS[1])
        new = orders_of(cluster, GATEWAYS[1], stack)
        write(new, "new")
        count = 2 * 7
        of_old, of_new = after(old, start, count), after(new, start, count)
        assert states(of_old) == states(of_new)
        written = ["insert", "insert", "update", "delete", "update", "update", "delete"]
        assert [event["operationType"] for event in of_new] == 2 * written
        assert [of_old[place]["fullDocument"]["state"] for place in (9, 11)] == ["paid", "sent"]
        for events, other in ((of_old, new), (of_new, old)):
            for place, event in enumerate(events[:-1]):
                assert states(after(other, event["_id"], count - place - 1)) == states(events[place + 1 :])
