"""Three nodes and one shard: requests, forwarding, levels, leases, restarts and lost disks, without a socket."""

from typing import Any

import pytest
from msgspec import structs

from tests.core.node.requests import ME, read, results, rows, write
from tests.core.node.three_nodes import CLIENT, NAMES, SHARD, Trio
from zkv import limits
from zkv.core.client.write_sessions import timestamp_above
from zkv.core.node.turn_contract import NodeConditions
from zkv.core.protocol import messages as m
from zkv.core.protocol.frames import ReplyFrame
from zkv.core.raft.messages import AppendRequest
from zkv.core.shard.commands import (
    EFFECT_NONE,
    EFFECT_UNKNOWN,
    ConditionError,
    Failed,
    Increment,
    Incremented,
    Page,
    Put,
    PutIf,
    Reason,
    Rejected,
    ScanGroup,
    Values,
    WriteGroup,
    Written,
    invalid_write_level,
)
from zkv.core.shard.key_layout import Row
from zkv.core.shard.request_groups import GroupReply
from zkv.core.shard.sessions import client_id_birth_max
from zkv.ids import ClientId

pytestmark = pytest.mark.promise("durable")


@pytest.fixture
def trio() -> Trio:
    return Trio()


def test_read_reply_is_ready_before_turn_ends(trio: Trio) -> None:
    leader = trio.leader()
    node = trio.machines[leader].node
    trio.ask(leader, read(*[b"k%d" % number for number in range(15)]))
    trio.ask(leader, read(b"k"))
    [(origin, answers)] = node.take_ready_replies()
    assert origin == CLIENT
    assert isinstance(answers, ReplyFrame)
    assert [len(answer.rows) for answer in answers.replies if isinstance(answer, Values)] == [15, 1]
    assert node.take_ready_replies() == node.turn().answers == []


def test_write_on_majority_is_acknowledged_and_readable(trio: Trio) -> None:
    leader = trio.leader()
    answer = trio.answer(leader, write(1, Put(b"k", b"v")))[0]
    assert isinstance(answer, Written)
    assert answer.results == (1,)
    assert answer.committed
    assert len(answer.holders) >= 2
    assert rows(trio.answer(leader, read(b"k", b"z"))[0]) == (Row(1, b"v"), None)


def test_request_to_any_node_is_forwarded_to_leader(trio: Trio) -> None:
    trio.leader()
    for number, name in enumerate(NAMES, 1):
        assert results(trio.answer(name, write(number, Increment(b"n", 1)))[0]) == (Incremented(number, number),)
        assert rows(trio.answer(name, read(b"n"))[0]) == (Row(number, b"%d" % number),)


def test_write_on_leader_only_is_not_acknowledged(trio: Trio) -> None:
    leader = trio.leader()
    for other in trio.others(leader):
        trio.machines[other].slow_disk = True
    trio.ask(leader, write(1, Put(b"k", b"v")))
    trio.pass_ms(300)
    assert trio.answers[leader] == []
    slow = trio.others(leader)[0]
    trio.machines[slow].slow_disk = False
    trio.run(lambda: len(trio.answers[leader]) == 1)
    assert results(trio.answers[leader][0]) == (1,)


def test_w_one_replies_uncommitted_after_leader_flush(trio: Trio) -> None:
    leader = trio.leader()
    for other in trio.others(leader):
        trio.machines[other].slow_disk = True
    trio.machines[leader].slow_disk = True
    trio.ask(leader, write(1, Put(b"k", b"v"), copies=1))
    trio.pass_ms(100)
    assert trio.answers[leader] == [], "the write is not on the disk of the leader yet"
    trio.machines[leader].slow_disk = False
    trio.run(lambda: len(trio.answers[leader]) == 1)
    answer = trio.answers[leader][0]
    assert isinstance(answer, Written)
    assert (answer.results, answer.committed) == ((0,), False)
    refused = trio.answer(leader, write(2, PutIf(b"k", b"v", 0), copies=1))[0]
    assert isinstance(refused, Rejected)
    assert refused.reason is Reason.BAD_REQUEST


def test_w_all_waits_for_every_voter_or_times_out(trio: Trio) -> None:
    leader = trio.leader()
    slow = trio.others(leader)[0]
    trio.machines[slow].slow_disk = True
    trio.ask(leader, write(1, Put(b"k", b"v"), copies=0))
    trio.pass_ms(300)
    assert trio.answers[leader] == []
    trio.machines[slow].slow_disk = False
    trio.run(lambda: len(trio.answers[leader]) == 1)
    answer = trio.answers[leader][0]
    assert isinstance(answer, Written)
    assert len(answer.holders) == 3
    trio.machines[slow].slow_disk = True
    late = trio.answer(leader, write(2, Put(b"k", b"w"), copies=0))[0]
    assert isinstance(late, Rejected)
    assert (late.reason, late.effect) == (Reason.LEVEL_NOT_REACHED, 1)


def test_w_all_does_not_wait_for_deferred_appends() -> None:
    trio = Trio(gather_ms=1_000)
    leader = trio.leader()
    trio.answer(leader, write(1, Put(b"k", b"v")))
    asked_ms = trio.now_ms
    trio.answer(leader, write(2, Put(b"k", b"w"), copies=0))
    assert trio.now_ms - asked_ms < 100


def test_deferred_append_is_sent_with_commit_notice() -> None:
    trio = Trio(gather_ms=1_000)
    leader = trio.leader()
    trio.pass_ms(60)
    trio.answer(leader, write(1, Put(b"k", b"v")))
    asked_ms = trio.now_ms
    hosts = [machine.node.host for machine in trio.machines.values()]
    last = trio.machines[leader].node.host.hosted[SHARD].replica.last
    held = [host.hosted[SHARD].replica.last == last for host in hosts]
    assert sorted(held) == [False, True, True]
    trio.run(lambda: all(host.hosted[SHARD].replica.last == last for host in hosts), step_ms=1)
    assert trio.now_ms - asked_ms < 30


def test_write_with_silent_follower_commits_soon() -> None:
    trio = Trio(gather_ms=50)
    leader = trio.leader()
    trio.pass_ms(60)
    took_ms = []
    for number, silent in enumerate(trio.others(leader), 1):
        trio.machines[silent].paused = True
        asked_ms = trio.now_ms
        trio.answer(leader, write(number, Put(b"k", b"v")))
        took_ms.append(trio.now_ms - asked_ms)
        trio.machines[silent].paused = False
        trio.pass_ms(60)
    assert 50 <= max(took_ms) < 80, "the silent follower was in the first group once"


def test_retry_after_failover_is_not_applied_again(trio: Trio) -> None:
    leader = trio.leader()
    trio.answer(leader, write(1, Increment(b"n", 1)))
    trio.machines[leader].paused = True
    trio.run(lambda: any(trio.leads(name) for name in trio.others(leader)))
    second = next(name for name in trio.others(leader) if trio.leads(name))
    assert results(trio.answer(second, write(1, Increment(b"n", 1), retry=True))[0]) == (Incremented(1, 1),)
    assert rows(trio.answer(second, read(b"n"))[0]) == (Row(1, b"1"),)


@pytest.mark.parametrize("touched", [False, True], ids=["between turns", "touched after its last turn"])
def test_paused_leader_serves_no_stale_read(trio: Trio, *, touched: bool) -> None:
    """Also if the replica was changed between two turns, for example because its disk is full."""
    leader = trio.leader()
    trio.answer(leader, write(1, Put(b"k", b"old")))
    host = trio.machines[leader].node.host
    if touched:
        host.activate(host.hosted[SHARD])
    trio.machines[leader].paused = True
    trio.run(lambda: any(trio.leads(name) for name in trio.others(leader)))
    second = next(name for name in trio.others(leader) if trio.leads(name))
    trio.answer(second, write(2, Put(b"k", b"new")))
    machine = trio.machines[leader]
    machine.inbox.clear()  # without messages, only its clock shows that the lease has expired
    machine.node.tick(trio.now_ms)
    trio.ask(leader, read(b"k"))
    machine.paused = False
    trio.run(lambda: bool(trio.answers[leader][1:]))
    answer = trio.answers[leader][-1]
    assert isinstance(answer, Rejected) or rows(answer) == (Row(2, b"new"),)


def test_acknowledged_writes_survive_power_loss_of_all_nodes(trio: Trio) -> None:
    leader = trio.leader()
    for number in range(1, 21):
        trio.answer(
            leader,
            write(number, Put(b"k%d" % number, b"v"), Increment(b"n", 1))
            if number == 1
            else write(number + 1, Put(b"k%d" % number, b"v")),
        )
    for name in NAMES:
        trio.crash(name)
    leader = trio.leader()
    found = rows(trio.answer(leader, read(*[b"k%d" % number for number in range(1, 21)], b"n"))[0])
    assert [row.value if row else None for row in found] == [b"v"] * 20 + [b"1"]


def test_uncommitted_entry_is_not_applied_at_restart(trio: Trio) -> None:
    old = trio.leader()
    trio.answer(old, write(1, Put(b"k", b"first")))
    for other in trio.others(old):
        trio.cut(old, other)
    trio.ask(old, write(2, Put(b"k", b"never committed")))
    trio.run(lambda: any(trio.leads(name) for name in trio.others(old)))
    new = next(name for name in trio.others(old) if trio.leads(name))
    trio.crash(old)
    trio.pass_ms(50)
    stored = [value for key, value in dump(trio, old) if key == b"rk"]
    assert [value[9:] for value in stored] == [b"first"]
    trio.answer(new, write(3, Put(b"k", b"second")))
    trio.heal()
    trio.pass_ms(1_000)
    assert dump(trio, old) == dump(trio, new)


def test_follower_behind_compacted_log_gets_snapshot(trio: Trio) -> None:
    leader = trio.leader()
    away = trio.others(leader)[0]
    trio.machines[away].paused = True
    for number in range(1, 31):
        trio.answer(leader, write(number, Put(b"k%d" % number, b"v" * 1000)))
    for name in NAMES:
        replica = trio.machines[name].node.host.hosted[SHARD].replica
        if name != away:
            replica.compact(replica.applied)
    machine = trio.machines[away]
    machine.inbox.clear()
    machine.paused = False
    target = trio.machines[leader].node.host.hosted[SHARD].replica.applied
    trio.run(lambda: machine.node.host.hosted[SHARD].replica.applied >= target)
    assert dump(trio, away) == dump(trio, leader)
    trio.answer(leader, write(31, Put(b"after", b"v")))
    trio.pass_ms(300)
    assert dump(trio, away) == dump(trio, leader)
    trio.crash(away)
    trio.pass_ms(300)
    assert dump(trio, away) == dump(trio, leader), "the snapshot survives a power cut"


def test_node_with_empty_directory_does_not_vote_or_acknowledge(trio: Trio) -> None:
    leader = trio.leader()
    wiped, laggard = trio.others(leader)
    trio.machines[laggard].paused = True
    trio.answer(leader, write(1, Put(b"k", b"v")))
    trio.crash(wiped, empty=True)
    trio.machines[laggard].paused = False
    trio.machines[laggard].inbox.clear()
    trio.machines[leader].paused = True
    trio.pass_ms(5_000)
    assert not any(trio.leads(name) for name in (wiped, laggard)), "one disk is lost and one lags: neither may lead"
    trio.machines[leader].paused = False
    assert rows(trio.answer(trio.leader(), read(b"k"))[0]) == (Row(1, b"v"),)


def test_request_for_stale_range_gets_new_descriptor(trio: Trio) -> None:
    leader = trio.leader()
    refused = trio.answer(leader, write(1, Put(b"k", b"v"), range_version=0))[0]
    assert isinstance(refused, Rejected)
    assert (refused.reason, refused.effect) == (Reason.STALE_RANGE, 0)
    assert refused.descriptor is not None
    assert refused.descriptor.leader != 0


@pytest.mark.rule(17)
def test_write_without_majority_times_out(trio: Trio) -> None:
    leader = trio.leader()
    trio.lost = lambda source, target, message: isinstance(message, AppendRequest)
    answer = trio.answer(leader, write(1, Put(b"k", b"v")))[0]
    assert isinstance(answer, Rejected)
    assert answer.effect == 2


def test_r_any_reply_states_staleness_bound(trio: Trio) -> None:
    leader = trio.leader()
    other = trio.others(leader)[0]
    trio.answer(leader, write(1, Put(b"k", b"old")))
    trio.pass_ms(500)
    answer = trio.answer(other, read(b"k", any_replica=True))[0]
    assert isinstance(answer, Values)
    assert rows(answer) == (Row(1, b"old"),)
    assert 0 <= answer.stale_ms < 500
    trio.machines[other].cut_from |= {leader}
    trio.machines[leader].cut_from |= {other}
    written_at = trio.now_ms
    trio.answer(leader, write(2, Put(b"k", b"new")))
    trio.pass_ms(300)
    answer = trio.answer(other, read(b"k", any_replica=True))[0]
    assert isinstance(answer, Values)
    assert rows(answer) == (Row(1, b"old"),)
    assert answer.stale_ms >= trio.now_ms - written_at - 20


def dump(trio: Trio, name: str) -> list[tuple[bytes, bytes]]:
    """The shard's rows and sessions on one node, without the space's number."""
    machine = trio.machines[name]
    state = machine.node.host.hosted[SHARD].machine
    assert state is not None
    kept = []
    for kind in (b"r", b"s"):
        prefix = kind + state.spaces.space.to_bytes(8, "big")
        end = kind + (state.spaces.space + 1).to_bytes(8, "big")
        kept += [(kind + key[len(prefix) :], value) for key, value in machine.rows.scan(prefix, end)]
    return kept


def test_client_replies_per_turn_are_bounded(trio: Trio) -> None:
    leader = trio.leader()
    for number in range(1, 5):
        trio.answer(leader, write(number, Put(b"k%d" % number, bytes(500_000))))
    trio.answers[leader].clear()
    trio.queue(leader, *[ScanGroup(number, SHARD, 1, 5_000, False, b"", b"", b"", 2, False) for number in range(7)])
    for count in (2, 4, 6, 7):
        trio.turn()
        assert [page.id for page in trio.answers[leader] if isinstance(page, Page)] == list(range(count))


def test_client_that_reads_no_replies_is_refused(trio: Trio) -> None:
    leader = trio.leader()
    trio.machines[leader].backlogged_clients.add(CLIENT)
    for answer in trio.answer(leader, write(1, Put(b"k", b"v")), read(b"k")):
        assert isinstance(answer, Rejected)
        assert (answer.reason, answer.effect) == (Reason.OVERLOADED, EFFECT_NONE)
    trio.machines[leader].backlogged_clients.clear()
    assert rows(trio.answer(leader, read(b"k"))[0]) == (None,)


def test_client_id_from_future_cannot_lock_out_others(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    now_ms = 1_800_000_000_000

    def wall_is(wall_ms: int) -> None:
        for machine in trio.machines.values():
            machine.conditions = NodeConditions(client_id_birth_max(wall_ms))
        trio.turn()

    def ask(birth: int, chance: bytes = b"ten-random") -> GroupReply:
        group = WriteGroup(1, SHARD, 1, 5_000, birth.to_bytes(6, "big") + chance, 1, 1, -1, False, (Put(b"k", b"v"),))
        return trio.answer(trio.leader(), group)[0]

    monkeypatch.setattr(limits, "SESSIONS_PER_SHARD_MAX", 2)
    wall_is(now_ms)
    for birth in (2**48 - 1, now_ms + limits.CLIENT_ID_AHEAD_MS_MAX + 1):
        refused = ask(birth, b"\xff" * 10)
        assert isinstance(refused, Rejected)
        assert (refused.reason, refused.effect) == (Reason.UNAVAILABLE, EFFECT_NONE)
    for number in range(3):
        assert isinstance(ask(now_ms + limits.CLIENT_ID_AHEAD_MS_MAX - number), Written), (
            "the latest accepted timestamp"
        )
    trio.pass_ms(3_000)
    forgotten = ask(now_ms)
    assert isinstance(forgotten, Rejected)
    assert forgotten.reason is Reason.SESSION_EXPIRED, (
        "the latest session was evicted, which raised the floor to its creation time"
    )
    later_ms = now_ms + 5
    wall_is(later_ms)
    assert isinstance(ask(timestamp_above(forgotten.floor, later_ms)), Written)


def test_early_acknowledged_write_uses_quota_until_applied(trio: Trio) -> None:
    """Its deadline passes while the disks of the followers are slow. Its bytes are released exactly once."""
    leader = trio.leader()
    pending = trio.machines[leader].node.pending
    for other in trio.others(leader):
        trio.machines[other].slow_disk = True
    hasty = structs.replace(write(1, Put(b"k", bytes(10_000)), copies=1), budget_ms=100)
    assert isinstance(trio.answer(leader, hasty)[0], Written)
    trio.pass_ms(300)
    assert pending.waiting_bytes > 10_000
    for other in trio.others(leader):
        trio.machines[other].slow_disk = False
    trio.run(lambda: rows(trio.answer(leader, read(b"k"))[0]) != (None,))
    assert pending.waiting_bytes == 0


def test_write_below_majority_replies_early_only_if_certain(trio: Trio) -> None:
    """A write of an evicted client is never applied, and a pending entry may evict this client."""
    leader = trio.leader()
    trio.answer(leader, write(1, Put(b"k", b"v")))
    for other in trio.others(leader):
        trio.machines[other].slow_disk = True
    node = trio.machines[leader].node
    node.service.session_cleaner.evict(node.host.hosted[SHARD], (ClientId(ME),))
    trio.ask(leader, write(2, Put(b"k", b"w"), copies=1))
    trio.pass_ms(300)
    assert len(trio.answers[leader]) == 1, "the leader has it on disk, but cannot know its result"
    for other in trio.others(leader):
        trio.machines[other].slow_disk = False
    trio.run(lambda: len(trio.answers[leader]) == 2)
    refused = trio.answers[leader][1]
    assert isinstance(refused, Rejected)
    assert refused.reason is Reason.SESSION_EXPIRED
    again = trio.answer(leader, write(3, Put(b"k", b"w"), copies=1))[0]
    assert isinstance(again, Rejected)
    assert again.reason is Reason.SESSION_EXPIRED


def test_failed_condition_waits_for_no_copies(trio: Trio) -> None:
    leader = trio.leader()
    trio.answer(leader, write(1, Put(b"k", b"v")))
    trio.machines[trio.others(leader)[0]].paused = True
    answer = trio.answer(leader, write(2, PutIf(b"k", b"w", 0), copies=0))[0]
    assert results(answer) == (Failed(ConditionError.VERSION, 1),)
    half = structs.replace(write(3, PutIf(b"k", b"w", 0), Put(b"z", b"v"), copies=0), budget_ms=200)
    late = trio.answer(leader, half)[0]
    assert isinstance(late, Rejected)
    assert late.effect == EFFECT_UNKNOWN, "one operation is done, the other has failed"


def test_read_of_too_many_bytes_is_rejected(trio: Trio) -> None:
    leader = trio.leader()
    for number in range(20):
        trio.answer(leader, write(number + 1, Put(b"%02d" % number, bytes(1_000_000))))
    machine = trio.machines[leader].node.host.hosted[SHARD].machine
    assert machine is not None
    read_rows = machine.read(tuple(b"%02d" % number for number in range(20)))
    assert read_rows is not None
    assert len(read_rows) == 8
    refused = trio.answer(leader, read(*[b"%02d" % number for number in range(20)]))[0]
    assert isinstance(refused, Rejected)
    assert refused.reason is Reason.TOO_LARGE


def test_refused_reads_of_large_rows_cost_little_and_delay_no_small_one(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader = trio.leader()
    keys = [b"%02d" % number for number in range(20)]
    for number, key in enumerate([*keys, b"small"]):
        trio.answer(leader, write(number + 1, Put(key, bytes(1_000_000 if key in keys else 1))))
    engine, got = trio.machines[leader].rows, list[bytes]()
    get = type(engine).get

    def counted(self: Any, key: bytes) -> bytes | None:
        got.append(key)
        return get(self, key)

    monkeypatch.setattr(type(engine), "get", counted)
    trio.ask(leader, *[read(key) for key in keys] * 10)
    assert len(got) < 20
    trio.pass_ms(100)
    replies = trio.answer(leader, read(*keys[:3]), *[read(key) for key in keys[:10]] * 10, read(b"small"))
    assert [type(reply) for reply in replies[:90]] == [Values, *[Rejected] * 88, Values]
    assert rows(replies[89]) == (Row(21, bytes(1)),)


def test_half_of_even_voters_is_not_below_majority() -> None:
    """During a move, a shard has one more replica. w=2 of three keeps its meaning."""
    conditional = write(1, PutIf(b"k", b"v", 0), copies=2)
    assert invalid_write_level(conditional, 3) == invalid_write_level(conditional, 4) == ""
    assert "below the majority" in invalid_write_level(conditional, 5)


def test_write_level_during_two_moves_keeps_its_meaning(trio: Trio) -> None:
    """The table has one replica, and its shard three voters during the moves: w=1 waits for a majority of them."""
    leader = trio.leader()
    node, told = trio.machines[leader].node, trio.map()
    tables = tuple(structs.replace(table, replicas=1) for table in told.tables)
    node.from_coordinator(m.MapAnswer(0, structs.replace(told, version=told.version + 1, tables=tables)))
    answer = trio.answer(leader, write(1, PutIf(b"k", b"v", 0), copies=1))[0]
    assert isinstance(answer, Written)
    assert answer.committed


def test_entry_of_small_operations_fits_one_append(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    leader = trio.leader()
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 10_000)
    groups = [write(100 * number + 1, *[Increment(b"n", 2**40)] * 100) for number in range(30)]
    trio.queue(leader, *groups)
    trio.run(lambda: len(trio.answers[leader]) == len(groups))
    entries = trio.machines[leader].node.host.hosted[SHARD].replica.suffix(0)
    assert max(len(entry.payload) for entry in entries) <= limits.BATCH_BYTES_MAX


def test_frames_of_one_client_are_forwarded_separately(trio: Trio) -> None:
    follower = trio.others(trio.leader())[0]
    scans = [ScanGroup(number, SHARD, 1, 5_000, False, b"", b"", b"", 1, False) for number in range(5_000)]
    trio.queue(follower, *scans[: limits.FRAME_GROUPS_MAX])
    trio.queue(follower, *scans[limits.FRAME_GROUPS_MAX :])
    trio.run(lambda: len(trio.answers[follower]) == len(scans))


def test_write_that_waits_for_copies_uses_no_quota(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    leader = trio.leader()
    away = trio.others(leader)[0]
    trio.machines[away].paused = True
    monkeypatch.setattr(limits, "PENDING_WRITE_BYTES_PER_NODE_MAX", 1_000)
    trio.ask(leader, write(1, Put(b"k", b"v" * 900), copies=0))
    trio.pass_ms(50)
    assert results(trio.answer(leader, write(2, Put(b"l", b"v" * 900)))[0]) == (2,)
    trio.machines[away].paused = False
    trio.run(lambda: len(trio.answers[leader]) == 2)
    answer = trio.answers[leader][1]
    assert results(answer) == (1,)
    assert isinstance(answer, Written)
    assert len(answer.holders) == 3
    assert trio.answer(leader, write(3, Put(b"m", b"v" * 900)))
    assert trio.machines[leader].node.pending.waiting_bytes == 0
