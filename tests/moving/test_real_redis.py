"""`zkv import --from` with a real cluster, and a real Redis if there is one."""

import re
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager, nullcontext
from types import SimpleNamespace

import pytest
from redis import Redis

from tests.differential import real_servers
from tests.gateway.redis.dumps import COMMANDS, UNSUPPORTED
from tests.moving.redis_samples import LATER_MS, LIBRARY
from tests.moving.redis_servers import redis_server
from zkv.cli.main import run as run_command
from zkv.errors import AccessDeniedError, NotPossible
from zkv.gateway.redis.model.rows import slot_of
from zkv.moving.move import Options, Report, Run, run_move
from zkv.moving.sources import opened
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


@pytest.fixture
def program():
    return real_servers.find("redis-server") or pytest.skip(real_servers.missing("redis-server"))


@pytest.fixture
def cluster():
    with Cluster(nodes=1) as cluster:
        yield cluster


@contextmanager
def moving(cluster, uri, *, timeout_s=30, say=print, is_stopped=lambda: False, **options):
    display = SimpleNamespace(say=say, progress=lambda: None)
    run = Run(Options(**options), Report(), display, is_stopped, time.monotonic)
    with cluster.client(timeout_s=30) as client, opened(uri, None, client, cluster.address, run, timeout_s) as move:
        yield move, run


def differences(move, run):
    """After one round of following."""
    move.set_goal()
    while not move.advance():
        pass
    move.settle()
    move.verify()
    return run.report.differences


def test_server_is_copied_followed_and_compared(program, cluster, tmp_path):
    with redis_server(program, tmp_path / "source") as redis:
        redis.ask("ACL", "SETUSER", "mover", "on", ">secret", "~*", "&*", "+@all", "-@write")
        uri = f"redis://mover:secret@{redis}"
        redis.ask_all([*map(tuple, COMMANDS), ("EXPIRE", "hash", 9_000), ("FUNCTION", "LOAD", LIBRARY)])
        with pytest.raises(AccessDeniedError), moving(cluster, uri.replace("secret", "wrong")):
            pass
        with moving(cluster, uri, follows=True) as (move, run):
            move.check()
            move.begin()
            assert differences(move, run) == []
            for changes in (
                "DEL number|RENAME list queue|PERSIST hash|EXPIRE set 9000|MOVE zset 5",
                "XACK stream workers 1-5|XGROUP CREATE stream late 0|FUNCTION FLUSH",
                "SWAPDB 0 5",
                "FLUSHDB|SET after flush",
                "CLIENT KILL USER mover|DEL after|SET unseen 1",
            ):
                redis.ask_all([tuple(one.split()) for one in changes.split("|")])
                assert differences(move, run) == [], changes
        redis.ask_all([("DEL", "unseen"), ("SET", "stopped", 1)])
        with moving(cluster, uri, verifies=True) as (move, run):
            run_move(move, run)
            assert [one.split(": ")[1] for one in run.report.differences] == ["it is missing in zkv", "only zkv has it"]
        command = ["import", "--from", uri, "--address", cluster.address]
        assert [run_command([*command, *words]) for words in ([], ["--replace"], ["--verify"])] == [1, 0, 0]
        with pytest.raises(NotPossible, match="overwrite"), moving(cluster, uri) as (move, run):
            move.check()
        redis.ask_all([*map(tuple, UNSUPPORTED)])
        with moving(cluster, uri, replaces=True, skips_unsupported=True, follows=True) as (move, run):
            move.check()
            assert differences(move, run) == []
            assert not any("field-ttl" in one for one in run.report.unsupported)
        redis.ask("SAVE")
    file = ["import", str(tmp_path / "source" / "dump.rdb"), "--address", cluster.address]
    assert run_command([*file, "--verify", "--skip-unsupported"]) == 0


def test_keys_that_only_zkv_has_are_reported(program, cluster, tmp_path):
    with redis_server(program, tmp_path) as redis:
        redis.ask("SET", "k", 1)
        redis.ask("SAVE")
        assert run_command(["import", str(tmp_path / "dump.rdb"), "--address", cluster.address]) == 0
        redis.ask("DEL", "k")
        with moving(cluster, f"redis://{redis}/0", verifies=True) as (move, run):
            run_move(move, run)
            assert run.report.differences == ["key 'k' of database 0: only zkv has it"]
        redis.ask("SET", "other", 1)
        with moving(cluster, f"redis://{redis}") as (move, run):
            with pytest.raises(NotPossible, match="overwrite"):
                move.check()
            assert run.report.existing == ["database 0, including keys that the source lacks"]


def test_redis_loads_payloads_and_the_export(program, cluster, tmp_path):
    if re.search(r"Redis server v=(6|7\.0)", subprocess.check_output([program, "--version"], text=True)):
        pytest.skip("the export needs Redis 7.2")
    with Redis.from_url(cluster.redis_url, socket_timeout=60) as zkv:
        for words in COMMANDS:
            zkv.execute_command(*words)
        assert run_command(["export", str(tmp_path / "dump.rdb"), "--address", cluster.address]) == 0
        with redis_server(program, tmp_path) as redis:
            command = ["import", "--from", f"redis://{redis}/0", "--verify", "--address", cluster.address]
            assert run_command(command) == 0
            for key in zkv.scan_iter():
                redis.ask("RESTORE", key, 0, zkv.dump(key), "REPLACE")
            assert run_command(command) == 0
            assert redis.ask("PFCOUNT", "visitors") == zkv.pfcount("visitors")


def test_an_export_with_field_ttls_is_loaded_or_refused_by_its_version(program, cluster, tmp_path):
    with Redis.from_url(cluster.redis_url, socket_timeout=60) as zkv:
        zkv.execute_command("HSETEX", "h", "PXAT", LATER_MS, "FIELDS", 1, "f", "v")
    command = [sys.executable, "-m", "zkv", "export", "--format", "rdb", "--address", cluster.address]
    (tmp_path / "dump.rdb").write_bytes(subprocess.check_output(command))
    if re.search(r"Valkey|v=(6|7\.[02])", subprocess.check_output([program, "--version"], text=True)):
        with pytest.raises(AssertionError, match="Can't handle RDB format version 12"), redis_server(program, tmp_path):
            pass
        return
    with redis_server(program, tmp_path) as redis:
        assert redis.ask("HPEXPIRETIME", "h", "FIELDS", 1, "f") == [LATER_MS]


def test_a_stream_with_a_border_length_is_imported_and_aborts_no_server(program, cluster, tmp_path, capsys):
    entry = ("XADD", "events", "1-0", "body", b"x" * 16_378)
    with redis_server(program, tmp_path / "source") as redis:
        redis.ask(*entry)
        is_new = redis.ask("DUMP", "events")[-10] in range(14, 80)
        entries = redis.ask("XRANGE", "events", "-", "+")
        assert run_command(["import", "--from", f"redis://{redis}", "--address", cluster.address]) == 0
        with Redis.from_url(cluster.redis_url, socket_timeout=60) as zkv:
            [reply] = redis.ask_all([("RESTORE", "back", 0, zkv.dump("events"))])
        assert (reply == b"OK", redis.ask("XRANGE", "back", "-", "+")) == (is_new, entries * is_new)
    assert run_command(["export", str(tmp_path / "dump.rdb"), "--address", cluster.address]) == 0
    assert re.search(r"key 'events' .* Redis before 8\.8 refuses", capsys.readouterr().err, re.DOTALL)
    refusal = nullcontext() if is_new else pytest.raises(AssertionError, match="Can't handle RDB format version 14")
    with refusal, redis_server(program, tmp_path) as redis:
        assert redis.ask("XRANGE", "events", "-", "+") == entries


def test_cluster_is_followed_while_a_slot_moves(program, cluster, tmp_path):
    with ExitStack() as stack:
        first, second = [
            stack.enter_context(redis_server(program, tmp_path / name, "--cluster-enabled", "yes")) for name in "ab"
        ]
        first.ask("CLUSTER", "ADDSLOTS", *range(8_000))
        second.ask("CLUSTER", "ADDSLOTS", *range(8_000, 16_384))
        first.ask("CLUSTER", "MEET", *second.address)
        real_servers.wait_until(
            lambda: all(b"state:ok" in one.ask("CLUSTER", "INFO") for one in (first, second)), "the cluster serves"
        )
        for one in (first, second):
            one.ask_all([("SET", key, "old") for key in (*range(100), "{b}1", "{b}2")])
        with moving(cluster, f"redis://{first}", follows=True) as (move, run):
            move.check()
            assert (differences(move, run), run.report.copied) == ([], 102)
            slot = slot_of(b"b")
            second.ask("CLUSTER", "SETSLOT", slot, "IMPORTING", first.ask("CLUSTER", "MYID"))
            first.ask("CLUSTER", "SETSLOT", slot, "MIGRATING", second.ask("CLUSTER", "MYID"))
            first.ask("MIGRATE", *second.address, "{b}1", 0, 30_000)
            assert second.ask_all([("ASKING",), ("SET", "{b}1", "new")]) == [b"OK", b"OK"]
            assert (differences(move, run), run.report.changes) == ([], 1)


def keys_in(cluster, database=0):
    with Redis.from_url(cluster.redis_url, db=database, socket_timeout=60) as zkv:
        return sorted(zkv.keys())


@pytest.mark.parametrize("is_saved", [False, True], ids=["empty", "older"])
def test_a_restart_of_the_source_stops_the_import(program, cluster, tmp_path, is_saved):
    with ExitStack() as first:
        redis = first.enter_context(redis_server(program, tmp_path))
        redis.ask_all([("SET", "a", "old"), *[("SAVE",)] * is_saved, ("SET", "a", "new")])
        with moving(cluster, f"redis://{redis}", follows=True) as (move, run):
            move.check()
            assert differences(move, run) == []
            first.close()
            first.enter_context(redis_server(program, tmp_path, port=redis.address[1]))
            with pytest.raises(NotPossible, match="has restarted"):
                differences(move, run)
        with pytest.raises(NotPossible, match="overwrite"), moving(cluster, f"redis://{redis}") as (move, run):
            move.check()
        with Redis.from_url(cluster.redis_url, socket_timeout=60) as zkv:
            assert zkv.get("a") == b"new"
        assert run_command(["import", "--from", f"redis://{redis}", "--replace", "--address", cluster.address]) == 0
        assert keys_in(cluster) == [b"a"] * is_saved


def test_a_restart_of_a_node_at_another_address_stops_the_import(program, cluster, tmp_path):
    options = ("--cluster-enabled", "yes")
    with ExitStack() as stack, redis_server(program, tmp_path / "a", *options) as first:
        second = stack.enter_context(redis_server(program, tmp_path / "b", *options))
        first.ask("CLUSTER", "ADDSLOTS", *range(8_000))
        second.ask("CLUSTER", "ADDSLOTS", *range(8_000, 16_384))
        first.ask("CLUSTER", "MEET", *second.address)

        def serves():
            is_known = f"{second}@".encode() in first.ask("CLUSTER", "NODES")
            return is_known and all(b"state:ok" in one.ask("CLUSTER", "INFO") for one in (first, second))

        real_servers.wait_until(serves, "the cluster serves")
        second.ask("SET", "a", 1)
        with moving(cluster, f"redis://{first}", follows=True) as (move, run):
            move.check()
            assert differences(move, run) == []
            stack.close()
            second = stack.enter_context(redis_server(program, tmp_path / "b", *options))
            real_servers.wait_until(serves, "the cluster serves again")
            with pytest.raises(NotPossible, match="has restarted"):
                differences(move, run)
        assert keys_in(cluster) == [b"a"]


def test_a_restart_of_the_primary_of_the_source_stops_the_import(program, cluster, tmp_path):
    quick = ("--repl-diskless-sync-delay", "0")
    with ExitStack() as first, redis_server(program, tmp_path / "replica") as replica:
        primary = first.enter_context(redis_server(program, tmp_path / "primary", *quick))
        primary.ask("SET", "a", 1)
        replica.ask("REPLICAOF", *primary.address)

        def wait_for(reply):
            real_servers.wait_until(lambda: replica.ask_all([("GET", "a")]) == [reply], "the replica has the keys")

        wait_for(b"1")
        with moving(cluster, f"redis://{replica}", follows=True) as (move, run):
            move.check()
            assert differences(move, run) == []
            first.close()
            first.enter_context(redis_server(program, tmp_path / "primary", *quick, port=primary.address[1]))
            wait_for(None)
            with pytest.raises(NotPossible, match="has restarted"):
                differences(move, run)
        assert keys_in(cluster) == [b"a"]


@pytest.fixture
def pair(program, tmp_path):
    """A primary, and its replica."""
    with (
        redis_server(program, tmp_path / "primary", "--repl-diskless-sync-delay", "0") as primary,
        redis_server(program, tmp_path / "replica") as replica,
    ):
        primary.ask("SET", "a", 1)
        replica.ask("REPLICAOF", *primary.address)
        yield primary, replica


def detach(primary, replica):
    primary.ask_all([("ACL", "SETUSER", "default", "-psync", "-sync"), ("CLIENT", "KILL", "TYPE", "replica")])
    real_servers.wait_until(lambda: b"link_status:down" in replica.ask("INFO", "replication"), "the link is down")


def attach(primary):
    """SYNC stays refused. A replica tries it after each refused PSYNC, and would lose its offset if it succeeded."""
    primary.ask("ACL", "SETUSER", "default", "+psync")


def test_a_replica_that_lacks_writes_completes_no_import_and_no_comparison(cluster, pair):
    primary, replica = pair
    with moving(cluster, f"redis://{replica}") as (move, run):  # it waits for the first copy
        run_move(move, run)
    assert (run.report.is_complete, keys_in(cluster)) == (True, [b"a"])
    options = {"follows": True, "replaces": True, "timeout_s": 2, "is_stopped": lambda: True}
    with moving(cluster, f"redis://{replica}", **options) as (move, run):
        replica.ask("CLIENT", "PAUSE", 60_000, "WRITE")  # its link stays up
        primary.ask("SET", "b", 1)
        with pytest.raises(NotPossible, match="lacks writes of its primary"):
            run_move(move, run)
        replica.ask("CLIENT", "UNPAUSE")
        detach(primary, replica)
        with pytest.raises(NotPossible, match="is down"):
            move.verify()


def test_an_import_that_follows_outlasts_a_broken_link(cluster, pair):
    primary, replica = pair

    def attach_when_down(line):
        if "is down" in line:
            attach(primary)

    with moving(cluster, f"redis://{replica}", follows=True, say=attach_when_down) as (move, run):
        assert differences(move, run) == []
        detach(primary, replica)
        primary.ask("SET", "b", 1)
        assert (differences(move, run), keys_in(cluster)) == ([], [b"a", b"b"])


def test_a_pass_over_a_replica_without_a_link_is_repeated(cluster, pair):
    primary, replica = pair
    with moving(cluster, f"redis://{replica}") as (move, run):
        move.set_goal()
        detach(primary, replica)
        primary.ask("SET", "b", 1)
        while not move.advance():
            pass
        assert not move.settle()
        attach(primary)
        assert (differences(move, run), move.settle(), keys_in(cluster)) == ([], True, [b"a", b"b"])


def test_an_interrupted_import_deletes_no_key_and_verify_finds_it(program, cluster, tmp_path):
    with redis_server(program, tmp_path, "--databases", "4") as redis:
        uri = f"redis://{redis}"
        redis.ask("SET", "a", 1)
        for _ in range(2):
            with moving(cluster, uri, follows=True) as (move, run):
                move.check()
                assert differences(move, run) == []
        for database in (0, 3, 4):
            with Redis.from_url(cluster.redis_url, db=database, socket_timeout=60) as zkv:
                zkv.set("own", 1)
        with pytest.raises(NotPossible, match="overwrite"), moving(cluster, uri) as (move, run):
            run_move(move, run)
        assert keys_in(cluster) == [b"a", b"own"]
        with moving(cluster, uri, verifies=True) as (move, run):
            run_move(move, run)
            assert run.report.differences == [f"key 'own' of database {one}: only zkv has it" for one in (0, 3)]


@pytest.mark.parametrize("page_rows", [1, 2, 3])
def test_verify_continues_after_a_page_that_ends_at_a_large_value(program, cluster, tmp_path, monkeypatch, page_rows):
    monkeypatch.setattr("zkv.gateway.redis.protocol.limits.SCAN_ROWS_MAX", page_rows)
    with redis_server(program, tmp_path) as redis:
        for number in range(4):
            redis.ask("SET", f"large{number}", b"x" * 3_000_000)
        with moving(cluster, f"redis://{redis}", verifies=True) as (move, run):
            run_move(move, run)
            assert len(run.report.differences) == 4
        with moving(cluster, f"redis://{redis}") as (move, run):
            run_move(move, run)
        with moving(cluster, f"redis://{redis}", verifies=True) as (move, run):
            run_move(move, run)
            assert run.report.differences == []
