"""A lone request bypasses the router's queues. The router continues it as a retry if its first attempt fails."""

import pytest
from msgspec.structs import replace

from tests.core.client.fake_cluster import Call, FakeCluster
from zkv import limits
from zkv.core.client import operations as ops
from zkv.core.client.one_shard import KEYS_MAX
from zkv.core.client.request import WRITE, AtomicRequest, KeyRequest, SeparateBatches
from zkv.core.client.retry_policy import ATTEMPT_MS
from zkv.core.client.scan import Scan
from zkv.core.client.shortcut import UNUSUAL, Shortcut
from zkv.core.client.transactions.reservation import Reservation, ReserveCall
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.protocol.frames import ReplyFrame
from zkv.core.shard.atomic_batch import Append, CheckRange, CheckVersion
from zkv.core.shard.commands import EFFECT_NONE, MAJORITY, Put, Reason, Rejected, ScanGroup, Written
from zkv.core.shard.grants.reservations import AgeClock, EndReservation, Reserve, Reserved
from zkv.core.shard.key_layout import LARGE_HEADER, pack_row
from zkv.core.shard.large_values.messages import LargeValue, encode
from zkv.core.shardmap.messages import Partitioner
from zkv.errors import ConditionFailed, Conflict, Timeout, Unavailable

pytestmark = pytest.mark.rule(12)


class Cluster(FakeCluster):
    """`path` has a connection of its own."""

    def __init__(self, **options: object) -> None:
        super().__init__(**options)  # type: ignore[arg-type]
        assert self.result(ops.get("warm")) is None
        self.run(for_ms=100)
        self.sent.clear()
        self.path: Shortcut = self.router.new_shortcut()
        self.key = self.key_in(1)

    def send(self, request: KeyRequest[object], timeout_ms: int = 5_000) -> ReplyFrame:
        group = self.path.begin(request, self.now_ms + timeout_ms, self.now_ms)
        assert group is not None
        frame = self.reply_to(self.path.address, self.path.frame((group,)))
        assert isinstance(frame, ReplyFrame)
        return frame

    def short(self, request: KeyRequest[object]) -> object:
        frame = self.send(request)
        result = self.path.end(frame.replies[0], frame)
        return self.result(self.path.hand_over(frame.replies[0], frame)) if result is UNUSUAL else result


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


@pytest.mark.parametrize("options", [{}, {"given": ("n2:1",), "direct": False}], ids=["direct", "forwarded"])
def test_usual_calls_do_not_need_the_router(options: dict[str, object]) -> None:
    cluster = Cluster(**options)
    for key in (cluster.key_in(1), cluster.key_in(2)):
        assert cluster.short(ops.put(key, "1"))
        assert cluster.short(ops.increment(key, 2)) == 3
        assert cluster.short(ops.get(key)) == b"3"
        assert isinstance(cluster.short(ops.put(key, "2", if_absent=True)), ConditionFailed)
        assert cluster.short(ops.delete(key)) is True
    assert cluster.sent == []


def test_read_of_a_few_keys_is_short_only_within_one_shard() -> None:
    cluster = Cluster(partitioner=Partitioner.RANGE, splits=(b"m",))
    cluster.short(ops.put("b", "1"))
    assert cluster.short(ops.mget(["b", "a"])) == {b"b": b"1", b"a": None}
    assert cluster.short(ops.mget(["m"])) == {b"m": None}
    assert cluster.sent == []
    for keys in (["a", "m"], ["m", "a"], []):
        assert cluster.path.begin(ops.mget(keys), cluster.now_ms + 100, cluster.now_ms) is None


@pytest.mark.parametrize("keeps_headers", [False, True])
@pytest.mark.parametrize("kind", ["get", "mget", "scan"])
def test_header_reaches_only_a_caller_that_keeps_headers(kind: str, keeps_headers: bool) -> None:
    cluster, header = Cluster(partitioner=Partitioner.RANGE, splits=(b"m",)), LargeValue(7, 2, 2, b"ab")
    request = {"get": ops.get("a"), "mget": ops.mget(["a"]), "scan": Scan("default").next_request()}[kind]
    request.convert = lambda raw, _: raw
    request.keeps_headers = keeps_headers
    frame = cluster.send(request)
    reply = frame.replies[0]
    rows = ((b"a", 3, header),) if kind == "scan" else (pack_row(3, encode(header), LARGE_HEADER),)
    assert (cluster.path.end(replace(reply, rows=rows), frame) is UNUSUAL) is not keeps_headers


def batch_of(*operations: object, kind: type[AtomicRequest[object]] = AtomicRequest) -> KeyRequest[object]:
    return kind(WRITE, "default", MAJORITY, operations, lambda results, _: results, 100, single=False)


def test_batch_is_short_only_with_a_few_simple_operations_in_one_shard() -> None:
    cluster, put = Cluster(partitioner=Partitioner.RANGE, splits=(b"m",)), Put(b"a", b"")
    others = [batch_of(put, Put(b"m", b"")), batch_of(put, Append(b"a/", b"")), batch_of()]
    for request in (*others, batch_of(*[put] * (KEYS_MAX + 1)), batch_of(put, put, kind=SeparateBatches)):
        assert cluster.path.begin(request, cluster.now_ms + 100, cluster.now_ms) is None
    assert cluster.path.begin(batch_of(*[put] * KEYS_MAX), cluster.now_ms + 100, cluster.now_ms) is not None


def test_batch_keeps_a_number_for_each_operation_at_a_handover() -> None:
    cluster = Cluster(partitioner=Partitioner.RANGE, splits=(b"m",))
    for first in (1, 4):
        request = batch_of(CheckVersion(b"a", 0), Put(b"a", b""), Put(b"b", b""))
        group = cluster.path.begin(request, cluster.now_ms + 100, cluster.now_ms)
        [(part, _)] = cluster.path.hand_over(None, None).attempt.spans
        assert (group.batches[0].first, group.lowest) == (first, first)
        assert (part.first, part.sequences.first, part.sequences.unanswered) == (first, first, 3)


def test_other_requests_are_left_to_the_router(cluster: Cluster) -> None:
    submitted = ops.get("k")
    cluster.result(submitted)
    large = ops.put("k", bytes(limits.VALUE_BYTES_MAX + 1))
    others = [ops.get("k", table="other"), ops.get("k", r="any"), ops.put("k", "v", w="all")]
    others.append(ops.mget([cluster.key_in(1), cluster.key_in(2)]))
    for request in (*others, ops.append("k/", "v"), large, submitted):
        assert cluster.path.begin(request, cluster.now_ms + 100, cluster.now_ms) is None


def test_write_without_reply_is_retried_under_its_number(cluster: Cluster) -> None:
    for count in (1, 2, 3):
        cluster.send(ops.increment(cluster.key))
        assert cluster.result(cluster.path.hand_over(None, None)) == count
    assert len(cluster.effects) == 3
    assert [(group.first, group.retry) for _, group in cluster.groups()] == [(1, True), (2, True), (3, True)]
    assert len({client for client, _ in cluster.shards[1].applied}) == 1, "handovers create no sessions"


def test_router_accepts_the_reply_over_its_own_connection(cluster: Cluster) -> None:
    frame = cluster.send(ops.increment(cluster.key))
    call = cluster.ask(cluster.path.hand_over(None, None, is_lost=False))
    cluster.reply(cluster.path.address, frame, after_ms=50)
    cluster.run(call)
    assert (call.outcome, cluster.groups()) == (1, [])


def test_redirect_continues_at_the_new_leader(cluster: Cluster) -> None:
    cluster.set_leader(1, "n3", publish=False)
    assert cluster.short(ops.increment(cluster.key)) == 1
    assert cluster.short(ops.increment(cluster.key)) == 2
    assert [(address, group.retry) for address, group in cluster.groups()] == [("n3:1", False)]


def test_evicted_session_is_replaced(cluster: Cluster) -> None:
    floor = (1_800_000_000_000).to_bytes(6, "big")
    cluster.fault = lambda _, group: (
        Rejected(group.id, Reason.SESSION_EXPIRED, EFFECT_NONE, "evicted", floor=floor)
        if group.client[:6] <= floor
        else None
    )
    assert cluster.short(ops.increment(cluster.key)) == 1
    cluster.sent.clear()
    assert cluster.short(ops.increment(cluster.key)) == 2
    assert cluster.sent == []


def test_an_old_id_is_replaced_before_a_floor_reaches_it(cluster: Cluster) -> None:
    ids: list[bytes] = []
    cluster.fault = lambda _, group: ids.append(group.client)
    for count, pause_ms in enumerate((1, limits.CLIENT_ID_MS, 0), 1):
        assert cluster.short(ops.increment(cluster.key)) == count
        cluster.now_ms += pause_ms
    assert ids[0] == ids[1]
    assert int.from_bytes(ids[2][:6]) - int.from_bytes(ids[0][:6]) >= limits.CLIENT_ID_MS


def test_wait_ends_with_the_attempt_or_its_route(cluster: Cluster) -> None:
    cluster.send(ops.get(cluster.key))
    cluster.set_leader(2, "n3")
    cluster.run(for_ms=10)
    assert cluster.path.is_waiting(cluster.now_ms)
    assert not cluster.path.is_waiting(cluster.now_ms + ATTEMPT_MS)
    cluster.kill("n1:1")
    cluster.run(for_ms=1)
    assert not cluster.path.is_waiting(cluster.now_ms)
    assert cluster.path.begin(ops.get(cluster.key), cluster.now_ms + 100, cluster.now_ms) is None


def test_deadline_and_close_leave_the_effect_unknown(cluster: Cluster) -> None:
    cluster.send(ops.increment(cluster.key), timeout_ms=10)
    cluster.run(for_ms=10)
    late = cluster.result(cluster.path.hand_over(None, None))
    cluster.send(ops.increment(cluster.key))
    cluster.router.submit(cluster.path.hand_over(None, None), Call(), cluster.now_ms + 100, cluster.now_ms)
    [(_, closed)] = cluster.router.abandon()
    assert (type(late), late.effect, type(closed), closed.effect) == (Timeout, "unknown", Unavailable, "unknown")
    assert cluster.groups() == []


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("options", [{}, {"partitioner": Partitioner.RANGE, "splits": (b"m",)}], ids=["hash", "range"])
def test_scan_returns_each_row_once_across_shards_and_new_leaders(options: dict[str, object], reverse: bool) -> None:
    cluster, keys = Cluster(**options), [bytes([letter]) for letter in b"abcdefmnopqr"]
    cluster.result(ops.mput(dict.fromkeys(keys, b"")))
    cluster.sent.clear()
    scan, found = Scan("default", start=b"b", page_size=2, reverse=reverse), []
    while (request := scan.next_request()) is not None:
        scan.add_page(page := cluster.short(request))
        if page.rows and not found:
            for shard in (1, 2):
                cluster.set_leader(shard, "n3", publish=False)
        found += [key for key, _, _ in page.rows]
    assert sorted(found) == keys[1:]
    assert 1 <= len(cluster.groups(ScanGroup)) <= 2, "only a rejected page needs the router"


def test_reads_go_together_only_to_one_node_and_without_a_write(cluster: Cluster) -> None:
    times, first = (cluster.now_ms + 100, cluster.now_ms), ops.get(cluster.key)
    for other in (ops.get(cluster.key_in(2)), ops.put(cluster.key, ""), ops.get("k", r="any")):
        assert cluster.path.begin_reads([first, other], *times) is None
        assert (first.deadline_ms, other.deadline_ms) == (0, 0)
    paths, message = cluster.path.begin_reads([first, ops.mget([cluster.key])], *times)
    frame = cluster.reply_to(paths[0].address, message)
    assert paths[0].end(frame.replies[0], frame) is None
    assert cluster.result(paths[1].hand_over(None, None)) == {cluster.key: None}
    assert len({paths[0].id, paths[1].id, cluster.path.begin(ops.get("k"), *times).id}) == 3


def test_commit_is_short_only_with_all_keys_and_ranges_in_one_shard() -> None:
    cluster = Cluster(partitioner=Partitioner.RANGE, splits=(b"m",))

    def is_short(check: object, table: str = "default") -> bool:
        request = commit_request([(table, check)], [("default", Put(b"a", b""))])
        return cluster.path.begin(request, cluster.now_ms + 100, cluster.now_ms) is not None

    assert [is_short(CheckRange(b"a", end, 0, 0)) for end in (b"m", b"m0", b"")] == [True, False, False]
    assert [is_short(CheckVersion(key, 0)) for key in (b"l", b"m")] == [True, False]
    assert not is_short(CheckVersion(b"l", 0), "other")


def test_commit_that_only_checks_rows_reads_them_again(cluster: Cluster) -> None:
    checks = [("default", CheckVersion(cluster.key, cluster.short(ops.put(cluster.key, "1"))))]
    assert cluster.short(commit_request(checks, [])) is None
    cluster.short(ops.put(cluster.key, "2"))
    assert isinstance(cluster.short(commit_request(checks, [])), Conflict)
    assert cluster.sent == []
    cluster.send(commit_request(checks, []))
    assert isinstance(cluster.result(cluster.path.hand_over(None, None)), Conflict)


def reserve(cluster: Cluster) -> tuple[Reservation, tuple[object, ...]]:
    """Begin to reserve a key, and return the request groups."""
    holding, rows = Reservation(0), [("default", cluster.key)]
    group = cluster.path.begin(ReserveCall(holding, rows, rows, [], 2_000), cluster.now_ms + 5_000, cluster.now_ms)
    return holding, cluster.path.frame((group,)).groups


def test_reservation_waits_beyond_an_attempt_and_ends_with_its_commit(cluster: Cluster) -> None:
    path, frame = cluster.path, ReplyFrame(0, "n1", ())
    holding, _ = reserve(cluster)
    assert [path.is_waiting(cluster.now_ms + ms) for ms in (2_000, 2_000 + ATTEMPT_MS)] == [True, False]
    assert path.end(Reserved(path.id, True, ((cluster.key, None),)), frame) == {("default", cluster.key): (None, 0)}
    request = commit_request([], [("default", Put(cluster.key, b""))])
    request.reservation = holding
    end, batch = path.frame((path.begin(request, cluster.now_ms + 100, cluster.now_ms),)).groups
    assert end == EndReservation(0, batch.shard, batch.range_version, 0, holding.holder, batch.client, batch.first)
    assert path.end(Written(path.id, (1,), True, (1, 2)), frame) is None
    assert (holding.is_held, holding.shards) == (True, {})


@pytest.mark.parametrize("is_lost", [False, True])
def test_router_awaits_an_adopted_reservation_unless_its_reply_is_lost(cluster: Cluster, is_lost: bool) -> None:
    holding, _ = reserve(cluster)
    call = cluster.ask(cluster.path.hand_over(None, None, is_lost=is_lost))
    cluster.reply(cluster.path.address, ReplyFrame(0, "n1", (Reserved(cluster.path.id, True),)), after_ms=900)
    cluster.run(call)
    assert (call.outcome, holding.is_held, [*holding.shards], cluster.groups(Reserve)) == ({}, not is_lost, [1], [])


def test_reservation_advances_the_age_clock_of_the_client(cluster: Cluster) -> None:
    first, (comparison, _) = reserve(cluster)
    cluster.path.note_other(AgeClock(comparison.id, comparison.now_ms + 777), cluster.now_ms)
    cluster.path = cluster.router.new_shortcut()
    assert reserve(cluster)[0].began_ms == first.began_ms + 777
