"""`zkv import` and `zkv export` of RDB files, with a real cluster."""

import json

import pytest
from redis import Redis

from tests.gateway.redis.dumps import KEYS, file_bytes
from tests.gateway.redis.rdb_files import DUMPS, content, unchecked_file
from tests.moving.redis_samples import LATER_MS, LIBRARY
from zkv.cli.main import run
from zkv.errors import Unavailable
from zkv.gateway.redis.model.collections import HashValue, ListValue, SortedSet
from zkv.gateway.redis.model.rdb.contents import Items
from zkv.gateway.redis.model.rdb.files import Library, Record, read_file
from zkv.gateway.redis.model.rows import metadata_key
from zkv.gateway.redis.model.tables import table_name
from zkv.moving.redis import file_move, target
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1) as cluster:
        yield cluster


@pytest.fixture
def imported(cluster, capsys):
    def imported(path, *words):
        code = run(["import", str(path), "--address", cluster.address, "--json", *words])
        output = capsys.readouterr()
        return code, json.loads(output.out or "{}") | {"errors": output.err}

    return imported


def saved(path, records, libraries=()):
    path.write_bytes(file_bytes(libraries, records))
    return path


def exported(cluster, path, database):
    assert run(["export", str(path), "--address", cluster.address]) == 0
    found = [one for one, _ in read_file(path.read_bytes())]
    return {one.key: one for one in found if isinstance(one, Record) and one.database == database}, found


def test_a_file_is_imported_compared_and_exported(cluster, imported, tmp_path, monkeypatch):
    monkeypatch.setattr(target, "COMMIT_BYTES", 10_000)
    scored = [(float(one), b"%030d" % one) for one in range(1_000)]
    large = Items(SortedSet, [scored, [(name, score) for score, name in scored]])
    records = [Record(1, key.encode(), content(DUMPS["redis-6.2"][key])) for key in KEYS]
    records += [Record(1, b"large", large, LATER_MS), Record(1, b"long", bytes(1_100_000), LATER_MS)]
    fields = [(b"%030d" % one, b"v", LATER_MS - one)[: 2 + one % 2] for one in range(1_000)]
    records += [
        Record(1, b"ttls", Items(HashValue, [fields[:2]]), LATER_MS),
        Record(1, b"many", Items(HashValue, [fields])),
    ]
    expired = [Record(1, b"expired", b"v", 5), Record(1, b"no fields", Items(HashValue, [[(b"f", b"v", 5)]]))]
    # An export of zkv can have a name that FUNCTION LOAD refuses. Other tests of this cluster load the function `one`.
    library = LIBRARY.replace(b"moved", b"my-lib").replace(b"'one'", b"'other'")
    path = saved(tmp_path / "dump.rdb", [*records, *expired], [library])
    assert imported(path, "--verify")[1]["different"] == len(records) + 1
    code, report = imported(path)
    assert (code, report["copied"]) == (0, len(records)), report
    assert imported(path, "--verify")[0] == 0
    keys, found = exported(cluster, tmp_path / "back.rdb", 1)
    assert Library(library) in found
    assert keys == {one.key: one for one in records}
    assert imported(tmp_path / "back.rdb", "--verify")[0] == 0

    other = saved(tmp_path / "other.rdb", [Record(1, b"large", b"v"), Record(1, b"number", b"-70000", LATER_MS)])
    assert imported(other)[1]["existing"] == ["key 'large' of database 1", "key 'number' of database 1"]
    assert imported(other, "--replace")[0] == 0
    code, report = imported(path, "--verify")
    assert code == 1
    assert [one.split(": ")[1] for one in report["differences"]] == ["the expiry times differ", "the values differ"]


@pytest.mark.rule(62)
def test_an_interrupted_import_continues(cluster, imported, tmp_path, monkeypatch):
    monkeypatch.setattr(file_move, "BATCH_KEYS", 2)
    path = saved(tmp_path / "dump.rdb", [Record(2, b"%d" % one, b"v") for one in range(7)])
    assert imported(saved(tmp_path / "old.rdb", [Record(2, b"5", b"old")]))[0] == 0
    write = target.Target.write

    def cut_off(self, records):
        refused = write(self, records[:1] if records[0].key == b"4" else records)
        if records[0].key == b"4":
            raise Unavailable("cut off")
        return refused

    with monkeypatch.context() as patch:
        patch.setattr(target.Target, "write", cut_off)
        assert imported(path, "--replace")[0] != 0
    with cluster.client(timeout_s=30) as client:  # as after FLUSHDB by a user that wants to start again
        client.delete(metadata_key(b"0"), table=table_name(2))
    assert imported(path, "--replace")[1]["copied"] == 7
    assert imported(path, "--verify")[1]["differences"] == []


def test_a_damaged_or_unsupported_file_writes_nothing(imported, tmp_path):
    path = saved(tmp_path / "dump.rdb", [Record(3, b"k", b"v")])
    path.write_bytes(path.read_bytes()[:-3])
    assert "cut off or changed" in imported(path)[1]["errors"]
    array = DUMPS["redis-8.8"]["array"]
    path.write_bytes(unchecked_file(b"\xfe\3\0\1k\1v" + array[:1] + b"\1h" + array[1:-10] + b"\xfe\x10\0\1k\1v"))
    code, report = imported(path)
    assert (code != 0, report["copied"]) == (True, 0)
    assert report["unsupported"] == [
        "key 'h' of database 3: an array",
        "key 'k' of database 16: zkv has 16 databases",
    ]
    assert imported(path, "--skip-unsupported")[1]["copied"] == 1
    assert (imported(path, "--verify")[0], imported(path, "--verify", "--skip-unsupported")[0]) == (1, 0)


def test_more_keys_than_one_request_takes(imported, tmp_path):
    path = saved(tmp_path / "dump.rdb", [Record(5, b"%d" % one, b"v") for one in range(1_100)])
    assert (imported(path)[0], imported(path, "--verify")[1]["compared"]) == (0, 1_100)


def test_the_gateway_uses_imported_keys_and_renamed_ones_are_exported(cluster, imported, tmp_path):
    jobs = Items(ListValue, [[b"%0100d" % one for one in range(30_000)]])
    member = bytes(8_000_001)
    too_large = Record(4, b"large", Items(SortedSet, [[(1.0, member)], [(member, 1.0)]]))
    path = saved(tmp_path / "dump.rdb", [Record(4, b"a", jobs), Record(4, b"b", jobs), too_large], [LIBRARY])
    code, report = imported(path, "--skip-unsupported")
    assert (code, report["copied"], len(report["unsupported"])) == (0, 2, 1), report
    with Redis.from_url(cluster.redis_url, socket_timeout=60) as redis:
        assert redis.fcall("one", 0) == 1
    with Redis.from_url(cluster.redis_url.removesuffix("/0") + "/4", socket_timeout=60) as redis:
        assert (redis.lindex("a", -1), redis.ttl("a")) == (jobs.lists[0][-1], -1)
        assert redis.rename("a", "f")  # to a lower slot
        assert redis.rename("b", "e")  # to a higher one
    keys, _ = exported(cluster, tmp_path / "back.rdb", 4)
    assert {key: one.content.lists[0] for key, one in keys.items()} == dict.fromkeys((b"e", b"f"), jobs.lists[0])
