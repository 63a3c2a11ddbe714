"""The router with a healthy cluster: results, batching, sequence numbers, limits."""

import pytest

from tests.core.client.fake_cluster import FakeCluster
from zkv import errors, limits
from zkv.core.client import operations as ops
from zkv.core.protocol.frames import RequestFrame
from zkv.core.protocol.messages import MapRequest
from zkv.core.shard.commands import ReadGroup, WriteGroup


@pytest.fixture
def cluster() -> FakeCluster:
    return FakeCluster(shards=4)


def test_get_entry_returns_version_of_put(cluster: FakeCluster) -> None:
    version = cluster.result(ops.put("k", "v"))
    entry = cluster.result(ops.get_entry("k"))
    assert isinstance(entry, ops.VersionedValue)
    assert (version, entry.value, entry.version) == (1, b"v", 1)


def test_each_operation_returns_declared_type(cluster: FakeCluster) -> None:
    outcomes = [
        cluster.result(request)
        for request in (
            ops.get("k"),
            ops.put("k", b"1"),
            ops.increment("k", 4),
            ops.get("k"),
            ops.delete("k"),
            ops.delete("k"),
            ops.get_entry("k"),
            ops.increment("k", -2),
        )
    ]
    assert outcomes == [None, 1, 5, b"5", True, False, None, -2]


def test_failed_condition_reports_current_version(cluster: FakeCluster) -> None:
    cluster.result(ops.put("k", "v"))
    taken = cluster.result(ops.put("k", "w", if_absent=True))
    gone = cluster.result(ops.delete(cluster.key_in(1, 3), if_version=9))
    assert isinstance(taken, errors.ConditionFailed)
    assert isinstance(gone, errors.ConditionFailed)
    assert (taken.version, taken.effect, gone.version) == (1, "none", None)
    assert cluster.result(ops.put("k", "w", if_version=1)) == 3


def test_receipt_has_shard_node_and_holders(cluster: FakeCluster) -> None:
    key = cluster.key_in(2)
    receipt = cluster.result(ops.with_receipt(ops.increment(key, 7)))
    assert receipt == ops.Receipt(7, 1, 2, "n2", (1, 2), True, -1)


def test_batch_receipts_cover_each_key(cluster: FakeCluster) -> None:
    near, far = cluster.key_in(1), cluster.key_in(2)
    cluster.result(ops.put(far, "v"))
    receipts = cluster.result(ops.with_receipts(ops.mdelete([far, near])))
    assert receipts == {
        far: ops.Receipt(True, 2, 2, "n2", (1, 2), True, -1),
        near: ops.Receipt(False, 1, 1, "n1", (1, 2), True, -1),
    }


def test_batch_results_keep_callers_order(cluster: FakeCluster) -> None:
    rows = {b"key%03d" % number: b"%d" % number for number in range(300)}
    versions = cluster.result(ops.mput(rows))
    assert isinstance(versions, dict)
    assert list(versions) == list(rows)
    assert cluster.result(ops.mget([*rows, "absent"])) == {**rows, b"absent": None}
    assert cluster.result(ops.mdelete([b"key000", "absent"])) == {b"key000": True, b"absent": False}


def test_empty_batch_sends_nothing(cluster: FakeCluster) -> None:
    assert cluster.result(ops.mput({})) == {}
    assert cluster.groups() == []


def test_requests_of_one_turn_share_message_per_node(cluster: FakeCluster) -> None:
    cluster.result(ops.get("warm"))
    cluster.sent.clear()
    calls = [cluster.ask(ops.put(b"k%d" % number, b"v")) for number in range(200)]
    calls += [cluster.ask(ops.get(b"k%d" % number)) for number in range(30)]
    cluster.run(*calls)
    assert sorted(address for address, _ in cluster.sent) == ["n1:1", "n2:1", "n3:1"]
    assert len(cluster.groups(WriteGroup)) == len(cluster.groups(ReadGroup)) == 4


@pytest.mark.parametrize("is_idle", [True, False])
def test_many_reads_are_halved_only_when_idle(cluster: FakeCluster, *, is_idle: bool) -> None:
    keys = cluster.keys_in(1, 64)
    cluster.result(ops.get(keys[0]))
    calls = [] if is_idle else [cluster.ask(ops.get(keys[0]))]
    cluster.run(for_ms=0)
    cluster.sent.clear()
    calls += [cluster.ask(ops.get(key)) for key in keys]
    cluster.run(*calls)
    read = [[len(group.keys) for group in frame.groups] for _, frame in cluster.sent if isinstance(frame, RequestFrame)]
    assert read == ([[32], [32]] if is_idle else [[64]])


def test_many_batch_reads_are_halved(cluster: FakeCluster) -> None:
    cluster.result(ops.get(cluster.key_in(1)))
    cluster.sent.clear()
    keys = cluster.keys_in(1, 100)
    cluster.run(*[cluster.ask(ops.mget(keys)) for _ in range(8)])
    assert [len(group.keys) for _, group in cluster.groups(ReadGroup)] == [400, 400]


def test_groups_have_consecutive_unique_numbers(cluster: FakeCluster) -> None:
    calls = [cluster.ask(ops.put(b"k%d" % number, b"v")) for number in range(500)]
    cluster.run(*calls)
    spans = sorted((group.first, group.first + len(group.operations)) for _, group in cluster.groups())
    assert spans[0][0] == 1
    assert [end for _, end in spans[:-1]] == [start for start, _ in spans[1:]]
    assert spans[-1][1] == 501


def test_lowest_number_stays_at_unanswered_write(cluster: FakeCluster) -> None:
    stuck = cluster.key_in(1)
    cluster.result(ops.get(stuck))
    cluster.silent.add(cluster.leader_address(1))
    waiting = cluster.ask(ops.put(stuck, b"v"))
    cluster.run(for_ms=10)
    cluster.result(ops.put(cluster.key_in(2), b"v"))
    cluster.result(ops.put(cluster.key_in(2), b"w"))
    assert [(group.first, group.lowest) for _, group in cluster.groups()] == [(1, 1), (2, 1), (3, 1)]
    assert not waiting.done


def test_writes_beyond_window_wait_in_client(cluster: FakeCluster) -> None:
    calls = [cluster.ask(ops.put(b"k%d" % number, b"v")) for number in range(limits.WINDOW_SEQUENCES + 1_000)]
    cluster.run(for_ms=2)  # receives the map and connects
    cluster.run(for_ms=1)
    sent = sum(len(group.operations) for _, group in cluster.groups())
    assert sent == limits.WINDOW_SEQUENCES
    cluster.run(*calls)
    assert all(isinstance(call.outcome, int) for call in calls)


def test_batch_beyond_window_is_not_starved(cluster: FakeCluster) -> None:
    singles = [cluster.ask(ops.put(b"k%d" % number, b"v")) for number in range(limits.WINDOW_SEQUENCES - 10)]
    batch = cluster.ask(ops.mput({b"b%d" % number: b"v" for number in range(1_000)}))
    cluster.run(*singles, batch)
    assert isinstance(batch.outcome, dict)
    assert len(batch.outcome) == 1_000


def test_write_groups_respect_batch_limits(cluster: FakeCluster) -> None:
    value = b"v" * (limits.VALUE_BYTES_MAX // 2)
    calls = [cluster.ask(ops.put(cluster.key_in(1, number), value)) for number in range(20)]
    calls += [cluster.ask(ops.put(b"k%d" % number, b"")) for number in range(3_000)]
    cluster.run(*calls)
    for _, group in cluster.groups():
        assert len(group.operations) <= limits.BATCH_OPERATIONS_MAX
        assert sum(len(one.key) + len(one.value) for one in group.operations) <= limits.BATCH_BYTES_MAX
    assert all(isinstance(call.outcome, int) for call in calls)


def test_read_groups_respect_batch_limits(cluster: FakeCluster) -> None:
    cluster.result(ops.get(b"k"))
    calls = [cluster.ask(ops.get(b"k%d" % number)) for number in range(5 * limits.BATCH_OPERATIONS_MAX)]
    cluster.run(*calls)
    assert max(len(group.keys) for _, group in cluster.groups(ReadGroup)) == limits.BATCH_OPERATIONS_MAX
    assert [call.outcome for call in calls] == [None] * len(calls)


def test_frames_respect_size_limit() -> None:
    cluster = FakeCluster(shards=1, nodes=1)
    value = b"v" * limits.VALUE_BYTES_MAX
    calls = [cluster.ask(ops.put(b"k%d" % number, value)) for number in range(20)]
    cluster.run(*calls)
    frames = [frame for _, frame in cluster.sent if isinstance(frame, RequestFrame)]
    sizes = [sum(len(one.value) for group in frame.groups for one in group.operations) for frame in frames]
    assert sum(sizes) == 20 * limits.VALUE_BYTES_MAX
    assert max(sizes) < limits.FRAME_BYTES_MAX


def test_write_levels_have_separate_groups(cluster: FakeCluster) -> None:
    cluster.result(ops.get("warm"))
    key = cluster.key_in(1)
    calls = [cluster.ask(ops.put(key, b"v", w=w)) for w in ("majority", "all", 1, "1", 3)]
    cluster.run(*calls)
    assert [(group.copies, len(group.operations)) for _, group in cluster.groups()] == [(-1, 1), (0, 1), (1, 2), (3, 1)]
    assert [call.outcome for call in calls] == [1, 2, 0, 0, 5]


def test_stale_read_from_any_replica_reports_staleness(cluster: FakeCluster) -> None:
    key = cluster.key_in(1)
    cluster.result(ops.put(key, b"v"))
    receipts = [cluster.result(ops.with_receipt(ops.get(key, r="any"))) for _ in range(6)]
    assert {receipt.node for receipt in receipts} == {"n1", "n2", "n3"}
    assert {(receipt.result, receipt.stale_ms) for receipt in receipts} == {(b"v", 5)}


@pytest.mark.parametrize(
    "request_", [ops.increment("k", w=1), ops.put("k", "v", if_absent=True, w=1), ops.put("k", "v", w=4)]
)
def test_impossible_write_level_is_rejected_before_sending(request_: ops.KeyRequest[int]) -> None:
    cluster = FakeCluster()
    rejected = cluster.result(request_)
    assert isinstance(rejected, errors.InvalidRequest)
    assert cluster.groups() == []


def test_indirect_client_sends_everything_to_given_node() -> None:
    cluster = FakeCluster(shards=3, given=("n2:1",), direct=False)
    cluster.result(ops.mput({b"k%d" % number: b"v" for number in range(50)}))
    assert {address for address, _ in cluster.groups()} == {"n2:1"}
    assert {frame.forwarding for _, frame in cluster.sent if isinstance(frame, RequestFrame)} == {True}


def test_client_with_one_address_contacts_all_leaders() -> None:
    cluster = FakeCluster(shards=3, given=("n2:1",))
    cluster.result(ops.get("warm"))
    cluster.run(for_ms=10)
    cluster.sent.clear()
    cluster.result(ops.mput({b"k%d" % number: b"v" for number in range(50)}))
    assert {address for address, _ in cluster.groups()} == {"n1:1", "n2:1", "n3:1"}


def test_idle_client_sends_nothing(cluster: FakeCluster) -> None:
    cluster.result(ops.put("k", "v"))
    cluster.run(for_ms=10)
    cluster.sent.clear()
    cluster.run(for_ms=600_000)
    assert cluster.sent == []


def test_client_requests_map_once(cluster: FakeCluster) -> None:
    for number in range(100):
        cluster.result(ops.put(b"k%d" % number, b"v"))
    assert cluster.count(MapRequest) == 1


def test_reused_request_is_rejected(cluster: FakeCluster) -> None:
    request = ops.increment("k")
    assert cluster.result(request) == 1
    assert isinstance(cluster.result(request), errors.InvalidRequest)
    assert len(cluster.effects) == 1


@pytest.mark.slow
def test_unsent_writes_end_by_deadline_without_effect(cluster: FakeCluster) -> None:
    cluster.result(ops.get("warm"))
    cluster.silent |= {"n1:1", "n2:1", "n3:1"}
    began_ms = cluster.now_ms
    calls = [
        cluster.ask(ops.put(b"k%d" % number, b"v"), timeout_ms=1_000 + number % 100)
        for number in range(limits.WINDOW_SEQUENCES + 500)
    ]
    cluster.run(*calls)
    sent = {operation.key for _, group in cluster.groups() for operation in group.operations}
    effects = {b"k%d" % number: call.outcome.effect for number, call in enumerate(calls)}
    assert {key for key, effect in effects.items() if effect == "unknown"} == sent
    assert set(effects.values()) == {"unknown", "none"}
    assert all(call.ended_ms - began_ms <= 1_110 + number % 100 for number, call in enumerate(calls))
