"""Snapshots of one client: attempts, lost replies, renewal, and nodes of an older version."""

from collections.abc import Callable

import pytest

from tests.core.client.fake_cluster import FakeCluster
from tests.core.client.fake_shards import REQUEST_LOST
from zkv.core.client.admin import create_table, drop_table
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.client.transactions.snapshot_requests import CloseRequest, PageRequest, SnapshotEntry, SnapshotRequest
from zkv.core.message import Message
from zkv.core.shard.commands import EFFECT_NONE, Reason, Rejected
from zkv.core.shard.key_layout import pack_row
from zkv.core.shard.read_views.messages import (
    KEPT_MS,
    PauseWrites,
    RenewSnapshot,
    ResumeWrites,
    SnapshotPage,
    SnapshotRows,
    WritesPaused,
    WritesResumed,
)
from zkv.core.shard.request_groups import Group, GroupReply
from zkv.core.shard.transactions.records import TransactionId
from zkv.errors import AccessDeniedError, NoSuchTable, SnapshotGone, Timeout, Unavailable
from zkv.ids import NodeId, TableId

pytestmark = pytest.mark.rule(35)


class SnapshotCluster(FakeCluster):
    """`answers` can replace the reply to a group."""

    def __init__(self) -> None:
        super().__init__()
        self.taken: list[Group] = []
        self.answers: Callable[[Group], GroupReply | str | None] = lambda group: None
        self.fault = self._serve

    def _serve(self, address: str, group: Group) -> GroupReply | str | None:
        self.taken.append(group)
        reply = self.answers(group)
        if reply is not None:
            return reply
        match group:
            case PauseWrites():
                return WritesPaused(group.id, NodeId(self.names[address]), 7, (), ())
            case ResumeWrites():
                return WritesResumed(group.id, True)
            case SnapshotPage():
                return SnapshotRows(group.id, ((b"k", pack_row(3, b"v")),), False)
            case _:
                return REQUEST_LOST

    def sent_of(self, kind: type[Message]) -> list[Message]:
        """The groups of this kind, in order."""
        return [group for group in self.taken if isinstance(group, kind)]


def opened(cluster: FakeCluster) -> OpenSnapshot:
    snapshot = cluster.result(SnapshotRequest(["default"]))
    assert isinstance(snapshot, OpenSnapshot), snapshot
    return snapshot


def test_snapshot_is_taken_again_until_all_shards_confirm_it() -> None:
    cluster = SnapshotCluster()
    attempts: dict[int, None] = {}

    def answers(group: Group) -> GroupReply | None:
        if isinstance(group, PauseWrites):
            attempts[group.snapshot] = None
            if len(attempts) == 2:
                return Rejected(group.id, Reason.UNAVAILABLE, EFFECT_NONE, "no leader")
        if isinstance(group, ResumeWrites) and len(attempts) == 1:
            return WritesResumed(group.id, group.shard != 1)
        return None

    cluster.answers = answers
    snapshot = opened(cluster)
    assert snapshot.newest == 8
    assert len(attempts) == 3
    dropped = {group.snapshot for group in cluster.taken if isinstance(group, RenewSnapshot) and not group.is_open}
    assert [*attempts] == [*sorted(dropped, key=[*attempts].index), snapshot.number]


def test_client_that_was_paused_beyond_its_deadline_sends_valid_frames() -> None:
    cluster = SnapshotCluster()
    call = cluster.ask(SnapshotRequest(["default"]), timeout_ms=500)
    while not cluster.sent_of(PauseWrites):
        cluster.run(for_ms=1)
    cluster.now_ms += 1_000  # the replies arrive meanwhile
    cluster.run(for_ms=100)
    assert isinstance(call.outcome, Timeout)
    assert {group.budget_ms for group in cluster.sent_of(ResumeWrites)} == {0}


def test_transaction_of_another_table_adds_its_shards() -> None:
    cluster = SnapshotCluster()
    cluster.result(create_table("other", 5, shards=2))
    other = cluster.tables["other"].table
    transaction = TransactionId(b"c" * 16, 5)

    def answers(group: Group) -> GroupReply | None:
        if not isinstance(group, PauseWrites):
            return None
        table = cluster.shards[group.shard].info.table
        commits = (transaction,) if table == other else ()
        prepared = ((transaction, TableId(other)),) if group.shard == 1 else ()
        return WritesPaused(group.id, NodeId("n1"), 7, prepared, commits)

    cluster.answers = answers
    assert list(opened(cluster).tables) == ["default"]
    committed = {group.shard: group.committed for group in cluster.taken if isinstance(group, ResumeWrites)}
    assert committed.pop(next(iter(cluster.shards))) == (transaction,)
    assert set(committed.values()) == {()}
    assert len(committed) == len(cluster.shards) - 1


def test_snapshot_does_not_wait_for_a_commit_table_that_was_dropped() -> None:
    cluster = SnapshotCluster()
    cluster.result(create_table("other", 5, shards=1))
    other, own = cluster.tables["other"].table, set(list(cluster.shards)[:-1])

    def answers(group: Group) -> GroupReply | str | None:
        if not isinstance(group, PauseWrites) or "other" not in cluster.tables:
            return None
        prepared = ((TransactionId(b"c" * 16, 5), TableId(other)),)
        return WritesPaused(group.id, NodeId("n1"), 7, prepared, ()) if group.shard in own else REQUEST_LOST

    cluster.answers = answers
    call = cluster.ask(SnapshotRequest(["default"]))
    cluster.run(for_ms=300)
    assert any(group.shard not in own for group in cluster.taken)
    cluster.result(drop_table("other"))
    cluster.run(call)
    assert isinstance(call.outcome, OpenSnapshot)


def test_lost_page_is_asked_again_and_a_dropped_one_is_an_error() -> None:
    cluster = SnapshotCluster()
    snapshot = opened(cluster)
    pin = snapshot.tables["default"][1][0]
    lost = [REQUEST_LOST]
    cluster.answers = lambda group: lost.pop() if lost and isinstance(group, SnapshotPage) else None
    page = cluster.result(PageRequest(snapshot.number, pin, 1, "default"))
    assert page == ((SnapshotEntry(b"k", b"v", 3, None),), False)
    assert len(cluster.sent_of(SnapshotPage)) == 2
    cluster.answers = lambda group: SnapshotRows(group.id, is_gone=True)
    assert isinstance(cluster.result(PageRequest(snapshot.number, pin, 2, "default")), SnapshotGone)
    cluster.answers = lambda group: REQUEST_LOST
    assert isinstance(cluster.result(PageRequest(snapshot.number, pin, 2, "default")), Unavailable)


def test_open_snapshot_is_renewed_until_it_is_closed() -> None:
    cluster = SnapshotCluster()
    snapshot = opened(cluster)
    nodes = {pin.node for pin in snapshot.tables["default"][1]}
    cluster.run(for_ms=2 * KEPT_MS)
    renewals = [group for group in cluster.taken if isinstance(group, RenewSnapshot)]
    assert len(renewals) >= 10 * len(nodes)
    assert {group.node for group in renewals if group.is_open} == nodes
    assert cluster.result(CloseRequest(snapshot.number)) is None
    cluster.taken.clear()
    cluster.run(for_ms=2 * KEPT_MS)
    assert [group.is_open for group in cluster.taken if isinstance(group, RenewSnapshot)] == [False] * len(nodes)


def test_snapshot_without_an_owner_is_closed() -> None:
    cluster = SnapshotCluster()
    cluster.result(SnapshotRequest(["default"]))
    cluster.run(for_ms=2 * KEPT_MS)
    renewals = [group for group in cluster.taken if isinstance(group, RenewSnapshot)]
    assert renewals
    assert not any(group.is_open for group in renewals)


def test_a_missing_right_ends_the_request_at_once() -> None:
    cluster = SnapshotCluster()
    denied = "user ann has no right to read table default"
    cluster.answers = lambda group: Rejected(group.id, Reason.ACCESS_DENIED, EFFECT_NONE, denied)
    error = cluster.result(SnapshotRequest())
    assert isinstance(error, AccessDeniedError)
    assert error.what == denied
    cluster.answers = lambda group: None
    snapshot = opened(cluster)
    cluster.answers = lambda group: Rejected(group.id, Reason.ACCESS_DENIED, EFFECT_NONE, denied)
    page = cluster.result(PageRequest(snapshot.number, snapshot.tables["default"][1][0], 1, "default"))
    assert isinstance(page, AccessDeniedError)


def test_missing_table_is_an_error() -> None:
    assert isinstance(SnapshotCluster().result(SnapshotRequest(["missing"])), NoSuchTable)


def test_missing_commit_table_does_not_count_as_an_abort() -> None:
    cluster = SnapshotCluster()
    prepared = ((TransactionId(b"c" * 16, 5), TableId(99)),)
    cluster.answers = lambda group: (
        WritesPaused(group.id, NodeId("n1"), 7, prepared, ()) if isinstance(group, PauseWrites) else None
    )
    error = cluster.result(SnapshotRequest(["default"]))
    assert isinstance(error, Timeout)
    assert not cluster.sent_of(ResumeWrites)


@pytest.mark.parametrize("names", [(), ("default", "other")])
def test_table_that_is_dropped_after_the_moment_stays_in_the_snapshot(names: tuple[str, ...]) -> None:
    """Otherwise a row that was moved out of it after the moment would be in no table of the snapshot."""
    cluster = SnapshotCluster()
    cluster.result(create_table("other", 5, shards=1))
    cluster.answers = lambda group: REQUEST_LOST if isinstance(group, ResumeWrites) else None
    call = cluster.ask(SnapshotRequest(names))
    cluster.run(for_ms=50)
    assert cluster.sent_of(ResumeWrites)
    cluster.result(drop_table("other"))
    cluster.answers = lambda group: None
    cluster.run(call)
    assert set(call.outcome.tables) == {"default", "other"}
