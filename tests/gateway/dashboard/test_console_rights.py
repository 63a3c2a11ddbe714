"""What users of one table or one collection see of a real cluster, although the gateway's statuses have all keys."""

import json
from collections.abc import Iterator
from typing import Any
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

import pymongo
import pytest

from tests.cluster.waits import wait_until
from tests.gateway.http.memory_gateway import basic
from zkv.core.access.rules import Right
from zkv.core.access.scram import ITERATIONS_MIN, make_verifier
from zkv.core.client.users import requests
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]

GRANTS = {
    "writer": (Right.WRITE, "*"),
    "table": (Right.READ, "default"),
    "collection": (Right.READ, "documents.shop.open"),
}
SOURCES = {"table": {"default"}, "collection": {"shop.open"}}
ALL_SOURCES = {"default", "private", "shop.open", "shop.closed"}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, secure=True) as running:
        with running.client(timeout_s=60) as client:
            client.create_table("private")
            for user, grant in GRANTS.items():
                client.ask(requests.grant(user, *grant)).result()
                verifier = make_verifier(user * 2, b"salt" * 4, ITERATIONS_MIN)
                client.ask(requests.add_user(user, verifier, [user])).result()
        yield running


def get(cluster: Cluster, user: str, path: str) -> tuple[int, bytes]:
    url = f"http://127.0.0.1:{cluster.gateway().http_port}{path}"
    try:
        response = build_opener(ProxyHandler({})).open(Request(url, headers={"Authorization": basic(user)}), None, 60)
    except HTTPError as error:
        response = error
    with response:
        return response.status, response.read()


def sources_in(cluster: Cluster, user: str, route: str, member: str) -> set[str]:
    answer: Any = json.loads(get(cluster, user, f"/v1/console/{route}")[1])
    return {one["source"] for one in answer[member]}


def test_users_see_only_their_sources_and_hot_keys(cluster: Cluster) -> None:
    mongo: Any = pymongo.MongoClient(cluster.gateway().mongo_uri, username="writer", password="writerwriter")
    with cluster.client(timeout_s=60) as client, mongo:

        def are_all_hot() -> bool:
            for _ in range(30):
                for table in ("default", "private"):
                    client.put("hot-one", "", table=table)
                for name in ("open", "closed"):
                    mongo.shop[name].update_one({"_id": 1}, {"$inc": {"n": 1}}, upsert=True)
            seen = {user: sources_in(cluster, user, "hot-keys", "keys") for user in GRANTS}
            assert all(seen[user] <= own for user, own in SOURCES.items())
            return seen == {"writer": ALL_SOURCES, **SOURCES}

        wait_until(are_all_hot, "each user sees its hot keys")
    status, metrics = get(cluster, "writer", "/metrics")
    assert (status, b"hot-one" in metrics, b"hot-one".hex().encode() in metrics) == (200, False, False)
    for user, own in SOURCES.items():
        listed = [sources_in(cluster, user, route, "sources") for route in ("sources", "collections")]
        assert listed[0] | listed[1] == own
        closed = [
            f"/v1/console/{route}?{source}"
            for route in ("items", "item", "changes")
            for source in ("source=private", "kind=redis&source=0", "kind=documents&source=shop.closed")
        ]
        closed += ["/v1/console/items?source=documents", "/v1/console/history", "/metrics"]
        closed += ["/v1/console/collection?source=shop.closed", "/v1/console/collection?source=shop.absent"]
        assert {path: get(cluster, user, path)[0] for path in closed} == dict.fromkeys(closed, 403)
        assert get(cluster, user, "/")[0] == 200
    assert json.loads(get(cluster, "collection", "/v1/console/collection?source=shop.open")[1])["count"] == 1
