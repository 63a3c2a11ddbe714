"""A restore of a location leaves out no later point, unless the operator names a time or a file."""

from pathlib import Path

import pytest

from tests.backup.saved import first_segment, saved
from zkv.backup.locations import open_location
from zkv.backup.names import backup_name
from zkv.backup.owners.claims import Claim
from zkv.backup.owners.marks import Label, write_mark
from zkv.backup.points.timeline import NO_PARENT, PointName, shown_time
from zkv.cli.main import run

OLDER, NEWER = (backup_name(second, writer="0000000a") for second in (100, 200))
DAILY = backup_name(300)
FIRST = [PointName(100_500, OLDER, "1" * 16, NO_PARENT, 5_000), PointName(200_500, NEWER, "2" * 16, NO_PARENT, 5_000)]
REFUSED, ACCEPTED = 2, 0


def later(time_ms: int, parent: PointName) -> PointName:
    return PointName(time_ms, parent.base, "3" * 16, parent.id, 5_000)


def fill(folder: Path, points: list[PointName], *backups: str, cluster: str = "1") -> None:
    location = open_location(str(folder))
    for name, content in (dict.fromkeys(backups, saved()) | {one.file: first_segment(one) for one in points}).items():
        with location.writing(name) as file:
            file.write(content)
    for name in {*backups, *[one.base for one in points]}:
        write_mark(location, Label(name, cluster))


@pytest.fixture(autouse=True)
def _without_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.cli.backups.restore.restore_archive", lambda *arguments, **options: None)


@pytest.mark.parametrize(
    "words", ["", "--replace", "--cluster 1", "-t a", "--app a", "--tenant a/b", "--collection a.b"]
)
def test_each_kind_of_restore_needs_a_time_or_a_file(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], words: str
) -> None:
    fill(tmp_path, [FIRST[0], later(105_000, FIRST[0])], OLDER)
    assert run(["restore", str(tmp_path), *words.split()]) == REFUSED
    error = capsys.readouterr().err
    assert ("`--to latest`" in error, str(tmp_path / OLDER) in error) == (True, True)
    assert run(["restore", str(tmp_path), "--to", "latest", *words.split()]) == ACCEPTED
    assert run(["restore", str(tmp_path / OLDER)]) == ACCEPTED


@pytest.mark.parametrize(
    ("points", "backups", "status"),
    [
        (FIRST, [OLDER, NEWER], ACCEPTED),
        ([*FIRST, later(200_400, FIRST[0])], [OLDER, NEWER], ACCEPTED),
        ([*FIRST, later(200_600, FIRST[0])], [OLDER, NEWER], REFUSED),
        ([*FIRST, later(299_000, FIRST[1])], [OLDER, NEWER, DAILY], ACCEPTED),
        ([*FIRST, later(301_000, FIRST[1])], [OLDER, NEWER, DAILY], REFUSED),
        (FIRST, [OLDER], REFUSED),
    ],
    ids=["none", "earlier", "in the older log", "before a daily backup", "after a daily backup", "of a lost backup"],
)
def test_point_counts_in_any_log(tmp_path: Path, points: list[PointName], backups: list[str], status: int) -> None:
    fill(tmp_path, points, *backups)
    assert run(["restore", str(tmp_path)]) == status


def test_points_of_a_cluster_that_has_taken_the_location_back_count(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """After a switch there and back, the first cluster continues its log, and the second has the newest backup."""
    fill(tmp_path, [FIRST[0], later(300_000, FIRST[0])], OLDER)
    fill(tmp_path, [FIRST[1]], NEWER, cluster="2")
    for claim in (Claim(150_000, is_firm=True, cluster="2"), Claim(250_000, is_firm=True, cluster="1")):
        write_mark(open_location(str(tmp_path)), claim)
    assert run(["restore", str(tmp_path)]) == REFUSED
    assert f"until {shown_time(300_000)}" in capsys.readouterr().err
    assert run(["restore", str(tmp_path), "--cluster", "2"]) == ACCEPTED
    assert run(["restore", str(tmp_path), "--to", "latest"]) == ACCEPTED
