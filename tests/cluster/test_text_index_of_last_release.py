"""A client of the last release uses a text index until its rebuild, and never leaves the new one incomplete."""

import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

import zkv
from tests.cluster.released_cluster import LAST_RELEASE, ReleasedCluster, extract_release
from tests.cluster.waits import wait_until
from tests.released.clients import command
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.shardmap.messages import finished_in

pytestmark = pytest.mark.cluster

PROGRAM = """
import sys, zkv
with zkv.Client(sys.argv[1], timeout_s=60) as client:
    notes = client.documents("desk").notes
    for line in sys.stdin:
        try:
            print(eval(line), flush=True)
        except zkv.DocumentError as error:
            print(error, flush=True)
"""
WRITES = (
    "notes.insert_one({'_id': 9, 't': 'late'})",
    "notes.update_one({'_id': 1}, {'$set': {'t': 'late'}})",
    "notes.delete_one({'_id': 1})",
    "client.transact(lambda txn: notes.within(txn).insert_one({'_id': 9, 't': 'late'}))",
)


@dataclass
class Note:
    id: int
    t: str


def test_a_running_client_refuses_to_write_under_the_rebuilt_index(tmp_path: Path) -> None:
    code = extract_release(LAST_RELEASE, tmp_path / "code")
    with ReleasedCluster(code, gateways=0, nodes=1) as cluster, cluster.client(timeout_s=60) as client:
        for name in cluster.names:
            cluster.upgrade(name)
        app = client.app("desk")
        notes = app.collection("notes", Note, indexes=[zkv.Index([("t", "text")])])
        notes.insert_one(Note(1, "Server is down"))
        arguments = [sys.executable, "-c", PROGRAM, cluster.address]
        with subprocess.Popen(arguments, cwd=code, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as old:

            def ask(line: str) -> str:
                print(line, file=old.stdin, flush=True)
                return old.stdout.readline().strip()

            def found(text: str) -> list[int]:
                return sorted(note.id for note in notes.search(text))

            assert app.migrate().steps == []
            assert ask("notes.insert_one({'_id': 2, 't': 'servers not down'}).inserted_id") == "2"
            assert (found("server"), found("down")) == ([1, 2], [])
            cluster.wait_until_recorded(PROTOCOL_VERSION)
            command(cluster, "upgrade", "finish")
            wait_until(lambda: finished_in(client.shard_map()), "the client knows of the finish")
            assert [step.what for step in app.migrate().steps] == ["rebuild the index t_text"]
            assert [write for write in WRITES if f"needs zkv {zkv.__version__} and" not in ask(write)] == []
            assert ask("[note['_id'] for note in notes.search('server')]") == "[1, 2]"
            assert (found("down"), found("not down"), found("late")) == ([1, 2], [2], [])
