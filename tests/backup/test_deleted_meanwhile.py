"""Commands that read a location while retention, in another process, deletes its oldest backup."""

import json
import os
import shutil
from pathlib import Path

import pytest

from tests.backup.saved import saved
from zkv.backup.locations import open_location
from zkv.backup.names import backup_name, log_prefix
from zkv.backup.retention import Policy, prune
from zkv.backup.stores import Directory
from zkv.cli.main import run

NAMES = [backup_name(day * 86_400) for day in (1, 2, 3)]


def delete_at_open(monkeypatch, directory: Path, deleted: str, opening: int = 1) -> None:
    """Fill the directory. The backup `deleted` disappears just before it is opened for that time."""
    for name in NAMES:
        (directory / name).write_bytes(saved())
    opened, open_file = [], Directory.open

    def late_open(store, name):
        opened.append(name)
        if name == deleted and opened.count(name) == opening:
            (directory / name).unlink()
        return open_file(store, name)

    monkeypatch.setattr(Directory, "open", late_open)


@pytest.mark.parametrize("opening", [1, 2, 3])
def test_list_leaves_it_out(tmp_path, monkeypatch, capsys, opening):
    delete_at_open(monkeypatch, tmp_path, NAMES[0], opening)
    assert run(["backups", "list", str(tmp_path), "--json"]) == 0
    assert [row["name"] for row in json.loads(capsys.readouterr().out)] == NAMES[1:]


def test_verify_checks_the_others(tmp_path, monkeypatch, capsys):
    delete_at_open(monkeypatch, tmp_path, NAMES[0])
    assert run(["backups", "verify", str(tmp_path), "--all"]) == 0
    assert capsys.readouterr().out.count("is intact") == 2


def test_prune_does_not_count_it_as_a_good_backup(tmp_path, monkeypatch):
    delete_at_open(monkeypatch, tmp_path, NAMES[2])
    assert prune(open_location(str(tmp_path)), Policy(keep=1), 9 * 86_400) == ([NAMES[0]], {}, [])


def test_backup_that_is_listed_and_cannot_be_opened_is_an_error(tmp_path, monkeypatch):
    def missing(store, name):
        raise FileNotFoundError(name)

    (tmp_path / NAMES[0]).write_bytes(saved())
    monkeypatch.setattr(Directory, "open", missing)
    assert run(["backups", "list", str(tmp_path)]) == 1


def test_log_that_disappears_while_it_is_listed_is_empty(tmp_path, monkeypatch):
    log, scan = tmp_path / log_prefix(NAMES[0]), os.scandir
    log.mkdir()

    def late_scan(path):
        monkeypatch.undo()
        shutil.rmtree(log)
        return scan(path)

    monkeypatch.setattr(os, "scandir", late_scan)
    assert Directory(str(tmp_path)).children(log_prefix(NAMES[0])) == ([], [])
