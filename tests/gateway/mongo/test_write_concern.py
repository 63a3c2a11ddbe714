"""A `w` that is invalid or cannot be met is reported to the client."""

import asyncio
from math import inf, nan
from types import SimpleNamespace

import pytest
from bson import Decimal128, Int64
from msgspec import structs

from tests.core.coordinator.fake_cluster import FakeCluster
from zkv.core.client.admin import create_table
from zkv.documents.store.layout.keys import TABLE
from zkv.errors import Unavailable
from zkv.gateway.mongo.write_concern import concern_error


def refused_levels(cluster):
    async def shard_map():
        return cluster.map

    gateway = SimpleNamespace(client=SimpleNamespace(shard_map=shard_map))
    return [w for w in (1, 2, 3, 4) if asyncio.run(concern_error(SimpleNamespace(gateway=gateway), w))]


def test_replicas_count_only_when_they_exist():
    cluster = FakeCluster("n1")
    cluster.run_until(lambda: cluster.serves("default"))
    cluster.ask(structs.replace(create_table(TABLE, 7, shards=2).command, id=1))
    cluster.run_until(lambda: cluster.serves(TABLE))
    assert refused_levels(cluster) == [2, 3, 4]
    cluster.join("n2")
    cluster.join("n3")
    cluster.run_until(lambda: cluster.state.map.table(TABLE).replicas == 3)
    assert refused_levels(cluster) == [2, 3, 4]
    cluster.run_until(lambda: all(len(info.membership.voters) == 3 for info in cluster.shards_of(TABLE)), 60_000)
    assert refused_levels(cluster) == [4]


def test_missing_shard_map_does_not_fail_a_write_that_took_effect():
    async def shard_map():
        raise Unavailable("there is no shard map")

    gateway = SimpleNamespace(client=SimpleNamespace(shard_map=shard_map))
    error = asyncio.run(concern_error(SimpleNamespace(gateway=gateway), 2))["writeConcernError"]
    assert error["code"] == 64
    assert "there is no shard map" in error["errmsg"]


def insert(secured, w):
    """Return the code of the error, that of the write concern's error, and whether the document was stored."""
    reply = secured.run("admin", {"insert": "people", "documents": [{"_id": repr(w)}], "writeConcern": {"w": w}})
    stored = secured.run("admin", {"delete": "people", "deletes": [{"q": {"_id": repr(w)}, "limit": 1}]})["n"]
    return reply.get("code"), reply.get("writeConcernError", {}).get("code"), bool(stored)


@pytest.mark.parametrize(
    ("w", "code"),
    [
        *[(w, None) for w in (0, 1, 1.0, 1.9, "majority", None)],
        *[(w, 100) for w in (4, 4.0, Int64(4), Decimal128("4"), Decimal128("3.9"), 50)],
        ("east", 79),
        ({"dc": 3}, 4),
    ],
    ids=repr,
)
def test_valid_w_is_met_or_reported_after_the_write(secured, w, code):
    assert insert(secured, w) == (None, code, True)


@pytest.mark.parametrize("w", [-1, 51, nan, inf, Decimal128("sNaN"), True, [3], {}, {"dc": "x"}], ids=repr)
def test_invalid_w_is_refused_before_the_write(secured, w):
    assert insert(secured, w) == (9, None, False)
