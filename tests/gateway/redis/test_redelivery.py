"""Job lists: a popped element returns unless its client acknowledges it."""

import asyncio
import subprocess
import sys

import hiredis
import pytest

from tests.gateway.redis.transport import Transport
from zkv.errors import StartError, Timeout
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.commands.redelivery_copies import held_key
from zkv.gateway.redis.engine.executor import Executor
from zkv.gateway.redis.model.keyspace_event_rows import decode_events, is_event_row
from zkv.gateway.redis.model.rows import slot_of
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.service import RedisServer

HELD = "{jobs}zkv-held"


class Worker:
    """A connection to a gateway of its own."""

    def __init__(self, rows, loop):
        self._loop, self._reader = loop, hiredis.Reader()
        self.server = RedisServer(rows, 6379, Channels())
        self.server.redelivery.use_for([b"jobs*"])
        self.connection, self._transport = self.server.connection(), Transport()
        self._soon(self.connection.connection_made, self._transport)

    def _soon(self, call, *arguments):
        async def run():
            call(*arguments)
            while asyncio.all_tasks() - {asyncio.current_task()}:
                await asyncio.sleep(0)

        self._loop.run_until_complete(run())

    def __call__(self, *commands):
        """The reply to the last command of a pipeline."""
        self.send("".join([f"{one}\r\n" for one in commands]))
        self._reader.feed(self._transport.written)
        self._transport.written = b""
        return [self._reader.gets() for _ in commands][-1]

    def send(self, text):
        self._soon(self.connection.data_received, text.encode())

    def finish(self):
        self._soon(self.connection.finish)

    def stay_idle(self, checks):
        for _ in range(checks):
            self._soon(self.server.connections.check_times)

    def leave(self):
        self._soon(self.connection.eof_received)


@pytest.fixture
def worker(rows, loop, clock, monkeypatch):
    monkeypatch.setattr(limits, "RELEASE_S", 0)
    return lambda: Worker(rows, loop)


def pop_after(clock, seconds, worker, command="BRPOP other jobs 0.001"):
    clock.now_s += seconds
    return worker()(command)


@pytest.mark.rule(71)
def test_an_element_returns_if_its_connection_ends_without_further_input(worker, redis, clock):
    redis("LPUSH", "jobs", "a")
    first = worker()
    assert first("BRPOP jobs 0") == [b"jobs", b"a"]
    first.leave()
    assert (redis("LLEN", "jobs"), redis("HVALS", HELD)) == (0, [b"a"])
    assert pop_after(clock, limits.HELD_S - 1, worker) is None
    assert pop_after(clock, 1, worker) == [b"jobs", b"a"]


def test_a_large_element_has_more_time_to_arrive(worker, redis, clock):
    redis("LPUSH", "jobs", "j" * 2 * limits.HELD_BYTES_PER_S)
    worker()("BRPOP jobs 0")
    assert pop_after(clock, limits.HELD_S + 1, worker) is None
    assert pop_after(clock, 1, worker) is not None


def test_the_next_command_acknowledges(worker, redis):
    redis("LPUSH", "jobs", "a", "b")
    one = worker()
    assert [one("BRPOP jobs 0")[1], one("BRPOP jobs 0")[1], redis("HVALS", HELD)] == [b"a", b"b", [b"b"]]
    one("PING")
    assert redis("KEYS", "*") == []


def test_a_command_that_was_sent_before_the_reply_does_not_acknowledge(worker, redis):
    redis("LPUSH", "jobs", "a")
    assert worker()("BRPOP jobs 0", "PING") == b"PONG"
    assert redis("HVALS", HELD) == [b"a"]


def test_an_idle_connection_acknowledges_by_checks_and_not_by_time(worker, redis, clock):
    redis("LPUSH", "jobs", "a")
    one = worker()
    one("BRPOP jobs 0")
    clock.now_s += 2 * limits.IDLE_CHECKS
    one.stay_idle(limits.IDLE_CHECKS - 1)
    assert redis("HLEN", HELD) == 1
    one.stay_idle(1)
    assert redis("HLEN", HELD) == 0


def test_a_host_that_has_not_received_the_reply_does_not_acknowledge(worker, redis, monkeypatch):
    monkeypatch.setattr("zkv.gateway.connections.connection.queued_bytes", lambda transport: len("+PONG\r\n"))
    redis("LPUSH", "jobs", "a")
    one = worker()
    one("BRPOP jobs 0")
    one.stay_idle(limits.IDLE_CHECKS)
    one("PING")
    assert redis("HLEN", HELD) == 1
    one("PING")  # only a later reply is still on its way
    assert redis("HLEN", HELD) == 0


def test_the_rest_of_a_pipeline_does_not_acknowledge(worker, redis):
    redis("LPUSH", "jobs", "a")
    one = worker()
    for part in ("BRPOP jobs 0\r\n*2\r\n$4\r\nECHO\r\n", "$1\r\nx\r\nPI", "NG\r\n"):
        one.send(part)
    assert redis("HLEN", HELD) == 1
    one("PING")
    assert redis("HLEN", HELD) == 0


def test_later_pops_of_a_pipeline_do_not_delay_an_acknowledgement(worker, redis):
    redis("LPUSH", "jobs", "a", "b")
    one = worker()
    one.send("BRPOP jobs 0\r\nBRPOP jobs")
    one.stay_idle(limits.IDLE_CHECKS - 1)
    one.send(" 0\r\n")
    one.stay_idle(1)
    assert redis("HVALS", HELD) == [b"b"]


@pytest.mark.parametrize("mode", ["SKIP", "OFF"])
def test_a_pop_without_a_reply_is_not_acknowledged(worker, redis, mode):
    redis("LPUSH", "jobs", "a")
    one = worker()
    one(f"CLIENT REPLY {mode}", "BRPOP jobs 0")
    one("CLIENT REPLY ON")
    one.stay_idle(limits.IDLE_CHECKS)
    assert redis("HVALS", HELD) == [b"a"]


def test_a_command_that_a_stopping_gateway_drops_does_not_acknowledge(worker, redis):
    redis("LPUSH", "jobs", "a")
    one = worker()
    one("BRPOP jobs 0")
    one.finish()
    one.send("SADD running a\r\n")
    assert redis("KEYS", "*") == [HELD.encode()]


@pytest.fixture
def small_executions(monkeypatch):
    """An execution can read and write 14 of the elements that this returns."""
    monkeypatch.setattr(limits, "EXECUTION_BYTES_MAX", 140_000)
    monkeypatch.setattr(limits, "RETURNED_BYTES_MAX", 1_000)
    return "j" * 10_000


@pytest.mark.interpreted
def test_copies_that_exceed_one_commit_are_deleted(worker, redis, clock, monkeypatch, small_executions):
    one, execute = worker(), Executor.execute
    for _ in range(20):
        redis("LPUSH", "jobs", small_executions)
    one(*["BRPOP jobs 0"] * 20)

    async def slowly(executor, batch):
        clock.now_s += 1
        return await execute(executor, batch)

    monkeypatch.setattr(Executor, "execute", slowly)
    one("PING")
    assert redis("KEYS", "*") == []


@pytest.mark.parametrize("lists", [1, 10])
def test_due_copies_that_exceed_one_commit_do_not_stop_the_pops(worker, redis, clock, small_executions, lists):
    names, jobs = [f"jobs{number}" for number in range(lists)], ["a"] * 15 + [small_executions] * 20
    for number, job in enumerate(jobs):
        redis("LPUSH", names[number % lists], job)
        clock.now_s += 0.01
        worker()(f"BRPOP {names[number % lists]} 0")
    clock.now_s += limits.HELD_S
    one = worker()
    assert sorted([one(f"BRPOP {' '.join(names)} 0")[1].decode() for _ in jobs]) == jobs


def test_a_copy_whose_ttl_has_passed_does_not_return(worker, redis, clock, monkeypatch):
    monkeypatch.setattr(limits, "PAGE_BYTES", 60)  # a hash with pages deletes its expired fields later
    redis("RPUSH", "jobs", *"abcd")
    worker()("BLMPOP 0 1 jobs LEFT COUNT 4")
    first, second, third, _ = redis("HKEYS", HELD)
    assert redis("HEXPIRE", HELD, 1, "FIELDS", 2, first.decode(), second.decode()) == [1, 1]
    assert redis("HEXPIRE", HELD, 100, "FIELDS", 1, third.decode()) == [1]
    clock.now_s += limits.HELD_S
    one = worker()
    assert one("BLMPOP 0 1 jobs LEFT COUNT 4") == [b"jobs", [b"c", b"d"]]
    one("PING")
    assert redis("KEYS", "*") == []


def test_an_element_returns_after_an_unknown_outcome(worker, redis, rows, clock, monkeypatch):
    redis("LPUSH", "jobs", "a")
    commit, one = rows.commit, worker()

    async def without_reply(*arguments):
        await commit(*arguments)
        raise Timeout("no reply", effect="unknown")

    with monkeypatch.context() as patch:
        patch.setattr(rows, "commit", without_reply)
        assert str(one("BRPOP jobs 0")).startswith("UNKNOWN")
    one("PING")
    assert pop_after(clock, limits.HELD_S, worker) == [b"jobs", b"a"]


@pytest.mark.parametrize(("end", "order"), [("LEFT", b"bcde"), ("RIGHT", b"abcd")])
def test_elements_return_to_their_end_in_order(worker, redis, clock, end, order):
    redis("RPUSH", "jobs", *"abcde")
    assert len(worker()(f"BLMPOP 0 1 jobs {end} COUNT 3")[1]) == 3
    pop_after(clock, limits.HELD_S, worker, f"B{end[0]}POP jobs 0")
    assert b"".join(redis("LRANGE", "jobs", 0, -1)) == order


def test_many_due_elements_return_in_parts(worker, redis, clock):
    redis("RPUSH", "jobs", *range(3 * limits.RETURNED_ELEMENTS_MAX))
    taken = worker()("BLMPOP 0 1 jobs LEFT COUNT 1000")[1]
    parts = [
        pop_after(clock, 0 if n else limits.HELD_S, worker, "BLMPOP 0 1 jobs LEFT COUNT 1000")[1] for n in range(3)
    ]
    assert [one for part in parts for one in part] == taken


@pytest.mark.parametrize("length", [300, 990, 1_000, 1_001, 3_000])
def test_large_elements_return(worker, redis, clock, monkeypatch, length):
    monkeypatch.setattr(limits, "PAGE_BYTES", 100)
    monkeypatch.setattr(limits, "PIECE_BYTES", 200)
    monkeypatch.setattr(limits, "MEMBER_BYTES_MAX", 1_000)
    monkeypatch.setattr(limits, "LOADED_STRINGS_BYTES", 0)
    redis("LPUSH", "jobs", "j" * length)
    assert worker()("BRPOP jobs 0")[1] == pop_after(clock, limits.HELD_S, worker)[1] == b"j" * length


@pytest.mark.parametrize(
    "commands", [["BRPOP other 0"], ["RPOP jobs"], ["MULTI", "BRPOP jobs 0", "EXEC"], ["BLMOVE jobs other LEFT LEFT 0"]]
)
def test_other_pops_keep_no_copy(worker, redis, commands):
    redis("LPUSH", "jobs", "a")
    redis("LPUSH", "other", "b")
    assert worker()(*commands)
    assert redis("KEYS", "*held") == []


def test_a_pop_takes_nothing_if_it_cannot_keep_a_copy(worker, redis):
    redis("LPUSH", "jobs", "a")
    redis("SET", HELD, "text")
    assert str(worker()("BRPOP jobs 0")).startswith("WRONGTYPE")
    assert redis("LLEN", "jobs") == 1


def test_copies_wait_while_their_list_has_another_type(worker, redis, clock):
    redis("LPUSH", "jobs", "a")
    worker()("BRPOP jobs 0")
    redis("SET", "jobs", "text")
    assert str(pop_after(clock, limits.HELD_S, worker)).startswith("WRONGTYPE")
    redis("DEL", "jobs")
    assert pop_after(clock, 0, worker) == [b"jobs", b"a"]


def test_copies_have_no_events(worker, redis, rows, monkeypatch):
    redis("LPUSH", "jobs", "a")
    monkeypatch.setattr(type(rows.events), "for_writes", lambda self: "g$lshzxtn")
    one = worker()
    one("BRPOP jobs 0")
    one("PING")
    events = [
        event
        for address, row in rows.rows.items()
        if is_event_row(address.key)
        for event in decode_events(row.value)[1]
    ]
    assert [(event.name, event.key) for event in events] == [("rpop", b"jobs"), ("del", b"jobs")]


def test_each_list_has_its_own_hash_in_its_slot():
    keys = [b"a", b"{a}", b"{a}:", b"x{a}y", b"{a", b"a:b"]
    assert len({*map(held_key, keys)}) == len(keys)
    assert [slot_of(held_key(key)) for key in keys] == [*map(slot_of, keys)]


@pytest.mark.slow
def test_a_pattern_that_cannot_apply_is_refused(server):
    with pytest.raises(StartError, match="--redeliver has an invalid pattern"):
        server.redelivery.use_for([b"?" * 1_000])
    command = [sys.executable, "-m", "zkv", "gateway", "--http", "127.0.0.1:1", "--redeliver", "jobs"]
    assert "--redeliver has no effect" in subprocess.run(command, capture_output=True, text=True, timeout=60).stderr
