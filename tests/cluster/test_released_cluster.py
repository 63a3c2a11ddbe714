"""Tests get their own copies of an earlier release, which is unpacked and compiled once."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.cluster import released_cluster
from tests.cluster.released_cluster import LAST_RELEASE, extract_release
from tests.processes import importing_from_cwd

pytestmark = pytest.mark.slow


def write_package(_commit: str, directory: Path, package: str) -> None:
    (directory / package).mkdir(parents=True)
    (directory / package / "__init__.py").write_text("released = True")


@pytest.fixture
def unpack(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Replaces git by a function that writes a package of one line."""
    unpack = Mock(side_effect=write_package)
    monkeypatch.setattr(released_cluster, "extract_files", unpack)
    monkeypatch.setattr(released_cluster, "COMPILED_RELEASES", tmp_path / "releases")
    return unpack


def test_concurrent_callers_unpack_once_and_import_bytecode(tmp_path: Path, unpack: Mock) -> None:
    with ThreadPoolExecutor(3) as threads:
        copies = list(threads.map(lambda name: extract_release(LAST_RELEASE, tmp_path / name), "abc"))
    assert unpack.call_count == 1
    for copy in copies:
        imports = [sys.executable, "-Bv", "-c", "from zkv import released"]
        log = subprocess.run(
            imports, cwd=copy, env=importing_from_cwd(), capture_output=True, text=True, check=True
        ).stderr
        assert f"matches {copy / 'zkv/__init__.py'}" in log


@pytest.mark.usefixtures("unpack")
def test_change_of_a_copy_reaches_no_later_one(tmp_path: Path) -> None:
    (extract_release(LAST_RELEASE, tmp_path / "first") / "zkv/__init__.py").write_text("changed")
    assert (extract_release(LAST_RELEASE, tmp_path / "second") / "zkv/__init__.py").read_text() == "released = True"


def test_interrupted_unpacking_is_repeated(tmp_path: Path, unpack: Mock) -> None:
    def fail(_commit: str, directory: Path, package: str) -> None:
        (directory / package).mkdir(parents=True)
        raise InterruptedError

    unpack.side_effect = fail
    with pytest.raises(InterruptedError):
        extract_release(LAST_RELEASE, tmp_path / "first")
    unpack.side_effect = write_package
    assert (extract_release(LAST_RELEASE, tmp_path / "second") / "zkv/__init__.py").exists()
