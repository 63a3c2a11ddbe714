"""What large scripts and transactions cost, and how Redis gateways share a key.

The cost must be linear.
"""

import asyncio
from collections import Counter
from contextlib import closing

import pytest

from tests.growth.cluster import CountedCluster, pass_time
from tests.growth.meters import BYTES_SENT, ROWS
from zkv.gateway.redis.cluster.cluster_rows import ClusterRows
from zkv.gateway.redis.commands.registry import Context
from zkv.gateway.redis.engine.attempts import Attempts
from zkv.gateway.redis.protocol import limits
from zkv.testing.links.host_links import HostLink

pytestmark = [pytest.mark.slow, pytest.mark.interpreted]

COMMANDS = "commands run"
SCHEDULE = """local jobs = redis.call('ZRANGEBYSCORE', KEYS[1], 1, 2)
for _, job in ipairs(jobs) do redis.call('ZADD', KEYS[1], 0, job) redis.call('RPUSH', KEYS[2], job) end
return #jobs"""
EMPTY = """local count = 0
for job in function() return redis.call('LPOP', KEYS[1]) or nil end do count = count + redis.call('DEL', job) end
return count"""


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr(limits, "PAGE_BYTES", 2_000)
    with closing(CountedCluster(("redis",))) as cluster:
        call = Context.call
        monkeypatch.setattr(Context, "call", lambda *arguments: cluster.counts.update([COMMANDS]) or call(*arguments))
        yield cluster


async def send(cluster, gateway, commands, expected=None):
    reply = (await (await cluster.driver.redis(gateway)).send(commands, 60))[-1]
    is_expected = expected in (None, reply)
    assert is_expected, str(reply)[:300]


def strings(names):
    return ("MSET", *[word for name in names for word in (name, "old")])


def delete_pattern(key, names):
    return [strings(names)], [("MULTI",), *[("DEL", name) for name in names], ("EXEC",)], [1] * len(names)


def schedule(key, names):
    return (
        [("ZADD", key, *[word for name in names for word in ("1", name)])],
        [("EVAL", SCHEDULE, "2", key, key + ":due")],
        len(names),
    )


def empty(key, names):
    return [strings(names), ("RPUSH", key, *names)], [("EVAL", EMPTY, "1", key)], len(names)


@pytest.mark.parametrize("case", [delete_pattern, schedule, empty])
def test_cost_is_linear_in_the_keys(cluster, case):
    costs = []
    for count in (1_500, 4_500):
        fill, work, expected = case(f"jobs{count}", [f"{count:04}:{number:030}" for number in range(count)])
        cluster.run(send(cluster, 1, fill))
        cluster.run(pass_time(1))
        costs.append(cluster.run(send(cluster, 0, work, expected)) + cluster.run(pass_time(1)))
    for name in (COMMANDS, ROWS, BYTES_SENT):
        assert costs[1][name] <= 4 * costs[0][name], costs


@pytest.mark.parametrize(("added", "runs"), [(5, 2), (2_000, 3)])
def test_script_that_empties_a_growing_queue_pauses_only_for_few_new_jobs(cluster, monkeypatch, added, runs):
    run, are_reserved = Attempts._run_pausing, []
    names = [f"{number:036}" for number in range(1_500 + added)]

    async def counted(self, working_set):
        are_reserved.append(self.reserved is not None)
        await pass_time(0.5)
        return await run(self, working_set)

    async def both():
        emptying = asyncio.create_task(send(cluster, 0, [("EVAL", EMPTY, "1", "jobs")], len(names)))
        while not (are_reserved or emptying.done()):
            await pass_time(0.01)
        await send(cluster, 1, [("RPUSH", "jobs", *names[-added:])])
        await emptying
        await send(cluster, 1, [("EXISTS", "jobs", *names)], 0)

    cluster.run(send(cluster, 1, [strings(names), ("RPUSH", "jobs", *names[:-added])]))
    monkeypatch.setattr(Attempts, "_run_pausing", counted)
    cluster.run(both())
    assert are_reserved == [False] + [True] * (runs - 1)


@pytest.mark.parametrize("keys", [1, 100])
def test_slow_transaction_keeps_its_turn_beside_a_writer(cluster, monkeypatch, keys):
    commit, slow = ClusterRows.commit, []

    async def late(self, required, *rest):
        if len(required) > 1:
            slow.append(await pass_time(2.5))
        return await commit(self, required, *rest)

    async def both():
        commands = [("MULTI",), ("LREM", "jobs", "1", "old"), ("EXISTS", *map(str, range(keys))), ("EXEC",)]
        retry, pushes = asyncio.create_task(send(cluster, 0, commands, [1, 0])), 0
        while not retry.done():
            await send(cluster, 1, [("LPUSH", "jobs", "new")])
            await pass_time(0.2)
            pushes += 1
        await retry
        await send(cluster, 1, [("LLEN", "jobs")], pushes)

    cluster.run(send(cluster, 1, [("RPUSH", "jobs", "old")]))
    monkeypatch.setattr("zkv.limits.RESERVED_KEYS_MAX", 10)
    monkeypatch.setattr(ClusterRows, "commit", late)
    cluster.run(both())
    assert len(slow) == 2


@pytest.mark.parametrize(
    "command", [("INCR", "k"), ("LPUSH", "k", "x" * 20), ("EVAL", "return redis.call('INCR', KEYS[1])", "1", "k")]
)
def test_gateways_take_turns_with_their_waiting_commands(cluster, monkeypatch, command):
    commit, commits, replies = ClusterRows.commit, Counter(), {}

    async def counted(*arguments):
        versions = await commit(*arguments)
        commits[versions is not None] += 1
        return versions

    async def work(gateway):
        connection = await cluster.driver.redis(gateway)
        while len(replies) < 400:
            (reply,) = await connection.send([command], 10)
            assert reply not in replies
            replies[reply] = gateway

    async def all_clients():
        await asyncio.gather(*[work(number % 2) for number in range(8)])

    cluster.run(send(cluster, 0, [("SET", "other", "")]))
    monkeypatch.setattr(ClusterRows, "commit", counted)
    cluster.run(all_clients())
    assert sorted(replies) == list(range(1, len(replies) + 1))
    assert 150 < sum(replies.values()) < 250
    assert commits[False] < 15, commits
    assert commits[True] < 140, commits


@pytest.mark.parametrize(
    ("before", "meanwhile", "replies", "attempts"),
    [
        ([("MULTI",)], [("SET", "0", "new"), ("SET", "1", "new", "EX", "100")], [20], 1),
        ([("MULTI",)], [("DEL", "0")], [19], 1),
        ([("MULTI",)], [("DEL", "0"), ("WATCH", "0")], [19], 2),
        ([("MULTI",), ("STRLEN", "0")], [("SET", "0", "longer")], [6, 20], 2),
        ([("WATCH", "0"), ("MULTI",)], [("SET", "0", "new")], None, 1),
    ],
)
def test_deletion_ignores_only_the_overwrites_of_unread_strings(
    cluster, monkeypatch, before, meanwhile, replies, attempts
):
    commit, names, commits = ClusterRows.commit, [*map(str, range(20))], []

    async def late(self, required, *rest, **options):
        if len(required) == len(names):
            commits.append(await pass_time(0.2))
        return await commit(self, required, *rest, **options)

    async def both():
        await send(cluster, 1, [strings(names)])
        deleting = asyncio.create_task(send(cluster, 0, [*before, ("DEL", *names), ("EXEC",)], replies))
        await pass_time(0.1)
        await send(cluster, 1, meanwhile)
        await deleting
        await send(cluster, 1, [("EXISTS", *names)], 0 if replies else len(names))

    monkeypatch.setattr(ClusterRows, "commit", late)
    cluster.run(both())
    assert len(commits) == attempts


@pytest.mark.parametrize("count", [200, 1_500])
def test_deletion_counts_the_keys_that_its_commit_finds(cluster, monkeypatch, count):
    commit, names, commits = ClusterRows.commit, [*map(str, range(count))], []

    async def late(self, required, *rest, **options):
        if len(required) >= count:
            commits.append(await pass_time(3))
        return await commit(self, required, *rest, **options)

    async def both():
        await send(cluster, 1, [strings(names[1:])])
        await send(cluster, 1, [("EXPIRE", name, str(2 + 3 * (int(name) % 7))) for name in names[100:]])
        commands = [("MULTI",), *[("DEL", name) for name in names], ("UNLINK", "0", "1", "none"), ("EXEC",)]
        replies = [1, 0, *[int(number < 100 or number % 7 > 0) for number in range(2, count)], 0]
        deleting = asyncio.create_task(send(cluster, 0, commands, replies))
        await pass_time(1)
        await send(cluster, 1, [("SET", "0", "new"), ("DEL", "1")], 1)
        await deleting
        await send(cluster, 1, [("EXISTS", *names)], 0)

    monkeypatch.setattr(ClusterRows, "commit", late)
    cluster.run(both())
    assert len(commits) == 1


@pytest.mark.parametrize(("count", "size"), [(100, 70_000), (3_000, 2_000)])
def test_load_lasts_while_its_rows_arrive(cluster, count, size):
    values = {str(number): "x" * size for number in range(count)}
    words = [word for pair in values.items() for word in pair]
    cluster.run(send(cluster, 1, [("MSET", *words), ("HSET", "hash", *words)], count))
    cluster.network.shape(HostLink(30, 5), "gateway1")
    for command in [("MGET", *values), ("HVALS", "hash")]:
        cluster.run(send(cluster, 0, [command], [*values.values()]))

    async def outage():
        (reply,) = await (await cluster.driver.redis(0)).send([("MGET", *values)], limits.REQUEST_S + 0.5)
        assert "LOADING" in str(reply)

    for node in cluster.nodes:
        node.kill()
    cluster.run(outage())


@pytest.mark.parametrize(("other", "reply"), [(("DEL", "1"), 0), (("SET", "1", "new"), "OK")])
def test_cached_string_that_has_expired_during_an_outage_does_not_count(cluster, other, reply):
    names = [*map(str, range(20))]
    for name in names:
        cluster.run(send(cluster, 0, [("APPEND", name, "old")]))
    cluster.run(send(cluster, 1, [("EXPIRE", "0", "20")], 1))
    for node in cluster.nodes:
        node.kill()
    cluster.run(pass_time(25))
    for node in cluster.nodes:
        node.start()
    cluster.run(pass_time(5))
    cluster.run(send(cluster, 0, [("MULTI",), ("DEL", *names), other, ("EXEC",)], [19, reply]))
