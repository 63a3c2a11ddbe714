"""Processes refuse data directories of another format, and leave them unchanged."""

import json
import subprocess
from pathlib import Path

import pytest

from zkv.exit_codes import Exit
from zkv.storage.data_dir import FORMAT
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

_START_S = 60.0


def contents(path: Path) -> dict[str, tuple[bytes, int]]:
    """The content and modification time of each file and directory."""
    paths = {"": path} | {str(entry.relative_to(path)): entry for entry in path.rglob("*")}
    return {
        name: (entry.read_bytes() if entry.is_file() else b"", entry.stat().st_mtime_ns)
        for name, entry in paths.items()
    }


@pytest.mark.promise("known-formats", cases=["node1"])
@pytest.mark.parametrize("name", ["node1", "coordinator"])
def test_process_refuses_a_newer_format_unchanged(cluster: Cluster, name: str) -> None:
    with cluster.client() as client:
        client.put("kept", name)
    cluster.terminate(name)
    data_dir = cluster.folder_of(name)
    identity = (data_dir / "identity.json").read_bytes()
    (data_dir / "identity.json").write_text(json.dumps(json.loads(identity) | {"format": FORMAT + 1, "new": []}))
    before = contents(data_dir)
    completed = subprocess.run(cluster.command(name), capture_output=True, text=True, timeout=_START_S, check=False)
    assert completed.returncode == Exit.STORAGE
    [line] = [line for line in completed.stderr.splitlines() if "format" in line]
    assert f"identity.json is of format {FORMAT + 1}, written by a newer zkv; this version reads up to {FORMAT}" in line
    assert "start it with the version that wrote it" in line
    assert contents(data_dir) == before
    (data_dir / "identity.json").write_bytes(identity)
    cluster.start(name)
    cluster.wait_until_whole()
    with cluster.client() as client:
        assert client.get("kept") == name.encode()
