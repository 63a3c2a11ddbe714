"""`zkv standby` on real processes."""

import json
import random
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import chain
from pathlib import Path
from typing import Any

import pytest

import zkv
from tests.backup.seaweedfs import s3, s3_server  # noqa: F401
from tests.cluster.standby_pair import Pair
from tests.cluster.waits import wait_until
from tools.standby import load
from zkv.backup.owners.inventory import Inventory
from zkv.backup.owners.marks import cluster_name
from zkv.backup.points.segment import Point
from zkv.backup.quotas import present_quotas
from zkv.backup.shares import sharing_of
from zkv.backup.staging import StagedTables
from zkv.backup.standby import applying, switching
from zkv.backup.standby.standby import Standby, role_of
from zkv.cli.main import run
from zkv.core.access.rules import Right
from zkv.core.access.scram import make_verifier
from zkv.core.client import admin
from zkv.core.client.users import requests
from zkv.core.protocol.quotas import WhenFull

pytestmark = [pytest.mark.cluster, pytest.mark.slow]
LARGE = random.Random(1).randbytes(2_500_000)


class Killed(BaseException):
    """Ends a follower or a command as SIGKILL does."""


def killed(*_: object, **__: object) -> Any:
    raise Killed


@contextmanager
def killed_in(owner: object, name: str, by: object = killed) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):  # noqa: PT012  the block is the statement
        patch.setattr(owner, name, by)
        patch.setattr(StagedTables, "_discard", lambda self: None)
        yield


@pytest.fixture
def pair(tmp_path: Path, capsys: pytest.CaptureFixture[str], request: pytest.FixtureRequest) -> Iterator[Pair]:
    with ExitStack() as stack:
        yield Pair(stack, tmp_path, capsys, secure=getattr(request, "param", False))


def table_ids(client: zkv.Client) -> dict[str, int]:
    return {info.name: info.table for info in client.shard_map().tables}


def await_point(pair: Pair, point: Point) -> None:
    wait_until(lambda: role_of(pair.new).progress.point_ms >= point.name.time_ms, "the standby has the point")


@pytest.mark.rule(121)
def test_promotion_completes_a_begun_point_without_the_location(pair: Pair) -> None:
    pair.old.create_table("rows", "range")
    pair.old.mput(dict.fromkeys(("deleted", "changed"), "old"), table="rows")
    for key in ("a/unchanged", "x/unchanged"):
        pair.old.put(key, "", table="rows", ttl_s=600)
    pair.full()
    standby = pair.follower()
    pair.old.ask(admin.split_table("rows", "m")).result()
    pair.old.delete("deleted", table="rows")
    pair.old.put("changed", LARGE, table="rows", ttl_s=900)
    pair.old.put("x/new", "", table="rows", ttl_s=900)
    point, write_rows = pair.point(), applying._write_rows

    def write_one_piece(header: Any, pieces: Any) -> Any:
        return write_rows(header, chain([next(pieces)], map(killed, pieces)))

    with killed_in(applying, "_write_rows", write_one_piece):
        standby.apply(point.name)
    pair.point()
    pair.promote_to(point)


@pytest.mark.parametrize("pair", [True], indirect=True)
def test_tables_users_and_quotas_come_and_go(pair: Pair, tmp_path: Path) -> None:
    def step() -> Point:
        standby.apply((point := pair.point()).name)
        assert table_ids(pair.new).keys() - {"zkv-standby.journal"} == table_ids(pair.old).keys()
        assert present_quotas(pair.new, 5) == present_quotas(pair.old, 5)
        assert pair.new.access_rules().policy.users == pair.old.access_rules().policy.users
        assert pair.new.access_rules().policy.roles == pair.old.access_rules().policy.roles
        return point

    assert pair.run(pair.second, "status", "--json") == {"role": "serving"}  # and further clients get its keys
    pair.new.create_table("own")
    pair.new.ask(requests.add_user("own", make_verifier("secret", b"salt" * 4, 4_096))).result()
    for name in ("again", "restored", "gone"):
        pair.old.create_table(name, shards=1)
        pair.old.put("old", "", table=name)
    pair.full()
    standby = pair.follower()
    step()
    saved = [str(tmp_path / "one.zkv"), "--table", "restored", "--address", pair.first.address]
    assert run(["backup", *saved, "--keys", str(pair.first.keys)]) == 0
    pair.old.put("newer", "", table="restored")
    pair.old.ask(requests.grant("readers", Right.READ, "*")).result()
    pair.old.ask(requests.add_user("ada", make_verifier("secret", b"salt" * 4, 4_096), ["readers"])).result()
    pair.old.ask(admin.set_quota(["again", "default"], 10_000_000, WhenFull.EVICT)).result()
    step()
    for name in ("again", "gone"):
        pair.old.drop_table(name)
    pair.old.create_table("again", "range")
    pair.old.put("new", LARGE, table="again")
    assert run(["restore", *saved, "--replace", "--keys", str(pair.first.keys)]) == 0
    pair.old.ask(requests.remove_user("ada")).result()
    pair.old.ask(requests.revoke("readers", Right.READ, "*")).result()
    pair.old.ask(admin.set_quota(["default"], 0, WhenFull.REFUSE)).result()
    pair.promote_to(step())


def test_routine_full_backups_and_a_killed_follower_cause_no_reload(pair: Pair) -> None:
    backup = pair.start(pair.first, "backups", "follow", pair.path, "--every=200ms", "--full-every=600ms", "--json")
    backup.stdout.readline()
    points = []
    for _ in range(2):
        follower, logs = pair.start(pair.second, "standby", "follow", pair.path, "--json"), set()
        while len(logs) < 4:
            pair.old.increment("count")
            points.append(json.loads(follower.stdout.readline()))
            logs.add(points[-1]["file"].partition("/")[0])
        follower.kill()
        assert "reload" not in follower.stderr.read()
    assert [one["point"] for one in points] == sorted({one["point"] for one in points})
    assert pair.run(pair.second, "status", "--json")["role"] == "standby"


def test_a_gap_causes_a_reload_and_a_second_follower_takes_over(pair: Pair) -> None:
    pair.old.put("deleted", "")
    first, follower = pair.full(), pair.start(pair.second, "standby", "follow", pair.path)
    await_point(pair, first)
    second = pair.start(pair.second, "standby", "follow", pair.path)
    assert any("this one waits" in line for line in follower.stderr)
    pair.old.delete("deleted")
    pair.full()
    await_point(pair, point := pair.point())
    pair.promote_to(point, without_location=False)
    assert (follower.wait(30), second.wait(30)) == (0, 0)
    assert "reloading" in second.stderr.read()
    assert "has adopted" in pair.run(pair.second, "follow", pair.path, "--replace", "--yes", code=2)


@pytest.mark.parametrize("has_switched", [False, True])
def test_promotion_during_a_reload_gives_one_of_both_points(pair: Pair, *, has_switched: bool) -> None:
    pair.old.create_table("gone", shards=1)
    before, standby = pair.full(), pair.follower()
    pair.old.put("new", "")
    pair.old.drop_table("gone")
    after = pair.full()
    with killed_in(Standby, "_reach") if has_switched else killed_in(StagedTables, "switch"):
        standby.load(pair.source.latest())
    pair.promote_to(after if has_switched else before)


def test_several_processes_load_a_backup_in_parts(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.backup.part_saving.PART_BYTES", 100_000)
    monkeypatch.setattr("zkv.backup.standby.standby.sharing_of", lambda archive, _: sharing_of(archive, 2))
    for first in range(0, 4_000, 500):
        pair.old.mput({str(number): random.randbytes(500) for number in range(first, first + 500)})
    pair.old.put("expiring", "", ttl_s=600)
    pair.full()
    pair.old.delete("1")
    pair.point()
    assert len(sharing_of(pair.source.latest(), 2).shares.sizes) > 2
    pair.follower().apply((point := pair.point()).name)
    pair.promote_to(point)


def test_before_the_first_load_the_old_rows_can_serve_again(pair: Pair) -> None:
    pair.new.put("own", "row")
    pair.full()
    assert "--replace" in pair.run(pair.second, "follow", pair.path, code=1)
    assert "its own points" in pair.run(pair.first, "follow", pair.path, "--replace", code=1)
    with killed_in(StagedTables, "switch"):
        pair.follower()
    assert "first load" in pair.run(pair.second, "promote", code=1)
    pair.run(pair.second, "undo")
    assert pair.new.get("own") == b"row"


def test_promotion_waits_for_the_last_point_and_a_switch_can_be_undone(pair: Pair) -> None:
    pair.full()
    pair.follower()
    with killed_in(switching, "change_role"):
        pair.run(pair.first, "switch", pair.path)
    assert "has not saved its last point" in pair.run(pair.second, "promote", "--timeout=1", code=1)
    pair.run(pair.first, "switch", pair.path)
    with pytest.raises(zkv.NotServing):
        pair.old.put("refused", "")
    assert "--force" in pair.run(pair.first, "undo", code=2)
    pair.run(pair.first, "undo", pair.path)
    pair.old.put("late", "row")
    pair.run(pair.first, "switch", pair.path)
    assert pair.run(pair.second, "promote", "--json")["planned"]
    assert pair.new.get("late") == b"row"
    assert "has taken over" in pair.run(pair.first, "undo", pair.path, code=1)
    pair.run(pair.second, "promote")


def test_of_a_promotion_and_an_undo_at_once_only_one_serves(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    def before(module: object, name: str, other: Callable[[], object]) -> None:
        def both(*arguments: object) -> object:
            monkeypatch.undo()
            other()
            return getattr(module, name)(*arguments)

        monkeypatch.setattr(module, name, both)

    pair.full()
    pair.follower()
    pair.run(pair.first, "switch", pair.path)
    before(Standby, "seal", lambda: pair.run(pair.first, "undo", pair.path))
    assert "was undone" in pair.run(pair.second, "promote", code=1)
    assert [role_of(one).kind.name for one in (pair.old, pair.new)] == ["SERVING", "STANDBY"]
    pair.run(pair.first, "switch", pair.path)
    before(switching, "file_of", lambda: pair.run(pair.second, "promote"))
    assert "has taken over" in pair.run(pair.first, "undo", pair.path, code=1)
    assert [role_of(one).kind.name for one in (pair.old, pair.new)] == ["SWITCHED", "SERVING"]
    assert len(list(pair.path.glob(".*.switched-by-*"))) == 2


def test_planned_switch_there_and_back_loses_no_write(pair: Pair) -> None:
    load.prepare(pair.old)
    receipts: list[str] = []
    sites = [(pair.first, pair.old), (pair.second, pair.new)]
    backups = [pair.start(pair.first, "backups", "follow", pair.path, "--every=300ms", "--json")]
    for turn in range(2):
        (serving, _), (standby, client) = sites
        backups[turn].stdout.readline()
        follower = pair.start(standby, "standby", "follow", pair.path, "--replace", "--json")
        with (writer := load.Load(serving, turn)).running():
            assert follower.stdout.readline(), follower.stderr.read()
            backups.append(pair.start(standby, "backups", "follow", pair.path, "--every=300ms", "--json"))
            wait_until(lambda writer=writer: len(writer.receipts) > 20, "transfers are acknowledged")
            pair.run(serving, "switch", pair.path)
            assert pair.run(standby, "promote", "--json")["planned"]
        receipts += writer.receipts
        assert follower.wait(30) == 0
        assert None not in client.mget(receipts, table="west").values()
        assert load.total(client) == load.TOTAL
        sites.reverse()
    owner = cluster_name(pair.old.shard_map().cluster)
    wait_until(lambda: Inventory(pair.location).owner() == owner, "the first cluster owns the location again")


def test_promotion_from_s3_makes_the_old_cluster_ask(pair: Pair, s3: str, tmp_path: Path) -> None:  # noqa: F811
    key = ["--encryption-key", tmp_path / "key"]
    assert run(["backups", "key", str(key[1])]) == 0
    backup = pair.start(pair.first, "backups", "follow", s3, "--every=300ms", "--json", *key)
    backup.stdout.readline()
    follower = pair.start(pair.second, "standby", "follow", s3, "--replace", "--json", *key)
    assert follower.stdout.readline(), follower.stderr.read()
    follower.kill()
    pair.old.put("saved", "row")
    saved_ms = time.time() * 1_000
    while int(json.loads(backup.stdout.readline())["file"].partition("/")[2][:13]) < saved_ms + 1_000:
        pass
    backup.kill()
    pair.old.put("lost", "row")
    assert pair.run(pair.second, "status", "--json")["location"] == s3
    assert "--now" in pair.run(pair.second, "promote", code=2)  # it lacks the key
    assert pair.run(pair.second, "promote", "--json", *key)["adopted"]
    assert pair.new.mget(["saved", "lost"]) == {b"saved": b"row", b"lost": None}
    pair.start(pair.second, "backups", "follow", s3, "--json", *key).stdout.readline()
    assert "--yes destroys" in pair.run(pair.first, "follow", s3, "--replace", *key, code=2)
    assert pair.start(pair.first, "standby", "follow", s3, "--replace", "--yes", "--json", *key).stdout.readline()
