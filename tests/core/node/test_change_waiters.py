"""Requests that wait at a leader: the changes that end them, and what they cost other requests."""

import sys

import pytest

from tests.core.node.requests import write
from tests.core.node.three_nodes import SHARD, Trio
from zkv.core.node.waiting import change_waiters
from zkv.core.shard.atomic_batch import CheckRange, CheckVersion
from zkv.core.shard.commands import Put
from zkv.core.shard.waiting.messages import Changed, WaitForChange

FIRST_ID = 1_000


def wait(number, *conditions, budget_ms=5_000):
    return WaitForChange(FIRST_ID + number, SHARD, 1, budget_ms, conditions)


def empty(start, end):
    return CheckRange(start, end, 0, 0)


def replies(trio, leader):
    return {answer.id - FIRST_ID: answer.changed for answer in trio.answers[leader] if isinstance(answer, Changed)}


@pytest.mark.parametrize(
    ("key", "ended"),
    [
        (b"a", {1}),
        (b"q/", {1, 2, 4}),
        (b"q/1/x", {1, 2, 3, 4}),
        (b"q/1", {0, 1, 2, 4, 5}),
        (b"q0", {1, 4}),
        (b"z", {1}),
    ],
)
def test_write_ends_the_waits_that_cover_its_key(key, ended):
    trio = Trio()
    leader = trio.leader()
    conditions = [
        [CheckVersion(b"q/1", 0)],
        [empty(b"", b"")],
        [empty(b"q/", b"q0")],
        [empty(b"q/1/", b"q/10")],
        [empty(b"b", b"z")],
        [CheckVersion(b"q/1", 0), CheckVersion(b"q/1", 0), empty(b"q/1", b"q/1\0"), empty(b"q/1", b"q/1\0")],
    ]
    trio.ask(leader, *[wait(number, *own) for number, own in enumerate(conditions)])
    trio.ask(leader, write(1, Put(key, b"")))
    trio.pass_ms(100)
    assert replies(trio, leader) == dict.fromkeys(ended, True)
    trio.pass_ms(5_000)
    assert replies(trio, leader) == {number: number in ended for number in range(len(conditions))}
    assert not trio.machines[leader].node.service.reads.waiters


def lines_for_puts(waiters):
    """The lines that the module of the waiters runs while the leader serves puts to other keys for a second."""
    trio, lines = Trio(), 0
    leader = trio.leader()
    for number in range(waiters):
        name = b"w/%05d" % number
        trio.ask(leader, wait(number, CheckVersion(name, 0) if number % 2 else empty(name + b"/", name + b"0")))
    trio.pass_ms(100)
    assert len(trio.machines[leader].node.service.reads.waiters) == waiters

    def count(frame, event, argument):
        nonlocal lines
        lines += 1
        return count

    before = sys.gettrace()
    sys.settrace(lambda frame, *_: count if frame.f_code.co_filename == change_waiters.__file__ else None)
    try:
        for number in range(1, 11):
            trio.ask(leader, write(number, Put(b"w/other %d" % number, b"")))
            trio.pass_ms(100)
    finally:
        sys.settrace(before)
    return lines


@pytest.mark.slow
@pytest.mark.interpreted
def test_ten_thousand_waiters_cost_a_put_as_much_as_two():
    assert lines_for_puts(10_000) == lines_for_puts(2) > 0
