"""A call of a pipeline starts exactly when the earlier calls that it must not overlap have ended."""

import random

import pytest

from zkv.core.client import operations as ops
from zkv.core.client.key_order import Caller, KeyOrder, turn_of
from zkv.errors import ConditionFailed, Timeout

CALLER = Caller()
READS = [lambda: ops.get("k"), lambda: ops.mget(["a", "k", "k"]), lambda: ops.with_receipt(ops.get(b"k"))]
INCREMENTS = [lambda: ops.increment("k"), lambda: ops.increment("k", ttl_s=5)]
WRITES = [
    lambda: ops.put("k", "v"),
    lambda: ops.put(b"k", "v", ttl_s=5),
    lambda: ops.delete("k"),
    lambda: ops.expire("k", 5),
    lambda: ops.mput({"b": "v", "k": "v"}),
    lambda: ops.mdelete([*map(str, range(1_000)), "k"]),
]


def admit(order, request, token, pipeline=CALLER):
    return order.admit(turn_of(request, pipeline), token, 5_000, 0)


def test_calls_on_one_key_overlap_only_as_reads_or_as_increments():
    for first in READS + INCREMENTS + WRITES:
        for second in READS + INCREMENTS + WRITES:
            order = KeyOrder()
            assert admit(order, first(), 1)
            assert admit(order, second(), 2) == any(first in kind and second in kind for kind in (READS, INCREMENTS))


def test_other_keys_tables_and_pipelines_pass_a_held_call():
    order = KeyOrder()
    assert [admit(order, ops.put("k", "v"), token) for token in (1, 2)] == [True, False]
    assert admit(order, ops.put("j", "v"), 3)
    assert admit(order, ops.put("k", "v", table="other"), 4)
    assert admit(order, ops.put("k", "v"), 5, pipeline=Caller())
    assert turn_of(ops.append("k", "v"), CALLER) is None
    assert [token for token, _ in order.abandon("closed")] == [2]
    assert not order.turns


def test_timeout_of_a_held_call_counts_from_its_start():
    order, second = KeyOrder(), ops.get("k")
    admit(order, ops.put("k", "v"), 1)
    assert order.until_ms == 0
    order.admit(turn_of(second, CALLER), 2, 110, 10)
    assert order.until_ms == 5_000
    assert order.end([(1, 7)], 4_950) == [(second, 2, 5_050, 4_950)]
    assert order.until_ms == 5_050


def test_call_without_an_answer_ends_only_the_calls_behind_it():
    order = KeyOrder()
    for token, keys in enumerate(["a", "ab", "b", "c", "c"]):
        admit(order, ops.mdelete(list(keys)), token)
    ended = [(0, Timeout("late", effect="unknown")), (3, ConditionFailed("exists"))]
    assert [token for _, token, _, _ in order.end(ended, 0)] == [4]
    assert [(token, error.effect, set(error.results)) for token, error in ended[2:]] == [
        (1, "none", {b"a", b"b"}),
        (2, "none", {b"b"}),
    ]
    assert list(order.turns) == [4]


@pytest.mark.parametrize("seed", range(20))
def test_drawn_calls_start_in_order_and_leave_nothing(seed):
    rng, order = random.Random(seed), KeyOrder()
    unfinished, running = {}, set()

    def may_start(number):
        use, keys = unfinished[number]
        earlier = [its for other, (its, own) in unfinished.items() if other < number and own & keys]
        return not earlier or (use != "write" and set(earlier) == {use})

    numbers = list(range(200, 0, -1))
    while numbers or unfinished:
        if numbers and (not running or rng.random() < 0.55):
            number, use = numbers.pop(), rng.choice(["read", "read", "add", "write"])
            keys = rng.sample("abcde", 1 if use == "add" else rng.randint(1, 3))
            request = {"read": ops.mget(keys), "add": ops.increment(keys[0]), "write": ops.mdelete(keys)}[use]
            unfinished[number] = use, set(keys)
            if admit(order, request, number):
                running.add(number)
        else:
            running.remove(number := rng.choice(sorted(running)))
            del unfinished[number]
            running |= {token for _, token, _, _ in order.end([(number, None)], 0)}
        assert running == set(filter(may_start, unfinished))
    assert not order.turns
    assert not order._last
