"""Transactions in tiny parts on a simulated cluster, with one event at a chosen moment (rule 54)."""

from collections.abc import Callable, Iterator
from itertools import chain
from typing import Any

import pytest

from tests.core.client.large_commits import PUTS, ROWS, TABLE, Site
from zkv import limits
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.changefeeds.changefeed import Changefeed
from zkv.core.client.transactions.part_plan import participants_of, plan_parts
from zkv.core.client.transactions.snapshot_requests import SnapshotRequest, TableReader
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.node.read_views.pinned_shard import PinnedShard
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import Role
from zkv.core.shard.atomic_batch import Append, CheckRange, CheckVersion, PutWithTtl
from zkv.core.shard.commands import Delete, Increment, Put, PutIf
from zkv.errors import ConditionFailed, Conflict, Overloaded, Timeout, TooLarge, ZkvError
from zkv.lab.sim.environment.world import MS, SECOND
from zkv.lab.sim.faults.swarm import small_limits


@pytest.fixture
def site() -> Iterator[Site]:
    with small_limits({"PART_OPERATIONS_MAX": 2, "PART_MS": 5}):
        yield Site()


def kill_leader(site: Site) -> None:
    def leads_parts(node: Any) -> bool:
        hosted = node.node.host.hosted.values()
        return any(one.replica.role is Role.LEADER and one.machine.transactions.prepared for one in hosted)

    site.cluster.kill(next(filter(leads_parts, site.cluster.alive())), power=True)


EVENTS: dict[str, Callable[[Site], object]] = {
    "split": lambda site: site.other.send_admin(admin.split_table(TABLE, b"b"), 10_000, lambda result: None),
    "merge": lambda site: site.other.send_admin(admin.merge_shards(TABLE, b"r"), 10_000, lambda result: None),
    "failover": kill_leader,
}


@pytest.mark.slow
@pytest.mark.parametrize("phase", ["preparing", "applying"])
@pytest.mark.parametrize("event", EVENTS)
def test_event_amid_the_parts_loses_none(site: Site, event: str, phase: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PART_MS", 50)
    results = site.begin()
    site.until_amid(phase)
    EVENTS[event](site)
    site.until(lambda: results)
    assert results == [None]
    assert site.rows() == ROWS


def test_split_waits_for_a_large_transaction_and_precedes_the_next(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SPLIT_PREPARED_BYTES", 1_000)
    results = site.begin()
    site.until_amid("preparing")
    replicas = len(site.tables())
    EVENTS["split"](site)
    site.until(lambda: results)
    assert (results, len(site.tables())) == ([None], replicas)
    assert site.commit([Put(b"c%d" % number, b"") for number in range(4)]) is None
    assert len(site.tables()) > replicas


def test_client_that_ends_amid_the_parts_leaves_nothing(site: Site) -> None:
    site.begin()
    site.until_amid("preparing")
    site.writer.crash()
    assert site.rows() == {}


def test_failed_condition_in_a_late_part_releases_all_parts_at_once(site: Site) -> None:
    assert isinstance(site.commit([*PUTS, PutIf(b"b999", b"", 7)]), ConditionFailed)
    assert isinstance(site.commit(PUTS, reads=(CheckVersion(b"a059", 7),)), Conflict)  # in the part that commits
    began_us = site.world.now_us
    assert site.rows() == {}
    assert site.world.now_us - began_us < SECOND  # before the locks count as abandoned


def test_reads_see_all_parts_or_none(site: Site) -> None:
    site.begin()
    site.until_amid("preparing")
    assert site.ask(ops.get(b"b001", table=TABLE)) is None
    site.until_amid("applying")
    assert site.ask(ops.get(b"b059", table=TABLE)) == b"v"


@pytest.mark.rule(30)
def test_commit_record_outlives_all_parts(site: Site) -> None:
    site.begin()
    site.until_amid("applying")

    def has_no_record() -> bool:
        return not any(table.commits for table in site.tables())

    site.until(lambda: has_no_record() or not any(table.prepared for table in site.tables()))
    assert not has_no_record()


def test_snapshot_has_the_parts_that_are_not_applied_yet(site: Site) -> None:
    site.begin()
    site.until_amid("applying")
    reader, rows = TableReader(site.ask(SnapshotRequest([TABLE])), TABLE), {}
    while (request := reader.next_request()) is not None:
        reader.add_page(page := site.ask(request))
        rows |= {entry.key: entry.value for entry in page.entries}
    assert rows == ROWS


def test_snapshot_has_all_parts_without_their_commit_record(site: Site) -> None:
    """That is so after the table of the commit shard was dropped."""
    site.begin()
    site.until_amid("applying")
    hosts = [node.node.host for node in site.cluster.alive()]
    host, machine = next(
        (host, one.machine) for host in hosts for one in host.hosted.values() if one.machine.transactions.decided
    )
    pinned = PinnedShard(machine, host.rows, EntryId(0, 0))
    pinned.open(committed=())
    assert [key for key, _ in pinned.page(1)[0]] == sorted(filter(machine.descriptor.owns, ROWS))


def changed_keys(site: Site, feed: Changefeed) -> list[bytes]:
    site.rows()
    site.ask(ops.put(b"a-end", b"", table=TABLE))
    keys: list[bytes] = []
    while b"a-end" not in keys:
        keys += [change.key for change in site.ask(feed.next_request()).changes]
    return [key for key in keys[: keys.index(b"a-end")] if key < b"r"]


@pytest.mark.rule(54)
def test_changefeed_has_the_parts_of_a_shard_in_order_or_none_of_them(site: Site) -> None:
    early, late = (Changefeed(TABLE, prefix=None, keep_s=60, after=None) for _ in range(2))
    site.ask(early.start_request())
    site.begin()
    site.until_amid("applying")
    site.ask(late.start_request())
    assert changed_keys(site, early) == [key for key in ROWS if key < b"r"]
    assert changed_keys(site, late) == []


def test_operations_on_a_key_keep_their_order_across_parts(site: Site) -> None:
    first = [Put(b"n", b"5"), Put(b"gone", b""), PutWithTtl(b"ttl", b"", 60_000)]
    last = [*[Increment(b"n", 1)] * 3_000, Delete(b"gone")]
    assert site.commit([*first, *PUTS, *last], reads=(CheckRange(b"a", b"o", 0, 0),)) is None
    assert site.rows() == ROWS | {b"n": b"3005", b"ttl": b""}
    assert site.ask(ops.get_entry(b"ttl", table=TABLE)).ttl_s > 50


@pytest.mark.parametrize(("rows", "result"), [(0, type(None)), (1, Conflict)])
def test_range_is_checked_after_writes_outside_it(site: Site, rows: int, result: type) -> None:
    site.rows()
    site.other.router.endpoints.distance_ms = 500
    assert type(site.commit([Put(b"u", b"")], reads=(Put(b"a", b""), CheckRange(b"u", b"v", rows, 0)))) is result
    assert len(site.rows()) == (0 if rows else 2)


def test_distant_client_commits_whole_what_cannot_be_cut(site: Site) -> None:
    site.rows()
    site.other.router.endpoints.distance_ms = 500
    assert site.commit([Put(b"u", b"")], reads=(Delete(b"a"), CheckRange(b"a", b"b", 0, 0))) is None
    assert site.rows() == {b"u": b""}


def test_reads_alone_are_validated_in_slices(site: Site) -> None:
    site.commit(PUTS[:30])
    checks = tuple(CheckVersion(put.key, site.ask(ops.get_entry(put.key, table=TABLE)).version) for put in PUTS[:30])
    assert site.commit([], reads=checks) is None
    site.ask(ops.delete(checks[-1].key, table=TABLE))
    assert isinstance(site.commit([], reads=checks), Conflict)


@pytest.mark.slow
def test_each_part_has_the_whole_timeout(site: Site) -> None:
    def ask(request: object) -> tuple[object, int]:
        began_us = site.world.now_us
        return site.ask(request, timeout_ms), (site.world.now_us - began_us) // MS

    writes, timeout_ms = [(TABLE, one) for one in PUTS], 10_000
    timeout_ms = ask(commit_request((), writes))[1] // 3
    site.rows()
    result, taken_ms = ask(commit_request((), writes))
    assert (result, taken_ms > timeout_ms) == (None, True)
    limited = commit_request((), [(TABLE, Delete(key)) for key in ROWS])
    limited.extension_ms = timeout_ms // 2
    site.rows()
    error, _ = ask(limited)
    assert isinstance(error, Timeout)
    assert (error.effect, site.rows()) == ("none", ROWS)


@pytest.mark.slow
@pytest.mark.parametrize("event", EVENTS)
def test_parts_have_large_values(site: Site, event: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PART_MS", 50)
    with small_limits({"VALUE_BYTES_MAX": 100, "PIECE_BYTES": 100, "REPLACED_PIECES_MS": 1}):
        large = {key: key * 80 for key in (b"a000", b"a030", b"b059", b"t000", b"t059")}
        writes = [(TABLE, Put(key, value)) for key, value in (ROWS | large).items()]
        failing = commit_request((), [*writes, (TABLE, PutIf(b"b999", b"", 7))])
        assert isinstance(site.ask(failing), ConditionFailed)
        assert site.rows() == {}
        results: list[object] = []
        site.writer.send_admin(commit_request((), writes), 10_000, results.append)
        site.until_amid("applying")
        EVENTS[event](site)
        site.until(lambda: results)
        assert (results, site.rows()) == ([None], ROWS | large)
        hosted = [one for node in site.cluster.alive() for one in node.node.host.hosted.values()]
        site.until(lambda: not any(one.machine.uploads.unnamed for one in hosted if one.machine is not None))
        assert site.rows() == ROWS | large


def test_node_refuses_parts_above_its_memory(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PREPARED_BYTES_PER_NODE_MAX", 3_000)
    error = site.ask(commit_request((), [(TABLE, one) for one in PUTS]), timeout_ms=500)
    assert (type(error), error.effect) == (Overloaded, "none")
    assert site.rows() == {}


def test_limits_are_named_before_any_part_is_sent(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    many = [Put(b"%d" % number, b"") for number in range(limits.BATCH_OPERATIONS_MAX)]
    errors: list[ZkvError] = [
        site.commit([*many, Append(b"log/", b"")]),
        site.commit([*many, CheckRange(b"9", b"b", 0, 0)]),
        site.commit([PutIf(b"k", b"", 0)] * (limits.BATCH_OPERATIONS_MAX + 1)),
    ]
    assert all(str(limits.BATCH_OPERATIONS_MAX) in error.what for error in errors)
    monkeypatch.setattr(limits, "TRANSACTION_SHARDS_MAX", 1)
    errors.append(site.commit(PUTS))
    assert {(type(error), error.effect) for error in errors} == {(TooLarge, "none")}
    with pytest.raises(TooLarge, match="the maximum is 250000"):
        commit_request((), [(TABLE, PUTS[0])] * 250_001)
    with pytest.raises(TooLarge, match="the maximum is 67108864"):
        commit_request((), [(TABLE, Put(b"k", bytes(2**20)))] * 64)
    assert not any(table.prepared for table in site.tables())


def test_participants_with_long_keys_fit_an_entry_and_cover_them(site: Site) -> None:
    site.rows()
    keys = [letter + bytes(4_000) + b"%d" % number for letter in (b"a", b"t") for number in range(3)]
    with pytest.raises(StopIteration) as end:
        next(plan_parts([(TABLE, Put(key, b"")) for key in keys], site.other.router.map_cache.map))
    participants = participants_of(end.value.value * 2_048)
    assert max(map(len, chain.from_iterable((one.start, one.end) for one in participants))) <= 64
    assert all(any(one.start <= key < one.end for one in participants) for key in keys)


def test_transaction_that_exceeds_the_window_of_its_session_is_sent_in_parts() -> None:
    with small_limits({"WINDOW_SEQUENCES": 8}):
        site = Site()
        assert not isinstance(site.commit([*PUTS[:12]]), ZkvError)
        assert len(site.rows()) == 12
