"""Collections in trees of tiny pages against plain models, and the rows that commands on large ones use."""

import inspect
import random
from itertools import count, product

import msgspec
import pytest

from tests.gateway.redis.flat_lists import store_flat_lists
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.collections import SortedSet, new
from zkv.gateway.redis.model.garbage_pages import Garbage
from zkv.gateway.redis.model.row_store import RowAddress
from zkv.gateway.redis.model.tree_writes import PagedList
from zkv.gateway.redis.protocol import limits


@pytest.fixture
def tiny(monkeypatch):
    sizes = {"PAGE_BYTES": 40, "SEPARATOR_BYTES": 3, "DELETED_PAGES_MAX": 2, "SWEEP_ROWS_MAX": 3}
    for name, value in (sizes | {"SCANNED_WHOLE_ITEMS": 0, "RENAME_COPIED_BYTES": 0}).items():
        monkeypatch.setattr(limits, name, value)


def head_of(rows, key):
    return rows.rows[RowAddress(0, r.metadata_key(key.encode()))].value


def stored_lists(rows, key):
    return msgspec.msgpack.decode(head_of(rows, key)[r.HEADER_BYTES :])[1]


def check_rows(rows, loop, key):
    """Delete the garbage. Then the prefix of the key must have exactly the pages of its trees. Returns their depth."""
    if RowAddress(0, r.metadata_key(key.encode())) not in rows.rows:
        return 0
    prefix = r.pages_prefix_of(r.metadata_key(key.encode()), head_of(rows, key))
    own = {one.key: row for one, row in rows.rows.items() if one.key.startswith(prefix) and one.key != prefix}
    for row_key in [one for one in own if r.part_of_garbage(one) is not None]:
        row = own[row_key]
        loop.run_until_complete(Garbage(rows, RowAddress(0, row_key), row.version).delete(r.decode_garbage(row.value)))

    def below(part, level, numbers):
        for number in numbers:
            yield (page := r.page_key(prefix, part, level, number))
            yield from below(part, level - 1, r.decode_branch(own[page].value)[0]) if level else ()

    used, depth = [], 0
    for part, one in enumerate(stored_lists(rows, key)):
        if len(one) == 3:
            used += below(part, 0, [page[0] for page in one[2]])
        elif len(one) > 3:
            used += below(part, one[2] - 1, one[4][0])
            depth = max(depth, one[2])
    assert sorted(used) == sorted(one.key for one in rows.rows if one.key.startswith(prefix) and one.key != prefix)
    return depth


def change_list(rng, client, key, model):
    new_items = [b"%d" % rng.randrange(50) * rng.choice([1, 1, 1, 1, 1, 70]) for _ in range(rng.choice([1, 1, 30]))]
    words, at, some = [one.decode() for one in new_items], rng.randrange(len(model) or 1), rng.choice([1, 2, 20])
    match rng.randrange(8) if model else 0:
        case 0 | 1:
            model += new_items
            assert client("RPUSH", key, *words) == len(model)
        case 2:
            model[:0] = new_items[::-1]
            assert client("LPUSH", key, *words) == len(model)
        case 3:
            assert client("RPOP", key, some) == [model.pop() for _ in model[:some]]
        case 4:
            model[at] = new_items[0]
            client("LSET", key, at, words[0])
        case 5:
            client("LINSERT", key, "AFTER", model[at].decode(), words[0])
            model.insert(model.index(model[at]) + 1, new_items[0])
        case 6:
            client("LREM", key, 0, model[at].decode())
            model[:] = [one for one in model if one != model[at]]
        case 7:
            client("LTRIM", key, at // 3, -some)
            model[:] = model[at // 3 : max(len(model) - some + 1, 0)]
    assert client("LRANGE", key, at, at + 9) == model[at : at + 10]
    return ("LRANGE", key, 0, -1), model


def change_sorted_set(rng, client, key, model):
    def ranked():
        return sorted(model, key=lambda one: (model[one], one))

    members = ["".join(rng.choices("ab", k=rng.randrange(9))) for _ in range(rng.choice([1, 1, 25]))]
    at, some = rng.randrange(len(model) or 1), rng.choice([1, 5, 40])
    match rng.randrange(6):
        case 0:
            assert client("ZREM", key, *members) == sum(model.pop(one, None) is not None for one in members)
        case 1:
            removed = [model.pop(one) for one in ranked()[at : at + some]]
            assert client("ZREMRANGEBYRANK", key, at, at + some - 1) == len(removed)
        case _:
            model |= (scores := {one: rng.randrange(3) for one in members})
            client("ZADD", key, *[word for one in scores for word in (scores[one], one)])
    assert client("ZRANK", key, members[0]) == (ranked().index(members[0]) if members[0] in model else None)
    assert client("ZCOUNT", key, 1, 1) == [*model.values()].count(1)
    return ("ZRANGE", key, 0, -1), [one.encode() for one in ranked()]


def change_stream(rng, client, key, model):
    last = client("XINFO", "STREAM", key)[7] if client("EXISTS", key) else b"0-0"
    match rng.randrange(5) if model else 4:
        case 0:
            del model[: rng.randrange(len(model) // 2 + 1)]
            client("XTRIM", key, "MINID", model[0])
        case 1:
            assert client("XDEL", key, model.pop(rng.choice([0, rng.randrange(len(model))]))) == 1
        case _:
            for number in range(rng.choice([1, 8])):
                model.append(int(last.split(b"-")[0]) + 1 + number)
                client("XADD", key, model[-1], "f", "v" * rng.choice([1, 1, 1, 150]))
    assert client("XINFO", "STREAM", key)[13] == b"%d-0" % (model or [0])[0]
    return ("EVAL_RO", IDS, 1, key), [b"%d-0" % one for one in model]


IDS = "local ids = redis.call('XRANGE', KEYS[1], '-', '+') for i, one in ipairs(ids) do ids[i] = one[1] end return ids"


@pytest.mark.slow
@pytest.mark.usefixtures("tiny")
@pytest.mark.parametrize("seed", [1, *[pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 8)]])
@pytest.mark.parametrize(("change", "kind"), [(change_list, list), (change_sorted_set, dict), (change_stream, list)])
def test_a_collection_equals_its_model(redis, remote, rows, loop, monkeypatch, change, kind, seed):
    """At first it is stored as release 0.2.0 does."""
    monkeypatch.setattr(limits, "PIECE_BYTES", 100 if seed % 2 else 10_000)
    rng, model, key, depths = random.Random(seed), kind(), "key", []
    settle = PagedList.settle
    store_flat_lists(monkeypatch)
    for step in range(100):
        if step == 25:
            monkeypatch.setattr(PagedList, "settle", settle)
        client = rng.choice([redis, remote])
        read, expected = change(rng, client, key, model)
        if step % 5 == 4:
            assert client(*read) == expected
            depths.append(check_rows(rows, loop, key))
        if step % 15 == 14 and model:
            old, key = key, rng.choice(["{key}", "other"]) + str(step)
            assert client("RENAME", old, key) == b"OK"
    if inspect.isfunction(settle):  # compiled code ignores the replaced method, and stores trees from the start
        assert not any(depths[:5])
    assert max(depths) >= 3


@pytest.mark.slow
@pytest.mark.usefixtures("tiny")
@pytest.mark.parametrize("seed", range(3))
def test_a_scan_returns_each_member_that_stays(redis, remote, seed):
    rng = random.Random(seed)
    members = [f"member:{number:03}" for number in range(300)]
    kept = set(rng.sample(members, 40))
    redis("SADD", "set", *kept, *rng.sample(members, 150))
    cursor, seen = 0, set()
    for calls in count(1):
        cursor, found = (redis if calls % 2 else remote)("SSCAN", "set", int(cursor), "COUNT", 8)
        seen |= {one.decode() for one in found}
        assert len(found) < 24 or not 0 < int(cursor) < 2**50  # after a restart
        assert int(cursor) < 2**53
        if cursor == b"0":
            break
        remote("SREM", "set", "", *{*rng.sample(members, 5), *[one.decode() for one in found if seed]} - kept)
        remote("SADD", "set", *rng.sample(members, 3))
    assert seen >= kept
    assert calls < 150


@pytest.mark.slow
@pytest.mark.usefixtures("tiny", "clock")
def test_pending_entries_are_the_same_with_and_without_their_list_by_consumer(redis, rows, loop, monkeypatch):
    rng, depths = random.Random(1), []
    commands = [
        "XADD {key} {step} f v|XADD {key} {step}-1 f v|XREADGROUP GROUP {group} {consumer} COUNT 3 STREAMS {key} >",
        "XACK {key} {group} {id} {id}-1|XDEL {key} {id}|XREADGROUP GROUP {group} {consumer} STREAMS {key} {id}",
        "XCLAIM {key} {group} {consumer} 0 {id}-1 FORCE|XAUTOCLAIM {key} {group} {consumer} 0 {id} COUNT 2",
        "XGROUP DELCONSUMER {key} {group} {consumer}",
        "XGROUP DESTROY {key} {group}|XGROUP CREATE {key} {group} 0",
    ]
    reads = "|XPENDING {key} {group}|XPENDING {key} {group} {id} + 3 {consumer}|XINFO CONSUMERS {key} {group}"
    for key, group in product(("plain", "indexed"), ("g", "g\0")):
        redis("XGROUP", "CREATE", key, group, 0, "MKSTREAM")
    for step in range(1, 30):
        names = {"group": rng.choice(["g", "g\0"]), "consumer": rng.choice(["c", "c\0", "d"]), "step": step}
        names["id"], (chosen,), replies = rng.randrange(step), rng.choices(commands, [12, 4, 4, 1, 1]), []
        for key, least in (("plain", 1_000), ("indexed", 8)):
            monkeypatch.setattr(limits, "INDEXED_PENDING_MIN", least)
            found = [redis(*one.split(" ")) for one in (chosen + reads).format(key=key, **names).split("|")]
            replies.append(repr([found, redis("XINFO", "STREAM", key, "FULL", "COUNT", 2)[-1]]).replace(key, ""))
        assert replies[0] == replies[1]
        depths.append(check_rows(rows, loop, "indexed"))
    assert [len(stored_lists(rows, key)) for key in ("plain", "indexed")] == [2, 3]
    assert max(depths) >= 2


def test_the_lag_of_a_group_that_the_last_release_has_counted_from_0_is_corrected(redis):
    redis("XADD", "stream", 1, "f", "v")
    redis("XGROUP", "CREATE", "stream", "group", "$", "ENTRIESREAD", 0)
    redis("XADD", "stream", 2, "f", "v")
    redis("XREADGROUP", "GROUP", "group", "ada", "STREAMS", "stream", ">")
    assert redis("XINFO", "GROUPS", "stream")[0][-4:] == [b"entries-read", 2, b"lag", 0]


def scanned(client, command, key, between):
    """The replies of a scan as one set. It calls `between` after each page, at most 100 times."""
    cursor, seen = 0, set()
    for _ in range(100):
        cursor, found = client(command, key, int(cursor), "COUNT", 1)
        assert int(cursor) < 2**53
        seen |= {one.decode() for one in found}
        if cursor == b"0":
            return seen
        between()
    raise AssertionError("the scan does not end")


@pytest.mark.usefixtures("tiny")
@pytest.mark.parametrize("piece_bytes", [10_000, 30], ids=["small", "in pieces"])
def test_a_scan_ends_although_the_leaves_of_its_cursor_are_always_deleted(redis, monkeypatch, piece_bytes):
    monkeypatch.setattr(limits, "PIECE_BYTES", piece_bytes)
    kept, jobs = {f"{letter}{number}" for letter in "az" for number in range(20)}, count()

    def replace_jobs():
        old = [one.decode() for one in redis("SMEMBERS", "set") if one.startswith(b"job")]
        redis("SADD", "set", *[f"job {next(jobs):030}" for _ in range(6)])
        redis("SREM", "set", "", *old)

    redis("SADD", "set", *kept)
    replace_jobs()
    assert scanned(redis, "SSCAN", "set", replace_jobs) >= kept


@pytest.mark.usefixtures("tiny")
def test_a_scan_misses_no_member_of_a_value_that_is_replaced_meanwhile(redis):
    members = [f"member {number:02}" for number in range(60)]
    redis("SADD", "set", *members[::-1])  # so the leaves of the copy have other numbers
    copies = iter([1])
    assert scanned(redis, "SSCAN", "set", lambda: next(copies, 0) and redis("SUNIONSTORE", "set", "set")) == {*members}


@pytest.fixture
def large(remote, monkeypatch):
    """Keys with 600 items in some 150 leaves."""
    for name, value in {"PAGE_BYTES": 100, "RENAME_COPIED_BYTES": 1_000, "DELETED_PAGES_MAX": 10}.items():
        monkeypatch.setattr(limits, name, value)
    names = [f"{number:015}" for number in range(600)]
    remote("RPUSH", "list", *names)
    remote("SADD", "set", *names)
    remote("SADD", "few", *names[:2])
    remote("HSET", "hash", *[word for one in names for word in (one, 1)])
    remote("GEOADD", "zset", *[word for one in names for word in (int(one) % 30, int(one) // 30, one)])
    remote("EVAL", "for id = 1, 600 do redis.call('XADD', 'stream', id, 'f', 'v') end", 0)
    remote("XGROUP", "CREATE", "stream", "group", 0)
    remote("XREADGROUP", "GROUP", "group", "ada", "COUNT", 598, "STREAMS", "stream", ">")
    remote("XREADGROUP", "GROUP", "group", "eve", "STREAMS", "stream", ">")


SMALL_COMMANDS = """LPUSH list x|RPOP list|LINDEX list 300|LREM list 1 x|LPOS list 000000000000598 RANK -1
LTRIM list 250 260
SPOP set|SRANDMEMBER set -2|SSCAN set 0|SINTER set few|SDIFF few set|SINTERCARD 1 set LIMIT 2|ZINTER 2 zset few
HRANDFIELD hash 2|HSCAN hash 0|HGET hash 000000000000300|RENAME hash other|DEL other
ZADD zset 5 000000000000300|ZRANK zset 000000000000301|ZCOUNT zset 1 1e18|ZRANDMEMBER zset|ZSCAN zset 0|ZPOPMAX zset
GEOSEARCH zset FROMLONLAT 9 9 BYRADIUS 50 km|ZREMRANGEBYRANK zset 1 -1|XREVRANGE stream + - COUNT 1
XPENDING stream group 300 + 2|XAUTOCLAIM stream group bob 0 300 COUNT 1
XREADGROUP GROUP group ada COUNT 1 STREAMS stream 9|XREADGROUP GROUP group eve STREAMS stream 0
XPENDING stream group|XPENDING stream group - + 9 eve|XINFO CONSUMERS stream group|XINFO STREAM stream FULL COUNT 1
XGROUP DELCONSUMER stream group eve
XINFO GROUPS stream|XGROUP DESTROY stream group|XTRIM stream MAXLEN 3"""


@pytest.mark.usefixtures("large")
def test_a_small_command_reads_and_writes_few_rows(redis, rows):
    used, load, commit = set(), rows.load, rows.commit
    rows.load = lambda addresses: (used.update(one.key for one in addresses), load(addresses))[1]
    rows.commit = lambda *words: (used.update(one.key for _, one in words[1]), commit(*words))[1]
    for command in SMALL_COMMANDS.replace("\n", "|").split("|"):
        used.clear()
        assert not isinstance(redis(*command.split()), str), command
        assert len(used) < 80, command


@pytest.mark.usefixtures("large")
def test_the_loads_of_a_command_or_transaction_do_not_grow_with_its_members(redis, rows):
    names, loads = [f"{number:015}" for number in range(0, 600, 7)], rows.loads
    redis("MULTI")
    redis("ZADD", "zset", *[word for one in names for word in (one, one)])
    for one in names:
        redis("HGET", "hash", one)
    assert redis("EXEC") == [0, *[b"1"] * len(names)]
    assert rows.loads - loads < 15


@pytest.mark.parametrize("name", ["{0}{1}", "{1}{0}"], ids=["different", "long common prefix"])
def test_the_head_row_stays_small_with_long_members(redis, rows, name):
    members = [name.format(number, "x" * 20_000) for number in range(100, 200)]
    for start in range(4):
        assert redis("ZADD", "jobs", *[word for one in members[start::4] for word in (1, one)]) == 25
    assert redis("ZRANK", "jobs", members[70]) == 70
    assert len(head_of(rows, "jobs")) < 3 * limits.PAGE_BYTES


@pytest.mark.slow
def test_a_search_by_place_finds_what_the_distances_say(redis):
    rng = random.Random(1)
    places = [(rng.choice([-180, 180, 0]) * rng.uniform(0.9, 1), rng.uniform(60, 85)) for _ in range(60)]
    redis("GEOADD", "places", *[word for number, place in enumerate(places) for word in (*place, number)], 180, 70, 60)
    for centre in range(20):
        km = rng.choice([1, 200, 900, 5_000, 30_000])
        near = {b"%d" % one for one in range(61) if float(redis("GEODIST", "places", centre, one, "km")) <= km}
        assert set(redis("GEOSEARCH", "places", "FROMMEMBER", centre, "BYRADIUS", km, "km")) == near


def test_a_sorted_set_is_ordered_by_score_and_then_by_member():
    value = new(SortedSet, [(b"b", 1.0), (b"a", 1.0), (b"c", 0.5)])
    assert [member for _, member in value.by_score] == [b"c", b"a", b"b"]
    value.put(b"c", 2.0)
    assert value.rank(b"c") == (2, 2.0)


@pytest.mark.parametrize(("key", "slot"), [(b"foo", 12182), (b"{user1}.cart", 8106), (b"a{b}{c}", 3300), (b"", 0)])
def test_the_slot_is_that_of_redis_cluster(key, slot):
    assert r.slot_of(key) == slot


def test_empty_braces_are_no_hash_tag():
    assert r.slot_of(b"{}x") != r.slot_of(b"{}y")
