"""Each file of a location is deleted, shortened or damaged in turn. All commands agree on the result (rule 100)."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count

import pytest

from tests.backup.s3_mock import URL, mock_s3  # noqa: F401
from tests.backup.saved import KEY
from tests.cluster.waits import wait_until
from zkv.backup.locations import open_location
from zkv.backup.points import chain_scrubber, follower
from zkv.backup.points.timeline import NO_PARENT, Timeline, shown_time
from zkv.backup.restorable import Choice
from zkv.backup.retention import Policy, prune
from zkv.cli.cluster.status import load_whole_state
from zkv.cli.main import run
from zkv.monitoring.problem_kinds import Kind
from zkv.monitoring.problems import find_problems
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.slow]
FAULTS = {
    "deleted": lambda data: None,
    "shortened": lambda data: data[:-9],
    "damaged": lambda data: data[:-20] + bytes([data[-20] ^ 1]) + data[-19:],
}
VALUES = count()


class AcceptedError(Exception):
    """A restore has checked its whole source, and connects to the cluster."""


class Site:
    """A cluster with a continuous backup that runs in this process."""

    def __init__(self, cluster, client):
        self.address, self.client, self.id = cluster.address, client, f"{client.shard_map().cluster:x}"

    def follow(self, location, points, *, after_first=lambda point: None):
        """Save some points, each after a new write, and return their names."""
        saved = []

        def recorded(point):
            saved.append(point.name)
            if len(saved) == points:
                raise KeyboardInterrupt
            if len(saved) == 1:
                after_first(point.name)
            self.client.put("counter", str(next(VALUES)))

        self.client.put("counter", str(next(VALUES)))
        settings = follower.Settings(0.001, 3_600, 3_600, None, False, 30)
        with suppress(KeyboardInterrupt), ThreadPoolExecutor(1) as thread:
            follower.Follower(self.client, location, settings, lambda line: None, recorded).run(thread)
        return saved

    def restores_its_state(self, location):
        words = ["--to", "latest", "--cluster", self.id, "--table", "default", "--as", "copy", "--replace"]
        status = run(["restore", location.address(), *words, "--address", self.address])
        return status == 0 and dict(self.client.scan(table="copy")) == dict(self.client.scan())

    def warns(self):
        return Kind.BACKUP_FAILS in [problem.kind for problem in find_problems(load_whole_state(self.client))]


@pytest.fixture(scope="module")
def sites():
    with (
        Cluster(nodes=1) as one,
        Cluster(nodes=1) as other,
        one.client(timeout_s=30) as client,
        other.client(timeout_s=30) as other_client,
    ):
        client.mput({f"order:{number}": "paid" for number in range(20)})
        yield Site(one, client), Site(other, other_client)


@pytest.fixture(params=["directory", "encrypted in S3"])
def location(request, tmp_path, monkeypatch):
    if request.param == "directory":
        return open_location(str(tmp_path))
    request.getfixturevalue("mock_s3")
    monkeypatch.setattr("tests.backup.s3_mock._PAGE_NAMES", 1_000)
    monkeypatch.setenv("ZKV_BACKUP_KEY", KEY.hex())
    return open_location(URL, [KEY])


def next_second():
    """Wait, because the names of backups are ordered by whole seconds."""
    began_s = int(time.time())
    wait_until(lambda: int(time.time()) > began_s, "a backup gets a later name")


def files_of(location):
    found = {}
    for stored in location.list():
        with location.store.open(stored.name) as file:
            found[stored.name] = file.read()
    return found


def put_file(location, name, data):
    if data is None:
        location.delete(name)
        return
    with location.store.create(name) as file:
        file.write(data)


def each_fault(location, faults):
    """Yield the name of a file and its fault, while all other files of the location are as at the start."""
    original = files_of(location)
    for name, data in original.items():
        for fault in faults if data else ["deleted"]:
            put_file(location, name, FAULTS[fault](data))
            yield name, fault
            present = {one.name for one in location.list()}
            for other in {name} | (present ^ original.keys()):
                put_file(location, other, original.get(other))


def fill(location, sites, *, is_shared):
    """Save two chains of the first cluster, and perhaps a later one of the second. Returns the first's last chain."""
    older = sites[0].follow(location, 2)
    hidden = files_of(location)[older[0].base]
    location.delete(older[0].base)  # so that a new chain begins
    next_second()
    chain = sites[0].follow(location, 3)
    put_file(location, older[0].base, hidden)
    if is_shared:
        next_second()
        sites[1].follow(location, 2)
    next_second()
    return chain


@pytest.fixture
def accepts(sites, monkeypatch):
    """Return whether a restore with these arguments accepts its source."""

    def connect(*arguments):
        raise AcceptedError

    def restore(*words):
        with monkeypatch.context() as patch, suppress(AcceptedError):
            patch.setattr("zkv.cli.backups.restore.LoadingClient", connect)
            patch.setattr(Choice, "require_no_later_point", lambda *arguments: None)  # as if the chosen file were named
            assert run(["restore", *words, "--address", sites[0].address]) != 0
            return False
        return True

    return restore


def verifies(*words):
    return run(["backups", "verify", *words]) == 0


@pytest.mark.parametrize("is_shared", [False, True], ids=["one cluster", "two clusters"])
def test_verify_passes_exactly_if_restore_does(sites, location, accepts, is_shared):
    chain, path = fill(location, sites, is_shared=is_shared), location.address()
    own = [path, "--cluster", sites[0].id] if is_shared else [path]
    assert (verifies(*own), verifies(path), verifies(path, "--all")) == (True, not is_shared, True)
    needed = {chain[0].base, chain[0].file, chain[1].file}
    for name, fault in each_fault(location, FAULTS):
        for source in [own, [path]] if is_shared else [own]:
            latest = accepts(*source, "--to", "latest")
            assert verifies(*source, "--to", "latest") == latest, (name, fault, source)
            assert verifies(*source) == (latest and accepts(*source)), (name, fault, source)
        is_lost = name in needed or (name == chain[2].file and fault != "deleted")
        assert verifies(*own) != is_lost, (name, fault)
        assert not (is_lost and verifies(path, "--all")), (name, fault)


@pytest.mark.parametrize("is_shared", [False, True], ids=["one cluster", "two clusters"])
def test_next_point_after_a_start_can_be_restored(sites, location, is_shared):
    chain = fill(location, sites, is_shared=is_shared)
    needed = {chain[0].base, chain[0].file, chain[1].file}
    for name, fault in each_fault(location, ["deleted", "shortened"]):
        (point,) = sites[0].follow(location, 1)
        is_lost = name in needed or (name == chain[2].file and fault != "deleted")
        assert (point.parent == NO_PARENT) == is_lost, (name, fault)
        assert sites[0].restores_its_state(location), (name, fault)
        sites[0].client.drop_table("copy")


@pytest.mark.parametrize("fault", ["deleted", "shortened"])
def test_next_point_of_a_running_process_can_be_restored(sites, location, fault):
    """The files are those of the predecessor, and the first segment of the process itself."""
    chain = sites[0].follow(location, 2)
    next_second()
    for name in [chain[0].base, chain[0].file, chain[1].file, None]:
        original = files_of(location)

        def lose(point, name=name):
            put_file(location, name or point.file, FAULTS[fault](files_of(location)[name or point.file]))

        first, _ = sites[0].follow(location, 2, after_first=lose)
        assert first.base == chain[0].base
        assert sites[0].restores_its_state(location), name
        sites[0].client.drop_table("copy")
        for one in files_of(location).keys() | original.keys():
            put_file(location, one, original.get(one))


@pytest.mark.rule(100)
def test_prune_keeps_a_chain_that_can_be_restored(sites, location, accepts):
    chain, path = fill(location, sites, is_shared=False), location.address()
    older = Timeline(files_of(location)).points[1]
    for has_daily_backup in (False, True):
        if has_daily_backup:
            assert run(["backup", path, "--address", sites[0].address]) == 0
        for name, fault in each_fault(location, FAULTS):
            is_newer_good = accepts(path, "--to", "latest") and chain[0].base in files_of(location)
            was_older_good = accepts(path, "--to", shown_time(older.time_ms))
            deleted = prune(location, Policy(keep=1), time.time()).deleted
            assert (older.base in deleted) <= (is_newer_good or not was_older_good), (name, fault)
            assert is_newer_good <= (chain[0].base not in deleted), (name, fault)
            assert (is_newer_good and name != older.base) <= (older.base in deleted), (name, fault)


def test_neither_a_start_nor_a_point_downloads_the_chain(sites, mock_s3, monkeypatch):  # noqa: F811
    monkeypatch.setattr("tests.backup.s3_mock._PAGE_NAMES", 1_000)
    monkeypatch.setattr(follower, "_CHECK_S", 0)  # a total before each point
    location = open_location(URL)
    chain = sites[0].follow(location, 12)
    mock_s3.requests.clear()
    assert {point.base for point in sites[0].follow(location, 5)} == {chain[0].base}
    read = {name.removeprefix("zkv/") for operation, name in mock_s3.requests if operation == "get"}
    assert read == {chain[0].base, chain[-1].file}


@pytest.mark.parametrize("has_archived_log", [False, True])
def test_start_after_the_chain_was_archived_takes_a_full_backup(sites, mock_s3, has_archived_log):  # noqa: F811
    location = open_location(URL)
    base = sites[0].follow(location, 2)[0].base
    archived = mock_s3.objects if has_archived_log else [f"zkv/{base}"]
    mock_s3.refused = dict.fromkeys(archived, "InvalidObjectState")
    assert sites[0].follow(location, 1)[0].parent == NO_PARENT


def test_running_process_takes_a_full_backup_after_a_changed_byte(sites, tmp_path, monkeypatch):
    monkeypatch.setattr(chain_scrubber, "_REST_S", 0.01)
    location, bases = open_location(str(tmp_path)), []

    def recorded(point):
        bases.append(point.name.base)
        if len(bases) == 1:
            put_file(location, bases[0], FAULTS["damaged"](files_of(location)[bases[0]]))
        assert len(bases) < 200
        if bases[-1] != bases[0]:
            raise KeyboardInterrupt

    settings = follower.Settings(0.05, 3_600, 3_600, None, False, 30, scrub_bytes_per_s=10**9)
    with suppress(KeyboardInterrupt), ThreadPoolExecutor(1) as thread:
        follower.Follower(sites[0].client, location, settings, lambda line: None, recorded).run(thread)
    assert sites[0].restores_its_state(location)
    sites[0].client.drop_table("copy")


def test_health_warns_from_a_loss_until_the_new_full_backup(sites, tmp_path):
    location, warnings = open_location(str(tmp_path)), []
    base = sites[0].follow(location, 2)[0].base
    put_file(location, base, FAULTS["shortened"](files_of(location)[base]))
    next_second()
    _, point = sites[0].follow(location, 2, after_first=lambda point: warnings.append(sites[0].warns()))
    assert (point.base > base, warnings, sites[0].warns()) == (True, [True], False)
