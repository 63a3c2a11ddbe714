"""Quotas on three nodes. The test is their coordinator: it replies to each report with the sum of that report."""

import pytest

from tests.core.node.quotas import VALUE, Limited, puts
from tests.core.node.requests import results
from tests.core.node.three_nodes import SHARD
from tests.core.shard.atomic_groups import as_part
from zkv import limits
from zkv.core.formats.redis import is_redis_database
from zkv.core.formats.tables import layout_of, never_evicted
from zkv.core.node.quotas import node_quotas
from zkv.core.node.quotas.node_quotas import VALID_MS
from zkv.core.protocol.messages import MapRequest
from zkv.core.protocol.quotas import KnownQuotas, Quota, Quotas, WhenFull
from zkv.core.raft.messages import Entry, EntryKind
from zkv.core.shard import eviction
from zkv.core.shard.atomic_batch import CheckVersion, ExtendTtl, PutLarge, PutPiece, PutWithTtl
from zkv.core.shard.commands import Delete, Increment, Put, PutIf
from zkv.core.shard.key_layout import SPACE_BYTES
from zkv.core.shard.large_values.messages import LargeValue
from zkv.core.shard.transactions.records import CommitShard
from zkv.documents.store.layout import keys as document_keys
from zkv.documents.store.layout.buckets import bucket_prefixes
from zkv.gateway.http.idempotency_keys import REQUESTS_TABLE
from zkv.gateway.redis.model import rows as redis_rows
from zkv.gateway.redis.model import tables as redis_tables
from zkv.gateway.service import SETTINGS_TABLE
from zkv.ids import TableId

pytestmark = pytest.mark.rule(53, 66)

HOUR_MS = 3_600_000


def test_a_full_table_accepts_only_what_adds_no_bytes() -> None:
    trio = Limited(1_000, WhenFull.REFUSE)
    assert not trio.is_refused(*puts(range(13)))
    assert (len(trio.settled_keys()), trio.used) == (13, 1_300)
    assert trio.is_refused(Put(b"new", b""))
    assert trio.is_refused(Put(b"000", VALUE + b"x"))
    assert trio.is_refused(Increment(b"counter", 1))
    assert trio.is_refused(Delete(b"absent"), Put(b"new", b""))
    assert trio.is_refused(Delete(b"000"), Delete(b"000"), Put(b"new", bytes(70_000)))
    assert trio.is_refused(Delete(b"000"), PutIf(b"000", bytes(70_000), 0))
    assert not trio.is_refused(Put(b"new", b""), PutIf(b"000", b"", 0))  # its condition fails
    assert not trio.is_refused(Put(b"000", VALUE), CheckVersion(b"absent", 0))
    assert not trio.is_refused(Delete(b"000"), Put(b"moved", VALUE))
    assert not trio.is_refused(Delete(b"moved"), Delete(b"001"), Delete(b"002"))
    assert (len(trio.settled_keys()), trio.used) == (10, 1_000)
    assert not trio.is_refused(Put(b"new", b""))


def test_a_full_redis_database_accepts_the_copy_of_a_popped_element_but_no_row_with_it() -> None:
    trio, head = Limited(100, WhenFull.REFUSE, "redis-0"), redis_rows.metadata_key(b"r")
    trio.write(*puts(range(9)))
    trio.settled_keys()
    key = redis_rows.reply_copy_key(head)
    assert trio.is_refused(PutPiece(head, 7, 0, VALUE))
    assert not trio.is_refused(PutPiece(key, 7, 0, VALUE))
    assert trio.is_refused(PutLarge(key, LargeValue(7, len(VALUE), len(VALUE), b"")))


def test_batches_that_delete_a_row_cannot_grow_a_full_table_for_ever() -> None:
    trio = Limited(100, WhenFull.REFUSE)
    trio.write(*puts(range(9)))
    trio.settled_keys()
    refused = [trio.is_refused(Delete(b"%03d" % number), Put(b"n%d" % number, bytes(30_000))) for number in range(4)]
    assert refused == [False, False, True, True]


@pytest.mark.parametrize("when_full", [WhenFull.REFUSE, WhenFull.EVICT])
def test_without_a_coordinator_a_refusal_stays_and_eviction_stops(when_full: WhenFull) -> None:
    trio = Limited(1_000, when_full)
    trio.write(*puts(range(12)))
    before = len(trio.settled_keys())
    trio.is_silent = True
    trio.pass_ms(2 * VALID_MS, 25)
    is_refused = trio.is_refused(*puts(range(20, 30)))
    assert (is_refused, len(trio.settled_keys()) - before) == (
        (True, 0) if when_full is WhenFull.REFUSE else (False, 10)
    )


@pytest.mark.parametrize("when_full", [WhenFull.EVICT, WhenFull.EVICT_TTL])
def test_the_lock_of_a_client_of_protocol_3_is_not_evicted(when_full: WhenFull) -> None:
    trio = Limited(1, when_full)
    similar = [PutWithTtl(b"cached", b"db-1.example:5432", HOUR_MS), PutWithTtl(b"new", b"12:30 h", HOUR_MS, 0)]
    token = results(trio.write(PutWithTtl(b"lock", b"web-1.example:4711", HOUR_MS, 0), *similar))[0]
    trio.write(ExtendTtl(b"lock", HOUR_MS, token))
    assert trio.settled_keys() == [b"lock"]


def test_samples_reach_the_whole_shard(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "EVICTION_SAMPLE_ROWS", 8)
    trio = Limited(5_000, WhenFull.EVICT_TTL)
    trio.write(*puts(range(50)), *[PutWithTtl(key, VALUE, HOUR_MS) for key in (b"0", b"025x", b"z")])
    assert trio.settled_keys() == [one.key for one in puts(range(50))]


def test_a_table_without_rows_to_evict_refuses() -> None:
    trio = Limited(500, WhenFull.EVICT_TTL)
    trio.write(*puts(range(6)), PutWithTtl(b"ttl", VALUE, HOUR_MS))
    assert len(trio.settled_keys()) == 6
    assert trio.is_refused(Put(b"new", VALUE))
    assert not trio.is_refused(ExtendTtl(b"003", HOUR_MS))
    assert b"003" not in trio.settled_keys()


def test_a_row_that_its_batch_has_extended_stays_until_it_is_written_again() -> None:
    trio = Limited(100, WhenFull.EVICT)
    keys = (b"held", b"rewritten", b"persisted")
    trio.write(*[PutWithTtl(key, VALUE, HOUR_MS) for key in keys], *[ExtendTtl(key, HOUR_MS) for key in keys])
    assert len(trio.settled_keys()) == 3
    trio.write(ExtendTtl(b"held", HOUR_MS), PutWithTtl(b"rewritten", VALUE, HOUR_MS), ExtendTtl(b"persisted", 0))
    trio.settled_keys()
    assert trio.settled_keys() == [b"held"]


def test_an_entry_keeps_rows_that_have_changed_or_are_locked() -> None:
    trio = Limited(10**9, WhenFull.EVICT_TTL)
    keys = (b"same", b"written", b"persisted", b"locked")
    versions = results(trio.write(*[PutWithTtl(key, VALUE, HOUR_MS) for key in keys]))
    trio.write(PutWithTtl(b"written", VALUE, HOUR_MS), ExtendTtl(b"persisted", 0))
    part = as_part(trio.batch(CheckVersion(b"locked", versions[3])), commit_shard=CommitShard(TableId(9), b"k", 1, 1))
    trio.answer(trio.first, part)
    machine, changes = trio.machines[trio.first].node.host.hosted[SHARD].machine, {}
    for range_version, deleted in ((2, []), (1, [b"same"])):
        payload = eviction.encode(eviction.EvictRows(range_version, True, tuple(zip(keys, versions, strict=True))))
        machine.apply(
            Entry(machine.applied.term, machine.applied.index + 1, EntryKind.EVICT_ROWS, payload), changes, None
        )
        assert [key[SPACE_BYTES:] for key in changes if key.startswith(b"r")] == deleted


def redis_list(key: bytes, generation: bytes, pages: int) -> list[Put]:
    directory = [(number, 1, 500, None) for number in range(pages)]
    head = b"l" + bytes(8) + redis_rows._pack((generation, [(pages, None, directory)], None))
    assert redis_rows.generation_of(head) == generation
    prefix = redis_rows.pages_prefix(redis_rows.metadata_key(key), generation)
    page_rows = [Put(redis_rows.page_key(prefix, 0, 0, number), bytes(500)) for number in range(pages)]
    return [*page_rows, Put(redis_rows.metadata_key(key), head)]


def test_the_pages_of_a_redis_key_go_with_its_head_and_never_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    trio = Limited(8_000, WhenFull.EVICT, "redis-0")
    old, new = redis_list(b"{a}old", b"11111111", 10), redis_list(b"{a}new", b"22222222", 10)
    trio.write(*new[:-1])
    monkeypatch.setattr(limits, "BATCH_OPERATIONS_MAX", 4)
    trio.write(*old, new[-1])
    assert trio.settled_keys() == sorted(one.key for one in new)


def test_pages_that_wait_for_their_eviction_are_not_owed_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node_quotas, "FAST_REPORT_MS", 0)
    trio = Limited(12_000, WhenFull.EVICT, "redis-0")
    old, *others = [redis_list(b"%d" % number, b"%08d" % number, 10) for number in range(3)]
    trio.write(*old, *others[0], *others[1])
    assert trio.settled_keys() == sorted(one.key for rows in others for one in rows)


def test_pages_stay_if_their_head_has_become_a_large_value() -> None:
    trio = Limited(10**9, WhenFull.EVICT, "redis-0")
    rows = redis_list(b"key", b"11111111", 3)
    trio.write(*rows)
    trio.settled_keys()
    head, evictor = rows[-1], trio.machines[trio.first].node.quotas.tables[TableId(1)].shards[SHARD].evictor
    evictor._owners.append((head.key, rows[0].key[:14]))  # as if the next write had preceded the eviction
    trio.is_silent, evictor.step = True, lambda now_ms: False
    trio.write(PutPiece(head.key, 7, 0, head.value))
    size = len(head.value)
    assert type(results(trio.write(PutLarge(head.key, LargeValue(7, size, size, head.value))))[0]) is int
    del evictor.step
    assert {one.key for one in rows} <= set(trio.settled_keys())


def test_pages_stay_if_their_key_was_renamed_before_its_eviction() -> None:
    trio = Limited(10**9, WhenFull.EVICT, "redis-0")
    *pages, head = redis_list(b"key", b"11111111", 3)
    trio.write(*pages, Put(pages[0].key[:14], redis_rows.metadata_key(b"other")))
    before = trio.settled_keys()
    evictor = trio.machines[trio.first].node.quotas.tables[TableId(1)].shards[SHARD].evictor
    evictor._owners.append((head.key, pages[0].key[:14]))
    assert (trio.settled_keys(), evictor._owners) == (before, [])


def test_the_known_tables_are_those_of_the_gateways() -> None:
    names = [redis_tables.table_name(number) for number in range(redis_tables.DATABASES + 1)]
    assert [name for name in names if not is_redis_database(name)] == names[-1:]
    assert all(map(never_evicted, (names[-1], redis_tables.CHANNELS_TABLE, REQUESTS_TABLE, document_keys.TABLE)))
    assert not SETTINGS_TABLE.startswith("redis-")  # a grant for all databases must not cover it
    redis, head = layout_of(names[0]), redis_rows.metadata_key(b"p")
    assert redis.is_bookkeeping(head, redis_rows.encode_marker(5))
    assert not redis.is_dependent(head)
    assert not redis.dependents(head, redis_rows.encode_string(b"\x93\xc4\x08" + bytes(20)))
    for bucket in (*bucket_prefixes(b"a" * 16, is_sharded=True), b"a" * 16 + b"/"):
        kinds = (document_keys.DOCUMENT, document_keys.ENTRY, document_keys.SESSION, document_keys.DESCRIPTION)
        assert [layout_of("documents").is_bookkeeping(bucket + kind, b"") for kind in kinds] == [
            False,
            False,
            True,
            True,
        ]


def test_a_restarted_node_has_the_quotas_for_a_coordinator_without_a_map() -> None:
    trio, sent = Limited(1_000, WhenFull.EVICT), []
    trio.pass_ms(100)
    machine = trio.machines[trio.first]
    machine.rows.flush()
    trio.crash(trio.first)
    trio.watch = lambda name, turn: sent.extend(turn.coordinator)
    machine.node.from_coordinator(MapRequest(0))
    trio.pass_ms(20)
    assert KnownQuotas(Quotas(1, (Quota("default", 1_000, WhenFull.EVICT),))) in sent
