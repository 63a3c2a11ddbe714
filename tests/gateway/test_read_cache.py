"""The read caches of two gateways: a write through one is seen at once through the other."""

import asyncio
import gc
from collections.abc import Callable, Iterator
from functools import partial
from http.client import HTTPConnection

import pytest

from tests.cluster.waits import wait_until
from tests.gateway.access.policies import rules_of
from tests.gateway.gateways import running_gateway
from tests.gateway.simulated import Redis, Simulation, two_gateways
from zkv import budget
from zkv.core.access.rules import Right
from zkv.gateway import limits
from zkv.gateway.read_cache import count_in_budget
from zkv.gateway.redis.protocol import limits as redis_limits
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

ENTRY, HITS = "/v1/tables/default/keys/cached", "zkv_gateway_cache_hits_total"


@pytest.fixture(scope="module")
def shared() -> Iterator[Simulation]:
    with two_gateways() as simulation:
        yield simulation


@pytest.fixture
def own() -> Iterator[Simulation]:
    with two_gateways() as simulation:
        yield simulation


def cached(simulation: Simulation, read: Callable[[], object]) -> object:
    """Read through the first gateway until that was a hit several times. Returns the result."""
    hits = 0
    for _ in range(100):
        before, result = simulation.hits(0), read()
        hits = hits + 1 if simulation.hits(0) > before else 0
        if hits == 3:
            return result
        simulation.run(asyncio.sleep(0.05))
    raise AssertionError("the read does not hit")


@pytest.mark.parametrize("writer", [0, 1], ids=["same gateway", "other gateway"])
@pytest.mark.slow
def test_get_sees_each_write_at_once(shared: Simulation, writer: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(redis_limits, "FLUSH_ROWS_MAX", 2)
    reader, other = Redis(shared, 0), Redis(shared, writer)
    for one in (reader, other):
        one(f"SELECT {3 + writer}")
    other("SET b 1")
    value: object = None
    for writes, expected in [
        (["SET a 1"], "1"),
        (["INCR a"], "2"),
        (["INCR a"], "3"),
        (["SET a 4 EX 1000"], "4"),
        (["MULTI", "SET a 5", "SET b 5", "EXEC"], "5"),
        (["RENAME b a", "APPEND a x"], "5x"),
        (["DEL a"], None),
        (["RPUSH a 1"], "WRONGTYPE"),
        (["FLUSHDB"], None),
        (["MSET a 6 b 6 c 6 d 6"], "6"),
        (["FLUSHDB"], None),  # it drops the table
    ]:
        assert cached(shared, lambda: reader("GET a")) == value
        other.pipeline(*writes)
        assert (value := reader("GET a")) == expected, writes


def test_other_reads_use_the_cache_too(shared: Simulation) -> None:
    reader, other = Redis(shared, 0), Redis(shared, 1)
    other.pipeline("MSET m 1 n 1", "HSET h f 1")
    assert cached(shared, lambda: reader("MGET m n")) == ["1", "1"]
    assert cached(shared, lambda: reader.pipeline("GET m", "GET n")) == ["1", "1"]
    assert cached(shared, lambda: reader("HGET h f")) == "1"
    other.pipeline("SET n 2", "HSET h f 2")
    assert (reader("MGET m n"), reader.pipeline("GET m", "GET n"), reader("HGET h f")) == (["1", "2"], ["1", "2"], "2")


def test_hit_is_in_the_database_and_transaction_of_its_connection(shared: Simulation) -> None:
    reader = Redis(shared, 0)
    reader("SET s 1")
    assert cached(shared, lambda: reader("GET s")) == "1"
    commands = ("MULTI", "SET s 2", "GET s", "DISCARD", "SELECT 9", "GET s")
    assert [reader(command) for command in commands] == ["OK", "QUEUED", "QUEUED", "OK", "OK", None]


def test_hit_checks_the_expiry_time(shared: Simulation, monkeypatch: pytest.MonkeyPatch) -> None:
    reader = Redis(shared, 0)
    reader("SET e 1 EX 1000")
    assert cached(shared, lambda: reader("GET e")) == "1"
    wall_s = shared.gateways[0].wall_s
    monkeypatch.setattr(shared.gateways[0], "wall_s", lambda: wall_s() + 1_000)  # the clocks of the shards stay
    assert reader("GET e") is None


@pytest.mark.rule(40)
def test_find_by_id_sees_each_change_at_once(shared: Simulation) -> None:
    reader, other = (shared.run(shared.driver.mongo(gateway, is_hasty=False)) for gateway in (0, 1))

    def find() -> object:
        reply = shared.run(reader.command({"find": "cached", "filter": {"_id": 1}, "limit": 1, "singleBatch": True}))
        return [document["n"] for document in reply["cursor"]["firstBatch"]]

    shared.run(other.command({"insert": "cached", "documents": [{"_id": 0}]}))
    found: object = []
    for command, expected in [
        ({"insert": "cached", "documents": [{"_id": 1, "n": 1}]}, [1]),
        ({"update": "cached", "updates": [{"q": {"_id": 1}, "u": {"$inc": {"n": 1}}}]}, [2]),
        ({"createIndexes": "cached", "indexes": [{"key": {"n": 1}, "name": "n"}]}, [2]),
    ]:
        assert cached(shared, find) == found
        shared.run(other.command(command))
        assert (found := find()) == expected
    assert cached(shared, find) == found
    shared.run(other.command({"drop": "cached"}))
    shared.run(other.command({"insert": "cached", "documents": [{"_id": 1, "n": 3}]}))
    assert find() == [3]


def test_cached_rows_count_for_the_process(shared: Simulation, monkeypatch: pytest.MonkeyPatch) -> None:
    reader, client = Redis(shared, 0), shared.gateways[0].client
    monkeypatch.setattr(budget.PROCESS, "cached_bytes", int)
    reader("SET large " + "x" * 10_000)
    cached(shared, lambda: reader("GET large"))
    gc.collect()  # the garbage of other tests also counts for the process
    left = budget.PROCESS.left()
    count_in_budget(client)
    assert left - budget.PROCESS.left() == client.cache_statistics().size_bytes > 10_000
    monkeypatch.setattr(limits, "READ_CACHE_BYTES", 100)
    assert left - budget.PROCESS.left() == 100


@pytest.mark.rule(45)
def test_revoked_right_ends_hits_and_a_killed_gateway_delays_a_write_once(own: Simulation) -> None:
    reader, other = Redis(own, 0), Redis(own, 1)
    access = own.gateways[0]._services["redis"]._server._access
    reader("SET a secret")
    access.use(rules_of(ada=(Right.WRITE, "redis-0")))
    reader = Redis(own, 0)
    reader("AUTH ada adaada")
    assert cached(own, lambda: reader("GET a")) == "secret"
    assert Redis(own, 0)("GET a") == "NOAUTH"
    access.use(rules_of(2, ada=(Right.WRITE, "redis-1")))
    assert (reader("GET a"), reader("MGET a")) == ("NOPERM", "NOPERM")
    own.gateways[0].kill()
    began_ns = own.driver.now_ns()
    assert other("SET a 2") == "OK"
    assert 100 < (own.driver.now_ns() - began_ns) / 1e6 <= 600  # in simulated time


def ask(port: int, method: str, path: str, body: str = "") -> str:
    connection = HTTPConnection("127.0.0.1", port)
    connection.request(method, path, body)
    text = connection.getresponse().read().decode()
    connection.close()
    return text


@pytest.mark.cluster
@pytest.mark.slow
def test_http_hits_unless_the_cache_is_off(zkv_cluster: Cluster) -> None:
    def hits(port: int) -> int:
        (line,) = [one for one in ask(port, "GET", "/metrics").splitlines() if one.startswith(HITS)]
        return int(float(line.split()[1]))

    def is_hit(port: int, value: str, count: int) -> bool:
        assert ask(port, "GET", ENTRY) == value
        return hits(port) > count

    with (
        ClaimedPorts(2) as claimed,
        running_gateway(zkv_cluster, "--http", f"127.0.0.1:{claimed.ports[0]}"),
        running_gateway(zkv_cluster, "--http", f"127.0.0.1:{claimed.ports[1]}", "--cache", "0"),
    ):
        on, off = claimed.ports
        for value in "123":
            ask(off, "PUT", ENTRY, value)
            wait_until(partial(is_hit, on, value, hits(on) + 2), "three hits")
            assert ask(off, "GET", ENTRY) == value
        assert hits(off) == 0
