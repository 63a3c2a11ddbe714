"""The counts of GETs and SETs that share a request. Those of all connections can end in one turn of the event loop."""

import asyncio
import gc
import sys

import pytest

from tests.gateway.redis.memory_rows import MemoryRows
from tests.gateway.redis.transport import Transport
from zkv.errors import NoSuchTable, Timeout, Unavailable
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.engine.plain_strings import PlainBatch
from zkv.gateway.redis.engine.statistics import Statistics
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import WRONG_TYPE, RedisError, encode
from zkv.gateway.redis.server.service import RedisServer

VALUE, NULL, OK, WRONG = b"$1\r\n1\r\n", b"$-1\r\n", b"+OK\r\n", encode(RedisError(WRONG_TYPE), 2)


def answered(commands: list[bytes], outcome: object, stored: list[bytes] | None = None) -> tuple[Statistics, int]:
    """End the request of a pipeline, which counts as slow. Returns the counts, and the calls that the end has taken."""
    calls = []

    async def run() -> Statistics:
        request = asyncio.get_running_loop().create_future()
        batch = PlainBatch(request, len(commands), NULL, stored)
        connection, transport = RedisServer(MemoryRows(), lambda *_: batch, 6379, Channels()).connection(), Transport()
        connection.connection_made(transport)
        connection._statistics.set_threshold(0)
        connection.data_received(b"".join(command + b"\r\n" for command in commands))
        (request.set_exception if isinstance(outcome, Exception) else request.set_result)(outcome)
        profile = sys.getprofile()
        gc.disable()  # the finalizers of other tests would count
        sys.setprofile(lambda _, event, __: calls.append(event))
        try:
            while connection.is_busy:
                await asyncio.sleep(0)
        finally:
            sys.setprofile(profile)
            gc.enable()
        return connection._statistics

    return asyncio.run(run()), calls.count("call")


@pytest.mark.parametrize("replies", [[VALUE], [VALUE, NULL, WRONG, VALUE], None])
def test_end_of_a_slow_or_failed_request_takes_no_call_for_each_command(replies):
    def calls(count: int) -> int:
        return answered([b"GET a"] * count, replies * (count // len(replies)) if replies else Timeout("no answer"))[1]

    assert calls(1_000) - calls(100) < 900  # either run can also write a line of the log, whose rate is limited


def test_values_and_errors_of_one_request_are_counted():
    statistics, _ = answered([b"GET a"] * 6, [VALUE, WRONG, NULL, WRONG, VALUE, VALUE])
    gets = statistics.commands["get"]
    assert (gets.calls, gets.failed, statistics.hits, statistics.misses) == (6, 2, 5, 1)
    assert (statistics.errors, statistics.error_replies) == ({"WRONGTYPE": 2}, 2)


def test_each_command_of_a_failed_request_is_counted():
    statistics, _ = answered([b"SET a 1", b"GET a", b"SET b 1"], Unavailable("no leader"), [OK, VALUE, OK])
    counts = {name: (counts.calls, counts.failed) for name, counts in statistics.commands.items()}
    assert counts == {"set": (2, 2), "get": (1, 1)}
    assert (statistics.errors, statistics.hits, statistics.misses) == ({"LOADING": 3}, 0, 0)


def test_gets_of_a_missing_table_are_misses():
    statistics, _ = answered([b"GET a"] * 3, NoSuchTable("redis-0"))
    assert (statistics.misses, statistics.error_replies) == (3, 0)


def test_slow_log_has_the_first_commands_of_a_request():
    commands = [b"SET a 1", *[b"GET a"] * 99]
    statistics, _ = answered(commands, None, [OK, *[VALUE] * 99])
    logged = [b" ".join(entry.words) for entry in reversed(statistics.slow)]
    assert logged == commands[: limits.PLAIN_SLOW_ENTRIES_MAX]
