"""`zkv up` makes its directory private, but not one that has other files."""

from pathlib import Path

from zkv.local.data_dir import lock_data_dir


def mode_after_start(data: Path) -> int:
    lock_data_dir(data).close()
    return data.stat().st_mode & 0o777


def test_only_a_directory_of_zkv_becomes_private(tmp_path: Path) -> None:
    data = tmp_path / "data"
    assert mode_after_start(data) == 0o700
    (data / "up.log").touch()
    (data / "node1").mkdir()
    (data / "node1" / "identity.json").touch()
    data.chmod(0o755)
    assert mode_after_start(data) == 0o700
    (data / "notes.txt").touch()
    data.chmod(0o755)
    assert mode_after_start(data) == 0o755
