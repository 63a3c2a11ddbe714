"""Tests of data directories: one owner, one process at a time, and detection of lost files."""

import errno
import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.errors import StorageError
from zkv.storage import data_dir as data_dir_module
from zkv.storage.data_dir import FORMAT, DataDir
from zkv.storage.errors import CorruptionError, DiskFull
from zkv.storage.log import Log
from zkv.storage.open_engine import open_engine

pytestmark = pytest.mark.promise("known-formats")


def open_dir(path: Path, *, name: str = "node1", role: str = "node") -> DataDir:
    return DataDir.open(path, name=name, role=role)


def create_joined(path: Path, cluster: int = 99) -> int:
    """Create a data directory that belongs to a cluster, close it, and return its incarnation."""
    data_dir = open_dir(path)
    log, _ = Log.open(data_dir.log_path, segment_bytes=4096)
    log.close()
    open_engine(data_dir.rows_path).close()
    data_dir.set_cluster(cluster)
    data_dir.close()
    return data_dir.incarnation


def test_new_directory_keeps_its_identity(tmp_path: Path) -> None:
    path = tmp_path / "deep" / "node1"
    first = open_dir(path)
    assert first.is_new
    assert first.cluster == 0
    assert 0 < first.incarnation < 2**63
    first.close()
    again = open_dir(path)
    assert again.incarnation == first.incarnation
    again.close()


def test_two_directories_have_different_incarnations(tmp_path: Path) -> None:
    assert create_joined(tmp_path / "a") != create_joined(tmp_path / "b")


def test_directory_keeps_its_cluster(tmp_path: Path) -> None:
    incarnation = create_joined(tmp_path, 99)
    data_dir = open_dir(tmp_path)
    assert (data_dir.cluster, data_dir.is_new, data_dir.incarnation) == (99, False, incarnation)
    data_dir.set_cluster(99)
    with pytest.raises(StorageError, match="belongs to cluster 63, not 64"):
        data_dir.set_cluster(100)
    data_dir.close()


@pytest.mark.parametrize(("name", "role"), [("node2", "node"), ("node1", "coordinator")])
def test_wrong_owner_is_refused_with_both_names(name: str, role: str, tmp_path: Path) -> None:
    open_dir(tmp_path).close()
    with pytest.raises(StorageError, match=f"belongs to node node1, not to {role} {name}.*under that name"):
        open_dir(tmp_path, name=name, role=role)


def contents(path: Path) -> dict[str, tuple[bytes, int]]:
    """The content and modification time of each file. New or deleted entries change the time of their directory."""
    paths = {"": path} | {str(entry.relative_to(path)): entry for entry in path.rglob("*")}
    return {
        name: (entry.read_bytes() if entry.is_file() else b"", entry.stat().st_mtime_ns)
        for name, entry in paths.items()
    }


def set_format(path: Path, number: object, **more: object) -> None:
    """Set the format number of the directory, and delete the lock file, as in a copy."""
    file = path / "identity.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | {"format": number} | more))
    (path / "lock").unlink(missing_ok=True)


@pytest.mark.parametrize(
    ("number", "words"),
    [
        (
            FORMAT + 1,
            f"is of format {FORMAT + 1}, written by a newer zkv; this version reads up to {FORMAT}.*"
            "the version that wrote it",
        ),
        (FORMAT + 2, f"is of format {FORMAT + 2}, written by a newer zkv"),
        (0, f"is of format 0; this version of zkv reads 1 to {FORMAT}.*a version in between.*rejoins"),
        ("two", "cannot be read"),
    ],
)
def test_unknown_format_is_refused_unchanged(number: object, words: str, tmp_path: Path) -> None:
    create_joined(tmp_path)
    set_format(tmp_path, number, something="unknown to this version")
    before = contents(tmp_path)
    assert len(before) > 5
    with pytest.raises(StorageError, match=words):
        open_dir(tmp_path)
    assert contents(tmp_path) == before


def assert_refused_unchanged(path: Path, **owner: str) -> None:
    before = contents(path)
    with pytest.raises(StorageError):
        open_dir(path, **owner)
    assert contents(path) == before


def test_refused_directory_stays_unchanged(tmp_path: Path) -> None:
    create_joined(tmp_path / "theirs")
    (tmp_path / "theirs" / "lock").unlink()
    assert_refused_unchanged(tmp_path / "theirs", name="node2")
    assert_refused_unchanged(tmp_path / "theirs", role="coordinator")
    move_rows_away(tmp_path / "theirs")
    assert_refused_unchanged(tmp_path / "theirs")
    (tmp_path / "work").mkdir()
    (tmp_path / "work" / "thesis.tex").write_text("long")
    assert_refused_unchanged(tmp_path / "work")


def first_to_second(path: Path) -> None:
    (path / "steps").write_text((path / "steps").read_text() + "1" if (path / "steps").exists() else "1")


def second_to_third(path: Path) -> None:
    (path / "steps").write_text((path / "steps").read_text() + "2")


def test_old_format_is_migrated_step_by_step(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(data_dir_module, "FORMAT", 2)
    incarnation = create_joined(tmp_path, 99)
    monkeypatch.setattr(data_dir_module, "FORMAT", 4)
    monkeypatch.setattr(data_dir_module, "MIGRATIONS", {1: first_to_second, 2: second_to_third, 3: pytest.fail})
    for _ in range(2):
        data_dir = open_dir(tmp_path)
        assert (data_dir.incarnation, data_dir.cluster) == (incarnation, 99)
        data_dir.close()
        assert (tmp_path / "steps").read_text() == "12", "each migration ran once"
    assert json.loads((tmp_path / "identity.json").read_text())["format"] == 3
    monkeypatch.setattr(data_dir_module, "FORMAT", 2)
    assert_refused_unchanged(tmp_path)


def test_format_1_is_upgraded_and_then_refused_by_old_version(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(data_dir_module, "FORMAT", 2)
    incarnation = create_joined(tmp_path, 99)
    monkeypatch.undo()
    data_dir = open_dir(tmp_path)
    assert (data_dir.incarnation, data_dir.cluster) == (incarnation, 99)
    data_dir.close()
    monkeypatch.setattr(data_dir_module, "FORMAT", 1)
    assert_refused_unchanged(tmp_path)


def test_interrupted_migration_resumes_at_the_same_step(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(path: Path) -> None:
        del path
        raise KeyboardInterrupt

    monkeypatch.setattr(data_dir_module, "FORMAT", 2)
    incarnation = create_joined(tmp_path)
    monkeypatch.setattr(data_dir_module, "FORMAT", 4)
    monkeypatch.setattr(data_dir_module, "MIGRATIONS", {1: first_to_second, 2: interrupted, 3: pytest.fail})
    with pytest.raises(KeyboardInterrupt):
        open_dir(tmp_path)
    assert json.loads((tmp_path / "identity.json").read_text())["format"] == 2
    monkeypatch.setattr(data_dir_module, "MIGRATIONS", {1: first_to_second, 2: second_to_third, 3: pytest.fail})
    data_dir = open_dir(tmp_path)
    assert data_dir.incarnation == incarnation
    data_dir.close()
    assert (tmp_path / "steps").read_text() == "12"


@pytest.mark.parametrize("call", ["posix_fallocate", "pwritev"])
def test_full_disk_delays_migration_and_leaves_no_file(
    call: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object) -> int:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with monkeypatch.context() as older:
        older.setattr(data_dir_module, "FORMAT", 2)
        incarnation = create_joined(tmp_path)
    before = sorted(path.name for path in tmp_path.iterdir())
    with monkeypatch.context() as full:
        full.setattr(os, call, refuse)
        with pytest.raises(DiskFull, match=r"No space left on device; free some space"):
            open_dir(tmp_path)
    assert sorted(path.name for path in tmp_path.iterdir()) == before
    data_dir = open_dir(tmp_path)
    assert data_dir.incarnation == incarnation
    data_dir.close()


def test_format_before_the_oldest_migration_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(data_dir_module, "FORMAT", 2)
    create_joined(tmp_path)
    monkeypatch.setattr(data_dir_module, "FORMAT", 4)
    monkeypatch.setattr(data_dir_module, "MIGRATIONS", {1: first_to_second, 3: second_to_third})
    with pytest.raises(StorageError, match=r"is of format 1; this version of zkv reads 3 to 4"):
        open_dir(tmp_path)
    assert_refused_unchanged(tmp_path)


@pytest.mark.rule(28)
@pytest.mark.parametrize("is_new", [False, True])
def test_last_release_opens_a_directory_until_the_upgrade_is_finished(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, is_new: bool
) -> None:
    def format_after(finished: int) -> int:
        data_dir = open_dir(tmp_path)
        data_dir.follow_finished(finished)
        data_dir.close()
        return json.loads((tmp_path / "identity.json").read_text())["format"]

    def refuse(*_: object) -> int:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with monkeypatch.context() as older:
        older.setattr(data_dir_module, "FORMAT", FORMAT if is_new else 5)
        create_joined(tmp_path)
    assert [format_after(0), format_after(PROTOCOL_VERSION - 1)] == [FORMAT - 1, FORMAT - 1]
    with monkeypatch.context() as full:
        full.setattr(os, "pwritev", refuse)
        assert format_after(PROTOCOL_VERSION) == FORMAT - 1
    assert [format_after(PROTOCOL_VERSION), format_after(0)] == [FORMAT, FORMAT]


@pytest.mark.parametrize("content", ["", "{", '{"format": 1}', '{"format": "1"}', "[]"])
def test_unreadable_identity_is_corruption(content: str, tmp_path: Path) -> None:
    (tmp_path / "identity.json").write_text(content)
    with pytest.raises(CorruptionError, match="rejoins empty"):
        open_dir(tmp_path)


def test_directory_with_foreign_files_is_refused(tmp_path: Path) -> None:
    (tmp_path / "thesis.tex").write_text("")
    with pytest.raises(StorageError, match=r"holds thesis\.tex"):
        open_dir(tmp_path)
    assert not (tmp_path / "identity.json").exists()


HOLDER = """
import sys
from pathlib import Path
from zkv.storage.data_dir import DataDir
data_dir = DataDir.open(Path(sys.argv[1]), name="node1", role="node")
print("open", flush=True)
sys.stdin.read()
"""


def test_locked_directory_is_refused_until_its_owner_ends(tmp_path: Path) -> None:
    command = [sys.executable, "-c", HOLDER, str(tmp_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == "open\n"
        with pytest.raises(StorageError, match=f"is in use by process {holder.pid};"):
            open_dir(tmp_path)
        holder.kill()
        holder.wait()
        open_dir(tmp_path).close()


def test_closed_or_refused_directory_can_be_opened_again(tmp_path: Path) -> None:
    open_dir(tmp_path).close()
    with pytest.raises(StorageError):
        open_dir(tmp_path, name="other")
    open_dir(tmp_path).close()


def test_pid_file_exists_until_close(tmp_path: Path) -> None:
    data_dir = open_dir(tmp_path)
    data_dir.write_pid()
    assert (tmp_path / "pid").read_text() == f"{os.getpid()}\n"
    data_dir.close()
    assert not (tmp_path / "pid").exists()


def test_directory_with_failed_flush_is_refused(tmp_path: Path) -> None:
    data_dir = open_dir(tmp_path)
    data_dir.mark_failed("fdatasync: Input/output error")
    data_dir.close()
    for _ in range(2):
        with pytest.raises(CorruptionError, match=r"may lack acknowledged data.*Input/output error.*rejoins empty"):
            open_dir(tmp_path)


def test_mark_failed_on_an_unwritable_directory_succeeds(tmp_path: Path) -> None:
    data_dir = open_dir(tmp_path / "data")
    (tmp_path / "data").rename(tmp_path / "away")
    data_dir.mark_failed("the disk is gone")
    assert not (tmp_path / "data").exists()
    os.close(data_dir._lock)


def delete_log(path: Path) -> None:
    for segment in (path / "log").iterdir():
        segment.unlink()


def move_rows_away(path: Path) -> None:
    (path / "rows").rename(path.with_name("elsewhere"))


def lose_both(path: Path) -> None:
    delete_log(path)
    move_rows_away(path)


@pytest.mark.parametrize(("lose", "what"), [(delete_log, "log"), (move_rows_away, "state rows"), (lose_both, "log")])
def test_member_without_log_or_rows_is_a_lost_disk(lose: Callable[[Path], None], what: str, tmp_path: Path) -> None:
    create_joined(tmp_path / "data")
    lose(tmp_path / "data")
    with pytest.raises(CorruptionError, match=f"has lost its {what}.*rejoins empty"):
        open_dir(tmp_path / "data")


def test_rows_without_a_log_are_a_lost_disk_before_the_cluster_is_known(tmp_path: Path) -> None:
    open_dir(tmp_path).close()
    (tmp_path / "rows").mkdir()
    (tmp_path / "rows" / "rows.sqlite").touch()
    with pytest.raises(CorruptionError, match="has lost its log"):
        open_dir(tmp_path)


def test_directory_that_never_joined_may_be_empty(tmp_path: Path) -> None:
    open_dir(tmp_path).close()
    data_dir = open_dir(tmp_path)
    assert data_dir.is_new
    data_dir.close()


def test_interrupted_identity_change_keeps_the_old_one(tmp_path: Path) -> None:
    incarnation = create_joined(tmp_path)
    (tmp_path / "identity.json.new").write_text('{"format"')
    data_dir = open_dir(tmp_path)
    assert data_dir.incarnation == incarnation
    data_dir.set_cluster(99)
    data_dir.close()


def test_free_bytes_match_the_disk(tmp_path: Path) -> None:
    data_dir = open_dir(tmp_path)
    free = os.statvfs(tmp_path)
    assert abs(data_dir.free_bytes() - free.f_bavail * free.f_frsize) < 2**30
    data_dir.close()


def test_directory_that_cannot_be_created_gives_one_line(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(StorageError, match="cannot use the data directory") as caught:
        open_dir(tmp_path / "file" / "data")
    assert "\n" not in str(caught.value)


def test_starts_are_counted_despite_a_damaged_counter(tmp_path: Path) -> None:
    data_dir = DataDir.open(tmp_path / "n1", name="n1", role="node")
    assert [data_dir.count_start() for _ in range(3)] == [0, 1, 2]
    (tmp_path / "n1" / "starts").write_text("")
    assert [data_dir.count_start() for _ in range(2)] == [0, 1]
    data_dir.close()


def test_damaged_byte_in_identity_is_corruption(tmp_path: Path) -> None:
    open_dir(tmp_path).close()
    file = tmp_path / "identity.json"
    file.write_bytes(file.read_bytes().replace(b"node1", b"n\xefde1"))
    with pytest.raises(CorruptionError, match=r"identity\.json cannot be read"):
        open_dir(tmp_path)


def mode_of(path: Path) -> int:
    return path.stat().st_mode & 0o777


def test_directory_becomes_private_unless_it_is_refused(tmp_path: Path) -> None:
    create_joined(path := tmp_path / "node1")
    assert mode_of(path) == 0o700
    path.chmod(0o755)
    with pytest.raises(StorageError, match="belongs to"):
        open_dir(path, name="node2")
    assert mode_of(path) == 0o755
    open_dir(path).close()
    assert mode_of(path) == 0o700


def test_directory_of_another_user_gives_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    tmp_path.chmod(0o775)
    monkeypatch.setattr(os, "geteuid", lambda: tmp_path.stat().st_uid + 1)
    open_dir(tmp_path).close()
    assert (mode_of(tmp_path), "chmod 700" in caplog.text) == (0o775, True)


def test_own_audit_log_is_no_foreign_file(tmp_path: Path) -> None:
    (tmp_path / "audit.log").touch()
    with pytest.raises(StorageError, match="is not empty"):
        DataDir.open(tmp_path, name="n1", role="node", audit_log=tmp_path.parent / "audit.log")
    DataDir.open(tmp_path, name="n1", role="node", audit_log=tmp_path / "audit.log").close()
    assert (tmp_path / "identity.json").exists()
