"""`zkv backup` to a pipe, while real nodes are stopped and killed."""

import io
import subprocess
import sys
from random import Random

import pytest

from zkv.backup.format import read_archive
from zkv.core.shard.descriptor import leader_of
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.slow]


@pytest.mark.parametrize(("ending", "engine"), [("terminate", "auto"), ("kill", "auto"), ("kill", "sqlite")])
def test_backup_has_the_rows_of_its_moment_after_a_restart(ending: str, engine: str) -> None:
    rows = {b"%05d" % number: Random(number).randbytes(4_000) for number in range(4_000)}
    options = {f"node{number}": ["--engine", engine] for number in (1, 2, 3)}
    with Cluster(nodes=3, options=options) as cluster, cluster.client(timeout_s=60) as client:
        client.create_table("big", shards=1)
        client.mput(rows, table="big")
        cluster.wait_until_whole()
        command = [sys.executable, "-m", "zkv", "backup", "-", "--address", cluster.address]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as backup:
            saved = backup.stdout.read(1_000_000)
            client.mput(dict.fromkeys(rows, b"later"), table="big")
            node = leader_of(max(client.shard_map().shards, key=lambda info: info.shard))
            getattr(cluster, ending)(node)
            cluster.start(node)
            saved += backup.stdout.read()
    assert backup.returncode == 0
    found = [(row.key, row.value) for piece in read_archive(io.BytesIO(saved))[1] for row in piece.rows]
    assert sorted(found) == sorted(rows.items())
