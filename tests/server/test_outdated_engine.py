"""An engine that is older than the log allows is damaged, and its start deletes no file (rule 77)."""

from contextlib import closing
from pathlib import Path

import pytest

from zkv.core.multiraft.multiraft import Effects
from zkv.core.raft.messages import LogBatch, LogItem, Member, Membership
from zkv.core.raft.ready import EntryId
from zkv.core.shard import records
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import numbered_range, prefixed_key
from zkv.server.store import Store
from zkv.storage.errors import DamagedRows
from zkv.storage.salvage import record_finding

pytestmark = pytest.mark.rule(77)

pytest.importorskip("rocksdict")


def open_store(path: Path, role: str = "node") -> closing[Store]:
    return closing(Store(path, name="n1", role=role, engine="rocksdb", threaded=False))


def advance(store: Store, replica: int, index: int, space: int = 0) -> None:
    """Flush a row of the replica at this index, and let its log begin there."""
    info = ShardDescriptor(replica, 1, b"", b"", 1, Membership(version=1, voters=(Member(replica, "n1", 1),)))
    changes = {prefixed_key(b"r", space or replica) + b"key": b"%d" % index}
    records.store_record(changes, replica, records.ReplicaRecord(info, space or replica))
    records.store_applied(changes, replica, records.Applied(index, 1, 1, b""))
    store.engine.apply(changes)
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


def salvaged(path: Path) -> tuple[list[int], list[bytes]]:
    """Start twice. Return the shards whose rows may be missing or old, and the values of the rows with a replica."""
    with pytest.raises(DamagedRows) as found:
        open_store(path)
    record_finding(path, found.value.what)
    with open_store(path) as store:
        stored = [records.decode_replica_record(value) for _, value in store.engine.scan(b"d", b"e")]
        damaged = [one for one in stored if one.damage is not None]
        assert all(one.unknown.lacks_state and one.unknown.rows == ((b"", b""),) for one in damaged)
        values = [value for one in stored for _, value in store.engine.scan(*numbered_range(b"r", one.space))]
        return [one.descriptor.shard for one in damaged], values


@pytest.mark.parametrize("replica", [2, 3], ids=["lagging", "missing"])
def test_only_outdated_replicas_are_damaged_and_keep_their_rows(tmp_path: Path, replica: int) -> None:
    files = lose_last_flush(tmp_path, replica)
    assert salvaged(tmp_path) == ([replica], [b"5", b"5"])
    assert {file.name for file in tmp_path.glob("rows.damaged/*/*.sst")} == files


def test_replica_that_was_deleted_since_costs_no_other_its_rows(tmp_path: Path) -> None:
    with open_store(tmp_path) as store:
        advance(store, 1, 5)
        advance(store, 2, 6)
        store.write(Effects(log=LogBatch((LogItem(1, deleted=True), LogItem(2, start=EntryId(9, 1))))), 0)
    assert salvaged(tmp_path) == ([2], [b"6"])


def destroy_file(path: Path, position: int) -> None:
    file = sorted(path.glob("rows/*.sst"))[position]
    file.write_bytes(bytes(file.stat().st_size))


@pytest.mark.parametrize(("position", "values"), [(-1, [b"5", b"6"]), (-2, [b"5", b"7"])])
def test_destroyed_recent_file_leaves_the_rows_of_the_others(tmp_path: Path, position: int, values: list) -> None:
    with open_store(tmp_path) as store:
        advance(store, 1, 5)
        advance(store, 2, 6)
        advance(store, 2, 7)
    destroy_file(tmp_path, position)
    assert salvaged(tmp_path) == ([1, 2], values)


def test_record_from_before_a_lost_split_shares_no_rows(tmp_path: Path) -> None:
    with open_store(tmp_path) as store:
        advance(store, 1, 5)
        advance(store, 1, 6)
        advance(store, 2, 7, space=1)
    destroy_file(tmp_path, -2)
    assert salvaged(tmp_path) == ([1, 2], [b"7"])
