"""A message is delivered once and in order, or its subscriber is disconnected."""

import asyncio
import gc
from types import SimpleNamespace
from unittest.mock import AsyncMock

import msgspec
import pytest

from tests.gateway.redis.conftest import RedisClient
from zkv.budget import PROCESS
from zkv.core.client.scan import ScanPage
from zkv.core.shardmap.messages import Partitioner
from zkv.errors import HistoryGone, Timeout, TooLarge, Unavailable
from zkv.gateway.redis.cluster import pubsub_relay
from zkv.gateway.redis.cluster.other_subscribers import OtherSubscribers, Report
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.commands.registry import Message
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.service import RedisServer
from zkv.limits import VALUE_BYTES_MAX

pytestmark = pytest.mark.rule(44)


class Table:
    """The table of the channels, with the methods of a client. `error`: of each request.

    `feed_errors`: the next feed that gets a change raises the first one.
    """

    def __init__(self):
        self.gateways, self.messages = {}, []
        self.error, self.feed_errors = None, []

    async def _request(self):
        await asyncio.sleep(0)
        if self.error is not None:
            raise self.error

    async def create_table(self, *arguments, **options):
        await self._request()

    async def put(self, key, value, **options):
        await self._request()
        if len(value) > VALUE_BYTES_MAX:
            raise TooLarge("the value is too large")
        if key == b"messages/":
            self.messages.append(value)
        else:
            self.gateways[key] = value
        return len(self.messages)

    async def get_entry(self, key, **options):
        await self._request()
        return SimpleNamespace(version=len(self.messages))

    async def ask(self, scan, **options):
        await self._request()
        return ScanPage(tuple((key, 1, row) for key, row in self.gateways.items()), None, Partitioner.RANGE)

    def watch(self, prefix, **options):
        return Feed(self)


class Feed:
    def __init__(self, table):
        self._table = table

    async def begin(self):
        self._version = len(self._table.messages)

    async def __anext__(self):
        while self._version == len(self._table.messages):
            await asyncio.sleep(0)
        if self._table.feed_errors:
            raise self._table.feed_errors.pop(0)
        self._version += 1
        return SimpleNamespace(value=self._table.messages[self._version - 1], version=self._version)


@pytest.fixture
def table(monkeypatch):
    monkeypatch.setattr(pubsub_relay, "_RETRY_S", 0)
    monkeypatch.setattr(limits, "GATEWAYS_KNOWN_S", 0.02)
    return Table()


@pytest.fixture
def gateway(table, rows, loop):
    """Starts a gateway, and returns a function that connects a client to it."""
    tasks = []

    def start():
        channels = Channels()
        relay = pubsub_relay.Peers(table, channels)
        tasks.append(loop.create_task(relay.run()))
        server = RedisServer(rows, 6379, channels, relay=relay)
        return lambda: RedisClient(server, loop)

    yield start
    for task in tasks:
        task.cancel()
    loop.run_until_complete(asyncio.wait(tasks))


def subscribed(client):
    assert client("SUBSCRIBE", "news") == [b"subscribe", b"news", 1]
    return client


def received(subscriber):
    """Unsubscribes, and returns the texts of all messages before that."""
    replies = [subscriber("UNSUBSCRIBE"), *iter(subscriber.next, False)]
    assert replies.pop() == [b"unsubscribe", b"news", 0]
    return [text.decode() for _, _, text in replies]


def run_until(loop, is_reached):
    while not is_reached():
        loop.run_until_complete(asyncio.sleep(0))


def test_a_gateway_without_others_writes_no_messages(gateway, table):
    connect = gateway()
    subscriber = subscribed(connect())
    assert connect()("PUBLISH", "news", "hello") == 1
    assert (received(subscriber), table.messages) == (["hello"], [])


def test_a_subscriber_of_a_new_gateway_gets_the_first_message(gateway):
    publisher = gateway()()
    publisher("PUBLISH", "news", "before")
    subscriber = subscribed(gateway()())
    publisher("PUBLISH", "news", "after")
    assert received(subscriber) == ["after"]


def test_subscribers_of_all_gateways_are_counted(gateway):
    first = gateway()
    early, pattern = subscribed(first()), first()
    assert pattern("PSUBSCRIBE", "n*") == [b"psubscribe", b"n*", 1]
    second = gateway()  # it asks for the subscribers from before its start
    late, asking = subscribed(second()), [first(), second()]
    for client in asking:
        assert client("PUBSUB", "NUMSUB", "news", "other") == [b"news", 2, b"other", 0]
        assert (client("PUBSUB", "CHANNELS"), client("PUBSUB", "NUMPAT")) == ([b"news"], 1)
        assert (client("PUBLISH", "news", "a"), client("PUBLISH", "none", "b"), client("SPUBLISH", "news", "c")) == (
            3,
            1,
            0,
        )
    assert received(early) == received(late) == ["a", "a"]
    assert [client("PUBSUB", "CHANNELS") for client in asking] == [[], []]


def test_the_only_subscriber_of_a_gateway_is_reported_again_and_again(gateway, table, loop, monkeypatch):
    monkeypatch.setattr(limits, "SUBSCRIBERS_KNOWN_S", 0.01)
    gateway()
    subscribed(gateway()())
    wanted = len(table.messages) + 3

    async def reported():
        async with asyncio.timeout(10):
            while len(table.messages) < wanted:
                await asyncio.sleep(0.002)

    loop.run_until_complete(reported())


def test_an_old_report_and_a_silent_gateway_do_not_count():
    others = OtherSubscribers()
    others.add(Report("other", 2, False, [("subscribe", b"news", 2)]), 0.0)
    others.add(Report("other", 1, False, [("subscribe", b"news", 1)]), 0.0)
    assert [others.subscribers("subscribe", b"news", now_s) for now_s in (1.0, 11.0)] == [2, 0]
    others.add(Report("other", 3, False, []), 12.0)
    assert others.subscribers("subscribe", b"news", 12.0) == 2
    others.add(Report("other", 4, True, []), 12.0)
    assert others.names("subscribe", 12.0) == []


def test_subscribers_of_all_gateways_get_one_order(gateway, table, loop):
    gateways = [gateway(), gateway()]
    subscribers = [subscribed(connect()) for connect in gateways]
    tasks = [gateways[number % 2]().start("PUBLISH", "news", number) for number in range(100)]
    loop.run_until_complete(asyncio.gather(*tasks))
    one, other = map(received, subscribers)
    assert one == other
    assert sorted(map(int, one)) == list(range(100))
    assert sum(b"news" in row for row in table.messages) <= 4


def test_a_message_can_be_larger_than_a_row(gateway, table):
    publisher, subscriber = gateway()(), subscribed(gateway()())
    texts = ["first", "x" * 1_200_000, "last"]
    assert [publisher("PUBLISH", "news", text) for text in texts] == [1, 1, 1]
    assert received(subscriber) == texts
    as_released = msgspec.msgpack.Decoder(tuple[str, list[Message]])
    assert [one.text for row in table.messages for one in as_released.decode(row)[1]] == [b"first", b"last"]


@pytest.mark.parametrize(
    ("error", "code"), [(Unavailable("no leader"), "LOADING"), (Timeout("no answer", effect="unknown"), "UNKNOWN")]
)
def test_a_message_that_cannot_be_sent_is_not_acknowledged(gateway, table, monkeypatch, error, code):
    publisher = gateway()()
    subscribed(gateway()())
    publisher("PUBLISH", "news", "first")

    async def put(*arguments, **options):
        raise error

    monkeypatch.setattr(table, "put", put)
    assert publisher("PUBLISH", "news", "second").startswith(code)
    script = "redis.call('INCR', 'n'); redis.call('PUBLISH', 'news', 'third')"
    assert publisher("EVAL", script, 0).startswith("UNKNOWN")
    assert publisher("GET", "n") == b"1"


def test_messages_arrive_after_an_outage_of_the_feed(gateway, table):
    publisher, subscriber = gateway()(), subscribed(gateway()())
    table.feed_errors = [Timeout("no answer"), Unavailable("no leader")] * 2
    publisher("PUBLISH", "news", "hello")
    assert received(subscriber) == ["hello"]


@pytest.mark.parametrize(
    ("errors", "value"),
    [([HistoryGone("dropped")], b""), ([], b"malformed"), ([], msgspec.msgpack.encode(("other id 2 2 eA==", [])))],
)
def test_subscribers_are_disconnected_when_messages_are_lost(gateway, table, loop, errors, value):
    connect = gateway()
    subscriber, bystander = subscribed(connect()), connect()
    table.feed_errors = [*errors]
    table.messages.append(value)
    run_until(loop, lambda: not subscriber.is_open)
    assert bystander.is_open
    assert received(subscribed(bystander)) == []


def test_a_gateway_whose_row_may_have_expired_delivers_no_further_message(gateway, table, loop, clock):
    subscriber = subscribed(gateway()())
    clock.now_s += limits.GATEWAY_TTL_S
    table.messages.append(msgspec.msgpack.encode(("other", [(b"news", b"after a gap")])))
    run_until(loop, lambda: not subscriber.is_open)
    assert subscriber.next() is False


def test_a_gateway_that_cannot_reach_the_cluster_disconnects_its_subscribers(gateway, table, loop, monkeypatch, caplog):
    monkeypatch.setattr(limits, "GATEWAY_TTL_S", 0.3)
    connect = gateway()
    subscriber = subscribed(connect())
    table.error = Unavailable("no answer")
    run_until(loop, lambda: not subscriber.is_open)
    monkeypatch.setattr(limits, "REQUEST_S", 0.01)
    assert connect()("SUBSCRIBE", "news").startswith("LOADING")
    assert [record.getMessage()[:38] for record in caplog.records] == ["redis: no messages of other gateways: "]


def test_failed_subscriptions_leave_no_names_in_an_outage(gateway, table, monkeypatch):
    monkeypatch.setattr(limits, "REQUEST_S", 0.001)
    table.error = Unavailable("no answer")
    client = gateway()()
    assert {client("SUBSCRIBE", f"news {number}")[:7] for number in range(3)} == {"LOADING"}
    assert client.session.subscriptions.channels.take_changed() == []


def test_a_failed_subscription_that_was_reported_is_taken_back(gateway, table, monkeypatch):
    asking, client = gateway()(), gateway()()
    received(subscribed(client))
    monkeypatch.setattr(client.session.relay, "catch_up", AsyncMock(side_effect=Timeout("no answer")))
    assert client("SUBSCRIBE", "news").startswith("LOADING")
    client("UNSUBSCRIBE")  # waits for the next report
    assert asking("PUBSUB", "NUMSUB", "news") == [b"news", 0]
    assert not client.session.subscriptions.channels._announced


def test_publish_waits_once_in_an_outage_and_its_transaction_writes_nothing(gateway, table, monkeypatch):
    monkeypatch.setattr(limits, "REQUEST_S", 0.001)
    table.error = Unavailable("no answer")
    client = gateway()()
    waits = AsyncMock(wraps=client.session.relay._until)
    monkeypatch.setattr(client.session.relay, "_until", waits)
    assert (client("PUBLISH", "news", "a")[:7], waits.await_count) == ("LOADING", 1)
    for words in [("MULTI",), ("SET", "a", 1), ("PUBLISH", "news", "a")]:
        client(*words)
    assert (client("EXEC")[:7], waits.await_count, client("GET", "a")) == ("LOADING", 2, None)


def test_a_bug_in_sending_reaches_the_command_of_the_publisher(gateway, table, monkeypatch):
    publisher = gateway()()
    subscribed(gateway()())
    publisher("PUBLISH", "news", "first")
    monkeypatch.setattr(table, "put", lambda *_, **__: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        publisher("PUBLISH", "news", "second")


def test_a_bug_in_receiving_is_logged_and_the_gateway_joins_again(gateway, table, loop, caplog):
    connect = gateway()
    subscribed(connect())
    table.feed_errors = [KeyError("a bug")]
    table.messages.append(b"")
    run_until(loop, lambda: caplog.messages)
    assert ["unexpected error" in line and "KeyError" in line for line in caplog.messages] == [True]
    subscribed(connect())


def test_the_subscriptions_of_all_gateways_share_a_budget(gateway, monkeypatch):
    monkeypatch.setattr(limits, "SUBSCRIPTIONS_BYTES_MAX", 10_000, raising=False)
    one, other = gateway()(), gateway()()
    other("PUBSUB", "NUMPAT")
    one("SUBSCRIBE", "a" * 4_000), other("PUBSUB", "NUMPAT")
    other("SUBSCRIBE", "b" * 4_000)
    assert "larger than 10000 bytes" in other("SUBSCRIBE", "c" * 4_000)
    one("UNSUBSCRIBE"), other("UNSUBSCRIBE", "c")
    assert other("SUBSCRIBE", "c" * 4_000)[2] == 2


def test_the_subscriptions_of_one_connection_leave_room_for_another(gateway, monkeypatch):
    monkeypatch.setattr(limits, "SUBSCRIPTIONS_BYTES_MAX", 10_000)
    connect = gateway()
    one, other = connect(), connect()
    one("SUBSCRIBE", "a" * 4_000), one("SUBSCRIBE", "b" * 4_000)
    assert "larger than 10000 bytes" in one("SUBSCRIBE", "c" * 4_000)
    assert other("SUBSCRIBE", "c" * 4_000)[2] == 1


def test_the_subscriptions_of_another_gateway_count_for_the_process_until_it_has_ended():
    gc.collect()  # the garbage of other tests also counts for the process
    others, before = OtherSubscribers(), PROCESS.size
    others.add(Report("a", 1, False, [("subscribe", bytes(4_000), 1)]), 0)
    assert PROCESS.size > before + 4_000
    others.count(Message(b"", b""), 2 * limits.GATEWAY_TTL_S)
    assert PROCESS.size <= before


@pytest.mark.parametrize("turns", range(6))
def test_the_relay_ends_if_it_is_cancelled_while_its_feed_fails(table, loop, turns):
    async def run():
        relay = pubsub_relay.Peers(table, Channels())
        task = asyncio.create_task(relay.run())
        await relay.catch_up()
        table.feed_errors.append(HistoryGone("the changes are gone"))
        table.messages.append(b"")
        for _ in range(turns):
            await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task], timeout=2)
        assert task.cancelled()
        assert asyncio.all_tasks() == {asyncio.current_task()}

    loop.run_until_complete(run())
