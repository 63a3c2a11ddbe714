"""A backup in parts counts only with each of its own parts, and its files are deleted together (rule 122)."""

import io
import json
import os
import time

import pytest

from tests.backup.saved import CREATED_S, KEY, first_segment, save_in_parts
from zkv.backup.archives import stored_archive, streamed_archive
from zkv.backup.locations import open_location
from zkv.backup.names import ABANDONED_S, backup_name, backups_in, parts_prefix
from zkv.backup.owners.inventory import Inventory
from zkv.backup.points.chain_scrubber import ChainScrubber
from zkv.backup.points.chain_watch import ChainWatch
from zkv.backup.points.stored import PointArchive
from zkv.backup.points.timeline import NO_PARENT, PointName
from zkv.backup.restorable import verify_archive
from zkv.backup.restoring import check
from zkv.backup.retention import Policy, prune
from zkv.backup.selection import Selection
from zkv.cli.main import run
from zkv.errors import InvalidRequest

pytestmark = pytest.mark.rule(122)

OLD, NEW = backup_name(CREATED_S - 1), backup_name(CREATED_S)
POINT = PointName(CREATED_S * 1_000, NEW, "1" * 16, NO_PARENT, 5)


@pytest.fixture(params=[(), (KEY,)], ids=["plain", "encrypted"])
def location(request, tmp_path):
    return open_location(str(tmp_path), request.param)


def with_log(location):
    files = save_in_parts(location, NEW)
    with location.writing(POINT.file) as file:
        file.write(first_segment(POINT))
    return files


def test_backup_and_point_have_the_rows_of_all_parts(location, tmp_path):
    files = with_log(location)
    with stored_archive(location, NEW) as archive:
        assert verify_archive(archive, location)[1:] == ({"default": 3, "orders": 0}, 1)
        assert archive.tell() == archive.size
    assert verify_archive(PointArchive(location, None), None).rows["default"] == 3
    (backup,) = backups_in(location)
    assert backup.size == sum((tmp_path / name).stat().st_size for name in [NEW, *files])
    assert len(Inventory(location).sample(backup).rows) == 3


@pytest.mark.parametrize("fault", ["missing", "cut", "swapped", "foreign", "flipped"])
def test_wrong_part_is_refused_and_pushes_out_no_good_backup(location, tmp_path, fault):
    foreign = tmp_path / save_in_parts(location, OLD, run="0b")[2]
    _, other, last = [tmp_path / name for name in with_log(location)]
    watch = ChainWatch(location)
    watch.check(POINT, saves_total=False)
    data = last.read_bytes()
    last.unlink()
    if fault != "missing":
        flipped = data[:-20] + bytes([data[-20] ^ 1]) + data[-19:]
        wrong = {"cut": data[:-1], "swapped": other.read_bytes(), "foreign": foreign.read_bytes(), "flipped": flipped}
        last.write_bytes(wrong[fault])
    with stored_archive(location, NEW) as backup:
        for archive in (backup, PointArchive(location, None)):
            with pytest.raises(InvalidRequest, match=last.name):
                check(archive, Selection(), lambda rows: None, users=False)
    if fault not in ("missing", "cut"):  # a listing shows those
        list(ChainScrubber(location, watch, print).one_pass())
    with pytest.raises(InvalidRequest, match=last.name):
        watch.check(POINT, saves_total=False)
    pruned = prune(location, Policy(keep=1), CREATED_S)
    assert OLD not in pruned.deleted


def test_each_cut_or_flip_of_a_head_is_refused(tmp_path):
    location, head = open_location(str(tmp_path)), tmp_path / NEW
    save_in_parts(location, NEW)
    data = head.read_bytes()
    for at in range(len(data)):
        for damaged in (data[:at], data[:at] + bytes([data[at] ^ 16]) + data[at + 1 :]):
            head.write_bytes(damaged)
            with pytest.raises(InvalidRequest), stored_archive(location, NEW) as archive:
                verify_archive(archive, None)


def test_one_file_alone_is_no_backup(location, tmp_path):
    for name in (save_in_parts(location, NEW)[0], NEW):
        with streamed_archive("-", io.BytesIO((tmp_path / name).read_bytes()), location.keys) as archive:  # noqa: SIM117
            with pytest.raises(InvalidRequest, match="consists of parts"):
                archive.read()


def test_listing_shows_a_missing_part(tmp_path, capsys):
    files = save_in_parts(open_location(str(tmp_path)), NEW)
    (tmp_path / files[1]).unlink()
    assert run(["backups", "list", str(tmp_path), "--json"]) == 0
    (row,) = json.loads(capsys.readouterr().out)
    assert (row["parts"], row["problem"]) == (3, f"the backup is incomplete: its part {files[1]} is missing")


def test_retention_deletes_parts_with_their_backup_and_those_of_a_killed_one_after_a_day(location, tmp_path):
    killed = backup_name(CREATED_S + 1)
    for name in (OLD, NEW, killed):
        save_in_parts(location, name)
    (tmp_path / killed).unlink()
    assert prune(location, Policy(keep=1), time.time()).deleted == [OLD]
    assert sorted(os.listdir(tmp_path)) == sorted([NEW, parts_prefix(NEW)[:-1], parts_prefix(killed)[:-1]])
    prune(location, Policy(keep=1), time.time() + ABANDONED_S + 1)
    assert sorted(os.listdir(tmp_path)) == sorted([NEW, parts_prefix(NEW)[:-1]])
