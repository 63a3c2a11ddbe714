"""Rows that belong to no value any more do not count in a quota, so no live key is evicted or refused for them."""

import asyncio
from contextlib import closing

import pytest
from msgspec import structs

from tests.core.node.quotas import Limited
from tests.core.node.redis_writes import redis_on
from tests.core.node.three_nodes import SHARD
from tests.gateway.redis.flat_lists import store_flat_lists
from zkv.core.formats.tables import layout_of
from zkv.core.node.stats.replica_counts import counts_of
from zkv.core.protocol.quotas import WhenFull
from zkv.core.shard.atomic_batch import PutPiece
from zkv.core.shard.commands import Delete, Put
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.protocol import limits

QUOTA = 100_000
ITEMS = [f"{number:04}" * 250 for number in range(80)]
LAYOUT = layout_of("redis-0")
LEAVING_PAGES = {
    "plain SET": [("SET", "a", "")],
    "expiry": [("PEXPIRE", "a", 1_000)],
    "trim": [("LTRIM", "a", 0, 0)],
    "DEL": [("DEL", "a")],
    "rename to an earlier slot": [("RENAME", "a", "b"), ("SET", "b", "")],
    "rename to a later slot": [("RENAME", "a", "k20"), ("SET", "k20", "")],
}


@pytest.fixture
def loop(monkeypatch):
    monkeypatch.setattr(limits, "RENAME_COPIED_BYTES", 0)
    monkeypatch.setattr(limits, "DELETED_PAGES_MAX", 1)
    with closing(asyncio.new_event_loop()) as new_loop:
        yield new_loop


def pages_of(keys):
    return [key for key in keys if r.generation_of_page(key)]


@pytest.mark.parametrize("when_full", [WhenFull.REFUSE, WhenFull.EVICT, WhenFull.EVICT_TTL])
@pytest.mark.parametrize("commands", LEAVING_PAGES.values(), ids=LEAVING_PAGES)
@pytest.mark.slow
def test_live_keys_get_the_room_of_pages_that_wait_for_the_sweeper(loop, commands, when_full):
    trio = Limited(QUOTA, when_full, "redis-0")
    redis, _ = redis_on(trio, loop)
    redis("RPUSH", "a", *ITEMS)
    for command in commands:
        redis(*command)
    assert len(pages_of(trio.settled_keys())) > 15
    assert {redis("SET", f"live{number}", "x" * 20_000, "EX", 3_600) for number in range(4)} == {b"OK"}
    assert {r.metadata_key(b"live%d" % number) for number in range(4)} <= {*trio.settled_keys()}
    assert 80_000 < trio.used < 82_000
    assert redis("SET", "last", "") == b"OK"


@pytest.mark.parametrize("names", [["b"], ["k20"], ["{a}2"], ["b", "a"]], ids=" ".join)
def test_the_eviction_of_a_renamed_key_takes_its_pages_and_no_other_key(loop, names):
    assert r.slot_of(b"b") < r.slot_of(b"a") < r.slot_of(b"k20")
    trio = Limited(QUOTA, WhenFull.EVICT, "redis-0")
    redis, _ = redis_on(trio, loop)
    redis("RPUSH", "a", *ITEMS)
    assert {redis("RENAME", old, new) for old, new in zip(["a", *names], names, strict=False)} == {b"OK"}
    redis("MSET", "live0", "x" * 20_000, "live1", "x" * 20_000)
    assert trio.settled_keys() == sorted(map(r.metadata_key, (b"live0", b"live1")))


def test_an_abandoned_upload_does_not_count():
    trio = Limited(1_000, WhenFull.EVICT)
    trio.write(Put(b"live", b""))
    trio.write(PutPiece(b"abandoned", 7, 0, bytes(5_000)))
    assert (len(trio.settled_keys()), trio.used) == (2, 13)
    assert not trio.is_refused(Put(b"new", b""))


@pytest.mark.parametrize("is_flat", [False, True])
@pytest.mark.parametrize(
    "commands",
    [
        [("RPUSH", "a", *ITEMS * 30)],
        [("SADD", "a", *ITEMS)],
        [("HSET", "a", *ITEMS), ("HEXPIRE", "a", 3_600, "FIELDS", 20, *ITEMS[:40:2])],
        [("ZADD", "a", *[word for item in ITEMS for word in (0.5, item)])],
        [("XADD", "a", "*", "field", item) for item in ITEMS],
    ],
    ids=lambda commands: commands[0][0],
)
def test_a_head_row_records_the_size_of_its_pages(loop, monkeypatch, commands, is_flat):
    trio = Limited(10**9, WhenFull.REFUSE, "redis-0")
    redis, rows = redis_on(trio, loop)
    trio.write = lambda *_: None
    if is_flat:
        store_flat_lists(monkeypatch)
    for command in commands:
        redis(*command)
    stored = {address.key: row.value for address, row in rows.rows.items()}
    head = r.metadata_key(b"a")
    assert LAYOUT.dependents(head, stored[head]) == r.pages_prefix_of(head, stored[head])
    page_bytes = sum([len(stored[key]) for key in pages_of(stored)])
    assert LAYOUT.dependent_bytes(head, stored[head]) == pytest.approx(page_bytes, rel=0.02)


@pytest.mark.parametrize("rest", [b"", b"\x91\x93\x00\xc0\x07\xc0", b"\x91" * 5_000])
def test_a_damaged_head_row_has_no_pages(rest):
    assert LAYOUT.dependent_bytes(r.metadata_key(b"a"), b"l" + bytes(8) + b"\x93\xc4\x0812345678" + rest) == 0


def test_a_key_in_a_cut_slot_counts_once_and_only_while_it_exists(loop):
    trio = Limited(10**9, WhenFull.EVICT, "redis-0")
    redis, _ = redis_on(trio, loop)
    redis("RPUSH", "a", *ITEMS)
    cut, whole = trio.settled_keys()[10], trio.used
    trio.is_silent = True
    trio.split(cut)
    trio.pass_ms(100)
    hosted = trio.machines[trio.first].node.host.hosted

    def sizes():
        counted = [counts_of(replica.machine).count.quota for replica in hosted.values()]
        return [(size.size, size.elsewhere > 80_000) for size in counted]

    assert sizes() == [(whole, True), (0, False)]
    range_version = hosted[SHARD].machine.descriptor.range_version
    trio.answer(trio.first, structs.replace(trio.batch(Delete(r.metadata_key(b"a"))), range_version=range_version))
    assert sizes() == [(0, False), (0, False)]


def with_pages_in_another_shard(loop) -> tuple[Limited, Put]:
    """A shard without the slot of `a`, and the metadata row that a rename of `a` writes to it."""
    redis, rows = redis_on(Limited(10**9, WhenFull.REFUSE, "redis-0"), loop)
    redis("RPUSH", "a", *ITEMS)
    redis("RENAME", "a", "b")
    trio = Limited(10**9, WhenFull.REFUSE, "redis-0")
    trio.split(r.metadata_key(b"a")[: r.SLOT_BYTES])
    trio.pass_ms(1_000, 25)
    return trio, Put(r.metadata_key(b"b"), rows.rows[0, r.metadata_key(b"b")].value)


def reported_bytes(trio: Limited) -> int:
    (table,) = trio.machines[trio.first].node.quotas.tables.values()
    return sum([use.size for use in table.report(0)])


def write_after_split(trio: Limited, *puts: Put) -> None:
    range_version = trio.machines[trio.first].node.host.hosted[SHARD].machine.descriptor.range_version
    trio.answer(trio.first, structs.replace(trio.batch(*puts), range_version=range_version))


def test_a_renamed_key_counts_in_its_new_shard_only_after_the_old_one_could_report(loop):
    trio, head = with_pages_in_another_shard(loop)
    write_after_split(trio, head)
    trio.pass_ms(900, 25)
    assert 0 < reported_bytes(trio) < 1_000
    trio.pass_ms(2_000, 25)
    assert reported_bytes(trio) > 80_000


def test_a_key_that_is_renamed_into_the_shard_of_its_pages_counts_only_after_the_old_one_could_report(loop):
    redis, rows = redis_on(Limited(10**9, WhenFull.REFUSE, "redis-0"), loop)
    redis("RPUSH", "a", *ITEMS)
    redis("RENAME", "a", "k20")
    trio, head = Limited(10**9, WhenFull.REFUSE, "redis-0"), r.metadata_key(b"a")
    prefix = r.pages_prefix_of(r.metadata_key(b"k20"), rows.rows[0, r.metadata_key(b"k20")].value)
    trio.write(Put(prefix, r.metadata_key(b"k20")))
    trio.split(r.metadata_key(b"k20")[: r.SLOT_BYTES])
    trio.pass_ms(1_000, 25)
    redis("RENAME", "k20", "a")
    write_after_split(trio, *[Put(key, rows.rows[0, key].value) for key in (prefix, head)])
    trio.pass_ms(900, 25)
    assert 0 < reported_bytes(trio) < 1_000
    trio.pass_ms(2_000, 25)
    assert reported_bytes(trio) > 80_000
