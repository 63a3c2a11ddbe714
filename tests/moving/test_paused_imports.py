"""An import that is paused for longer than the TTL of its lock changes nothing when it continues (rule 62)."""

from itertools import count

import pytest

from tests.gateway.redis.dumps import file_bytes
from tests.moving.model import Importer, Model
from zkv.client.client import Client
from zkv.client.locks.blocking import Lock
from zkv.errors import NotPossible
from zkv.gateway.redis.cluster.cluster_rows import ClusterRows
from zkv.gateway.redis.model.rdb.files import Record
from zkv.moving import sources
from zkv.moving.mongo import pymongo_source
from zkv.moving.move import Options, Report, Run, run_move
from zkv.moving.redis.stored_keys import read_records
from zkv.moving.redis.target import Target
from zkv.moving.saved_state import TABLE, StateRows
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

TIMEOUT_S = 30


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1) as cluster:
        yield cluster


@pytest.fixture
def client(cluster, monkeypatch):
    monkeypatch.setattr(Lock, "remaining_s", 0)  # as after a pause
    with cluster.client(timeout_s=TIMEOUT_S) as client:
        yield client


def expire_locks(client):
    """Delete the locks of imports, as their TTL does. The rows of the progress have a slash."""
    for key in [key for key, _ in client.scan(table=TABLE) if b"/" not in key]:
        client.delete(key, table=TABLE)


def new_run(**options):
    return Run(Options(**options), Report(), Importer(), lambda: False, count().__next__)


def import_file(cluster, client, path, records):
    path.write_bytes(file_bytes((), records))
    run = new_run(replaces=True)
    with sources.opened_rdb(str(path), client, cluster.address, run, TIMEOUT_S) as move:
        run_move(move, run)


def test_progress_is_stored_only_under_the_lock(client):
    state = StateRows(client, "source")
    with pytest.raises(NotPossible, match="lost its lock"), state.locked():  # noqa: PT012
        state.save(b"progress", b"1")
        expire_locks(client)
        state.save(b"progress", b"2")
    assert state.load() == {b"progress": b"1"}


def test_import_of_redis_keys_overwrites_no_later_write(cluster, client, tmp_path, monkeypatch):
    write = Target.write

    def after_pause(target, records):
        monkeypatch.setattr(Target, "write", write)
        expire_locks(client)
        import_file(cluster, client, tmp_path / "later.rdb", [Record(1, b"key", b"later")])
        return write(target, records)

    monkeypatch.setattr(Target, "write", after_pause)
    with pytest.raises(NotPossible, match="lost its lock"):
        import_file(cluster, client, tmp_path / "dump.rdb", [Record(1, b"key", b"earlier")])
    assert read_records(client, 1, [b"key"]) == [Record(1, b"key", b"later")]


def test_delayed_commit_of_redis_keys_fails(cluster, client, tmp_path, monkeypatch):
    commit = ClusterRows._commit

    async def delayed(rows, before, writes, **options):
        expire_locks(client)
        return await commit(rows, before, writes, **options)

    import_file(cluster, client, tmp_path / "first.rdb", [Record(2, b"first", b"v")])
    monkeypatch.setattr(ClusterRows, "_commit", delayed)
    with pytest.raises(NotPossible, match="lost its lock"):
        import_file(cluster, client, tmp_path / "dump.rdb", [Record(2, b"key", b"v")])
    assert read_records(client, 2, [b"key"]) == [Record(2, b"key", None)]


class Source(Model):
    """A model in the place of a MongoDB server."""

    identity = "model"

    def close(self):
        pass


def test_delayed_write_of_a_document_fails_after_another_import_has_taken_over(cluster, client, monkeypatch):
    source, ask = Source(), Client.ask
    monkeypatch.setattr(pymongo_source, "Server", lambda *_: source)

    def import_documents(**options):
        run = new_run(**options)
        with sources.opened("mongodb://model", None, client, cluster.address, run, TIMEOUT_S) as move:
            run_move(move, run)
        return run.report

    def delayed(asking, request, **options):
        if "deleted meanwhile" in repr(getattr(request, "items", ())):
            monkeypatch.setattr(Client, "ask", ask)
            expire_locks(client)
            source.delete("users", 1)
            assert import_documents().is_complete
        return ask(asking, request, **options)

    source.create("users")
    source.put("users", {"_id": 1, "state": "deleted meanwhile"})
    monkeypatch.setattr(Client, "ask", delayed)
    with pytest.raises(NotPossible, match="lost its lock"):
        import_documents()
    assert import_documents(verifies=True).differences == []
