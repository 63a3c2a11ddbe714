"""Slow reading finds a changed byte or an archived file in the chain of a continuous backup (rule 100)."""

import pytest

from tests.backup.s3_mock import URL, mock_s3  # noqa: F401
from tests.backup.saved import KEY, first_segment, saved
from zkv.backup.locations import open_location
from zkv.backup.names import backup_name
from zkv.backup.points.chain_scrubber import FILE_BYTES, ChainScrubber
from zkv.backup.points.chain_watch import ChainWatch
from zkv.backup.points.timeline import NO_PARENT, PointName
from zkv.errors import InvalidRequest

pytestmark = pytest.mark.rule(100)

BASE = backup_name(0, writer="0000000a")
FIRST, SECOND = PointName(1, BASE, "1" * 16, NO_PARENT, 5), PointName(2, BASE, "2" * 16, "1" * 16, 5)
FILES = {BASE: saved(), FIRST.file: first_segment(FIRST), SECOND.file: first_segment(SECOND)}


def watched(location):
    watch, notes = ChainWatch(location), []
    for name, content in FILES.items():
        with watch.writing(name) as file:
            file.write(content)
    watch.check(SECOND, saves_total=True)
    return watch, ChainScrubber(location, watch, notes.append), notes


@pytest.mark.parametrize("keys", [(), (KEY,)], ids=["plain", "encrypted"])
@pytest.mark.parametrize("name", FILES)
def test_changed_byte_fails_the_next_check(tmp_path, keys, name):
    watch, scrubber, _ = watched(open_location(str(tmp_path), keys))
    assert sum(scrubber.one_pass()) == sum(FILE_BYTES + (tmp_path / one).stat().st_size for one in FILES)
    watch.check(SECOND, saves_total=False)
    data = (tmp_path / name).read_bytes()
    for place in range(0, len(data), 7):
        watch.damage.clear()
        (tmp_path / name).write_bytes(data[:place] + bytes([data[place] ^ 1]) + data[place + 1 :])
        list(scrubber.one_pass())
        with pytest.raises(InvalidRequest, match=name):
            watch.check(SECOND, saves_total=False)


@pytest.mark.parametrize("name", FILES)
def test_archived_object_counts_as_damage_and_another_refusal_does_not(mock_s3, name):  # noqa: F811
    watch, scrubber, notes = watched(open_location(URL))
    mock_s3.refused[f"zkv/{name}"] = "AccessDenied"
    list(scrubber.one_pass())
    assert (watch.damage, [name in line for line in notes]) == ({}, [True])
    mock_s3.refused[f"zkv/{name}"] = "InvalidObjectState"
    list(scrubber.one_pass())
    with pytest.raises(InvalidRequest, match="InvalidObjectState"):
        watch.check(SECOND, saves_total=False)
