"""Two gateways on one cluster: what one writes, the other sees at once."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.gateway.redis.socket_clients import Connection, clients

__all__ = ["clients"]

pytestmark = pytest.mark.cluster


def test_keys_of_one_gateway_are_seen_by_the_other(clients):
    one, other = clients
    assert one("SET", "a", "1") == b"OK"
    assert other("INCR", "a") == 2
    assert one("GET", "a") == b"2"
    assert one("RPUSH", "a", "x").startswith("WRONGTYPE")


def test_a_pipeline_sets_and_gets_many_keys(clients):
    one, other = clients
    keys = [b"piped %d" % number for number in range(50)]
    one("SET", "a", "the table exists")
    assert one.pipeline([("SET", key, key) for key in keys]) == [b"OK"] * 50
    assert other.pipeline([("GET", key) for key in keys]) == keys


def test_a_transaction_over_several_shards(clients):
    one, other = clients
    one("MSET", "x", 5, "y", 5, "z", 5)
    one("WATCH", "x")
    one("MULTI")
    for key, by in (("x", -5), ("y", 2), ("z", 3)):
        one("INCRBY", key, by)
    assert one("EXEC") == [0, 7, 8]
    assert other("MGET", "x", "y", "z") == [b"0", b"7", b"8"]


def test_a_blocking_pop_gets_an_element_that_another_gateway_pushes(clients):
    one, other = clients
    with ThreadPoolExecutor(1) as pool:
        popped = pool.submit(one, "BLPOP", "queue", 30)
        while other("LLEN", "queue") == 0 and not popped.done():
            other("RPUSH", "queue", "job")
        assert popped.result() == [b"queue", b"job"]


def test_a_script_that_one_gateway_has_loaded_runs_on_the_other(clients):
    one, other = clients
    digest = one("SCRIPT", "LOAD", "return redis.call('INCRBY', KEYS[1], 5)").decode()
    assert other("EVALSHA", digest, 1, "scripted") == 5


def test_a_message_reaches_the_subscribers_of_other_gateways(clients):
    one, other = clients
    subscriber = Connection(other.port)
    assert subscriber("SUBSCRIBE", "news") == [b"subscribe", b"news", 1]
    with ThreadPoolExecutor(1) as pool:
        message = pool.submit(subscriber.next)
        while not message.done():
            one("PUBLISH", "news", "hello")
        assert message.result() == [b"message", b"news", b"hello"]
    subscriber.close()


def test_a_key_with_a_ttl_expires(clients):
    one, other = clients
    one("SET", "short", "x", "PX", 200)
    while other("GET", "short") is not None:
        pass
    assert one("EXISTS", "short") == 0
