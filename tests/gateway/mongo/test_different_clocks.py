"""A change stream that begins at a time misses no write if the clocks of the gateways differ. It may be refused."""

import pytest
from bson import Timestamp

from tests.gateway.mongo.held_writes import hold_first_write, insert
from tests.gateway.mongo.secured import Document, Secured, frame
from zkv.core.client.scan import VersionedRow
from zkv.documents.errors import Code
from zkv.gateway.mongo.call import Gateway
from zkv.gateway.mongo.replica_set import ReplicaSet
from zkv.gateway.mongo.time_limits import Allowance, run_steps
from zkv.net import machine

FIND = {"find": "people"}


class Hosts:
    """Two gateways, each with a clock of its own. Time passes in `wait`, and a little with each look at a clock."""

    def __init__(self, shop: Secured) -> None:
        self.shop = shop
        self.now_s = machine.wall_s()
        self.offsets_s = [0.0, 0.0]
        self.running = [0, 1]
        self._active = 0

    def wall_s(self) -> float:
        self.now_s += 0.000_1
        return self.now_s + self.offsets_s[self._active]

    def run(self, gateway: int, command: Document) -> Document:
        self._active = gateway
        return self.shop.run("admin", command, gateway=gateway)

    def only(self, gateway: int) -> None:
        self.running = [gateway]
        self.shop.gateways[gateway].replica_set.has_others = False

    def wait(self, rounds: int) -> None:
        """Let rounds of the background work pass. Each takes 10 s."""
        for _ in range(rounds):
            for gateway in self.running:
                self._active = gateway
                self.now_s += 10 / len(self.running)
                steps = self.shop.gateways[gateway].store_without_users.learn_of_streams()
                self.shop.loop.run_until_complete(run_steps(self.shop, steps, Allowance()))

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
    return hosts


@pytest.mark.parametrize("lag_s", [0.05, 14])
@pytest.mark.parametrize("is_successor", [False, True])
def test_a_checkpoint_of_a_lagging_gateway_hides_no_write(hosts, lag_s, is_successor):
    hosts.offsets_s[1] = -lag_s
    hosts.watch(0)
    hosts.wait(2)
    written = hosts.run(0, insert(1))
    if is_successor:
        hosts.only(1)
    hosts.watch(1)
    assert hosts.watch(0, written) == [1]


@pytest.mark.parametrize("is_successor", [False, True])
def test_the_first_checkpoint_of_a_lagging_gateway_does_not_count_for_an_earlier_read(hosts, is_successor):
    hosts.offsets_s[1] = -0.05
    read = hosts.run(0, FIND)
    hosts.run(0, insert(1))
    if is_successor:
        hosts.only(1)
    hosts.watch(1)
    assert "no change stream had run" in hosts.watch(0, read)


@pytest.mark.parametrize(("reader", "rounds"), [(0, 0), (1, 7)])
def test_a_checkpoint_counts_at_once_for_its_own_gateway_and_later_for_all(hosts, reader, rounds):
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
    events = hosts.watch(0, read)
    assert events == [1] or "the clocks of the gateways" in events


@pytest.mark.parametrize("ahead_s", [29, 3_600])
def test_a_client_with_a_future_time_hides_no_write(hosts, ahead_s):
    hosts.offsets_s[1] = -5
    hosts.watch(0)
    future = {"clusterTime": Timestamp(int(hosts.now_s) + ahead_s, 1)}
    written = hosts.run(0, insert(1) | {"$clusterTime": future})
    hosts.watch(1)
    hosts.wait(2)
    assert hosts.watch(0, written) == [1]


@pytest.mark.parametrize("survives", [False, True])
def test_a_time_from_a_clock_that_was_ahead_between_two_comparisons_is_refused(hosts, survives):
    hosts.watch(0)
    hosts.offsets_s[0] = 100
    written = hosts.run(0, insert(1))
    hosts.offsets_s[0] = 0
    if not survives:
        hosts.only(1)
    hosts.watch(1)
    hosts.wait(15)
    assert "the clocks of the gateways" in hosts.watch(1, written)


def test_a_lagging_gateway_is_noticed_although_it_ends_after_the_first_checkpoint(hosts):
    hosts.offsets_s[1] = -100
    hosts.wait(1)
    read = hosts.run(0, FIND)
    hosts.run(0, insert(1))
    hosts.watch(1)
    hosts.only(0)
    hosts.wait(6)
    assert "the clocks of the gateways" in hosts.watch(0, read)


def times_of_reads(hosts):
    """Return each kind of time that gateway 0 gives to a reader, as the `operationTime` of a reply."""
    read, snapshot = hosts.run(0, FIND), hosts.run(0, FIND | {"readConcern": {"level": "snapshot"}})
    times = (read["operationTime"], snapshot["cursor"]["atClusterTime"], snapshot["$clusterTime"]["clusterTime"])
    return [{"operationTime": time} for time in times]


@pytest.mark.parametrize(("ahead_s", "has_stream"), [(5, False), (100, False), (100, True)])
def test_no_time_counts_of_a_gateway_that_was_ahead_and_has_ended(hosts, ahead_s, has_stream):
    if has_stream:
        hosts.watch(0)
    hosts.offsets_s[0] = ahead_s
    reads = times_of_reads(hosts)
    hosts.run(0, insert(1))
    hosts.only(1)
    hosts.watch(1)
    hosts.wait(15)
    assert all("was not possible" in hosts.watch(1, read) for read in reads)


def test_a_checkpoint_is_later_than_all_times_that_its_gateway_has_given_out(hosts):
    hosts.watch(0)
    hosts.wait(1)
    reads = times_of_reads(hosts)
    hosts.offsets_s[0] = -1  # so that the next stamp follows the last one directly
    hosts.run(1, insert(1))
    hosts.run(0, {"aggregate": 1, "pipeline": [{"$changeStream": {}}], "cursor": {}})
    assert [hosts.watch(0, read) for read in reads] == [[1]] * 3


def test_only_the_times_before_the_correction_of_a_clock_stay_refused(hosts):
    hosts.offsets_s[1] = -600
    hosts.watch(0)
    hosts.wait(2)
    before = hosts.run(0, FIND)
    hosts.run(1, insert(1))
    hosts.offsets_s[1] = 0
    hosts.wait(7)
    after = hosts.run(1, insert(2))
    assert "the clocks of the gateways" in hosts.watch(0, before)
    assert hosts.watch(0, after) == [2]


def test_a_pause_of_all_gateways_refuses_no_time_for_long(hosts):
    hosts.watch(0)
    before = hosts.run(0, insert(1))
    hosts.now_s += 3_600
    after = hosts.run(0, insert(2))
    assert hosts.watch(0, before) == [1, 2]
    hosts.wait(4)
    assert hosts.watch(0, after) == [2]


def test_a_write_is_after_an_earlier_read_although_the_clock_was_set_back(hosts):
    hosts.only(0)
    hosts.watch(0)
    hosts.now_s += 5
    read = hosts.run(0, FIND)
    hosts.offsets_s[0] = -3
    hosts.run(0, insert(1))
    hosts.wait(1)
    assert hosts.watch(0, read) == [1]


def test_two_gateways_that_seem_alone_do_not_keep_the_same_tag(hosts, monkeypatch):
    shop = hosts.shop
    for number, gateway in enumerate(shop.gateways):
        gateway.store.clock.choose_tag(7 + number * 16_380)
        hosts.only(number)
        hosts.watch(number)
    is_sent, may_commit = hold_first_write(shop, monkeypatch)
    slow = shop.loop.create_task(shop.send("admin", frame(insert(1))))
    shop.loop.run_until_complete(is_sent.wait())
    hosts.now_s += 2
    read = hosts.run(1, FIND)
    may_commit.set()
    shop.loop.run_until_complete(slow)
    assert hosts.watch(1, read) == [1]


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
    shop.gateways.append(Gateway(shop, member, access=shop.access))
    assert shop.gateways[-1].store.clock.plain_tag() == shop.gateways[0].store.clock.plain_tag()


def read_list_of_gateways(shop):
    rows = [VersionedRow(key, b"a:1", 1) for gateway in shop.gateways for key in gateway.replica_set._own_keys]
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
