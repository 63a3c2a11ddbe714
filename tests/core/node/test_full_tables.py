"""A full table accepts the bookkeeping that is needed to empty it, and cannot grow through it without a bound."""

import asyncio
from contextlib import closing

import pytest

from tests.core.node.quotas import Limited, puts
from tests.core.node.redis_writes import redis_on
from tests.core.node.requests import results
from zkv import limits
from zkv.core.apps.queues.held_job import dead_letter
from zkv.core.apps.queues.rows import QueueRows, Record
from zkv.core.formats.queues import LEASE
from zkv.core.formats.tables import layout_of
from zkv.core.protocol.quotas import WhenFull
from zkv.core.shard.atomic_batch import Append, ExtendTtl, PutWithTtl
from zkv.core.shard.commands import Delete, Failed, Increment, Put
from zkv.documents.store.layout import keys as document_keys
from zkv.gateway.redis.commands.redelivery_copies import held_key
from zkv.gateway.redis.model import rows as r

pytestmark = pytest.mark.rule(53)

HOUR_MS = 3_600_000
OWNER = b"web-1.example:4711:0123456789abcdef"
JOB = Record("0123456789abcdef01234567")
MAIL = QueueRows("jobs", "mail")
ITEMS = [f"{number:04}" * 100 for number in range(40)]


@pytest.fixture
def loop():
    with closing(asyncio.new_event_loop()) as new_loop:
        yield new_loop


def full(name: str, *operations) -> Limited:
    trio = Limited(100, WhenFull.REFUSE, name, b"/")
    trio.write(*operations, Put(b"0123456789abcdef/d", bytes(200)))
    trio.settled_keys()
    return trio


def lock(key: bytes, value: bytes = OWNER):
    return PutWithTtl(key, value, HOUR_MS, 0), ExtendTtl(key, HOUR_MS)


def test_a_lock_can_be_taken_renewed_and_released() -> None:
    trio = Limited(100, WhenFull.REFUSE)
    trio.write(*puts(range(2)))
    trio.settled_keys()
    assert not trio.is_refused(*lock(b"cleanup"))
    assert not trio.is_refused(ExtendTtl(b"cleanup", HOUR_MS))
    assert not trio.is_refused(Delete(b"cleanup"))
    assert trio.is_refused(lock(b"cached")[0])
    assert trio.is_refused(*lock(b"large", OWNER + bytes(2_000)))
    assert trio.is_refused(*lock(b"leased", b"value"))
    assert trio.is_refused(Put(b"mail/clock", b""))  # the table can have no queues


@pytest.mark.parametrize(
    ("table", "write"),
    [
        ("jobs", lambda name: lock(name)),
        ("jobs", lambda name: [PutWithTtl(name + b"/clock", b"", HOUR_MS, 0)]),
        ("jobs", lambda name: [Increment(name + b"/waiters", 1)]),
        ("redis-0", lambda name: [Put(r.metadata_key(name), r.encode_marker(1))]),
        ("documents", lambda name: [Put(document_keys.name_key("shop", name.decode()), b"")]),
    ],
    ids=["locks", "clocks", "waiters", "markers", "collections"],
)
def test_bookkeeping_has_a_limit(table, write, monkeypatch) -> None:
    monkeypatch.setattr(limits, "BOOKKEEPING_BYTES", 3_200)
    trio = full(table)
    assert [trio.is_refused(*write(b"%d" % number * 1_000)) for number in range(5)] == [False] * 3 + [True] * 2
    assert not trio.is_refused(Delete(write(b"0" * 1_000)[0].key))
    assert not trio.is_refused(*write(b"9" * 1_000))


def test_other_bookkeeping_leaves_room_for_a_claim(monkeypatch) -> None:
    monkeypatch.setattr(limits, "BOOKKEEPING_BYTES", 0)
    trio, held = full("jobs", Put(MAIL.ready.start + b"1", JOB.encode())), MAIL.held_key(JOB.id)
    assert [trio.is_refused(*lock(key)) for key in (b"a" * 60, b"b")] == [False, True]
    assert not trio.is_refused(Delete(MAIL.ready.start + b"1"), Put(held, JOB.encode()), Put(held + LEASE, b""))


def test_only_the_rows_of_a_queue_are_exempt_and_no_job_can_be_added() -> None:
    trio = full("jobs")
    assert trio.is_refused(Put(b"mail/clock", bytes(100)))
    assert trio.is_refused(Put(b"mail/waiter/x", b""))
    assert trio.is_refused(Append(MAIL.ready.start, JOB.encode()))
    assert trio.is_refused(dead_letter(MAIL, JOB, ""))


def test_bookkeeping_cannot_be_exchanged_for_data() -> None:
    trio, head = full("redis-0"), r.metadata_key(b"watched")
    assert not trio.is_refused(Put(head, r.encode_marker(1)))
    assert trio.is_refused(Put(head, r.encode_string(b"")))
    assert trio.is_refused(Delete(head), Put(r.metadata_key(b"new"), r.encode_string(b"")))


def test_a_put_that_shrinks_its_row_gives_other_puts_no_credit() -> None:
    trio = full("cache", Put(b"old", b"12"))
    assert trio.is_refused(PutWithTtl(b"old", b"1", HOUR_MS), PutWithTtl(b"new", bytes(100), HOUR_MS))
    assert not trio.is_refused(PutWithTtl(b"old", b"1", HOUR_MS))


def test_a_worker_learns_that_another_one_has_taken_its_job() -> None:
    trio, ready = full("jobs"), MAIL.ready.start + b"1"
    hold = Put(MAIL.held_key(JOB.id), JOB.encode())
    assert Failed in map(type, results(trio.write(Delete(ready, 1), hold)))
    assert trio.is_refused(Delete(ready, 1_000), hold)  # a write in flight can get this version


def test_markers_do_not_take_the_room_of_keys() -> None:
    trio, head = Limited(1_000, WhenFull.EVICT, "redis-0"), r.metadata_key(b"live")
    markers = [Put(r.metadata_key(b"%d" % number), r.encode_marker(1)) for number in range(100)]
    trio.write(Put(head, r.encode_string(b"")), *markers)
    assert trio.settled_keys() == sorted([head, *[marker.key for marker in markers]])


def test_the_layout_of_queues_is_that_of_their_rows() -> None:
    layout, rows = layout_of("jobs", b"/"), QueueRows("jobs", "\N{COLLISION SYMBOL}" * limits.QUEUE_NAME_CHARACTERS_MAX)
    letter = dead_letter(rows, Record(JOB.id, 2**40), "\udc80" * 2 * limits.QUEUE_ERROR_CHARACTERS_MAX)
    assert layout.is_record(letter.key, letter.value)
    for key in (rows.ready.start + b"\n/", rows.timed_key(1, JOB.id), rows.held_key(JOB.id)):
        assert layout.is_record(key, JOB.encode())
    for key in (rows.waiters, rows._prefix + b"waiter/7", rows._clock, rows.held_key(JOB.id) + LEASE):
        assert layout.is_bookkeeping(key, b"")
    assert not layout.is_record(rows.body_key(JOB.id), JOB.encode())


@pytest.mark.parametrize("items", [ITEMS[:3], ITEMS], ids=["small", "paged"])
def test_a_consumer_can_empty_a_stream(loop, items) -> None:
    trio = Limited(10, WhenFull.REFUSE, "redis-0")
    redis, _ = redis_on(trio, loop)
    trio.is_silent = True
    for number, item in enumerate(items, 1):
        redis("XADD", "s", number, "field", item)
    redis("XGROUP", "CREATE", "s", "group", 0)
    trio.is_silent = False
    trio.settled_keys()
    assert redis("XADD", "s", "*", "field", "").startswith("OOM")
    assert len(redis("XREADGROUP", "GROUP", "group", "worker", "STREAMS", "s", ">")[0][1]) == len(items)
    for number in range(1, len(items) + 1):
        assert (redis("XACK", "s", "group", number), redis("XDEL", "s", number)) == (1, 1)


@pytest.mark.parametrize("items", [ITEMS[:3], ITEMS], ids=["small", "paged"])
def test_a_pop_that_keeps_a_copy_can_empty_a_list(loop, items) -> None:
    trio = Limited(10, WhenFull.REFUSE, "redis-0")
    redis, _ = redis_on(trio, loop)
    redis("RPUSH", "jobs", *items)
    trio.settled_keys()
    assert redis("RPUSH", "jobs", "").startswith("OOM")
    for number, item in enumerate(items):
        redis("MULTI")
        redis("LPOP", "jobs")
        redis("HSET", held_key(b"jobs").decode(), f"{number:016}", item)
        assert redis("EXEC") == [item.encode(), 1]
