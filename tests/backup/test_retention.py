"""Retention, and the commands `zkv backups`."""

import json
import os
import time
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.backup.saved import KEY, OTHER_KEY, first_segment, saved
from zkv.backup.locations import open_location
from zkv.backup.names import Backup, backup_name, log_prefix
from zkv.backup.owners.marks import Label, write_mark
from zkv.backup.points.timeline import NO_PARENT, PointName
from zkv.backup.retention import Policy, expired, prune
from zkv.cli.main import run

pytestmark = [pytest.mark.rule(100), pytest.mark.promise("retention")]

DAY_S = 86_400
POLICIES = st.builds(Policy, st.none() | st.integers(1, 4), st.none() | st.integers(0, 9))


@given(st.lists(st.tuples(st.booleans(), st.booleans()), max_size=8), POLICIES, st.integers(0, 20))
def test_newest_good_backup_and_what_the_policy_names_stay(
    states: list[tuple[bool, bool]], policy: Policy, now_s: int
) -> None:
    series = [Backup(str(number), number, "", log=has_log) for number, (_, has_log) in enumerate(states)]
    good = [one for one in series if states[one.created_s][0]]
    deleted = expired(series, policy, now_s, good.__contains__)
    assert all(good and one.created_s < good[-1].created_s for one in deleted)
    assert not {*deleted} & {*series[-(policy.keep or 1) :], *[one for one in series if one.log][-1:]}
    assert policy.keep_for_s is None or all(one.created_s < now_s - policy.keep_for_s for one in deleted)
    if good == series and policy.keep_for_s is None and not any(one.log for one in series):
        assert deleted == series[: -(policy.keep or 1)]


def fill(directory: Path, files: dict[str, bytes]) -> None:
    for name, content in files.items():
        (directory / name).parent.mkdir(exist_ok=True)
        (directory / name).write_bytes(content)


def left(directory: Path) -> set[str]:
    return {one.name for one in open_location(str(directory)).list()}


def test_log_that_reaches_into_the_kept_time_stays_beside_a_later_short_one(tmp_path: Path) -> None:
    """A second writer has begun a log, and was stopped."""
    names = [backup_name(day * DAY_S, writer="0000000a") for day in (0, 1, 2, 4)]
    for name, day in zip(names, (1, 4, 2, 5), strict=True):
        point = PointName(day * DAY_S * 1_000, name, "0" * 16, NO_PARENT, 5_000)
        fill(tmp_path, {name: saved(), point.file: first_segment(point)})
    assert prune(open_location(str(tmp_path)), Policy(keep_for_s=2 * DAY_S), 5 * DAY_S).deleted == names[:1]


@pytest.mark.parametrize("has_daily_backup", [False, True])
def test_last_intact_log_stays_beside_a_later_shortened_one(tmp_path: Path, has_daily_backup: bool) -> None:
    names = [backup_name(day * DAY_S, writer="0000000a") for day in range(3)]
    for day, name in enumerate(names):
        point = PointName(day * DAY_S * 1_000 + 1, name, "0" * 16, NO_PARENT, 5_000)
        fill(tmp_path, {name: saved(), point.file: first_segment(point)[: -1 if day == 2 else None]})
    fill(tmp_path, {backup_name(3 * DAY_S): saved()} if has_daily_backup else {})
    write_mark(open_location(str(tmp_path)), Label(backup_name(3 * DAY_S), "1"))
    write_mark(open_location(str(tmp_path)), Label(names[2], "1"))
    pruned = prune(open_location(str(tmp_path)), Policy(keep=1), 9 * DAY_S)
    assert (pruned.deleted, list(pruned.refused)) == (names[:1], names[2:])


@pytest.mark.parametrize(("tables", "cluster"), [(["orders"], "1"), ((), "2")], ids=["some tables", "other cluster"])
def test_log_that_retention_has_not_deleted_yet_is_no_loss(tmp_path: Path, tables: list[str], cluster: str) -> None:
    """Retention deletes a backup before its log, and keeps an older backup that it counts apart."""
    location, older = open_location(str(tmp_path)), backup_name(0, tables)
    names = [backup_name(day * DAY_S, writer="0000000a") for day in (1, 2, 3)]
    points = [PointName(day * DAY_S * 1_000, name, "0" * 16, NO_PARENT, 5_000) for day, name in enumerate(names, 1)]
    fill(tmp_path, dict.fromkeys([older, *names[1:]], saved()) | {one.file: first_segment(one) for one in points})
    for label in (Label(older, cluster), *[Label(name, "1") for name in names]):
        write_mark(location, label)
    assert run(["backups", "verify", str(tmp_path), "--all"]) == 0
    prune(location, Policy(keep=2), 9 * DAY_S)
    assert [one.file in left(tmp_path) for one in points] == [False, True, True]
    location.delete(names[2])
    assert run(["backups", "verify", str(tmp_path), "--all"]) == 2


def test_damaged_backups_do_not_count_and_other_files_stay(tmp_path: Path) -> None:
    first, second, cut, part = *(backup_name(day * DAY_S) for day in (1, 2, 3)), backup_name(0, ["orders"])
    others = dict.fromkeys(["monday.zkv", "zkv-19701399T000000Z.zkv", "notes/a", "a.log/a", "a.1.part"], b"")
    fill(tmp_path, {first: saved(), second: saved(), cut: saved()[:-1], part: saved(), **others})
    pruned = prune(open_location(str(tmp_path)), Policy(keep=1), 9 * DAY_S)
    assert (pruned.deleted, list(pruned.refused)) == ([first], [cut])
    assert left(tmp_path) == {second, cut, part, *others}


def test_wrong_key_deletes_nothing(tmp_path: Path) -> None:
    files = {backup_name(day * DAY_S): saved([KEY]) for day in (1, 2)}
    fill(tmp_path, files)
    for keys in ((), (OTHER_KEY,)):
        assert prune(open_location(str(tmp_path), keys), Policy(keep=1), 9 * DAY_S).deleted == []
    assert left(tmp_path) == set(files)


def test_log_goes_with_its_backup_and_the_time_stays_covered(tmp_path: Path) -> None:
    names = [backup_name(day * DAY_S) for day in range(6)]
    logs = [f"{log_prefix(name)}1" for name in names]
    fill(tmp_path, dict.fromkeys(names[1:5], saved()) | dict.fromkeys(logs, b"changes"))
    prune(open_location(str(tmp_path)), Policy(keep_for_s=2.5 * DAY_S), 5 * DAY_S)
    assert left(tmp_path) == {*names[2:5], *logs[2:]}
    assert not (tmp_path / log_prefix(names[1])).exists()


def test_file_of_a_killed_backup_is_deleted_after_a_day(tmp_path: Path) -> None:
    old, running = (f"{backup_name(day * DAY_S)}.0a1b2c3d.part" for day in (1, 2))
    fill(tmp_path, {old: b"", running: b""})
    os.utime(tmp_path / old, (0, time.time() - DAY_S - 1))
    prune(open_location(str(tmp_path)), Policy(keep=1), time.time())
    assert left(tmp_path) == {running}


def test_commands_list_verify_and_prune(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    def backups(*words: object, code: int = 0) -> str:
        assert run(["backups", *map(str, words)]) == code
        return "".join(capsys.readouterr())

    key = ("--encryption-key", tmp_path / "key")
    backups("key", key[1])
    assert "exists" in backups("key", key[1], code=1)
    assert key[1].stat().st_mode & 0o077 == 0
    assert "no backup" in backups("verify", tmp_path, code=1)
    assert "no backup" in backups("verify", tmp_path, "--all", code=2)
    data, names = saved([bytes.fromhex(key[1].read_text())]), [backup_name(day * DAY_S) for day in range(3)]
    fill(tmp_path, dict(zip(names, [data[:-1], data, data], strict=True)))
    assert [row["problem"] for row in json.loads(backups("list", tmp_path, "--json"))] == [
        "the backup is encrypted"
    ] * 3
    assert json.loads(backups("list", tmp_path, "--json", *key))[1]["tables"] == ["default", "orders"]
    assert "1970-01-03T00:00:00Z" in backups("list", tmp_path, *key)
    assert f"{names[2]} is intact: 4 rows of 2 tables" in backups("verify", tmp_path, *key)
    assert "1 of 3 backups cannot be restored" in backups("verify", tmp_path, "--all", *key, code=2)
    assert "--keep" in backups("prune", tmp_path, code=2)
    assert "0 backups deleted" in backups("prune", tmp_path, "--keep", 1, code=2)
    assert "2 backups would be deleted" in backups("prune", tmp_path, "--keep", 1, "--dry-run", *key)
    assert left(tmp_path) == {*names, "key"}
    assert backups("prune", tmp_path, "--keep", 2, *key).split()[0] == names[0]
    assert left(tmp_path) == {*names[1:], "key"}


def test_slow_backup_whose_file_was_deleted_fails(tmp_path: Path) -> None:
    location = open_location(str(tmp_path))

    def write_slowly() -> None:
        with location.writing(backup_name(DAY_S)) as file:
            file.write(saved())
            prune(location, Policy(keep=1), time.time() + 2 * DAY_S)

    with pytest.raises(FileNotFoundError):
        write_slowly()
    assert left(tmp_path) == set()
