"""What scripts leave in a gateway and in its states of Lua: it is bounded, and belongs to one user."""

import asyncio
from hashlib import sha1

import pytest

from tests.gateway.access.policies import access_of, login_of, rules_of
from tests.gateway.redis.conftest import RedisClient
from zkv.core.access.rules import Right
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.commands.scripts import runner
from zkv.gateway.redis.engine.key_queues import KeyQueues, ScriptLocks
from zkv.gateway.redis.model.dump import dump_functions
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.service import RedisServer

POLICY = rules_of(reader=(Right.READ, "redis-0"), writer=(Right.WRITE, "redis-0"), app=(Right.ADMIN, "*"))
COUNTER = "#!lua name=lib\nlocal n = 0 redis.register_function('count', function() n = n + 1 return n end)"


@pytest.fixture
def users(rows, loop):
    server = RedisServer(rows, 6379, Channels(), access=access_of(POLICY))
    clients = {name: RedisClient(server, loop) for name in ("reader", "writer", "app")}
    for name, client in clients.items():
        client.session.rights.login = login_of(name, POLICY)
    return clients


@pytest.mark.parametrize(
    "change",
    [
        "rawset(redis, 'call', function() end)",
        "rawset(_G, 'redis', {})",
        "rawset(cjson, 'encode', tostring)",
        "table.insert(math, 1)",
        "setmetatable(redis, {})",
        "getmetatable('').__index.upper = tostring",
        "getmetatable(redis.sha1hex).__call = tostring",
        "getmetatable(select(2, pcall(cjson.decode, {}))).__gc = tostring",
        "getfenv(0).string.upper = tostring",
        "setfenv(0, {})",
        "cjson.encode_number_precision(1) error()",
        "getmetatable(_G).__index = {}",
        "rawset(getmetatable(redis), '__index', {})",
        "setmetatable(getmetatable(redis), {})",
        "select(2, pairs(redis)).call = tostring",
        "rawget(_G, 'string').upper = tostring",
        "for _, library in next, _G do if library == cjson then library.encode = tostring end end",
        "getmetatable(cjson.null).__tostring = nil",
        "cjson.decode_array_with_array_mt(true) getmetatable(cjson.decode('[]')).__is_cjson_array = nil",
        "load(function() end)() string = nil",
    ],
)
def test_a_script_cannot_change_the_environment(users, change):
    assert users["reader"]("EVAL_RO", f"{change} return 1", 0).startswith("ERR")
    script = "return {redis.call('ECHO', ('a'):upper()), cjson.encode({0.25}), #math}"
    assert users["reader"]("EVAL_RO", script, 0) == users["app"]("EVAL", script, 0) == [b"A", b"[0.25]", 0]


@pytest.mark.parametrize("change", ["'stop'", "'setpause', 1e6", "'setstepmul', 1"])
def test_a_setting_of_the_garbage_collector_lasts_for_one_call(redis, monkeypatch, change):
    monkeypatch.setattr(limits, "SCRIPT_MEMORY_BYTES_MAX", 4 * 1024 * 1024)
    assert redis("EVAL", f"collectgarbage({change}) return 1", 0) == 1
    assert (
        redis("EVAL", "local text = ('x'):rep(1e4) for i = 1, 2000 do local garbage = text .. i end return 1", 0) == 1
    )


def test_the_arguments_of_a_script_do_not_reach_a_function(redis):
    redis("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function() return ARGV end)")
    assert redis("EVAL", "return _G.ARGV", 0, "a") == [b"a"]
    assert "nonexistent global variable 'ARGV'" in redis("FCALL", "f", 0)


def test_a_script_can_ask_for_its_rights(users):
    script = "return {redis.acl_check_cmd('GET', 'a'), redis.acl_check_cmd('SET', 'a', 1)}"
    assert [users[name]("EVAL_RO", script, 0) for name in ("reader", "writer")] == [[1, None], [1, 1]]
    assert users["writer"]("EVAL", f"redis.call('SELECT', 1) {script}", 0) == [None, None]


@pytest.mark.parametrize("words", [("GET", "a"), ("SET", "a", "1"), ("FLUSHDB",)])
def test_select_in_a_script_or_a_transaction_gives_no_right(users, words):
    writer, script = users["writer"], "redis.call('GET', 'a') redis.call('SELECT', 1) return redis.call(unpack(ARGV))"
    assert writer("EVAL", script, 0, *words).startswith("NOPERM")
    assert [writer("MULTI"), writer("SELECT", 1)] == [b"OK", b"QUEUED"]
    assert writer(*words).startswith("NOPERM")
    assert writer("EXEC").startswith("EXECABORT")
    assert writer("SET", "a", 1) == b"OK"


def test_a_transaction_bounds_the_replies_of_commands_on_the_connection(redis, monkeypatch):
    monkeypatch.setattr(limits, "PIPELINE_REPLY_BYTES", 10)
    for words in [("MULTI",), ("CLIENT", "INFO"), ("CLIENT", "SETNAME", "a"), ("SELECT", 1), ("SET", "k", 1)]:
        redis(*words)
    _, refused, *rest = redis("EXEC")
    assert "has not run" in str(refused)
    assert (rest, redis("CLIENT", "GETNAME"), redis("GET", "k")) == ([b"OK", b"OK"], None, b"1")


def test_a_script_logs_notices_and_warnings(redis, caplog):
    redis("EVAL", "redis.log(redis.LOG_DEBUG, 'hidden') redis.log(redis.LOG_WARNING, 'a\\n', 1)", 0)
    assert caplog.messages == ["a script logs: a\\n 1"]


def test_a_library_that_a_load_refuses_is_restored_and_runs(redis, loop):
    old = "#!lua name=my-lib v=1\nlocal r = redis r.register_function('a-b', function() return r.call('PING') end, 1)"
    assert redis("FUNCTION", "LOAD", old).startswith("ERR Library names can only")
    restore = redis.session.handle([b"FUNCTION", b"RESTORE", dump_functions([old.encode()])])
    assert loop.run_until_complete(restore) == b"+OK\r\n"
    assert (redis("FUNCTION", "LOAD", "REPLACE", old), redis("FCALL", "a-b", 0)) == (b"my-lib", b"PONG")


def test_set_repl_is_accepted_and_the_write_is_stored(redis, remote):
    assert redis("EVAL", "redis.set_repl(redis.REPL_NONE) return redis.call('SET', 'a', 1)", 0) == b"OK"
    assert remote("GET", "a") == b"1"


@pytest.mark.rule(47)
def test_the_variables_of_a_library_belong_to_the_caller(users):
    users["app"]("FUNCTION", "LOAD", COUNTER)
    assert [users[name]("FCALL_RO", "count", 0) for name in ("reader", "reader", "app", "reader")] == [1, 2, 1, 3]


@pytest.mark.slow
def test_the_least_recently_used_state_is_dropped(users, monkeypatch):
    monkeypatch.setattr(limits, "LUA_STATES", 2)
    users["app"]("FUNCTION", "LOAD", COUNTER)
    callers = ("app", "reader", "app", "writer", "reader")
    assert [users[name]("FCALL_RO", "count", 0) for name in callers] == [1, 1, 2, 1, 1]


def test_a_function_that_reads_a_cached_key_runs_again_only_if_the_key_has_changed(redis, remote):
    body = "n = n + 1 return {n, redis.call('GET', keys[1])}"
    redis("FUNCTION", "LOAD", f"#!lua name=lib\nlocal n = 0 redis.register_function('get', function(keys) {body} end)")
    redis("SET", "k", "old")
    assert redis("FCALL", "get", 1, "k") == [1, b"old"]
    remote("SET", "k", "new")
    assert redis("FCALL", "get", 1, "k") == [3, b"new"]


def test_a_slow_script_keeps_its_keys_for_its_second_run(loop, clock):
    queues = KeyQueues(None)
    locks = ScriptLocks(queues, ["k"])

    async def run():
        await locks.lock()
        with locks:
            while queues.waiting:
                await asyncio.sleep(0.001)
            clock.now_s += 1
        await locks.ended()

    loop.run_until_complete(run())
    assert (locks.hold_s, [*queues.waiting]) == (2, ["k"])


def test_a_seed_does_not_reach_the_next_script(users):
    numbers = []
    for _ in range(2):
        users["reader"]("EVAL_RO", "math.randomseed(1)", 0)
        numbers.append(users["app"]("EVAL", "return math.random(2^30)", 0))
    assert numbers[0] != numbers[1]


def test_each_attempt_gets_the_same_random_numbers(redis):
    assert redis("EVAL", "return redis.call('EXISTS', math.random(2^30))", 0) == 0


def test_a_user_of_one_database_can_flush_scripts_but_not_functions(users, monkeypatch):
    monkeypatch.setattr(limits, "SCRIPTS_KNOWN_S", 0.0)
    digest = users["app"]("SCRIPT", "LOAD", "return 1").decode()
    users["app"]("FUNCTION", "LOAD", COUNTER)
    for words in [("FUNCTION", "FLUSH"), ("FUNCTION", "LOAD", "REPLACE", COUNTER)]:
        assert users["writer"](*words).startswith("NOPERM")
    assert users["reader"]("SCRIPT", "FLUSH").startswith("NOPERM")
    assert users["writer"]("SCRIPT", "FLUSH") == b"OK"
    assert (users["app"]("SCRIPT", "EXISTS", digest), users["app"]("FCALL_RO", "count", 0)) == ([0], 1)


def test_a_gateway_drops_old_scripts_and_reads_stored_ones_again(redis, monkeypatch):
    monkeypatch.setattr(limits, "SCRIPTS_BYTES_MAX", 10_000)
    stored = redis("SCRIPT", "LOAD", "return -1").decode()
    sources = [f"return {number} --{'x' * 1_000}" for number in range(20)]
    for source in sources:
        redis("EVAL", source, 0)
    first, *_, last = [sha1(source.encode()).hexdigest() for source in sources]
    assert redis("EVALSHA", first, 0).startswith("NOSCRIPT")
    assert (redis("EVALSHA", last, 0), redis("EVALSHA", stored, 0)) == (19, -1)


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("local t = {} t[1] = t t[2] = t return t", "too large"),
        ("local t = {1} for i = 1, 90 do t = {t, t} end return t", "too large"),
        ("local s = ('x'):rep(4e4) return {s, s, s}", "too large"),
        ("error(('x'):rep(2e5))", "too large"),
        ("local s = ('x'):rep(4e4) pcall(redis.pcall, 'RPUSH', 'list', s, s, s)", "too large"),
        ("redis.call('SET', 'a', ('x'):rep(4e4)) pcall(redis.pcall, 'MGET', 'a', 'a', 'a')", "too large"),
        ("for i = 1, 1e9 do pcall(redis.pcall, 'SETRANGE', i, 9e4, 'x') end", "too much memory"),
        ("for i = 1, 1e9 do redis.call('RPUSH', 'list', ('x'):rep(4e4)) end", "too much memory"),
        ("for i = 1, 1e9 do redis.call('PUBLISH', 'news', ('x'):rep(4e4)) end", "too much memory"),
        ("for i = 1, 1e9 do redis.call('GET', i) end", "too much memory"),
        ("redis.call('RPUSH', 'a', ('x'):rep(9e4)) for i = 1, 20 do redis.call('COPY', 'a', i) end", "too much memory"),
    ],
)
def test_a_script_with_too_much_data_writes_nothing(redis, monkeypatch, script, reason):
    monkeypatch.setattr(limits, "SCRIPT_MESSAGE_BYTES_MAX", 100_000)
    monkeypatch.setattr(limits, "SCRIPT_DATA_BYTES_MAX", 300_000)
    assert reason in redis("EVAL", f"redis.call('SET', 'k', 1) {script}", 0)
    assert redis("DBSIZE") == 0


def test_a_killed_script_aborts_its_transaction(redis, monkeypatch):
    monkeypatch.setattr(limits, "SCRIPT_MESSAGE_BYTES_MAX", 100_000)
    for words in [("MULTI",), ("SET", "a", 1), ("EVAL", "return ('x'):rep(2e5)", 0), ("SET", "b", 1)]:
        redis(*words)
    assert redis("EXEC").startswith("ERR Script killed")
    assert redis("DBSIZE") == 0


def test_a_transaction_has_the_results_and_errors_of_its_scripts(redis):
    redis("MULTI")
    redis("SET", "n", 1)
    redis("EVAL", "return redis.call('INCR', 'n')", 0)
    redis("EVAL", "return (", 0)
    redis("INCR", "n")
    done, second, error, third = redis("EXEC")
    assert (done, second, str(error)[:19], third) == (b"OK", 2, "ERR Error compiling", 3)


@pytest.mark.parametrize(
    "retry",
    [
        "repeat until pcall(redis.call, 'KEYS', '*')",
        "repeat until xpcall(function() redis.call('KEYS', '*') end, function() while true do end end)",
        "repeat until coroutine.resume(coroutine.create(function() redis.call('KEYS', '*') end))",
    ],
)
def test_a_script_cannot_catch_the_end_of_an_attempt(redis, clock, retry):
    assert redis("EVAL", f"{retry} return 1", 0) == 1


def test_a_script_does_not_mix_rows_that_the_cache_had_at_different_times(redis, other, loop):
    redis("MSET", "a", 0, "b", 0)
    script = "local a = redis.call('GET', 'a') return redis.call('SET', 'sum', a + redis.call('GET', 'b'))"

    async def interleave(turns):
        for words in [("MULTI",), ("GET", "a"), ("EVAL", "return 1", 0), ("EVAL", script, 0)]:
            await redis.ask(*words)
        running = asyncio.ensure_future(redis.ask("EXEC"))
        for _ in range(turns):
            await asyncio.sleep(0)
        await other.ask("MSET", "a", turns + 1, "b", -turns - 1)
        await running
        return await redis.ask("GET", "sum")

    assert [loop.run_until_complete(interleave(turns)) for turns in range(6)] == [b"0"] * 6


@pytest.mark.parametrize("script", ["return {map = {[{}] = 1}}", "error({})", "cjson.decode({})", "redis.sha1hex()"])
def test_a_wrong_value_gets_an_error(redis, caplog, script):
    assert redis("EVAL", script, 0).startswith("ERR ")
    assert not caplog.records


def test_the_error_without_lupa_names_the_remedy(redis, monkeypatch):
    monkeypatch.setattr(runner, "find_spec", lambda name: None)
    runner._require_lupa.cache_clear()
    assert "Python 3.14 or 3.15" in redis("EVAL", "return 1", 0)
