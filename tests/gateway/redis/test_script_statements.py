"""A script does not wait for a command whose reply it discards, and has the same effect as if it did."""

import pytest
from lupa import lua51

from zkv.gateway.redis.commands.scripts.unused_results import statement_lines
from zkv.gateway.redis.protocol import limits

pytestmark = pytest.mark.rule(51)

INCR = "redis.call('INCR', 'n')"
WRONG = "redis.call('LPOP', 'n')"


def test_only_lines_whose_calls_have_no_result_are_statements():
    lines = {
        "f(1.5, true, 'text') g()": True,
        "local a = f()": False,
        "f(g())": False,
        "f() a = g()": False,
        "f(a == nil, a == true,": True,
        "  g())": False,
        "local function inner(b)": False,
        "  a:method(b)": True,
        "  f() return g()": False,
        "end f()": True,
        "for b in a do f() end": False,
        "f(function() a = g() end)": False,
    }
    compiled = lua51.LuaRuntime(encoding=None).execute("return string.dump(loadstring(...))", "\n".join(lines).encode())
    assert statement_lines(compiled) == {number for number, is_found in enumerate(lines.values(), 1) if is_found}


@pytest.mark.parametrize(
    "rest",
    [
        f"{INCR}\nreturn 1",
        f"return {INCR}",
        f"while true do {INCR} end",
        f"repeat until pcall(function()\n{INCR}\nend)",
        "redis.call('UNKNOWN')",
        "error('another')",
        "redis.log(redis.LOG_WARNING, 'too late')",
    ],
)
def test_a_failed_statement_ends_the_script_and_keeps_the_earlier_writes(redis, caplog, rest):
    reply = redis("EVAL", f"{INCR}\n{WRONG}\n{rest}", 0)
    assert (redis("GET", "n"), caplog.messages) == (b"1", [])
    assert reply == redis("EVAL", f"local reply = {WRONG}", 0)
    assert reply.startswith("WRONGTYPE")


@pytest.mark.parametrize("catch", ["pcall(run)", "xpcall(run, tostring)", "coroutine.resume(coroutine.create(run))"])
def test_a_script_catches_the_error_of_a_statement(redis, catch):
    script = f"local function run()\n{WRONG}\n{INCR}\nend\n{INCR}\nlocal is_done = {catch}\n{INCR}\nreturn is_done"
    assert (redis("EVAL", script, 0), redis("GET", "n")) == (None, b"2")


@pytest.mark.parametrize(
    "script",
    [
        f"{INCR} local function last() return {INCR} end\nreturn last()",
        f"{INCR}\nreturn loadstring([[local n = {INCR} return n]], '@user_script')()",
        f"{INCR}\nreturn tonumber((string.gsub('INCR n', '(%a+) (%a)', redis.call)))",
        f"{INCR}\nfor n in redis.call, 'INCR', 'n' do {INCR[:-4]}'m') return n end",
    ],
)
def test_a_reply_that_is_used_in_another_way_arrives(redis, script):
    assert redis("EVAL", script, 0) == 2


def test_a_function_does_not_change_its_variables_after_an_error(redis):
    body = f"if #keys > 0 then\n{WRONG}\ncount = count + 1 end return count"
    redis(
        "FUNCTION", "LOAD", f"#!lua name=lib\nlocal count = 0 redis.register_function('f', function(keys) {body} end)"
    )
    redis("SET", "n", 1)
    assert redis("FCALL", "f", 1, "n").startswith("WRONGTYPE")
    assert redis("FCALL", "f", 0) == 0


def test_a_statement_that_lacks_a_page_or_fails_on_an_outdated_row_runs_again(redis, remote, monkeypatch):
    monkeypatch.setattr(limits, "PAGE_BYTES", 40)
    redis("SET", "list", "text")
    remote("DEL", "list")
    remote("RPUSH", "list", *range(100))
    assert redis("EVAL", f"{INCR}\nredis.call('LSET', 'list', 50, 'new')\n{INCR}\nreturn 7", 0) == 7
    assert (remote("LINDEX", "list", 50), remote("GET", "n")) == (b"new", b"2")
