"""The workers of a gateway act as one server, whichever of them a connection reaches."""

import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import pymongo
import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.cluster.machines import http, machines
from tests.cluster.waits import wait_until
from zkv.core.access.failed_logins import FAILURES_MAX
from zkv.exit_codes import Exit
from zkv.net.keys import make_key_files

pytestmark = [pytest.mark.cluster, pytest.mark.skipif(sys.platform != "linux", reason="workers need Linux")]


@pytest.fixture(scope="module")
def machine(tmp_path_factory):
    with machines(tmp_path_factory.mktemp("workers"), "a") as (one,):
        one.start()
        one.wait_until_ready()
        yield one
        assert one.stop("gateway", by=signal.SIGTERM) == [Exit.OK]


@pytest.fixture
def stack():
    with ExitStack() as opened:
        yield opened


def at_both(stack, connect, id_of):
    """Return a client with one connection for each worker."""
    found = {}
    while len(found) < 2:
        client = stack.enter_context(connect())
        found[id_of(client) % 2] = client
    return found[1], found[0]


def redis_pair(stack, machine, **options):
    options |= {"single_connection_client": True, "retry": Retry(NoBackoff(), 0), "socket_timeout": 60, "protocol": 2}
    return at_both(stack, lambda: redis.Redis("127.0.0.1", machine.ports["redis"], **options), redis.Redis.client_id)


def mongo_pair(stack, machine, **options):
    return at_both(
        stack,
        lambda: pymongo.MongoClient(machine.at["mongo"], maxPoolSize=1, **options),
        lambda client: client.admin.command("hello")["connectionId"],
    )


@pytest.mark.parametrize("port", ["mongo", "mongos"])
def test_pool_of_a_driver_runs_cursors_transactions_snapshots_and_streams(machine, stack, port):
    client = stack.enter_context(pymongo.MongoClient(machine.at[port], retryReads=False, retryWrites=False))
    fixed, added = client[port].fixed, client[port].create_collection("added")
    fixed.insert_many([{"_id": number} for number in range(20)])
    stream = stack.enter_context(added.watch(batch_size=3))

    def work(number):
        assert len(list(fixed.find(batch_size=2))) == 20
        with client.start_session() as session, session.start_transaction():
            added.insert_one({"_id": number}, session=session)
            assert added.find_one(number, session=session)
            assert not added.find_one(number)
            assert len(list(fixed.find(batch_size=5, session=session))) == 20
        assert added.find_one(number)

    with ThreadPoolExecutor(16) as pool:
        list(pool.map(work, range(48)))
    assert {next(stream)["documentKey"]["_id"] for _ in range(48)} == set(range(48))
    for one in mongo_pair(stack, machine):
        with one.start_session(snapshot=True) as session:
            before = one[port].fixed.count_documents({}, session=session)
            fixed.insert_one({})
            assert len(list(one[port].fixed.find(batch_size=5, session=session))) == before


def test_other_worker_continues_lists_and_kills_a_cursor(machine, stack):
    first, second = mongo_pair(stack, machine)
    first.shop.items.insert_many([{"_id": number, "text": "x" * 3_000_000} for number in range(4)])
    first.shop.command("profile", 2)
    cursor = first.shop.command("find", "items", batchSize=1)["cursor"]["id"]
    assert len(second.shop.command("getMore", cursor, collection="items", batchSize=2)["cursor"]["nextBatch"]) == 2
    idle = second.admin.aggregate([{"$currentOp": {"idleCursors": True}}, {"$match": {"cursor.cursorId": cursor}}])
    assert len(list(idle)) == 1
    assert second.shop.command("killCursors", "items", cursors=[cursor])["cursorsKilled"] == [cursor]
    with pytest.raises(pymongo.errors.CursorNotFound):
        first.shop.command("getMore", cursor, collection="items")
    assert second.shop.command("profile", 0)["was"] == 2
    assert second.shop.system.profile.find_one({"command.find": "items"})
    assert len({one.admin.command("serverStatus")["opcounters"]["insert"] for one in (first, second)}) == 1
    assert second.admin.command("top")["totals"]["shop.items"]["insert"]["count"] == 1
    assert len(list(second.admin.aggregate([{"$listLocalSessions": {}}]))) == 1
    first.shop.items.find_one(1)
    uses = [next(one.shop.items.aggregate([{"$indexStats": {}}]))["accesses"]["ops"] for one in (first, second)]
    assert uses[0] == uses[1] > 0


def test_other_worker_kills_an_operation(machine, stack):
    first, second = mongo_pair(stack, machine)
    stream = first.shop.quiet.watch(max_await_time_ms=20_000)
    waiting = stack.enter_context(ThreadPoolExecutor()).submit(stream.try_next)
    wait_until(lambda: second.admin.command("currentOp", op="getmore")["inprog"], "it waits")
    second.admin.command("killOp", op=second.admin.command("currentOp", op="getmore")["inprog"][0]["opid"])
    assert "interrupted" in str(waiting.exception())


def test_redis_scripts_settings_and_counters_are_shared(machine, stack):
    first, second = redis_pair(stack, machine)
    assert second.evalsha(first.script_load("return 1"), 0) == 1
    first.eval("return 2", 0)
    digest = first.register_script("return 2").sha
    assert second.evalsha(digest, 0) == 2
    second.script_flush()
    assert second.script_exists(digest) == [False]
    first.config_set("slowlog-log-slower-than", 0)
    assert second.config_get("slowlog-log*") == {"slowlog-log-slower-than": "0"}
    first.config_resetstat()
    assert [one.echo("x") for one in (first, second)] == [b"x"] * 2
    assert first.info("all")["cmdstat_echo"]["calls"] == 2
    assert [entry["command"] for entry in second.slowlog_get(50)].count(b"ECHO x") == 2
    running = stack.enter_context(ThreadPoolExecutor()).submit(first.eval, "while true do end", 0)

    def kills():
        with suppress(redis.ResponseError):
            return second.script_kill()

    wait_until(kills, "the script is killed")
    assert "kill" in str(running.exception()).lower()


def test_redis_connections_reach_each_other(machine, stack):
    first, second = redis_pair(stack, machine)
    number, wire = first.client_id(), first.connection
    assert str(number) in [one["id"] for one in second.client_list()]
    wire.send_command("BLPOP", "empty", 0)
    wait_until(lambda: second.client_unblock(number), "it is unblocked")
    assert wire.read_response() is None
    first.execute_command("SUBSCRIBE", "__redis__:invalidate")
    assert second.publish("__redis__:invalidate", "news") == 1
    assert wire.read_response()[2] == b"news"
    second.set("tracked", 0)
    second.client_tracking_on(number)
    second.get("tracked")
    second.set("tracked", 1)
    assert wire.read_response()[2] in ([b"tracked"], None)
    second.client_tracking_off()
    assert second.client_kill_filter(_id=number) == 1
    first, second = redis_pair(stack, machine)
    first.execute_command("MONITOR")
    second.get("shown")
    assert first.connection.read_response().endswith(b'"GET" "shown"')


def test_ports_are_not_shared_with_another_gateway_and_workers_restart(machine, stack):
    assert subprocess.call(machine.command("gateway"), timeout=60) > 0
    first, _ = mongo_pair(stack, machine)
    os.kill(redis_pair(stack, machine)[1].info("server")["process_id"], signal.SIGKILL)
    for session in [stack.enter_context(first.start_session()) for _ in range(12)]:
        session.with_transaction(lambda own: first.shop.later.insert_one({}, session=own))
    assert first.shop.later.count_documents({}) == 12
    machine.wait_until_ready()
    assert http(machine.ports["http"], "GET", "/metrics")[1].count(b"zkv_gateway_cache_keys{worker=") == 2


def test_rights_and_failed_logins_hold_at_all_workers(tmp_path, stack, monkeypatch):
    (machine,) = stack.enter_context(machines(tmp_path, "a"))
    make_key_files(tmp_path / "keys")
    for name, roles in (("node", ("coordinator", "node")), ("admin", ("gateway",))):
        monkeypatch.setenv("ZKV_KEYS", str(tmp_path / f"keys/{name}.keys"))
        machine.start(*roles)
    machine.wait_until_ready()
    password = "a-long-password"
    nobody = mongo_pair(stack, machine)[0]
    nobody.admin.command("createUser", "root", pwd=password, roles=["root"])
    root = mongo_pair(stack, machine, username="root", password=password)[1]
    root.admin.command("createUser", "ann", pwd=password, roles=[{"role": "read", "db": "shop"}])
    ann = mongo_pair(stack, machine, username="ann", password=password)[0]
    root.shop.items.insert_many([{}, {}, {}])
    cursor = root.shop.command("find", "items", batchSize=1)["cursor"]["id"]
    for client, text in ((nobody, "requires authentication"), (ann, "not found")):
        with pytest.raises(pymongo.errors.OperationFailure, match=text):
            client.shop.command("getMore", cursor, collection="items")
    for session in [stack.enter_context(ann.start_session()) for _ in range(12)]:
        session.start_transaction()
        assert ann.shop.items.find_one(session=session)
        with pytest.raises(pymongo.errors.OperationFailure, match="Unauthorized"):
            ann.shop.items.insert_one({}, session=session)
    pair, errors = redis_pair(stack, machine, username="root", password=password), []
    while not errors or "too many" not in errors[-1]:
        with pytest.raises(redis.RedisError) as refusal:
            pair[len(errors) % 2].auth(f"wrong{len(errors)}", "ann")
        errors.append(str(refusal.value))
        assert len(errors) < 2 * FAILURES_MAX
