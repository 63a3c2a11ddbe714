"""Change streams stay open, and begin at the tokens and the times of either release."""

from collections import Counter
from contextlib import ExitStack
from functools import partial
from itertools import islice, product
from typing import Any

import pymongo
from bson import Timestamp
from pymongo.client_session import ClientSession

from tests.cluster.waits import wait_until
from tests.released.upgrade.scene import Scene, Subject
from zkv.documents.store.change_streams.resume_tokens import parse_token

NAMES = ("plain", "sharded")
Event = tuple[str, str, str]  # collection, `_id` and type
Orders = pymongo.collection.Collection[dict[str, Any]]


class Reader:
    """An open stream of these collections. Only the driver resumes it."""

    def __init__(self, watched: Any, names: tuple[str, ...], stack: ExitStack) -> None:
        self.events: list[Event] = []
        self.times: list[Any] = []
        self._names = names
        self._stream = stack.enter_context(watched.watch(max_await_time_ms=500))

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


class OpenStreams(Subject):
    """Streams have each event once. Three are read all the time, and three only at the end."""

    def __init__(self, scene: Scene) -> None:
        shop = scene.enter_context(pymongo.MongoClient(scene.cluster.mongos_uri, heartbeatFrequencyMS=500)).shop
        shop.create_collection("plain")
        shop.client.admin.command("shardCollection", "shop.sharded", key={"_id": "hashed"})
        scopes = [(shop.plain, ("plain",)), (shop.sharded, ("sharded",)), (shop, NAMES)]
        self._current, self._lagging = [[Reader(watched, names, scene) for watched, names in scopes] for _ in range(2)]
        self._written: list[Event] = []
        self._write_with_python = partial(write_with_python, scene.client.documents("shop"), self._written)
        scene.repeat(partial(write_with_driver, shop, self._written), 3)
        scene.repeat(self._write_with_python, 3)
        for reader in self._current:
            scene.repeat(reader.read, 0.1)

    def check(self) -> None:
        for reader in (*self._current, *self._lagging):
            reader.check(self._written)
            wait_until(reader.is_merging, "the stream merges its shards by time", within_s=30)
        self._write_with_python()
        current, lagging = self._current[-1], self._lagging[-1]
        for reader in (current, lagging):
            reader.check(self._written)
            assert reader.events[-4:] == self._written[-4:]
        assert current.times[-4:] == sorted(set(lagging.times[-4:])), "the shards give the times"


def write_outbox(orders: Orders, name: str) -> None:
    """Write an outbox in a transaction, with a shortened array."""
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


class Tokens(Subject):
    """Each gateway continues at each token of the other."""

    def __init__(self, scene: Scene) -> None:
        self._databases = scene.databases("tokens")

    def exercise(self, stage: int) -> None:
        first, second = (database[f"orders{stage}"] for database in self._databases)
        first.insert_one({"_id": "before"})
        with first.watch() as stream:
            start = stream.resume_token
        write_outbox(first, "first")
        write_outbox(second, "second")
        written = 2 * ["insert", "insert", "update", "delete", "update", "update", "delete"]
        of_first, of_second = after(first, start, len(written)), after(second, start, len(written))
        assert states(of_first) == states(of_second)
        assert [event["operationType"] for event in of_second] == written
        assert [of_first[place]["fullDocument"]["state"] for place in (9, 11)] == ["paid", "sent"]
        for events, other in ((of_first, second), (of_second, first)):
            for place, event in enumerate(events[:-1], 1):
                assert states(after(other, event["_id"], len(written) - place)) == states(events[place:])


def take_times(giver: Any, other: Any, name: str) -> dict[str, Timestamp]:
    """Return each kind of time from one gateway. Both gateways then write, and the stream must have 1 to 3."""
    giver.create_collection(name)
    other[name].watch().close()
    with giver[name].watch() as stream:
        giver[name].insert_one({"_id": 0})
        ping = giver.command("ping")
        times = {"ping": ping["operationTime"], "cluster": ping["$clusterTime"]["clusterTime"]}
        times["read"] = giver.command("find", name)["operationTime"]
        times["snapshot"] = giver.command("find", name, readConcern={"level": "snapshot"})["cursor"]["atClusterTime"]
        written = giver.command("insert", name, documents=[{"_id": 1}])
        times["write"], times["event"] = written["operationTime"], [next(stream), next(stream)][1]["clusterTime"]
    with other.client.start_session() as session:
        session.advance_cluster_time(written["$clusterTime"])
        other[name].insert_one({"_id": 2}, session=session)
        session.with_transaction(lambda _: other[name].insert_one({"_id": 3}, session=session))
    return times


def ids_from(watched: Any, time: Timestamp) -> list[int] | str:
    found: list[int] = []
    try:
        with pymongo.timeout(30), watched.watch(start_at_operation_time=time) as stream:
            while 3 not in found:
                found.append(next(stream)["documentKey"]["_id"])
    except pymongo.errors.OperationFailure as error:
        return str(error)[:130]
    return found


class Times(Subject):
    """Each gateway begins a stream at each kind of time that either has given, also in the stage before."""

    def __init__(self, scene: Scene) -> None:
        self._databases = scene.databases("times")
        self._times: dict[str, dict[str, Timestamp]] = {}

    def exercise(self, stage: int) -> None:
        databases, wrong = self._databases, []
        for giver in (0, 1):
            name = f"stage{stage}_gateway{giver}"
            self._times[name] = take_times(databases[giver], databases[1 - giver], name)
        for name, reader in product(list(self._times)[-3:], (0, 1)):
            for kind, time in self._times[name].items():
                found = ids_from(databases[reader][name], time)
                if found != [1, 2, 3] and (found != [0, 1, 2, 3] or kind in ("write", "event")):
                    wrong.append(f"{kind} of {name}, on gateway {reader} in stage {stage}: {found}")
        assert not wrong, "\n".join(wrong)
