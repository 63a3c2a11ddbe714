"""Commands whose commits fail reserve their keys."""

import asyncio

import pytest

from zkv.gateway.redis.commands.scripts.runner import Runner
from zkv.gateway.redis.model.row_store import RowAddress
from zkv.gateway.redis.model.rows import is_metadata, metadata_key
from zkv.gateway.redis.protocol import limits

pytestmark = pytest.mark.rule(74)

COPY = "return redis.call('INCRBY', KEYS[1], redis.call('GET', 'price'))"
PRICE, TOTAL = RowAddress(0, metadata_key(b"price")), RowAddress(0, metadata_key(b"total"))


@pytest.fixture
def contend(rows, redis, remote, clock, monkeypatch):
    """Lets another gateway increment a key before each commit, unless it is reserved. The list gets the commits."""

    def begin(key, *, waits=True, seconds=2 * limits.UNRESERVED_S):
        commit, commits = rows.commit, []

        async def contended(*arguments):
            commits.append(arguments)
            clock.now_s += seconds
            if not waits or not any(RowAddress(0, metadata_key(key.encode())) in one for one in rows.reserved.values()):
                rows.commit = commit
                await remote.ask("INCR", key)
                rows.commit = contended
            return await commit(*arguments)

        monkeypatch.setattr(rows, "commit", contended)
        return commits

    remote("MSET", "price", 10, "total", 0)
    return begin


def test_slow_script_reserves_what_it_reads_and_writes(redis, rows, contend):
    commits = contend("price")
    assert redis("EVAL", COPY, 1, "total") == 11
    assert len(commits) == 2
    assert rows.passed == {PRICE: False, TOTAL: True}
    assert not rows.reserved


def test_slow_transaction_reserves_after_its_first_conflict(redis, rows, contend):
    contend("total")
    redis("MULTI"), redis("INCRBY", "total", 100), redis("GET", "price")
    assert redis("EXEC") == [101, b"10"]
    assert rows.passed == {PRICE: False, TOTAL: True}


def test_quick_command_reserves_after_its_first_conflict(redis, contend):
    contend("total", seconds=0)
    assert redis("INCRBY", "total", 100) == 101


def test_outdated_cache_causes_no_reservation(redis, remote, rows, clock):
    redis("MSET", "price", 10, "total", 0)
    assert redis("EVAL", COPY, 1, "total") == 10
    remote("INCR", "total")
    assert redis("EVAL", COPY, 1, "total") == 21
    assert rows.passed is None


def test_change_of_a_watched_key_aborts_without_a_reservation(redis, rows, contend, monkeypatch):
    redis("WATCH", "price"), redis("MULTI"), redis("INCR", "total")
    monkeypatch.setattr(rows, "reserve", None)
    contend("price")
    assert redis("EXEC") is None
    assert redis("GET", "total") == b"0"


def test_watch_aborts_in_spite_of_a_reservation(redis, remote, rows, contend, monkeypatch):
    reserve = rows.reserve

    async def after_a_change(*arguments):
        await remote.ask("SET", "price", 20)
        await reserve(*arguments)

    redis("WATCH", "price"), redis("MULTI"), redis("INCRBY", "total", 100)
    monkeypatch.setattr(rows, "reserve", after_a_change)
    contend("total")
    assert redis("EXEC") is None
    assert int(redis("GET", "total")) < 100
    assert not rows.reserved


def test_contention_ends_with_the_name_of_the_key(redis, rows, contend):
    commits = contend("price", waits=False, seconds=limits.REQUEST_S / 4)
    assert (
        redis("EVAL", COPY, 1, "total")
        == "LOADING zkv: other clients changed the key 'price' during each of 4 attempts"
    )
    assert len(commits) == 1 + limits.RESERVED_CONFLICTS_MAX
    assert not rows.reserved


@pytest.fixture
def turn(redis, rows, contend, clock):
    """Makes `total` contended. The reply to a reservation then has its rows, and arrives when the event is set."""
    commit, arrives = rows.commit, asyncio.Event()

    async def reserve(reservation, addresses, written):
        load = await rows.load(addresses)
        await arrives.wait()
        return load

    contend("total")
    assert redis("INCR", "total") == 2
    rows.commit, rows.reserve = commit, reserve
    return arrives


def test_command_that_joins_a_turn_sees_the_writes_before_it(redis, other, remote, turn):
    first = redis.start("PERSIST", "total")
    remote("GET", "total"), remote("DEL", "total")
    joining = other.start("SETNX", "total", 7)
    remote("GET", "total"), turn.set()
    assert (redis.finish(first), other.finish(joining)) == (0, 1)


def test_turn_outlasts_the_client_that_began_it(redis, other, remote, rows, turn):
    first, commits = redis.start("INCR", "total"), rows.commits
    remote("GET", "total")
    joining = other.start("INCR", "total")
    remote("GET", "total"), first.cancel(), turn.set()
    assert (other.finish(joining), rows.commits) == (4, commits + 1)


def test_turns_end_without_another_writer(redis, rows, turn, clock):
    turn.set()
    assert redis("INCR", "total") == 3
    clock.now_s += limits.CONTENDED_S
    rows.reserve = None
    assert redis("INCR", "total") == 4


def test_page_of_a_turn_is_not_taken_for_that_of_a_key_that_is_loaded_later(redis, remote, rows, contend, monkeypatch):
    monkeypatch.setattr(limits, "PAGE_BYTES", 200)
    remote("RPUSH", "list", *range(100))
    script = "redis.call('INCR', KEYS[1]) return redis.pcall('LSET', 'list', 0, ARGV[1])"
    commit, load = rows.commit, rows.load
    contend("total")
    redis("EVAL", script, 1, "total", "a")

    async def load_before_a_write(addresses):
        loaded = await load(addresses)
        if TOTAL in addresses:
            rows.load = load
            await remote.ask("LSET", "list", 1, "c")
        return loaded

    rows.commit, rows.load = commit, load_before_a_write
    redis("EVAL", script, 1, "total", "b")
    assert remote("LRANGE", "list", 0, 1) == [b"b", b"c"]


@pytest.mark.parametrize("is_cached", [False, True])
def test_page_is_not_taken_for_that_of_a_later_name(redis, other, remote, rows, monkeypatch, is_cached):
    monkeypatch.setattr(limits, "PAGE_BYTES", 200)
    remote("RPUSH", "{a}old", *range(100)), remote("SET", "name", "{a}new")
    script = "return redis.call('LSET', redis.call('GET', 'name') or KEYS[1], 0, 'b')"
    load = rows.load

    async def load_before_a_rename(addresses):
        loaded = await load(addresses)
        if not all(is_metadata(address.key) for address in addresses):
            rows.load = load
            await remote.ask("RENAME", "{a}old", "{a}new")
            await (other if is_cached else remote).ask("LSET", "{a}new", 1, "c")
        return loaded

    rows.load = load_before_a_rename
    redis("EVAL", script, 1, "{a}old")
    assert remote("LRANGE", "{a}new", 0, 1) == [b"b", b"c"]


def test_script_that_neither_ends_nor_loads_loses_its_renewals(redis, remote, rows, clock, monkeypatch):
    monkeypatch.setattr(limits, "PAGE_BYTES", 200)
    monkeypatch.setattr(limits, "RENEWAL_S", 0)
    remote("RPUSH", "list", *range(100))
    load, run, began_s, ages_s = rows.load, Runner.run, clock.now_s, set()

    async def load_after_a_pop(addresses):
        if not all(is_metadata(address.key) for address in addresses):
            rows.load, clock.now_s = load, began_s + 10
            await remote.ask("LPOP", "list")
        return await load(addresses)

    async def long_run(*arguments, **options):
        reply = await run(*arguments, **options)
        while clock.now_s < began_s + 50:
            clock.now_s += 1
            await asyncio.sleep(0)
        return reply

    monkeypatch.setattr(Runner, "run", long_run)
    rows.load, rows.renew = load_after_a_pop, lambda _: ages_s.add(clock.now_s - began_s)
    assert redis("EVAL", "return redis.call('LPOP', KEYS[1])", 1, "list") == b"1"
    assert {age_s for age_s in ages_s if age_s >= 29} == {29, 50}  # the commit is renewed again
