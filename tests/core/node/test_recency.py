"""An LRU table evicts what was least recently read or written."""

from types import SimpleNamespace

import pytest

from tests.core.node.quotas import VALUE, Limited, puts
from tests.core.node.requests import read
from tests.core.node.three_nodes import SHARD
from zkv import limits
from zkv.core.node.quotas.recency import ReadTimes, Recency
from zkv.core.protocol.quotas import VOLATILE_LRU, Quota, Quotas, UseReply, WhenFull
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.grants.messages import Renewed, RenewWithHits, WantsHits

HOUR_MS = 3_600_000


def filled(count: int, when_full: WhenFull = WhenFull.EVICT) -> Limited:
    trio = Limited(100 * count, when_full)
    trio.write(*puts(range(count)))
    trio.pass_ms(100)
    return trio


def keys(*numbers: int) -> list[bytes]:
    return [one.key for one in puts(numbers)]


def test_reads_and_writes_count_whatever_the_ttl_and_a_read_writes_nothing() -> None:
    trio = filled(8)
    node = trio.machines[trio.first].node
    log = node.host.hosted[SHARD].replica.log
    before = log.last_index
    trio.answer(trio.first, read(*keys(0, 2)))
    assert log.last_index == before
    trio.write(*puts([1]), PutWithTtl(b"lock", VALUE[:70], HOUR_MS))
    assert trio.settled_keys() == [*keys(0, 1, 2, 4, 5, 6, 7), b"lock"]
    trio.answer(trio.first, read(b"004"))  # it is a candidate already
    trio.write(*puts([8]))
    assert trio.settled_keys() == [*keys(0, 1, 2, 4, 6, 7, 8), b"lock"]
    assert node.figures()["evicted_keys"] == 2


@pytest.mark.parametrize(("label", "kept"), [(VOLATILE_LRU, b"near"), ("volatile-ttl", b"far"), ("", b"far")])
def test_the_label_gives_the_order_of_rows_with_a_ttl(label: str, kept: bytes) -> None:
    trio = filled(1, WhenFull.EVICT_TTL)
    quota = Quota("default", 250, WhenFull.EVICT_TTL, label)
    trio.machines[trio.first].node.from_coordinator(UseReply(0, Quotas(2, (quota,))))
    trio.write(PutWithTtl(b"far", VALUE, 2 * HOUR_MS), PutWithTtl(b"near", VALUE, HOUR_MS))
    assert trio.settled_keys() == [b"000", kept]


@pytest.mark.parametrize(("when_full", "reply"), [(WhenFull.EVICT, WantsHits), (WhenFull.REFUSE, Renewed)])
def test_hits_in_a_read_cache_count_and_only_an_lru_table_wants_them(when_full: WhenFull, reply: type) -> None:
    trio = filled(4, when_full)
    trio.answer(trio.first, read(b"wakes"))
    assert type(trio.answer(trio.first, RenewWithHits(9, SHARD, 1, 100, bytes(16), (b"000",)))[0]) is reply
    trio.write(*puts([4]))
    assert b"000" in trio.settled_keys()


def test_a_new_leader_evicts_in_the_order_of_writing() -> None:
    trio = filled(4)
    trio.write(*puts([0]))
    trio.answer(trio.first, read(b"001"))
    trio.machines[trio.first].rows.flush()
    trio.crash(trio.first)
    trio.first = trio.leader()
    trio.write(*puts([4]))
    assert trio.settled_keys() == keys(0, 2, 3, 4)


def test_a_sample_of_only_recent_rows_is_spared(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "EVICTION_SAMPLE_ROWS", 8)
    trio, used = filled(40), keys(*range(7, 23))
    trio.pass_ms(5_000, 25)
    trio.answer(trio.first, read(*used))
    trio.write(*puts(range(40, 45)))
    left = trio.settled_keys()
    assert (len(left), set(used) - set(left)) == (40, set())


@pytest.mark.interpreted
def test_the_memory_is_bounded_and_no_row_seems_older_than_it_is(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "READ_TIME_SLOTS", 64)
    machine, end = SimpleNamespace(counter=0, descriptor=SimpleNamespace(table=1), user=bytes), 20_000
    written, used = [Recency(machine, ReadTimes(), lambda: machine.counter) for _ in range(2)]
    for number in range(end):
        machine.counter = number
        written.note_writes()
        used.note_reads((b"%d" % number,))
    assert len(written._times) <= 1_024
    for number in range(0, end, 7):
        assert number <= written.used_ms(b"", number) <= number + (end - number) // 15
        assert number <= used.read_ms(b"%d" % number)
