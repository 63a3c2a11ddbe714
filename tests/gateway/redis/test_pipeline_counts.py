"""The counts of GETs and SETs that share a request. Those of all connections can end in one turn of the event loop."""

import asyncio
import gc
import sys

import pytest

from tests.gateway.redis.memory_rows import MemoryRows
from tests.gateway.redis.shortcut_client import ShortcutClient
from tests.gateway.redis.transport import Transport
from zkv.errors import NoSuchTable, Timeout, Unavailable
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.engine.statistics import Statistics
from zkv.gateway.redis.model.rows import encode_string, metadata_key
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.service import RedisServer

ROWS = {metadata_key(b"a"): encode_string(b"1"), metadata_key(b"list"): b"l" + bytes(8)}


def gets_of(keys: str) -> list[bytes]:
    return [b"GET " + key for key in keys.encode().split()]


def answered(commands: list[bytes], error: Exception | None = None) -> tuple[Statistics, int]:
    """End the request of a pipeline, which counts as slow. Returns the counts, and the calls that the end has taken."""
    calls = []

    async def run() -> Statistics:
        client, transport = ShortcutClient(error, ROWS.get), Transport()
        connection = RedisServer(MemoryRows(), 6379, Channels(), client=client).connection()
        connection.connection_made(transport)
        connection._queue._statistics.set_threshold(0)
        connection.data_received(b"".join(command + b"\r\n" for command in commands))
        await asyncio.sleep(0)  # the request has its result, and the connection does not know it yet
        profile = sys.getprofile()
        gc.disable()  # the finalizers of other tests would count
        sys.setprofile(lambda _, event, __: calls.append(event))
        try:
            while connection.is_busy:
                await asyncio.sleep(0)
        finally:
            sys.setprofile(profile)
            gc.enable()
        return connection._queue._statistics

    return asyncio.run(run()), calls.count("call")


@pytest.mark.parametrize(("keys", "error"), [("a", None), ("a absent list a", None), ("a", Timeout("no answer"))])
def test_end_of_a_slow_or_failed_request_takes_no_call_for_each_command(keys, error):
    def calls(count: int) -> int:
        return answered(gets_of(keys) * (count // len(keys.split())), error)[1]

    assert calls(1_000) - calls(100) < 900  # either run can also write a line of the log, whose rate is limited


def test_values_and_errors_of_one_request_are_counted():
    statistics, _ = answered(gets_of("a list absent list a a"))
    gets = statistics.commands["get"]
    assert (gets.calls, gets.failed, statistics.hits, statistics.misses) == (6, 2, 5, 1)
    assert (statistics.errors, statistics.error_replies) == ({"WRONGTYPE": 2}, 2)


def test_each_command_of_a_failed_request_is_counted():
    statistics, _ = answered([b"SET a 1", b"GET a", b"SET b 1"], Unavailable("no leader"))
    counts = {name: (counts.calls, counts.failed) for name, counts in statistics.commands.items()}
    assert counts == {"set": (2, 2), "get": (1, 1)}
    assert (statistics.errors, statistics.hits, statistics.misses) == ({"LOADING": 3}, 0, 0)


def test_gets_of_a_missing_table_are_misses():
    statistics, _ = answered([b"GET a"] * 3, NoSuchTable("redis-0"))
    assert (statistics.misses, statistics.error_replies) == (3, 0)


def test_slow_log_has_the_first_commands_of_a_request():
    commands = [b"SET a 1", *[b"GET a"] * 99]
    statistics, _ = answered(commands)
    logged = [b" ".join(entry.words) for entry in reversed(statistics.slow)]
    assert logged == commands[: limits.SHORTCUT_SLOW_ENTRIES_MAX]
