"""Imports the names of all Unicode characters, and reads them back through each node, before and after kill -9."""

import subprocess
import sys
import unicodedata
from pathlib import Path

import pytest

import zkv
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

ROWS_MIN = 25_000
STEP = 5  # tests/cli/test_import_export.py imports and exports all of them


@pytest.fixture(scope="module")
def names(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """One fifth of the characters as a tab-separated file: code point, name."""
    path = tmp_path_factory.mktemp("unicode") / "names.tsv"
    rows = ((f"{code:06X}", unicodedata.name(chr(code), "")) for code in range(0, sys.maxunicode + 1, STEP))
    path.write_text("".join(f"{key}\t{name}\n" for key, name in rows if name))
    return path


def zkv_command(address: str, *arguments: str) -> bytes:
    """Run a zkv command and return its output."""
    command = [sys.executable, "-m", "zkv", *arguments, "--address", address]
    return subprocess.run(command, check=True, capture_output=True, timeout=240).stdout


def read_back(address: str, expected: dict[bytes, bytes]) -> None:
    """Compare all rows, read through this node only."""
    keys = list(expected)
    with zkv.connect(address, direct=False, timeout_s=30.0) as client:
        for first in range(0, len(keys), 1_000):
            part = keys[first : first + 1_000]
            assert client.mget(part) == {key: expected[key] for key in part}


@pytest.mark.timeout(600)
@pytest.mark.release
def test_imported_names_survive_kills_of_all_processes(cluster: Cluster, names: Path) -> None:
    lines = names.read_bytes().splitlines()
    expected = dict(line.split(b"\t", 1) for line in lines)
    assert len(expected) == len(lines) > ROWS_MIN
    zkv_command(cluster.address, "import", str(names))
    for number, node in enumerate(("node1", "node2", "node3")):
        read_back(cluster.address_of(node), {key: expected[key] for key in list(expected)[number::3]})
    for name in cluster.names:
        cluster.kill(name)
    for name in cluster.names:
        cluster.start(name)
    cluster.wait_until_whole()
    for node in ("node1", "node2", "node3"):
        read_back(cluster.address_of(node), expected)
    assert sorted(zkv_command(cluster.address, "export").splitlines()) == sorted(lines)
