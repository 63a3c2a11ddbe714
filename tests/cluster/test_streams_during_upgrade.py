"""Change streams stay open while a cluster of the last release is upgraded process by process."""

from collections import Counter
from contextlib import ExitStack
from typing import Any

import pymongo
import pytest
from pymongo.client_session import ClientSession

from tests.cluster.released_cluster import GATEWAYS, Load, ReleasedCluster, cluster
from tests.cluster.waits import wait_until
from zkv.cli.main import run
from zkv.documents.store.change_streams.resume_tokens import parse_token

__all__ = ["cluster"]
pytestmark = [pytest.mark.cluster, pytest.mark.release]

SERVERS = ("coordinator", "node1", "node2", "node3")
NAMES = ("plain", "sharded")
Event = tuple[str, str, str]  # collection, `_id` and type


class Reader:
    """An open stream of these collections. Only the driver resumes it."""

    def __init__(self, watched: Any, names: tuple[str, ...], stack: ExitStack) -> None:
        self.events: list[Event] = []
        self.times: list[Any] = []
        self._names = names
        self._stream = stack.enter_context(watched.watch(max_await_time_ms=300))

    def read(self) -> None:
        if event := self._stream.try_next():
            self.events.append((event["ns"]["coll"], event["documentKey"]["_id"], event["operationType"]))
            self.times.append(event["clusterTime"])

    def is_merging(self) -> bool:
        """Read on, and return whether the stream has changed to the order of times."""
        self.read()
        return parse_token(self._stream.resume_token).is_merged

    def check(self, written: list[Event]) -> None:
        """Read the remaining events. Each write must have one, in the order of its document."""
        wanted = [event for event in written if event[0] in self._names]

        def has_all() -> bool:
            count = -1
            while count < len(self.events):
                count = len(self.events)
                self.read()
            return count >= len(wanted)

        wait_until(has_all, f"the stream of {self._names} has all events", within_s=30)
        assert Counter(self.events) == Counter(wanted)
        assert sorted(self.events, key=lambda event: event[:2]) == sorted(wanted, key=lambda event: event[:2])


def write_with_driver(shop: Any, written: list[Event]) -> None:
    identity = f"driver {len(written)}"

    def pay(session: ClientSession) -> None:
        for name in NAMES:
            shop[name].update_one({"_id": identity}, {"$set": {"paid": True}}, session=session)

    for name in NAMES:
        shop[name].insert_one({"_id": identity})
    with shop.client.start_session() as session:
        session.with_transaction(pay)
    written += [(name, identity, kind) for kind in ("insert", "update") for name in NAMES]


def write_with_python(shop: Any, written: list[Event]) -> None:
    identity = f"python {len(written)}"
    for name in NAMES:
        shop[name].insert_one({"_id": identity})
        shop[name].delete_one({"_id": identity})
        written += [(name, identity, "insert"), (name, identity, "delete")]


@pytest.mark.parametrize("order", [(*SERVERS, *GATEWAYS), (*GATEWAYS, *SERVERS)], ids=["nodes first", "gateways first"])
def test_open_streams_have_each_event_once(cluster: ReleasedCluster, order: tuple[str, ...]) -> None:
    with ExitStack() as stack:
        shop = stack.enter_context(pymongo.MongoClient(cluster.mongos_uri, heartbeatFrequencyMS=500)).shop
        native = stack.enter_context(cluster.client(timeout_s=30)).documents("shop")
        shop.create_collection("plain")
        shop.client.admin.command("shardCollection", "shop.sharded", key={"_id": "hashed"})
        scopes = [(shop.plain, ("plain",)), (shop.sharded, ("sharded",)), (shop, NAMES)]
        current, lagging = [[Reader(watched, names, stack) for watched, names in scopes] for _ in range(2)]
        written: list[Event] = []
        loads = [Load(lambda: write_with_driver(shop, written), 0.2)]
        loads += [Load(lambda: write_with_python(native, written), 0.2)]
        loads += [Load(reader.read, 0) for reader in current]
        for load in loads:
            stack.callback(load.stop)

        def wait_for_progress() -> None:
            for load in loads:
                load.wait_for_progress(2)

        for name in order:
            wait_for_progress()
            cluster.upgrade(name)
        wait_until(lambda: run(["upgrade", "finish", "--address", cluster.address]) == 0, "the upgrade is finished")
        wait_for_progress()
        for load in loads:
            load.stop()
            assert load.errors == []
        for reader in (*current, *lagging):
            reader.check(written)
            wait_until(reader.is_merging, "the stream merges its shards by time", within_s=30)

        write_with_python(native, written)
        for reader in (current[-1], lagging[-1]):
            reader.check(written)
            assert reader.events[-4:] == written[-4:]
        assert current[-1].times[-4:] == sorted(set(lagging[-1].times[-4:])), "the shards give the times now"
