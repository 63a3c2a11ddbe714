"""A gateway is killed within a command of several steps, and another one ends the command's work."""

from concurrent.futures import ThreadPoolExecutor

import pymongo
import pytest

from tests.cluster.waits import wait_until
from zkv.documents.store.layout.keys import CATALOGUE_GARBAGE, CATALOGUE_LEASES, TABLE
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]

COUNT = 30_000


def test_another_gateway_finishes_a_build_and_rolls_back_out() -> None:
    with (
        Cluster(gateways=2) as cluster,
        cluster.client() as client,
        pymongo.MongoClient(cluster.gateways[0].mongo_uri) as first,
        pymongo.MongoClient(cluster.gateways[1].mongo_uri) as second,
        ThreadPoolExecutor() as pool,
    ):

        def rows(prefix: bytes) -> int:
            return len(list(client.scan(prefix=prefix, table=TABLE)))

        first.shop.users.insert_many({"_id": number, "name": number} for number in range(COUNT))
        copying = pool.submit(first.shop.users.aggregate, [{"$out": "copy"}])
        wait_until(lambda: len(second.shop.list_collection_names()) == 2, "the temporary collection")
        building = pool.submit(first.shop.users.create_index, "name", unique=True)
        wait_until(lambda: rows(CATALOGUE_LEASES) == 2, "the lease of the build")
        cluster.kill("gateway1")
        assert all(isinstance(one.exception(), pymongo.errors.AutoReconnect) for one in (copying, building))
        users = second.shop.users
        assert list(users.index_information()) == ["_id_"]
        wait_until(lambda: "name_1" in users.index_information(), "the index", within_s=120)
        wait_until(lambda: second.shop.list_collection_names() == ["users"], "the rollback", within_s=120)
        wait_until(lambda: not rows(CATALOGUE_GARBAGE) and not rows(CATALOGUE_LEASES), "the garbage", within_s=120)
        assert users.count_documents({"name": {"$gte": 0}}) == COUNT
        with pytest.raises(pymongo.errors.DuplicateKeyError):
            users.insert_one({"name": COUNT - 1})
