"""A continuous backup finds a shortened file by its size or by its end (rule 100)."""

import os

import pytest

from tests.backup.saved import KEY, OTHER_KEY, saved
from zkv.backup import encryption
from zkv.backup.locations import open_location
from zkv.backup.names import backup_name
from zkv.backup.points.chain_watch import ChainWatch
from zkv.backup.points.timeline import NO_PARENT, PointName
from zkv.errors import InvalidRequest

pytestmark = pytest.mark.rule(100)

BASE = backup_name(0, writer="0000000a")
FIRST, SECOND = PointName(1, BASE, "1" * 16, NO_PARENT, 5), PointName(2, BASE, "2" * 16, "1" * 16, 5)
FILES = [BASE, FIRST.file, SECOND.file]


def written(path, keys):
    watch = ChainWatch(open_location(str(path), keys))
    for name in FILES:
        with watch.writing(name) as file:
            file.write(saved())
    return watch


@pytest.mark.parametrize("keys", [(), (KEY,)], ids=["plain", "encrypted"])
def test_each_cut_of_a_file_without_a_total_is_found(tmp_path, monkeypatch, keys):
    monkeypatch.setattr(encryption, "CHUNK_BYTES", 100)
    written(tmp_path, keys)
    location, file = open_location(str(tmp_path), keys), tmp_path / BASE
    ChainWatch(location).check(SECOND, saves_total=False)
    for size in reversed(range(file.stat().st_size)):
        os.truncate(file, size)
        with pytest.raises(InvalidRequest, match=BASE):
            ChainWatch(location).check(SECOND, saves_total=False)


@pytest.mark.parametrize("name", FILES)
def test_writer_and_its_successor_find_a_cut_by_the_sizes(tmp_path, name):
    watch = written(tmp_path, ())
    watch.check(SECOND, saves_total=True)
    os.truncate(tmp_path / name, len(saved()) - 1)
    for one in (watch, ChainWatch(open_location(str(tmp_path)))):
        with pytest.raises(InvalidRequest, match="bytes instead of"):
            one.check(SECOND, saves_total=False)


def test_chain_is_continued_only_with_the_key_of_its_full_backup(tmp_path):
    written(tmp_path, [KEY]).check(SECOND, saves_total=True)
    ChainWatch(open_location(str(tmp_path), [OTHER_KEY, KEY])).check(SECOND, saves_total=False)
    with pytest.raises(InvalidRequest, match="another key"):
        ChainWatch(open_location(str(tmp_path), [OTHER_KEY])).check(SECOND, saves_total=False)


@pytest.mark.parametrize("name", FILES)
def test_writer_finds_a_cut_before_it_has_saved_a_total(tmp_path, name):
    watch = written(tmp_path, ())
    os.truncate(tmp_path / name, len(saved()) - 1)
    with pytest.raises(InvalidRequest, match="bytes instead of"):
        watch.check(SECOND, saves_total=False)
