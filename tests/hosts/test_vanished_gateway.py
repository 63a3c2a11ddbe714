"""The host of the primary gateway vanishes without a reset of its connections."""

import threading

import pymongo
import pytest

from tests.cluster.waits import wait_until
from tests.hosts.hosts import Hosts, ip

pytestmark = pytest.mark.release


def test_driver_repeats_its_write_on_the_new_primary() -> None:
    with Hosts(gateways=[1, 2]) as hosts, pymongo.MongoClient([ip(1), ip(2)], replicaSet="rs0") as mongo:
        wait_until(lambda: mongo.primary and mongo.secondaries, "the driver knows both gateways")
        orders = mongo.shop.orders
        orders.insert_one({"_id": "before"})
        hosts.lose(int(mongo.primary[0][-1]), 1)
        write = threading.Thread(target=orders.insert_one, args=({"_id": "during"},), daemon=True)
        write.start()
        write.join(90)
        assert not write.is_alive()
        assert orders.find_one("during")
