"""A change stream that begins at a time misses no write if the clocks of the gateways differ."""

import pytest
from bson import Timestamp

from tests.gateway.mongo.held_writes import insert
from tests.gateway.mongo.secured import Document, Secured
from zkv.core.client.scan import VersionedRow
from zkv.documents.errors import Code
from zkv.documents.store.layout.keys import GATEWAY_MARK, GATEWAY_MEMBERS
from zkv.gateway.mongo.call import Gateway
from zkv.gateway.mongo.replica_set import _PRIMARY, ReplicaSet
from zkv.net import machine

FIND = {"find": "people"}


class Hosts:
    """Two gateways, each with a clock of its own. Time passes in `wait`, and a little with each look at a clock."""

    def __init__(self, shop: Secured) -> None:
        self.shop = shop
        self.now_s = machine.wall_s()
        self.offsets_s = [0.0, 0.0]
        self._active = 0

    def wall_s(self) -> float:
        self.now_s += 0.000_1
        return self.now_s + self.offsets_s[self._active]

    def run(self, gateway: int, command: Document) -> Document:
        self._active = gateway
        return self.shop.run("admin", command, gateway=gateway)

    def wait(self, rounds: int) -> None:
        """Let rounds of 10 s pass."""
        self.now_s += 10 * rounds

    def watch(self, gateway: int, since: Document | None = None) -> list[int] | str:
        """Return the ids of the events from the time of this reply on, or the message of a refusal."""
        options = {"startAtOperationTime": since["operationTime"]} if since else {}
        reply = self.run(gateway, {"aggregate": "people", "pipeline": [{"$changeStream": options}], "cursor": {}})
        if not reply["ok"]:
            assert reply["code"] == Code.ChangeStreamHistoryLost, reply
            return reply["errmsg"]
        more = self.run(gateway, {"getMore": reply["cursor"]["id"], "collection": "people", "maxTimeMS": 2})
        return [one["documentKey"]["_id"] for one in reply["cursor"]["firstBatch"] + more["cursor"]["nextBatch"]]


@pytest.fixture
def hosts(secured, monkeypatch):
    secured.insert("shop.people", {"_id": 0})
    hosts = Hosts(secured)
    monkeypatch.setattr(machine, "wall_s", hosts.wall_s)
    secured.memory.times.wall_ms = lambda: int(hosts.now_s * 1_000)
    return hosts


@pytest.mark.parametrize("lag_s", [0.05, 14])
def test_a_stream_of_a_lagging_gateway_hides_no_write(hosts, lag_s):
    hosts.offsets_s[1] = -lag_s
    hosts.watch(0)
    hosts.wait(2)
    written = hosts.run(0, insert(1))
    hosts.watch(1)
    assert hosts.watch(0, written) == [1]


def test_the_first_stream_of_a_lagging_gateway_does_not_count_for_an_earlier_read(hosts):
    hosts.offsets_s[1] = -0.05
    read = hosts.run(0, FIND)
    hosts.run(0, insert(1))
    hosts.watch(1)
    assert "no change stream had run" in hosts.watch(0, read)


@pytest.mark.parametrize(("reader", "rounds"), [(0, 0), (1, 0), (1, 7)])
def test_a_stream_keeps_the_changes_for_the_times_of_all_gateways(hosts, reader, rounds):
    hosts.watch(0)
    hosts.wait(rounds)
    read = hosts.run(reader, FIND)
    hosts.run(reader, insert(1))
    assert hosts.watch(0, read) == [1]


@pytest.mark.parametrize("ahead_s", [0, 29, 3_600])
def test_the_next_write_of_a_client_is_included_although_its_gateway_lags(hosts, ahead_s):
    hosts.offsets_s[1] = -14
    hosts.watch(0)
    hosts.wait(2)
    seen = Timestamp(int(hosts.now_s) + ahead_s, 1)
    written = hosts.run(0, insert(1) | {"insert": "pets", "$clusterTime": {"clusterTime": seen}})
    hosts.run(1, insert(2) | {"$clusterTime": {"clusterTime": max(seen, written["$clusterTime"]["clusterTime"])}})
    assert hosts.watch(0, written) == [2]


@pytest.mark.parametrize("offsets_s", [(0, -600), (600, 0)])
@pytest.mark.parametrize("rounds", [0, 1, 5, 50])
def test_no_write_is_missed_after_a_clock_is_set_wrong(hosts, offsets_s, rounds):
    hosts.watch(0)
    hosts.wait(2)
    hosts.offsets_s[:] = offsets_s
    hosts.wait(rounds)
    read = hosts.run(0, FIND)
    hosts.run(1, insert(1))
    assert hosts.watch(0, read) == [1]


@pytest.mark.parametrize("ahead_s", [29, 3_600])
def test_a_client_with_a_future_time_hides_no_write(hosts, ahead_s):
    hosts.offsets_s[1] = -5
    hosts.watch(0)
    future = {"clusterTime": Timestamp(int(hosts.now_s) + ahead_s, 1)}
    written = hosts.run(0, insert(1) | {"$clusterTime": future})
    hosts.watch(1)
    hosts.wait(2)
    assert hosts.watch(0, written) == [1]


def test_a_time_from_a_clock_that_was_ahead_for_a_moment_hides_no_write(hosts):
    hosts.watch(0)
    hosts.offsets_s[0] = 100
    written = hosts.run(0, insert(1))
    hosts.offsets_s[0] = 0
    hosts.watch(1)
    hosts.wait(15)
    assert hosts.watch(1, written) == [1]


def test_a_time_before_the_first_stream_stays_refused(hosts):
    hosts.offsets_s[1] = -100
    hosts.wait(1)
    read = hosts.run(0, FIND)
    hosts.run(0, insert(1))
    hosts.watch(1)
    hosts.wait(6)
    assert "no change stream had run" in hosts.watch(0, read)


def times_of_reads(hosts):
    """Return each kind of time that gateway 0 gives to a reader, as the `operationTime` of a reply."""
    read, snapshot = hosts.run(0, FIND), hosts.run(0, FIND | {"readConcern": {"level": "snapshot"}})
    times = (read["operationTime"], snapshot["cursor"]["atClusterTime"], snapshot["$clusterTime"]["clusterTime"])
    return [{"operationTime": time} for time in times]


@pytest.mark.parametrize(("ahead_s", "has_stream"), [(5, False), (100, False), (100, True)])
def test_no_time_of_a_gateway_that_is_ahead_hides_a_write(hosts, ahead_s, has_stream):
    if has_stream:
        hosts.watch(0)
    hosts.offsets_s[0] = ahead_s
    reads = times_of_reads(hosts)
    hosts.run(0, insert(1))
    hosts.watch(1)
    hosts.wait(15)
    assert all(
        one == [1] if has_stream else "was not possible" in one for one in [hosts.watch(1, read) for read in reads]
    )


def test_a_write_is_later_than_all_times_that_a_gateway_has_given_out(hosts):
    hosts.watch(0)
    hosts.wait(1)
    reads = times_of_reads(hosts)
    hosts.offsets_s[0] = -1
    hosts.run(1, insert(1))
    hosts.run(0, {"aggregate": 1, "pipeline": [{"$changeStream": {}}], "cursor": {}})
    assert [hosts.watch(0, read) for read in reads] == [[1]] * 3


def test_the_correction_of_a_clock_hides_no_write(hosts):
    hosts.offsets_s[1] = -600
    hosts.watch(0)
    hosts.wait(2)
    before = hosts.run(0, FIND)
    hosts.run(1, insert(1))
    hosts.offsets_s[1] = 0
    hosts.wait(7)
    after = hosts.run(1, insert(2))
    assert hosts.watch(0, before) == [1, 2]
    assert hosts.watch(0, after) == [2]


def test_a_pause_of_all_gateways_refuses_no_time(hosts):
    hosts.watch(0)
    before = hosts.run(0, insert(1))
    hosts.now_s += 3_600
    after = hosts.run(0, insert(2))
    assert hosts.watch(0, before) == [1, 2]
    hosts.wait(4)
    assert hosts.watch(0, after) == [2]


def test_a_write_is_after_an_earlier_read_although_the_clock_was_set_back(hosts):
    hosts.watch(0)
    hosts.now_s += 5
    read = hosts.run(0, FIND)
    hosts.offsets_s[0] = -3
    hosts.run(0, insert(1))
    hosts.wait(1)
    assert hosts.watch(0, read) == [1]


@pytest.mark.parametrize("increment", [0, 1, 999_999, 2**31 - 1, 2**32 - 1])
def test_a_stream_begins_at_a_time_that_a_program_has_built(hosts, increment):
    hosts.watch(0)
    hosts.run(0, insert(1))
    hosts.wait(9)
    time = Timestamp(int(hosts.now_s), increment)
    hosts.wait(1)
    hosts.run(0, insert(2))
    assert hosts.watch(0, {"operationTime": time}) == [2]


def add_gateway(shop, number):
    """Add a gateway. All numbers give it the same first tag."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(machine, "token_bytes", (7 + number * 8_190).to_bytes)
        member = ReplicaSet(shop, ["a:1"])
    shop.gateways.append(Gateway(shop, member, access=shop.access, seen=shop.seen))
    assert shop.gateways[-1].times._tag == shop.gateways[0].times._tag


def read_list_of_gateways(shop):
    names = [GATEWAY_MARK + b"%016x" % gateway.replica_set.number for gateway in shop.gateways]
    rows = [VersionedRow(key, b"a:1", 1) for key in (_PRIMARY, *[GATEWAY_MEMBERS + name for name in names])]
    for gateway in shop.gateways:
        shop.loop.run_until_complete(gateway.replica_set._apply(rows))


@pytest.mark.parametrize("join_together", [False, True])
def test_gateways_that_drew_the_same_tag_give_their_snapshots_different_names(hosts, monkeypatch, join_together):
    hosts.shop.gateways.clear()
    for number in range(3):
        add_gateway(hosts.shop, number)
        if not join_together:
            read_list_of_gateways(hosts.shop)
    read_list_of_gateways(hosts.shop)
    monkeypatch.setattr(machine, "wall_s", lambda: hosts.now_s)
    replies = [hosts.run(number, FIND | {"readConcern": {"level": "snapshot"}}) for number in range(3)]
    assert len({reply["cursor"]["atClusterTime"] for reply in replies}) == 3
    assert len({gateway.times._tag for gateway in hosts.shop.gateways}) == 3


@pytest.mark.parametrize("numbers", [(0, 1), (1, 0)])
def test_a_joining_gateway_that_drew_the_same_tag_hides_no_write(hosts, numbers):
    hosts.shop.gateways.clear()
    hosts.offsets_s[1] = -0.05
    for number in numbers:
        add_gateway(hosts.shop, number)
        read_list_of_gateways(hosts.shop)
        hosts.watch(0)
    hosts.wait(1)
    reads = times_of_reads(hosts)
    hosts.run(0, insert(1))
    hosts.watch(1)
    assert [hosts.watch(0, read) for read in reads] == [[1]] * 3


def test_no_reply_has_a_time_that_the_nodes_have_ignored(hosts, monkeypatch):
    hosts.watch(0)
    hosts.wait(1)
    hosts.run(0, FIND)
    seen = hosts.shop.seen
    monkeypatch.setattr(hosts.shop.memory.times, "advance", lambda: None)
    seen.follow(seen.received + (100 << 32))
    reads = [*times_of_reads(hosts), hosts.run(0, {"ping": 1})]
    assert all(read["operationTime"].time <= hosts.now_s + 1 for read in reads)
