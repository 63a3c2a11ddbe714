"""A standby when commands overlap, fail or are undone."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.cluster.standby_pair import Pair
from tests.cluster.waits import wait_until
from zkv.backup.owners.claims import Claim
from zkv.backup.owners.marks import switches_in, write_mark
from zkv.backup.points import follower
from zkv.backup.points.follower import Settings
from zkv.backup.restoring import Restore
from zkv.backup.standby import switching
from zkv.backup.standby.following import has_own_writes
from zkv.backup.standby.source import Source
from zkv.backup.standby.standby import role_of
from zkv.core.access.scram import make_verifier
from zkv.core.client.users import requests
from zkv.errors import NotPossible

pytestmark = [pytest.mark.cluster, pytest.mark.slow]


@pytest.fixture
def pair(tmp_path: Path, capsys: pytest.CaptureFixture[str], request: pytest.FixtureRequest) -> Iterator[Pair]:
    with ExitStack() as stack:
        yield Pair(stack, tmp_path, capsys, secure=getattr(request, "param", False))


def test_only_one_of_two_standbys_completes_a_planned_switch(pair: Pair) -> None:
    pair.full()
    pair.follower()
    pair.run(pair.first, "switch", pair.path)
    last = max(switches_in(pair.location.store.children("")[0]))
    write_mark(pair.location, Claim(last.time_ms, is_firm=True, cluster="1"))
    assert "cluster 1 has taken over" in pair.run(pair.second, "promote", code=1)
    assert role_of(pair.new).kind.name == "STANDBY"
    assert len(list(pair.path.glob(".*.adopted-by-*"))) == 1


def test_a_switch_that_is_undone_before_its_end_does_not_count(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    def change_and_undo(*arguments: object) -> None:
        monkeypatch.undo()
        switching.change_role(*arguments)
        pair.run(pair.first, "undo", pair.path)

    pair.full()
    pair.follower()
    monkeypatch.setattr(switching, "change_role", change_and_undo)
    assert "was undone" in pair.run(pair.first, "switch", pair.path, code=1)
    pair.old.put("only here", "")
    assert not pair.run(pair.second, "promote", "--json")["planned"]


@pytest.mark.parametrize("pair", [True], indirect=True)
def test_an_undone_first_load_leaves_the_users(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    pair.run(pair.second, "status")  # further clients get its keys
    for client, name in ((pair.old, "ada"), (pair.new, "own")):
        client.ask(requests.add_user(name, make_verifier("secret", b"salt" * 4, 4_096))).result()
    pair.full()
    monkeypatch.setattr(Restore, "write", lambda *_: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        pair.follower()
    pair.run(pair.second, "undo")
    assert [user.name for user in pair.new.access_rules().policy.users] == ["own"]


def test_no_undo_serves_the_rows_of_a_first_load(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    pair.old.put("key", "of the source")
    pair.full()
    monkeypatch.setattr(Restore, "_complete", lambda *_: 1 / 0)  # right after the switch of the tables
    with pytest.raises(ZeroDivisionError):
        pair.follower()
    assert "has replaced" in pair.run(pair.second, "undo", code=1)
    assert role_of(pair.new).kind.name == "STANDBY"
    pair.run(pair.second, "undo", "--force")
    assert pair.new.get("key") == b"of the source"


def test_a_switch_before_the_finish_of_an_upgrade_leaves_no_mark(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    pair.full()
    monkeypatch.setattr("zkv.backup.standby.standby.finished_in", lambda shard_map: 0)
    assert "zkv upgrade finish" in pair.run(pair.first, "switch", pair.path, code=1)
    assert not switches_in(pair.location.store.children("")[0])


def test_a_reload_without_a_second_copy_gives_advice_that_a_standby_can_follow(pair: Pair) -> None:
    pair.old.create_table(name := "n" * 50, shards=1)
    pair.old.put("key", "", table=name)
    pair.full()
    standby = pair.follower()
    pair.full()
    with pytest.raises(NotPossible, match="empty cluster"):
        standby.load(pair.source.latest())


def test_a_backup_service_may_start_before_the_follower(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    def pause(_: float) -> None:
        turns.append(len(resumed))
        if len(turns) == 3:
            pair.run(pair.second, "promote")

    first = pair.full()
    wait_until(lambda: time.time() > first.name.time_ms / 1_000 + 1, "a further backup gets a later name")
    backup = pair.start(pair.second, "backups", "follow", pair.path, "--json")
    assert backup.stdout.readline()
    backup.kill()
    assert not has_own_writes(pair.new, pair.source, role_of(pair.new))
    assert has_own_writes(pair.old, Source(str(pair.path), (), pair.new.shard_map().cluster), role_of(pair.old))
    pair.follower()
    role_of(pair.new)
    turns, resumed, settings = [], [], Settings(0.2, 3_600, 3_600, None, users=True, timeout_s=30)
    job = follower.Follower(pair.new, pair.location, settings, print, lambda point: 1 / 0)
    monkeypatch.setattr(job, "_resume", lambda: resumed.append(True))
    monkeypatch.setattr(follower, "time", SimpleNamespace(**{**vars(time), "sleep": pause}))
    with ThreadPoolExecutor() as thread, pytest.raises(ZeroDivisionError):
        job.run(thread)
    assert turns == [0, 0, 0], "it lists no logs while it waits"
