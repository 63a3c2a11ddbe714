"""What any release has stored opens, and the names of the last release exist.

The releases are 0.1.0 (commit 04d6348), 0.2.0 (2a8a7f40), 0.3.0 (31edf707), 0.4.0 (80474712), 0.5.0 (14ad43c0),
0.6.0 (ac9e15df), 0.7.0 (8f9f7bff), 0.8.0 (5b7480b1) and 0.9.0 (090f6fba).
"""

import hashlib
import json
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import bson
import pytest
from pymongo import MongoClient
from redis import Redis

from tests.cluster.released_cluster import LAST_FORMAT, LAST_RELEASE, ROOT, ReleasedCluster, extract_release, formats
from tests.cluster.waits import wait_until
from tests.released import stored_desk, stored_library, stored_tenants
from tests.released.clients import command, connected
from tests.released.stored import AFTER_THE_CURSOR, describe, redis_keys
from tests.released.stored_app import TUNED, shown
from tests.released.surface import missing, surface
from zkv.backup.locations import open_location
from zkv.backup.points.chain_watch import ChainWatch
from zkv.backup.points.stored import timeline_of
from zkv.cli.main import run
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.errors import InvalidRequest
from zkv.storage.data_dir import FORMAT
from zkv.testing import Cluster

HERE = Path(__file__).parent
ARCHIVES = {
    3: "format3-2a8a7f40.tar.xz",
    4: "format4-31edf707.tar.xz",
    5: "format5-80474712.tar.xz",
    6: "format6-14ad43c0.tar.xz",
    7: "format7-ac9e15df.tar.xz",
    8: "format8-8f9f7bff.tar.xz",
    9: "format9-5b7480b1.tar.xz",
    10: "format10-090f6fba.tar.xz",
}
AS_SAVED = ("--run-tasks", "--keep-ttls")  # the archives grow older
SOURCES = ["directories", "backup", "point", "tenant"]
# This release removes these on purpose. The changelog names the last word of each.
REMOVED: list[str] = []

pytestmark = pytest.mark.cluster


def extract(name: str, directory: Path) -> None:
    with tarfile.open(HERE / name) as archive:
        archive.extractall(directory, filter="data")


@pytest.mark.promise("upgrade")
@pytest.mark.interpreted  # a compiled class does not show its arguments
def test_only_the_removed_names_of_the_last_release_are_missing() -> None:
    released = json.loads((HERE / f"surface-{LAST_RELEASE}.json").read_text())
    assert sorted(missing(released, surface())) == sorted(REMOVED)
    changelog = (ROOT / "CHANGELOG.md").read_text()
    assert [name for name in REMOVED if name.split()[-1] not in changelog] == []


@pytest.mark.stored_format(2)
def test_data_of_format_2_opens_whole(tmp_path: Path) -> None:
    extract("format2-04d6348.tar.xz", tmp_path)
    stored = json.loads((HERE / "format2-04d6348.json").read_text())
    with Cluster(nodes=3, data=tmp_path / "data") as cluster, cluster.client(timeout_s=20) as client:
        late = client.mget(list(stored["late"]))
        assert {key.decode(): (value or b"").decode() for key, value in late.items()} == stored["late"]
        for table, rows in stored["rows"].items():
            found = dict(client.scan(table=table))
            hashes = {key.decode(): hashlib.sha256(value).hexdigest()[:16] for key, value in found.items()}
            assert {key: hashes.get(key) for key in rows} == {key: row[0] for key, row in rows.items()}
            assert set(hashes) - set(rows) - set(stored["late"]) == set()
            some = [key for key in sorted(rows) if key not in stored["late"]][::50]
            assert [client.get_entry(key, table=table).version for key in some] == [rows[key][1] for key in some]
        assert formats(cluster) == {LAST_FORMAT}


@pytest.mark.stored_format(3, 4, 5, 6, 7)
@pytest.mark.parametrize("data_format", [3, 4, 5, 6, 7])
def test_data_of_all_interfaces_opens_whole(tmp_path: Path, data_format: int) -> None:
    extract(ARCHIVES[data_format], tmp_path)
    expected = json.loads((tmp_path / "expected.json").read_text())
    with Cluster(nodes=3, data=tmp_path / "data", secure=True) as cluster, connected(cluster) as clients:
        assert describe(cluster, clients, data_format) == expected["found"]
        changes = clients.native.watch("feed/", table="shop", after=expected["cursor"], timeout_s=20)
        assert next(changes).value == AFTER_THE_CURSOR
        assert formats(cluster) == {LAST_FORMAT}


@pytest.mark.stored_format(3, cases=["0.2.0"])
@pytest.mark.parametrize(
    ("data_format", "arguments"),
    [
        (3, ["backup.zkv"]),
        (4, ["backup.zkv", "--encryption-key", "backup.key"]),
        (4, ["points/", "--to", "latest"]),
        (5, ["backup.zkv", "--encryption-key", "backup.key"]),
        (5, ["points/", "--to", "latest"]),
        (6, ["backup.zkv", "--encryption-key", "backup.key"]),
        (6, ["points/", "--to", "latest"]),
        (7, ["backup.zkv", "--encryption-key", "backup.key"]),
        (7, ["points/", "--to", "latest"]),
    ],
    ids=[
        "0.2.0",
        "0.3.0, encrypted",
        "0.3.0, continuous",
        "0.4.0, encrypted",
        "0.4.0, continuous",
        "0.5.0, encrypted",
        "0.5.0, continuous",
        "0.6.0, encrypted",
        "0.6.0, continuous",
    ],
)
def test_backup_of_a_release_is_restored_whole(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, data_format: int, arguments: list[str]
) -> None:
    extract(ARCHIVES[data_format], tmp_path)
    expected = json.loads((tmp_path / "expected.json").read_text())
    monkeypatch.chdir(tmp_path)
    with Cluster(nodes=1, secure=True) as cluster:
        command(cluster, "restore", *arguments, *AS_SAVED)
        with connected(cluster) as clients:
            assert describe(cluster, clients, data_format) == expected["found"]


@pytest.mark.stored_format(4, 5, 6, 7)
@pytest.mark.parametrize("data_format", [4, 5, 6, 7])
def test_chain_of_a_release_is_verified_and_can_be_continued(tmp_path: Path, data_format: int) -> None:
    extract(ARCHIVES[data_format], tmp_path)
    location = open_location(str(tmp_path / "points"))
    assert run(["backups", "verify", location.address()]) == 0
    latest = timeline_of(location).choose(None)
    ChainWatch(location).check(latest, saves_total=False)
    full = tmp_path / "points" / latest.base
    full.write_bytes(full.read_bytes()[:-1])
    with pytest.raises(InvalidRequest, match="lacks its last piece"):
        ChainWatch(location).check(latest, saves_total=False)


def require_stored_events(mongo: MongoClient, stream: dict[str, Any]) -> None:
    """A stream from the token, or from the first event's time, has the stored events, and then a new commit."""
    events = stream["events"]
    token, first_time = bson.decode(bytes.fromhex(stream["token"])), bson.Timestamp(*events[0][-2:])
    mongo.library.log.insert_one({"_id": "end"})
    for start in ({"resume_after": token}, {"start_at_operation_time": first_time}):
        with mongo.library.watch(**start) as changes:
            *seen, last = [stored_library.event_of(next(changes)) for _ in range(len(events) + 1)]
        assert (seen, last[2]) == (events, "end")
        assert last[-2:] > events[-1][-2:]


@pytest.mark.stored_format(8)
def test_data_of_format_8_opens_whole(tmp_path: Path) -> None:
    extract(ARCHIVES[8], tmp_path)
    expected, location = json.loads((tmp_path / "expected.json").read_text()), tmp_path / "location"
    assert stored_library.owners(location) == expected["location"]
    with Cluster(nodes=3, data=tmp_path / "data", secure=True) as cluster, connected(cluster) as clients:
        assert shown(cluster, "tune")["history_bytes"] == stored_library.HISTORY
        require_stored_events(clients.mongo, expected["stream"])
        assert stored_library.describe(cluster, clients) == expected["found"] | stored_library.CHANGED
        changes = clients.native.watch("feed/", table="shop", after=expected["cursor"], timeout_s=20)
        assert next(changes).value == AFTER_THE_CURSOR
        assert formats(cluster) == {LAST_FORMAT}
        command(cluster, "backup", f"{location}/", "--encryption-key", str(tmp_path / "backup.key"), "--keep", "1")
    assert stored_library.owners(location) == expected["location"][::-1], "the owner prunes only its own backup"


@pytest.mark.parametrize("source", ["encrypted", "continuous"])
def test_backup_of_format_8_is_restored_whole(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: str) -> None:
    extract(ARCHIVES[8], tmp_path)
    expected = json.loads((tmp_path / "expected.json").read_text())
    (owner, _), _ = expected["location"]
    monkeypatch.chdir(tmp_path)
    with Cluster(nodes=1, secure=True) as cluster:
        if source == "encrypted":
            restore = ("restore", "location/", "--encryption-key", "backup.key", "--settings", *AS_SAVED)
            with pytest.raises(AssertionError, match="--cluster"):  # the location has backups of two clusters
                command(cluster, *restore)
            command(cluster, *restore, "--cluster", owner)
        else:
            command(cluster, "restore", "points/", "--to", "latest", "--settings", *AS_SAVED)
        assert (TUNED | {"history_bytes": stored_library.HISTORY}).items() <= shown(cluster, "tune").items()
        with connected(cluster) as clients:
            assert stored_library.describe(cluster, clients) == expected["found"] | stored_library.CHANGED


@contextmanager
def cluster_from(source: str, home: Path, app: str) -> Iterator[Cluster]:
    """Start a cluster with the data of an extracted archive of tenants, from one of SOURCES."""
    restores = {
        "backup": [f"{home}/location/", *AS_SAVED],
        "point": [f"{home}/points/", "--to", "latest", *AS_SAVED],
        "tenant": [f"{home}/acme.zkv", "--tenant", f"{app}/acme", "--keep-ttls"],
    }
    with Cluster(nodes=1) if source in restores else Cluster(nodes=3, data=home / "data") as cluster:
        if source in restores:
            command(cluster, "restore", *restores[source])
        yield cluster
        assert formats(cluster) == {FORMAT if source in restores else LAST_FORMAT}


@pytest.mark.stored_format(9, cases=["directories"])
@pytest.mark.parametrize("source", SOURCES)
def test_tenants_of_format_9_open_whole(tmp_path: Path, source: str) -> None:
    extract(ARCHIVES[9], tmp_path)
    expected = json.loads((tmp_path / "expected.json").read_text())
    names, held = (["acme"], "acme") if source == "tenant" else (sorted(expected), "copy")
    with cluster_from(source, tmp_path, "billing") as cluster, cluster.client(timeout_s=120) as client:
        billing = stored_tenants.Billing(client, "computed")
        assert sorted(billing.app.tenants) == names
        assert {name: billing.describe(name) for name in names} == {name: expected[name] for name in names}
        assert [name for name in names if not billing.refuses_duplicate(name)] == []
        if source == "directories":
            with billing.app.tenant("ä"):
                assert billing.page("ä") == "stored for ä"
        assert billing.plans.find().to_list() == ([] if source == "tenant" else [{"_id": "basic"}])
        assert billing.run_jobs() == [(name, name) for name in names if name != held]
        command(cluster, "tenants", "release-jobs", "billing", held)
        assert billing.run_jobs() == [(held, "acme")]


def test_cluster_whose_last_upgrade_was_never_finished_is_upgraded(tmp_path: Path) -> None:
    """Such a cluster has the setting `old_clients`, and text indexes in the plain form."""
    extract(ARCHIVES[9], tmp_path)
    expected, code = (
        json.loads((tmp_path / "expected.json").read_text()),
        extract_release(LAST_RELEASE, tmp_path / "code"),
    )
    with ReleasedCluster(code, gateways=0, data=tmp_path / "data") as cluster, cluster.client(timeout_s=120) as client:
        cluster.wait_until_recorded(PROTOCOL_VERSION - 1)
        for name in cluster.names:
            cluster.upgrade(name)
        billing = stored_tenants.Billing(client, "computed")
        assert billing.describe("acme") == expected["acme"]
        by_last_release = subprocess.check_output(cluster.released("upgrade", "finish", "--address", cluster.address))
        assert b"has enabled ranked text indexes" in by_last_release, "this coordinator has read the setting"
        assert formats(cluster) == {LAST_FORMAT}
        command(cluster, "upgrade", "finish")
        wait_until(lambda: formats(cluster) == {FORMAT}, "each directory has the new format")
        assert billing.describe("ä") == expected["ä"]


@pytest.mark.stored_format(10)
@pytest.mark.parametrize("source", SOURCES)
def test_app_of_format_10_opens_whole(tmp_path: Path, source: str) -> None:
    extract(ARCHIVES[10], tmp_path)
    expected = json.loads((tmp_path / "expected.json").read_text())
    names = ["acme"] if source == "tenant" else stored_desk.NAMES
    with cluster_from(source, tmp_path, "desk") as cluster, cluster.client(timeout_s=120) as client:
        desk = stored_desk.Desk(client, "computed")
        assert {name: desk.describe(name) for name in names} == {name: expected[name] for name in names}
        if source == "tenant":
            command(cluster, "tenants", "release-jobs", "desk", "acme")
        with desk.app.tenant("acme"):
            desk.tickets.insert_one(stored_desk.Ticket(id=9_999, subject="zebras shipped"))
            assert desk.search("ships zeb") == [9_999]
            desk.credit.using(id="paid").enqueue("again")
            desk.publish.using(id="page").enqueue("publish")
            assert desk.outer() in ("outer stored", "outer computed")  # an old result may count as a miss
            desk.inner.invalidate()
            assert desk.outer() == "outer computed"
        # The backup of one tenant has no ids of finished jobs.
        assert desk.run_jobs() == (["again", "publish"] if source == "tenant" else ["publish"] * len(names))


def change_collections(database: Redis) -> list[tuple[bytes, object, bool]]:
    """Change each large collection of the archive, so that it becomes a tree. Returns all keys."""
    with database.pipeline(transaction=False) as pipe:
        pipe.hset("hash:paged", mapping={f"f{n}x": "v" * 500 for n in range(0, 3000, 2)}).hdel("hash:paged", "f7")
        pipe.ltrim("list:paged", 700, -300).lpush("list:paged", *["job" * 1000] * 300).rename("list:paged", "list:new")
        pipe.srem("set:paged", *range(100, 2000)).zremrangebyrank("zset:paged", 10, 2000).zadd("zset:paged", {"a": 5})
        pipe.xreadgroup("workers", "two", {"stream": ">"}).xack("stream", "workers", "3-0").xtrim("stream", 9, False)
        pipe.execute()
    return [*redis_keys(database), (b"pending", database.xpending("stream", "workers"), False)]


def test_redis_collections_of_format_3_become_trees_that_a_backup_restores(tmp_path: Path) -> None:
    extract(ARCHIVES[3], tmp_path)
    with Cluster(nodes=3, data=tmp_path / "data", secure=True) as cluster:
        with connected(cluster) as clients:
            expected = change_collections(clients.databases[0])
            assert "The upgrade is finished" in command(cluster, "upgrade", "finish")
            database = clients.databases[1]
            assert change_collections(database) == expected
        command(cluster, "backup", str(tmp_path / "trees.zkv"))
    with Cluster(nodes=1, secure=True) as cluster:
        command(cluster, "restore", str(tmp_path / "trees.zkv"))
        with connected(cluster) as clients:
            database = clients.databases[1]
            assert [*redis_keys(database), (b"pending", database.xpending("stream", "workers"), False)] == expected
