"""An old encrypted backup under a later name does not pass for the newest."""

from pathlib import Path

import pytest

from tests.backup.saved import CREATED_S, KEY, saved
from zkv.backup.encryption import Keys
from zkv.backup.locations import open_location
from zkv.backup.names import backup_name
from zkv.backup.retention import Policy, prune
from zkv.cli.backups.sources import Source
from zkv.errors import InvalidRequest

pytestmark = pytest.mark.promise("renamed-backups")

OWN, LATER = backup_name(CREATED_S), backup_name(CREATED_S + 1)


def created_s(source: Path, keys: Keys) -> int:
    with Source(str(source), keys, None).opened(None) as archive:
        return archive.read()[0].created_s


def test_later_name_is_refused_unless_the_file_is_named(tmp_path: Path) -> None:
    (tmp_path / OWN).write_bytes(saved([KEY]))
    assert created_s(tmp_path, [KEY]) == CREATED_S
    (tmp_path / OWN).rename(tmp_path / LATER)
    with pytest.raises(InvalidRequest, match="older than its name"):
        created_s(tmp_path, [KEY])
    assert created_s(tmp_path / LATER, [KEY]) == CREATED_S


def test_copy_under_a_later_name_displaces_no_backup(tmp_path: Path) -> None:
    for name in (OWN, LATER):
        (tmp_path / name).write_bytes(saved([KEY]))
    pruned = prune(open_location(str(tmp_path), [KEY]), Policy(keep=1), CREATED_S)
    assert (pruned.deleted, list(pruned.refused)) == ([], [LATER])


@pytest.mark.parametrize(("name", "keys"), [(LATER, ()), (backup_name(CREATED_S - 1), (KEY,))])
def test_earlier_name_and_backup_without_a_key_are_accepted(tmp_path: Path, name: str, keys: Keys) -> None:
    (tmp_path / name).write_bytes(saved(keys))
    assert created_s(tmp_path, keys) == CREATED_S
