"""An engine that is older than the log allows is damaged, and its start deletes no file (rule 77)."""

from contextlib import closing
from pathlib import Path

import pytest

from zkv.core.multiraft.multiraft import Effects
from zkv.core.raft.messages import LogBatch, LogItem, Member, Membership
from zkv.core.raft.ready import EntryId
from zkv.core.shard import records
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import prefixed_key
from zkv.server.store import Store
from zkv.storage.errors import DamagedRows
from zkv.storage.salvage import record_finding

pytest.importorskip("rocksdict")


def open_store(path: Path, role: str = "node") -> closing[Store]:
    return closing(Store(path, name="n1", role=role, engine="rocksdb", threaded=False))


def advance(store: Store, replica: int, index: int) -> None:
    """Flush a row of the replica at this index, and let its log begin there."""
    info = ShardDescriptor(replica, 1, b"", b"", 1, Membership(version=1, voters=(Member(replica, "n1", 1),)))
    store.engine.apply({prefixed_key(b"d", replica): records.encode(records.ReplicaRecord(info, replica))})
    store.engine.apply({prefixed_key(b"a", replica): records.encode(records.Applied(index, 1, 1, b""))})
    store.engine.apply({prefixed_key(b"r", replica) + b"key": b"%d" % index})
    store.engine.flush()
    item = LogItem(replica, start=EntryId(index, 1), commit=index, descriptor=records.encode(info))
    store.write(Effects(log=LogBatch((item,))), 0)
    assert store.flushed()


def lose_last_flush(path: Path, replica: int, role: str = "node") -> set[str]:
    """Cut the manifest and its copy before a flush of this replica. Return the names of all files with rows."""
    with open_store(path, role) as store:
        advance(store, 1, 5)
        advance(store, 2, 5)
        manifests = {file: file.read_bytes() for file in path.glob("rows/*MANIFEST-*")}
        advance(store, replica, 9)
    for file, content in manifests.items():
        file.write_bytes(content)
    return {file.name for file in path.glob("rows/*.sst")}


@pytest.mark.parametrize("role", ["node", "coordinator"])
def test_start_deletes_no_file(tmp_path: Path, role: str) -> None:
    files = lose_last_flush(tmp_path, 2, role)
    with pytest.raises(DamagedRows, match="has lost writes"):
        open_store(tmp_path, role)
    assert {file.name for file in tmp_path.glob("rows/*.sst")} == files


@pytest.mark.parametrize("replica", [2, 3], ids=["lagging", "missing"])
def test_only_outdated_replicas_lose_their_rows(tmp_path: Path, replica: int) -> None:
    files = lose_last_flush(tmp_path, replica)
    with pytest.raises(DamagedRows) as found:
        open_store(tmp_path)
    record_finding(tmp_path, found.value.what)
    with open_store(tmp_path) as store:
        stored = [records.decode_replica_record(value) for _, value in store.engine.scan(b"d", b"e")]
        assert [one.descriptor.shard for one in stored if one.damage is not None] == [replica]
        assert [key[8] for key, _ in store.engine.scan(b"r", b"s")] == list(range(1, replica))
    assert {file.name for file in tmp_path.glob("rows.damaged/*/*.sst")} == files
