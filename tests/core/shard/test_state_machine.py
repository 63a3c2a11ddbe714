"""The shard's state machine: each operation is applied once, within its range, with its own version."""

import msgspec
import pytest

from tests.core.shard.shards import ALICE, BOB, MEMBERSHIP, Shard
from zkv import limits
from zkv.core.node.scan_pages import read_page
from zkv.core.raft.messages import EntryKind, Member
from zkv.core.shard import records
from zkv.core.shard.atomic_apply import write_bytes
from zkv.core.shard.commands import (
    ConditionError,
    Delete,
    Deleted,
    Evict,
    Failed,
    Increment,
    Incremented,
    Operation,
    Put,
    PutIf,
    Reason,
    Rejected,
    Result,
    ScanGroup,
)
from zkv.core.shard.key_layout import Row, pack_row
from zkv.core.shardmap.messages import Partitioner
from zkv.ids import ClientId, NodeId, ReplicaId, ShardId


@pytest.fixture(params=list(Partitioner), ids=lambda p: p.name.lower())
def shard(request: pytest.FixtureRequest) -> Shard:
    return Shard(request.param)


def test_every_operation_gets_the_next_version(shard: Shard) -> None:
    assert shard.write(1, Put(b"k", b"v"), PutIf(b"k", b"w", 9), Delete(b"z"), Put(b"k", b"x")) == [
        1,
        Failed(ConditionError.VERSION, 1),
        Deleted(False, 3),
        4,
    ]
    assert shard.get(b"k") == Row(4, b"x")


def test_conditions_see_earlier_changes_of_the_entry(shard: Shard) -> None:
    assert shard.write(1, PutIf(b"k", b"1", 0), PutIf(b"k", b"2", 1), Delete(b"k", 2), PutIf(b"k", b"3", 0)) == [
        1,
        2,
        Deleted(True, 3),
        4,
    ]


@pytest.mark.parametrize(
    ("stored", "by", "result"),
    [
        (None, 5, Incremented(5, 2)),
        (b"-7", 3, Incremented(-4, 2)),
        (b"07", 1, Failed(ConditionError.NOT_AN_INTEGER, 1)),
        (b"", 1, Failed(ConditionError.NOT_AN_INTEGER, 1)),
        (b" 1", 1, Failed(ConditionError.NOT_AN_INTEGER, 1)),
        (b"-0", 1, Failed(ConditionError.NOT_AN_INTEGER, 1)),
        (b"9223372036854775807", 1, Failed(ConditionError.OVERFLOW, 1)),
        (b"9223372036854775808", -1, Failed(ConditionError.NOT_AN_INTEGER, 1)),
        (b"9" * 5000, 1, Failed(ConditionError.NOT_AN_INTEGER, 1)),
    ],
)
def test_increment_accepts_only_64_bit_decimals(shard: Shard, stored: bytes | None, by: int, result: Result) -> None:
    shard.write(1, Put(b"k", stored) if stored is not None else Put(b"other", b""))
    assert shard.write(2, Increment(b"k", by)) == [result]


def test_retried_operation_is_not_applied_again(shard: Shard) -> None:
    shard.write(1, Increment(b"n", 1), Increment(b"n", 1))
    assert shard.write(1, Increment(b"n", 1), Increment(b"n", 1), retry=True) == [Incremented(1, 1), Incremented(2, 2)]
    assert shard.get(b"n") == Row(2, b"2")


def test_results_are_stored_for_each_operation(shard: Shard) -> None:
    shard.write(2, Increment(b"n", 1))
    assert shard.write(1, Increment(b"n", 10), Increment(b"n", 1), Increment(b"n", 100), retry=True) == [
        Incremented(11, 2),
        Incremented(1, 1),
        Incremented(111, 3),
    ]


def test_failed_condition_is_a_stored_result(shard: Shard) -> None:
    shard.write(1, PutIf(b"k", b"v", 4))
    shard.write(2, Put(b"k", b"w"))
    assert shard.write(1, PutIf(b"k", b"v", 2), retry=True) == [Failed(ConditionError.VERSION, 0)]


def test_results_survive_a_restart(shard: Shard) -> None:
    shard.write(1, Increment(b"n", 1))
    shard.machine = shard.restarted()
    assert shard.write(1, Increment(b"n", 1), retry=True) == [Incremented(1, 1)]
    assert shard.write(2, Put(b"k", b"v")) == [2]


def test_results_below_lowest_are_dropped_and_rejected(shard: Shard) -> None:
    shard.write(1, Put(b"a", b""), Put(b"b", b""))
    shard.write(3, Put(b"c", b""), lowest=3)
    rejected = shard.write(2, Put(b"b", b""), lowest=1, retry=True)
    assert isinstance(rejected, Rejected)
    assert (rejected.reason, rejected.effect) == (Reason.WINDOW, 2)
    assert shard.machine.sessions.find(ALICE).runs == {3: (3,)}  # type: ignore[union-attr]  # it was just used


def test_numbers_above_the_window_are_rejected(shard: Shard) -> None:
    rejected = shard.write(limits.WINDOW_SEQUENCES + 1, Put(b"a", b""))
    assert isinstance(rejected, Rejected)
    assert (rejected.reason, rejected.effect) == (Reason.WINDOW, 0)
    assert shard.get(b"a") is None


def test_client_rejected_by_window_still_has_a_session(shard: Shard) -> None:
    """An eviction raises the floor to the newest known session. A different session on one replica would make it
    diverge.
    """
    shard.write(limits.WINDOW_SEQUENCES + 1, Put(b"a", b""))
    restarted = shard.restarted()
    for machine in (shard.machine, restarted):
        assert machine.sessions.evict((ALICE,)) == (ALICE,)
    assert shard.machine.sessions.floor == restarted.sessions.floor


def test_group_with_old_range_version_is_rejected(shard: Shard) -> None:
    rejected = shard.write(1, Put(b"k", b"v"), range_version=2)
    assert isinstance(rejected, Rejected)
    assert rejected.reason is Reason.STALE_RANGE
    assert shard.get(b"k") is None
    assert shard.write(1, Put(b"k", b"v"), retry=True) == [1], "a rejection for the range is not stored"


@pytest.mark.rule(13)
def test_client_id_at_or_below_floor_is_rejected(shard: Shard) -> None:
    shard.write(1, Increment(b"n", 1))
    shard.entry(EntryKind.EVICT, records.encode(Evict((ALICE,))))
    retried = shard.write(1, Increment(b"n", 1), retry=True)
    assert isinstance(retried, Rejected)
    assert (retried.reason, retried.effect, retried.floor) == (Reason.SESSION_EXPIRED, 2, ALICE[:6])
    older = shard.write(1, Increment(b"n", 1), client=BOB)
    assert isinstance(older, Rejected)
    assert (older.reason, older.effect) == (Reason.SESSION_EXPIRED, 0)
    newer_client = ClientId(b"\0\0\0\0\0\x0a" + b"c" * 10)
    assert shard.write(1, Increment(b"n", 1), client=newer_client) == [Incremented(2, 2)]
    shard.machine = shard.restarted()
    assert isinstance(shard.write(1, Increment(b"n", 1), client=BOB), Rejected), "the floor survives a restart"


def test_version_counter_survives_deletes_and_restarts(shard: Shard) -> None:
    shard.write(1, Put(b"k", b"v"), Delete(b"k"))
    shard.machine = shard.restarted()
    assert shard.write(3, Put(b"k", b"v")) == [3]


def test_membership_entry_updates_the_descriptor(shard: Shard) -> None:
    new_membership = msgspec.structs.replace(MEMBERSHIP, version=2, learners=(Member(ReplicaId(8), NodeId("n2"), 1),))
    shard.entry(EntryKind.MEMBERSHIP, msgspec.msgpack.encode(new_membership))
    assert shard.machine.descriptor.membership == new_membership
    assert shard.restarted().descriptor.membership == new_membership


def sized(shard: Shard, operations: tuple[Operation, ...]) -> int:
    return write_bytes(operations, shard.machine.descriptor, shard.machine.partition)


def test_batch_bytes_rejects_keys_outside_the_range() -> None:
    shard = Shard(Partitioner.RANGE, b"b", b"d")
    assert sized(shard, (Put(b"b", b"1234"), Delete(b"cc"))) == 7
    assert sized(shard, (Put(b"b", b""), Put(b"d", b""))) == -1
    assert sized(shard, (Put(b"a", b""),)) == -1


def scan(shard: Shard, **wanted: object) -> tuple[list[bytes], bool, bytes]:
    plain = {"start": b"", "end": b"", "prefix": b"", "limit": 1000, "reverse": False} | wanted
    page = read_page(shard.machine, shard.rows, ScanGroup(1, ShardId(1), 3, 1000, False, **plain))  # type: ignore[arg-type]  # fields by name
    return [key for key, _, _ in page.rows], page.more, page.resume


def test_scan_returns_pages_in_key_order_within_range() -> None:
    shard = Shard(Partitioner.RANGE, b"b", b"y")
    shard.write(1, *[Put(bytes([letter]), b"v") for letter in b"bcdefg"])
    assert scan(shard, limit=4) == ([b"b", b"c", b"d", b"e"], True, b"e\0")
    assert scan(shard, start=b"e\0") == ([b"f", b"g"], False, b"g\0")
    assert scan(shard, end=b"d") == ([b"b", b"c"], False, b"c\0")
    assert scan(shard, limit=2, reverse=True) == ([b"g", b"f"], True, b"f")
    assert scan(shard, end=b"f", limit=2, reverse=True) == ([b"e", b"d"], True, b"d")
    assert scan(shard, prefix=b"d")[0] == [b"d"]


def test_page_without_matches_is_limited_in_bytes() -> None:
    shard = Shard(Partitioner.RANGE)
    big = b"x" * (limits.SCAN_PAGE_BYTES_MAX // 2)
    shard.write(1, Put(b"a", big), Put(b"b", big), Put(b"c", big), Put(b"z", b""))
    keys, more, resume = scan(shard, prefix=b"z")
    assert (keys, more) == ([], True)
    assert scan(shard, prefix=b"z", start=resume) == ([b"z"], False, b"z\0")


def test_read_returns_stored_rows_within_the_range() -> None:
    shard = Shard(Partitioner.RANGE)
    shard.write(1, Put(b"a", b"12"), Put(b"b", b"345"))
    assert shard.machine.read((b"b", b"z", b"a")) == [pack_row(2, b"345"), None, pack_row(1, b"12")]
    shard.machine.descriptor = msgspec.structs.replace(shard.machine.descriptor, start=b"b")
    assert shard.machine.read((b"b", b"z", b"a")) is None
