"""Transactions, scripts and commands on the same keys that share a commit behave as if each had its own."""

import asyncio
from hashlib import sha1
from random import Random

import hiredis
import pytest

from tests.gateway.access.policies import access_of, login_of, rules_of
from tests.gateway.redis.conftest import RedisClient
from tests.gateway.redis.memory_rows import MemoryRows
from zkv.core.access.rules import Right
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.commands.registry import COMMANDS
from zkv.gateway.redis.commands.scripts.worker_handles import LocalWorker
from zkv.gateway.redis.engine.command_batch import Call, CommandBatch
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.service import RedisServer

STEPS = (
    *("SET X 1", "MSET X 1 Y 2", "GET X", "INCR X", "DEL X", "RENAME X Y", "COPY X Y REPLACE", "EXPIRE X 100", "TTL X"),
    *(f"RPUSH X {' '.join(map(str, range(40)))}", "LPUSH X job", "LMOVE X Y LEFT RIGHT", "LPOP X 30", "BLPOP X Y 1"),
    *("LRANGE X 0 -1", "HSET X field 1", "HGETALL X", "PEXPIREAT X 1", "FLUSHDB", "FLUSHALL", "DBSIZE"),
    *("MOVE X 1", "COPY X Y DB 1 REPLACE"),
)


TAKE = """
local number = redis.call('INCR', KEYS[1])
redis.call('SET', KEYS[2], number)
redis.call('RPUSH', 'taken', KEYS[2])
return number
"""


def new_server(rows):
    return RedisServer(rows, 6379, Channels())


def queued(server, loop, commands):
    client = RedisClient(server, loop)
    for command in ("MULTI", *commands):
        client(*command.split())
    return client


def random_transaction(random):
    steps = [(random.choice(STEPS), random.sample("ab", 2)) for _ in range(random.randint(1, 3))]
    return ["DEL unused", "EXISTS a b", *[step.replace(" X", f" {x}").replace(" Y", f" {y}") for step, (x, y) in steps]]


@pytest.mark.usefixtures("clock")
@pytest.mark.parametrize("seed", range(3))
def test_transactions_that_share_commits_equal_single_ones(loop, monkeypatch, seed):
    monkeypatch.setattr(limits, "PAGE_BYTES", 40)
    random, rows = Random(seed), MemoryRows()
    shared, single = new_server(rows), new_server(MemoryRows())
    for _ in range(15):
        transactions, before = [random_transaction(random) for _ in range(6)], rows.commits
        clients = [queued(shared, loop, commands) for commands in transactions]
        tasks = [loop.create_task(client.ask("EXEC")) for client in clients]
        replies = loop.run_until_complete(asyncio.gather(*tasks))
        assert repr(replies) == repr([queued(single, loop, commands)("EXEC") for commands in transactions])
        assert rows.commits - before <= 2
        moved = ("SELECT 1", "LRANGE a 0 -1", "LRANGE b 0 -1", "FLUSHDB")
        assert repr(queued(shared, loop, moved)("EXEC")) == repr(queued(single, loop, moved)("EXEC"))


@pytest.mark.rule(40)
def test_a_transaction_gets_the_content_of_a_string_in_a_commit_with_others_that_need_none(server, remote, loop):
    remote("SET", "a", "old")
    clients = [queued(server, loop, ["DEL b", step]) for step in ("EXISTS a", "EXISTS a", "APPEND a er")]
    tasks = [loop.create_task(client.ask("EXEC")) for client in clients]
    assert loop.run_until_complete(asyncio.gather(*tasks)) == [[0, 1], [0, 1], [0, 5]]
    assert remote("GET", "a") == b"older"


@pytest.mark.parametrize("seed", range(10))
def test_cancelled_clients_leave_no_key_locked_and_no_half_of_a_transaction(server, redis, loop, seed):
    random = Random(seed)
    pairs = [random.sample("abc", 2) for _ in range(20)]
    clients = [queued(server, loop, [f"INCR {one}", f"DECR {other}"]) for one, other in pairs]
    singles = [RedisClient(server, loop).ask("INCRBY", key, 0) for key in "abcabc"]
    executor = redis.session.executor

    async def run():
        tasks = [asyncio.create_task(one) for one in (*[client.ask("EXEC") for client in clients], *singles)]
        await asyncio.sleep(0)
        for task in random.sample(tasks, 13):
            task.cancel()
            await asyncio.sleep(0)
        await asyncio.wait(tasks)
        assert {type(task.result()) for task in tasks if not task.cancelled()} <= {list, int}
        for keys in ("ab", "ac", "bc"):
            assert await redis.ask("MSETNX", keys[0], 0, keys[1], 0) in (0, 1)

    loop.run_until_complete(run())
    assert sum([int(value or 0) for value in redis("MGET", *"abc")]) == 0
    assert executor.queues.waiting == executor._key_set_queues.waiting == {}


@pytest.mark.parametrize("step", ["RPUSH a mine", "LPOP a", "SET b mine", "FLUSHDB"])
def test_a_revoked_transaction_has_no_effect_in_the_commit_of_others(rows, loop, step):
    users = dict.fromkeys(("ada", "bob"), (Right.WRITE, "redis-0"))
    access = access_of(policy := rules_of(**users))
    server = RedisServer(rows, 6379, Channels(), access=access)
    clients = [RedisClient(server, loop) for _ in range(4)]
    for client, user in zip(clients, ("ada", "ada", "bob", "ada"), strict=True):
        client.session.rights.login = login_of(user, policy)
        for command in ("MULTI", "EXISTS a b", step if user == "bob" else "RPUSH a job"):
            client(*command.split())

    async def run():
        tasks = [asyncio.create_task(client.ask("EXEC")) for client in clients]
        await asyncio.sleep(0)
        access.use(rules_of(2, **users | {"bob": (Right.READ, "redis-0")}))
        return await asyncio.gather(*tasks)

    first, second, refused, last = loop.run_until_complete(run())
    assert (first, second, refused[:6], last) == ([0, 1], [1, 2], "NOPERM", [1, 3])
    assert (clients[0]("LRANGE", "a", 0, -1), clients[0]("GET", "b")) == ([b"job"] * 3, None)


def test_each_client_of_a_commit_is_charged_for_its_own_reply(redis, rows, loop):
    redis("SET", "a", "x" * 500_000)
    before, executor = rows.commits, redis.session.executor
    calls = [[Call(COMMANDS[name], [b"a"], 0), Call(COMMANDS["incr"], [b"b"], 0)] for name in ("strlen", "get")]
    batches = [CommandBatch(calls[number == 5], version=2, is_transaction=True) for number in range(10)]

    async def run():
        await asyncio.gather(*map(executor.execute, batches))

    loop.run_until_complete(run())
    assert rows.commits - before == 2
    assert [batch.reply_bytes // 1_000 for batch in batches] == [0] * 5 + [500] + [0] * 4


def run_together(loop, commands):
    """The replies to (server, words), each from a client of its own."""
    tasks = [loop.create_task(RedisClient(server, loop).ask(*words)) for server, words in commands]
    return loop.run_until_complete(asyncio.gather(*tasks))


@pytest.mark.parametrize(("further_keys", "commits"), [(200, 2), (3, 4)])
def test_scripts_with_the_same_first_key_share_commits(server, redis, rows, loop, monkeypatch, further_keys, commits):
    monkeypatch.setattr(limits, "FURTHER_KEYS_MAX", further_keys)
    assert redis("EVAL", TAKE, 2, "count", "job:1") == 1
    before, jobs = rows.commits, [f"job:{number}" for number in range(2, 12)]
    replies = run_together(loop, [(server, ("EVAL", TAKE, 2, "count", job)) for job in jobs])
    assert (replies, rows.commits - before) == ([*range(2, 12)], commits)
    assert redis("MGET", *jobs) == [b"%d" % number for number in replies]


@pytest.mark.parametrize("seed", range(3))
def test_scripts_of_two_gateways_contend_for_keys_and_each_counts_once(server, redis, rows, loop, monkeypatch, seed):
    monkeypatch.setattr(limits, "PAGE_BYTES", 40)
    random, servers = Random(seed), (server, new_server(rows))
    counters = {f"job:{number}": random.choice("ab") for number in range(24)}
    commands = [("EVAL", TAKE, 3, counter, job, random.choice("ab")) for job, counter in counters.items()]
    replies = dict(zip(counters, run_together(loop, [(random.choice(servers), one) for one in commands]), strict=True))
    taken = [job.decode() for job in redis("LRANGE", "taken", 0, -1)]
    assert sorted(taken) == sorted(counters)
    for counter in "ab":
        numbers = [replies[job] for job in taken if counters[job] == counter]
        assert numbers == [*range(1, int(redis("GET", counter)) + 1)]
    assert redis("MGET", *replies) == [b"%d" % number for number in replies.values()]


def pipeline(client, loop, commands):
    """The replies, and the number of commands of each execution."""
    left, reader, counts = [[str(word).encode() for word in words] for words in commands], hiredis.Reader(), []
    while left:
        calls, session = client.session.calls_together(left), client.session
        done = loop.run_until_complete(session.handle_together(calls) if len(calls) > 1 else session.handle(left[0]))
        counts.append(len(done) if len(calls) > 1 else 1)
        reader.feed(b"".join(done) if len(calls) > 1 else done)
        del left[: counts[-1]]
    replies = [reader.gets() for _ in commands]
    return [str(one) if isinstance(one, hiredis.ReplyError) else one for one in replies], counts


@pytest.mark.usefixtures("clock")
def test_neighbouring_scripts_of_a_pipeline_share_a_commit(redis, rows, loop):
    redis("SET", "count", 0)
    scripts, before = [("EVAL", TAKE, 2, "count", f"job:{number}") for number in range(20)], rows.commits
    replies, counts = pipeline(redis, loop, [*scripts[:18], ("INCR", "count"), ("INCR", "count"), *scripts[18:]])
    assert (replies, counts, rows.commits - before) == ([*range(1, 23)], [16, 2, 2, 2], 4)


@pytest.mark.parametrize("slow_s", [100, -1], ids=["together", "in halves"])
def test_eval_makes_its_script_known_only_to_the_later_commands_of_a_pipeline(redis, loop, monkeypatch, slow_s):
    monkeypatch.setattr(limits, "SHARED_SCRIPT_S", slow_s)
    script = "return redis.call('INCR', 'n')"  # it runs again, because the key is not in KEYS
    stored = ("EVALSHA", sha1(script.encode()).hexdigest(), 0)
    first, *others = pipeline(redis, loop, [stored, ("EVAL", script, 0), stored, stored])[0]
    assert (str(first)[:8], others) == ("NOSCRIPT", [1, 2, 3])


def test_a_killed_script_of_a_pipeline_fails_alone_and_runs_once(redis, loop, monkeypatch):
    monkeypatch.setattr(limits, "SCRIPT_MESSAGE_BYTES_MAX", 1_000)
    runs = note_runs(monkeypatch)
    script = "local n = redis.call('INCR', KEYS[1]) return ARGV[1] == '2' and ('x'):rep(2000) or n"
    replies, _ = pipeline(redis, loop, [("EVAL", script, 1, "n", number) for number in range(6)])
    assert replies.pop(2).startswith("ERR Script killed")
    assert (replies, redis("GET", "n"), runs.count([b"2"])) == ([1, 2, 3, 4, 5], b"5", 1)


@pytest.mark.parametrize(("reply_bytes", "run_s"), [(1_500, 0), (10_000, 0.06)])
def test_the_scripts_of_a_pipeline_stop_after_large_replies_or_some_time(
    redis, loop, clock, monkeypatch, reply_bytes, run_s
):
    monkeypatch.setattr(limits, "PIPELINE_REPLY_BYTES", reply_bytes)
    note_runs(monkeypatch, lambda: setattr(clock, "now_s", clock.now_s + run_s))
    replies, counts = pipeline(redis, loop, [("EVAL", "return ('x'):rep(1000) .. redis.call('INCR', 'n')", 0)] * 5)
    assert ([one[1_000:] for one in replies], counts) == ([b"1", b"2", b"3", b"4", b"5"], [2, 2, 1])


def test_the_runs_of_scripts_that_lack_pages_do_not_grow_with_the_square(server, remote, loop, monkeypatch):
    monkeypatch.setattr(limits, "PAGE_BYTES", 1_000)
    remote("RPUSH", "list", *["x" * 900] * 400)
    runs, script = note_runs(monkeypatch), "return redis.call('LSET', KEYS[1], ARGV[1], ('y'):rep(900))"
    replies = run_together(loop, [(server, ("EVAL", script, 1, "list", place)) for place in range(399, 0, -5)])
    assert replies == [b"OK"] * 80
    assert remote("LRANGE", "list", 0, -1) == ([b"x" * 900] * 4 + [b"y" * 900]) * 80
    assert len(runs) < 80 * 80 / 4


@pytest.mark.parametrize("neighbours", [1, 40])
def test_a_slow_script_does_not_spend_its_budget_on_the_runs_of_its_neighbours(
    server, remote, loop, clock, monkeypatch, neighbours
):
    monkeypatch.setattr(limits, "PAGE_BYTES", 40)
    for number in range(10):
        remote("RPUSH", number, *range(100))
    count, answer = "return redis.call('INCR', KEYS[1])", LocalWorker._answer
    slow = f"redis.call('ECHO', 'slow') {count}"
    lacks_pages = f"for list = 0, 9 do local item = redis.call('LINDEX', list, 50) end {count}"

    def timed(worker, question):
        clock.now_s += 1.5 * (getattr(question, "words", None) == [b"ECHO", b"slow"])
        return answer(worker, question)

    monkeypatch.setattr(LocalWorker, "_answer", timed)
    scripts = [count, slow, *[lacks_pages] * neighbours]
    assert run_together(loop, [(server, ("EVAL", one, 1, "n")) for one in scripts]) == [*range(1, len(scripts) + 1)]


def note_runs(monkeypatch, before=lambda: None):
    """A list that gets the arguments of each run of a script."""
    runs, run = [], LocalWorker.run

    def noted(worker, request, *others):
        before()
        runs.append(request.arguments)
        return run(worker, request, *others)

    monkeypatch.setattr(LocalWorker, "run", noted)
    return runs
