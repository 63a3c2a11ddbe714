"""Scripts in worker processes: no script stops the gateway, other clients or the scripts of other users."""

import asyncio
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.differential.real_servers import wait_until
from tests.gateway.access.policies import access_of, login_of, rules_of
from tests.gateway.redis.conftest import RedisClient
from zkv.core.access.changes import put_grant
from zkv.core.access.rules import AccessRules, Grant, Right
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.commands.scripts import messages as m
from zkv.gateway.redis.commands.scripts import runner
from zkv.gateway.redis.commands.scripts.worker_handles import WorkerProcess
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.time_slices import TimeSlice
from zkv.gateway.redis.server.service import RedisServer

_USERS = rules_of(ada=(Right.WRITE, "redis-*"), bob=(Right.WRITE, "redis-*"), admin=(Right.ADMIN, "*")).policy
POLICY = AccessRules(put_grant(_USERS, "ada", Grant(Right.WRITE, "redis-16")))
MIB = 1024 * 1024
ENDLESS = "while true do end"
WRITE = "redis.call('SET', KEYS[1], 'written') "
pytestmark = pytest.mark.slow

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="needs /proc, or a limit of the address space")


def slow(*values):
    return pytest.param(*values, marks=pytest.mark.slow)


@pytest.fixture
def workers():
    """All that were started."""
    return []


@pytest.fixture
def server(rows, loop, workers):
    def new_worker():
        workers.append(WorkerProcess())
        return workers[-1]

    server = RedisServer(rows, 6379, Channels(), access=access_of(POLICY), new_worker=new_worker)
    yield server
    tasks = asyncio.all_tasks(loop)
    for task in tasks:
        task.cancel()
    if tasks:
        loop.run_until_complete(asyncio.wait(tasks))
    server.lua.pool.close()
    loop.run_until_complete(asyncio.sleep(0))


@pytest.fixture
def connect(server, loop):
    def connect(user):
        client = RedisClient(server, loop)
        client.session.rights.login = login_of(user, POLICY)
        return client

    return connect


@pytest.fixture
def ada(connect):
    return connect("ada")


@pytest.fixture
def patient(monkeypatch):
    """An endless script outlasts the test, and can be killed at once."""
    monkeypatch.setattr(limits, "SCRIPT_S_MAX", 100.0)
    monkeypatch.setattr(limits, "SCRIPT_ATTEMPTS_S_MAX", 100.0)
    monkeypatch.setattr(limits, "SCRIPT_BUSY_S", 0.0)


def run_until(loop, condition):
    async def wait():
        while not condition():
            await asyncio.sleep(0.002)

    loop.run_until_complete(asyncio.wait_for(wait(), 60))


def has_ended(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except FileNotFoundError, ProcessLookupError:
        return True


# Time and memory -----------------------------------------------------------------------------------------------------


@pytest.mark.rule(51, cases=["return string.find(string.rep('a', 300), '.-.-.-.-.-.-.-b')"])
@pytest.mark.parametrize(
    "script",
    [
        "return string.find(string.rep('a', 300), '.-.-.-.-.-.-.-b')",
        "while true do redis.pcall('GET', KEYS[1]) end",
        "while true do redis.call('GET', KEYS[1]) end",
        slow("repeat until pcall(function() while true do end end)"),
        slow("coroutine.wrap(function() while true do end end)()"),
        slow("local t = {1} for i = 1, 100 do t = {t, t} end return cjson.encode(t)"),
        slow("local t = {1} for i = 1, 100 do t = {t, t, t, t} end return cmsgpack.pack(t)"),  # it packs 16 levels
    ],
)
def test_an_endless_script_is_killed_and_writes_nothing(ada, monkeypatch, script):
    monkeypatch.setattr(limits, "SCRIPT_S_MAX", 0.05)
    monkeypatch.setattr(limits, "SCRIPT_COMMANDS_S_MAX", 0.05)
    assert ada("EVAL", WRITE + script, 1, "k") == "ERR Script killed: it ran for too long; nothing was written"
    assert ada("GET", "k") is None


def test_an_endless_library_is_not_stored(ada, monkeypatch):
    monkeypatch.setattr(limits, "SCRIPT_S_MAX", 0.05)
    assert "ran for too long" in ada("FUNCTION", "LOAD", f"#!lua name=endless\n{ENDLESS}")
    assert ada("FUNCTION", "LIST") == []


@on_linux
@pytest.mark.parametrize(
    "script",
    [
        "local t, text = {}, string.rep('x', 1e5) pcall(function() for i = 1, 1e9 do t[i] = text .. i end end)",
        "local t, text = {}, string.rep('x', 1e6) for i = 1, 1e4 do t[i] = text end pcall(cmsgpack.pack, t)",
        slow("coroutine.wrap(function() string.rep(string.rep('x', 1e3), 1e6) end)()"),
        slow("local t, s = {}, ('x'):rep(1e6) for i = 1, 900 do t[i] = s end struct.pack(('s'):rep(900), unpack(t))"),
        slow("local t, text = {}, '[' .. ('{},'):rep(1e4) .. '1]' for i = 1, 1e9 do t[i] = cjson.decode(text) end"),
        slow("local t, s = {}, ('x'):rep(1e5) for i = 1, 1e9 do t[i] = redis.call('ECHO', s .. i) end"),
    ],
)
def test_a_lack_of_memory_ends_only_the_script(ada, monkeypatch, script):
    monkeypatch.setattr(limits, "SCRIPT_MEMORY_BYTES_MAX", 8 * MIB)
    monkeypatch.setattr(limits, "SCRIPT_WORKER_BYTES_MAX", 128 * MIB)
    assert ada("EVAL", WRITE + script, 1, "k") == "ERR Script killed: it used too much memory; nothing was written"
    assert ada("GET", "k") is None
    assert ada("EVAL", "return #ARGV[1]", 0, "y" * 500_000) == 500_000


def test_compiled_scripts_do_not_fill_the_memory_of_a_worker(ada, monkeypatch, workers):
    monkeypatch.setattr(limits, "SCRIPT_MEMORY_BYTES_MAX", 4 * MIB)
    monkeypatch.setattr(limits, "LUA_STATE_BYTES", MIB)
    for number in range(10, 60):
        assert ada("EVAL", f"return #'{number}{'x' * 100_000}'", 0) == 100_002
    assert len(workers) == 1


def test_waiting_is_not_part_of_the_budget(ada, rows, loop, monkeypatch, workers):
    monkeypatch.setattr(limits, "SCRIPT_S_MAX", 0.08)
    monkeypatch.setattr(limits, "SCRIPT_ATTEMPTS_S_MAX", 0.08)
    assert ada("EVAL", "return 1", 0) == 1
    monkeypatch.setattr(rows, "between", lambda: asyncio.sleep(0.09))
    workers[0]._process.send_signal(signal.SIGSTOP)
    loop.call_later(0.24, workers[0]._process.send_signal, signal.SIGCONT)
    assert ada("EVAL", "return redis.call('INCR', 'n')", 0) == 1


def test_the_attempts_of_a_script_share_a_budget(ada, monkeypatch):
    monkeypatch.setattr(limits, "SCRIPT_ATTEMPTS_S_MAX", 0.1)
    monkeypatch.setattr(limits, "RESTARTS_MAX", 10**6)
    names_a_new_key_in_each_attempt = "for i = 1, 1e6 do end return redis.call('GET', os.clock())"
    assert "ran for too long" in ada("EVAL", names_a_new_key_in_each_attempt, 0)


def test_the_attempts_of_a_script_share_the_time_by_the_clock(ada, monkeypatch, patient):
    assert ada("EVAL", "return 1", 0) == 1
    monkeypatch.setattr(limits, "SCRIPT_WALL_S_MAX", 0.2)
    monkeypatch.setattr(limits, "RESTARTS_MAX", 10**6)
    names_a_new_key_in_each_attempt = "for i = 1, 1e6 do end return redis.call('GET', os.clock())"
    assert "too long by the clock" in ada("EVAL", names_a_new_key_in_each_attempt, 0)


def test_a_stopped_worker_ends_its_script(ada, monkeypatch, workers):
    assert ada("EVAL", "return 1", 0) == 1
    workers[0]._process.send_signal(signal.SIGSTOP)
    with monkeypatch.context() as patch:
        patch.setattr(limits, "SCRIPT_WALL_S_MAX", 0.05)
        assert "too long by the clock" in ada("EVAL", WRITE, 1, "k")
    assert ada("EVAL", "return redis.call('GET', KEYS[1])", 1, "k") is None


# Other clients -------------------------------------------------------------------------------------------------------


def test_endless_scripts_on_many_connections_leave_room_for_others(connect, ada, server, loop, patient):
    endless = [connect("ada").start("EVAL", ENDLESS, 1, key) for key in ["k", *range(10)] * 10]
    run_until(loop, lambda: len(server.lua.pool.busy()) == limits.SCRIPT_RUNS_MAX)
    assert ada("INCR", "k") == 1
    assert ada("EVAL", "return 7", 0) == 7
    endless += [connect("ada").start("EVAL", f"{ENDLESS} -- {number}", 0) for number in range(10)]
    run_until(loop, lambda: len(server.lua.pool.busy()) == limits.SCRIPTS_OF_USER_MAX)
    assert connect("bob")("EVAL", "return redis.call('INCR', KEYS[1])", 1, "k") == 2
    assert not any(task.done() for task in endless)


def test_waiting_scripts_keep_a_limited_amount_of_rows(connect, ada, server, loop, monkeypatch, patient):
    monkeypatch.setattr(limits, "SCRIPTS_OF_USER_MAX", 1)
    monkeypatch.setattr(limits, "WAITING_SCRIPTS_BYTES_MAX", 2_500)
    ada("SET", "k", "x" * 1_000)
    running_and_waiting = [connect("ada").start("EVAL_RO", ENDLESS, 1, "k") for _ in range(3)]
    run_until(loop, server.lua.pool.busy)
    assert ada("EVAL_RO", ENDLESS, 1, "k") == "LOADING zkv: too many scripts of this user wait for a worker"
    assert not any(task.done() for task in running_and_waiting)


def test_a_slow_script_commits_beside_a_busy_writer_of_its_key(connect, ada, loop):
    async def both():
        script = "redis.call('INCR', KEYS[1]) for i = 1, 5e6 do end return 1"
        running, writer, count = asyncio.ensure_future(ada.ask("EVAL", script, 1, "n")), connect("bob"), 0
        while not running.done():
            await writer.ask("INCR", "n")
            await asyncio.sleep(0.001)
            count += 1
        return running.result(), count

    reply, count = loop.run_until_complete(both())
    assert (reply, ada("GET", "n")) == (1, b"%d" % (count + 1))


def test_a_killed_script_fails_alone_in_a_shared_commit(connect, ada, monkeypatch, workers):
    monkeypatch.setattr(limits, "SCRIPT_S_MAX", 0.05)
    script = "local n = redis.call('INCR', KEYS[1]) while ARGV[1] == '2' do end return n"
    clients = [connect("ada") for _ in range(6)]
    tasks = [client.start("EVAL", script, 1, "n", number) for number, client in enumerate(clients)]
    replies = [client.finish(task) for client, task in zip(clients, tasks, strict=True)]
    assert "ran for too long" in str(replies.pop(2))
    assert (replies, ada("GET", "n")) == ([1, 2, 3, 4, 5], b"5")
    assert len(workers) == 2  # it ran once, not with each half


@pytest.mark.parametrize(("kind", "other"), [("SCRIPT", "FUNCTION"), ("FUNCTION", "SCRIPT")])
def test_a_user_kills_its_own_scripts_and_an_administrator_all(connect, ada, server, loop, patient, kind, other):
    ada("FUNCTION", "LOAD", f"#!lua name=lib\nredis.register_function('f', function(KEYS) {WRITE} {ENDLESS} end)")
    for killer in ("ada", "admin"):
        running = ada.start(*(("EVAL", WRITE + ENDLESS) if kind == "SCRIPT" else ("FCALL", "f")), 1, "k")
        run_until(loop, server.lua.pool.busy)
        assert connect("bob")(kind, "KILL") == "NOTBUSY No scripts in execution right now."
        assert connect(killer)(other, "KILL") == "NOTBUSY No scripts in execution right now."
        assert connect(killer)(kind, "KILL") == b"OK"
        assert str(ada.finish(running)) == f"ERR Script killed by user with {kind} KILL; nothing was written"
        assert ada("GET", "k") is None


@pytest.mark.parametrize(("kind", "other"), [("SCRIPT", "FUNCTION"), slow("FUNCTION", "SCRIPT")])
def test_above_the_threshold_only_the_user_of_the_script_gets_busy(connect, ada, server, loop, patient, kind, other):
    ada("FUNCTION", "LOAD", f"#!lua name=lib\nredis.register_function('f', function() {ENDLESS} end)")
    assert ada("CONFIG", "SET", "lua-time-limit", 1).startswith("NOPERM")
    assert connect("admin")("CONFIG", "SET", "lua-time-limit", 1) == b"OK"
    assert ada("CONFIG", "GET", "busy-*") == [b"busy-reply-threshold", b"1"]
    second, bob = connect("ada"), connect("bob")
    second("MULTI"), second("INCR", "n")
    running = ada.start(*(("EVAL", ENDLESS) if kind == "SCRIPT" else ("FCALL", "f")), 0)
    run_until(loop, lambda: server.lua.running.overdue)
    assert second("EXEC").startswith("EXECABORT Transaction discarded because of: BUSY")
    assert (
        second("GET", "n")
        == second(other, "KILL")
        == f"BUSY Redis is busy running a script. You can only call {kind} KILL."
    )
    assert (second.session.may_take_shortcut, bob("INCR", "n"), bob("FUNCTION", "STATS")[1]) == (False, 1, None)
    assert (second("FUNCTION", "STATS")[1] or [])[:4] == [b"name", b"f", b"command", [b"fcall", b"f", b"0"]] * (
        kind == "FUNCTION"
    )
    assert (second(kind, "KILL"), second("GET", "n")) == (b"OK", b"1")
    assert "killed by user" in str(ada.finish(running))


# The process ---------------------------------------------------------------------------------------------------------


@on_linux
def test_a_worker_has_nothing_of_the_gateway_and_is_replaced(ada, loop, monkeypatch, workers):
    monkeypatch.setenv("ZKV_PASSWORD", "secret")
    assert ada("EVAL", "return 1", 0) == 1
    process = Path(f"/proc/{workers[0]._process.pid}")
    assert sorted(os.listdir(process / "fd")) == ["0", "1", "2"]
    assert b"secret" not in (process / "environ").read_bytes()
    assert "zmq" not in (process / "maps").read_text()
    workers[0]._process.kill()
    run_until(loop, lambda: not workers[0].is_usable)
    assert ada("EVAL", "return 2", 0) == 2


def test_a_worker_outlives_a_script_that_must_run_again_or_has_a_wrong_result(ada, monkeypatch, workers):
    monkeypatch.setattr(limits, "SCRIPT_MESSAGE_BYTES_MAX", 100_000)
    ada("RPUSH", "list", *["x" * 3_000] * 3)
    assert ada("EVAL_RO", "return #redis.call('LINDEX', KEYS[1], 1)", 1, "list") == 3_000  # needs a page
    assert ada("EVAL", "return redis.call('KEYS', '*')", 0) == [b"list"]
    assert "too large" in ada("EVAL", "local s = ('x'):rep(2e7) return {s, s}", 0)
    assert "too large" in ada("EVAL", "return ('x'):rep(2e5)", 0)
    assert len(workers) == 1


def test_statements_come_together_and_other_clients_run_between_them(ada, loop, monkeypatch):
    script = "for i = 1, 300 do redis.call('RPUSH', KEYS[1], i) end\nreturn redis.call('LLEN', KEYS[1])"
    assert ada("EVAL", script, 1, "k") == 300
    sent, send, turns, answer = [], WorkerProcess._send, [], runner._Calls.answer
    monkeypatch.setattr(WorkerProcess, "_send", lambda worker, *arguments: sent.append(send(worker, *arguments)))
    monkeypatch.setattr(TimeSlice, "is_over", lambda _: True)

    def answer_after_a_turn(calls, question):
        assert not turns
        turns.append(loop.call_soon(turns.clear))
        return answer(calls, question)

    monkeypatch.setattr(runner._Calls, "answer", answer_after_a_turn)
    assert (ada("EVAL", script, 1, "other"), len(sent)) == (300, 6)
    assert ada("LRANGE", "other", 0, -1) == [b"%d" % number for number in range(1, 301)]


def test_a_worker_goes_on_after_a_failed_statement(ada, workers):
    script = WRITE + "redis.call('LPOP', KEYS[1]) redis.call('DEL', KEYS[1]) return 1"
    assert ada("EVAL", script, 1, "k").startswith("WRONGTYPE")
    assert (ada("EVAL", "return redis.call('GET', KEYS[1])", 1, "k"), len(workers)) == (b"written", 1)


def framed(data):
    return m.HEADER.pack(len(data), 0) + data


@pytest.mark.parametrize(
    "data",
    [
        m.HEADER.pack(2**32 - 1, 0),
        framed(b"\xc1"),
        framed(m.encode(m.Answer(None))),
        framed(m.encode(m.Loaded([]))),
        framed(m.encode(m.Returned(b"*", [2**40]))),
        framed(m.encode(m.Returned(b"$", [1]))),
        framed(m.encode(m.Returned(b"%*_", [2, 0, 0]))),
        framed(m.encode(m.Returned(b"*" * 5_000, [1] * 5_000))),
        framed(m.encode(m.Command([b"PING"], 2))) * 2,
    ],
    ids=range(9),
)
def test_a_wrong_message_of_a_worker_fails_its_script(ada, loop, monkeypatch, workers, data):
    monkeypatch.setattr(WorkerProcess, "_send", lambda worker, *_: loop.call_soon(worker.data_received, data))
    monkeypatch.setattr(WorkerProcess, "_start", lambda worker: asyncio.sleep(0))
    assert ada("EVAL", "return 1", 0).startswith("ERR Script killed: its worker process has failed")
    assert not workers[0].is_usable


GATEWAY = """
import asyncio
from zkv.gateway.redis.commands.scripts import messages as m
from zkv.gateway.redis.commands.scripts import worker_handles

def answer(question):
    if isinstance(question, m.Command):
        asyncio.get_running_loop().call_soon(lambda: print(worker._process.pid, flush=True))
    return m.Answer(b"local reply = redis.call('PING') while true do end")

worker = worker_handles.WorkerProcess()
asyncio.run(worker.run(m.Run("", b"", None, [], [], 0), answer, 100))
"""


@on_linux
def test_a_busy_worker_ends_with_a_killed_gateway():
    with subprocess.Popen([sys.executable, "-c", GATEWAY], stdout=subprocess.PIPE) as gateway:
        pid = int(gateway.stdout.readline())
        gateway.kill()
    try:
        wait_until(lambda: has_ended(pid), "the worker ends")
    finally:
        if not has_ended(pid):
            os.kill(pid, signal.SIGKILL)
    assert has_ended(pid)
