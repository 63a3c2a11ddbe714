"""The crossed load through gateways: its check of histories, its models, and some seeds."""

from typing import Any

import pytest

from tests.sim.traces import traces_in_another_process
from zkv.errors import Effect
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.gateways import document_model as model
from zkv.lab.sim.crossed.gateways.document_model import User
from zkv.lab.sim.crossed.gateways.migrations import MIGRATIONS
from zkv.lab.sim.crossed.gateways.shard_keys import SHARD_KEYS
from zkv.lab.sim.crossed.gateways.stream_times import STREAM_TIMES
from zkv.lab.sim.crossed.gateways.tree_model import Command, execute
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate
from zkv.testing.checkers.history import ENDLESS_NS
from zkv.testing.checkers.model_order import Change, Operation, contradiction, emptying

ADA = User("ada", "a@", "1")


def at(began_ns: int, ended_ns: int, change: Change, effect: Effect = "done") -> Operation:
    return Operation(f"operation {began_ns}", change, began_ns, ended_ns, effect)


def replied(reply: Any, database: int, name: str, *arguments: str) -> Change:
    return lambda state: bool(execute(state, Command(database, name, "key", arguments)) == reply)


MOVED = [at(1, 2, replied(2, 0, "RPUSH", "a", "b")), at(3, 4, replied(1, 0, "MOVE", "1"))]


@pytest.mark.parametrize(
    ("flushed", "effect", "allowed"),
    [
        ("redis-0", "done", [["a", "b"]]),
        ("redis-1", "done", [[]]),
        ("redis-1", "unknown", [[], ["a", "b"]]),
        ("redis-1", "none", [["a", "b"]]),
    ],
)
def test_flush_takes_whole_keys_of_its_own_database(flushed: str, effect: Effect, allowed: list[list[str]]) -> None:
    history = [*MOVED, at(5, 6, emptying(flushed), effect)]
    replies: list[list[str]] = [[], ["a"], ["a", "b"]]
    passed = [reply for reply in replies if not contradiction([*history, at(7, 8, replied(reply, 1, "LRANGE"))])]
    assert passed == allowed


def test_write_of_unknown_effect_can_come_late_but_only_once() -> None:
    history = [at(1, ENDLESS_NS, replied(1, 0, "RPUSH", "a"), "unknown"), at(2, 3, replied([], 0, "LRANGE"))]
    history += [at(4, 5, replied(["a"], 0, "LRANGE")), at(6, 7, emptying("redis-0"))]
    assert contradiction(history) == ""
    assert "operation 8" in contradiction([*history, at(8, 9, replied(["a"], 0, "LRANGE"))])


def test_reads_of_a_transaction_must_show_one_moment() -> None:
    write = at(2, 3, model.written("users", ADA))
    by_id = model.found("users", {"_id": "ada"}, [ADA])
    whole, torn = [model.atomically([model.found("users", {"email": "a@"}, users), by_id]) for users in ([ADA], [])]
    assert contradiction([write, at(1, 4, whole)]) == ""
    assert "operation 1" in contradiction([write, at(1, 4, torn)])


def test_unique_index_follows_its_collection_through_a_rename() -> None:
    history = [at(1, 2, model.indexed("users")), at(3, 4, model.written("users", ADA))]
    history += [at(5, 6, model.renamed("users", "spare"))]
    twin = User("bob", ADA.email, "2")
    assert contradiction([*history, at(7, 8, model.refused("spare", twin))]) == ""
    assert contradiction([*history, at(7, 8, model.written("spare", twin))])
    assert contradiction([*history, at(7, 8, model.refused("users", twin))])


@pytest.mark.release
@pytest.mark.parametrize("event", [matrix.FLUSH, matrix.RENAME, matrix.WRONG_CLOCK, matrix.BACKUP_POINT])
@pytest.mark.parametrize("use", matrix.GATEWAY_USES)
def test_event_hits_the_use_and_the_seed_passes(use: str, event: str) -> None:
    report = simulate(1, Plan(crossed=True, include=(use, event)))
    assert (report.result, report.failures) == ("passed", [])
    assert report.coverage[use][event] > 0


@pytest.mark.release
def test_seed_replays_with_another_hash_seed() -> None:
    plan = Plan(crossed=True, include=matrix.GATEWAY_USES)
    assert traces_in_another_process("4711", range(1, 2), plan) == [simulate(1, plan).trace]


@pytest.mark.release
@pytest.mark.parametrize("event", [matrix.MOVE, matrix.MAJORITY_OUTAGE])
def test_event_hits_the_shard_keys_and_the_seed_passes(event: str) -> None:
    report = simulate(1, Plan(crossed=True, include=(SHARD_KEYS, event)))
    assert (report.result, report.failures) == ("passed", [])
    assert report.coverage[SHARD_KEYS][event] > 0


@pytest.mark.release
def test_migrations_lose_no_write_in_an_outage() -> None:
    report = simulate(1, Plan(crossed=True, include=(MIGRATIONS, matrix.MAJORITY_OUTAGE)))
    assert (report.result, report.failures) == ("passed", [])
    assert report.coverage[MIGRATIONS][matrix.MAJORITY_OUTAGE] > 0


@pytest.mark.release
def test_copies_and_streams_from_times_agree_with_the_events() -> None:
    checks = ("driver commits", "Python commits", "starts at a time", "starts read to the end")
    missing = {"resolved times", *(f"{STREAM_TIMES} {check}" for check in checks)}
    for seed in range(1, 11):  # not each seed reaches each check
        report = simulate(seed, Plan(crossed=True, include=(STREAM_TIMES, matrix.MERGE), network="loopback"))
        assert (report.result, report.failures) == ("passed", [])
        missing -= {name for name, count in report.outcomes.items() if count}
        if not missing:
            break
    assert not missing
