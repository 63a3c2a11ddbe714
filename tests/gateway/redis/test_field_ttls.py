"""Fields of a hash with a TTL (rule 72). The scenarios have the replies of Redis to single commands."""

import asyncio
from math import inf
from random import Random

import pytest

from tests.gateway.redis import dumps
from tests.gateway.redis.dumps import file_bytes
from tests.gateway.redis.keyspace_events import taken_events
from zkv.core.shard.atomic_batch import PutLarge
from zkv.errors import OutOfDiskSpace
from zkv.gateway.redis.engine.executor import Executor
from zkv.gateway.redis.engine.sweeper import Sweeper
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.collections import HashValue
from zkv.gateway.redis.model.keyspace_event_setting import parse_flags
from zkv.gateway.redis.model.rdb.contents import Items
from zkv.gateway.redis.model.rdb.files import Record, read_file
from zkv.gateway.redis.model.row_store import RowAddress
from zkv.gateway.redis.protocol import limits
from zkv.moving.redis.comparison import difference

pytestmark = pytest.mark.rule(72)

HEAD = RowAddress(0, r.metadata_key(b"h"))
NAMES = [f"f{number:03}" for number in range(120)]
KEPT = [name.encode() for name in NAMES[::4]]


def named(fields):
    return "FIELDS", len(fields), *fields


def times(rows):
    return r.field_times(rows.rows[HEAD].value)


def size(rows):
    return sum([len(row.value) for row in rows.rows.values()])


@pytest.fixture
def expired(redis, clock, monkeypatch):
    """The hash h is a tree. Three of four fields have expired, and no command has used it since."""
    monkeypatch.setattr(limits, "PAGE_BYTES", 100)
    redis("HSET", "h", *[word for name in NAMES for word in (name, 1)])
    redis("HEXPIRE", "h", 1, *named([name for name in NAMES if name.encode() not in KEPT]))
    redis("HEXPIRE", "h", 100, *named(["f000"]))
    redis("RPUSH", "keys", "h")
    clock.now_s += 2


@pytest.mark.usefixtures("expired")
@pytest.mark.parametrize(
    ("command", "reply"),
    [
        ("HMGET h f000 f119", [b"1", None]),
        ("HLEN h", len(KEPT)),
        ("HKEYS h", KEPT),
        ("HSCAN h 0 COUNT 1000 NOVALUES", [b"0", KEPT]),
        ("HTTL h FIELDS 3 f000 f004 f119", [98, -1, -2]),
        ("HPERSIST h FIELDS 1 f119", [-2]),
        ("HDEL h f119", 0),
        ("HSET h f119 1", 1),
        ("HINCRBY h f119 5", 5),
        ("SORT keys BY nosort GET *->f119", [None]),
        ("EVAL return(redis.call('HEXISTS','h','f119')) 0", 0),
    ],
)
def test_an_expired_field_is_absent_and_stays_so_for_an_earlier_clock(redis, remote, clock, command, reply):
    assert redis(*command.split()) == reply
    clock.now_s -= 2
    assert remote("HGET", "h", "f118") is None
    assert remote("HEXPIRE", "h", 1000, *named(["f118"])) == [-2]


@pytest.mark.usefixtures("expired")
def test_random_fields_are_live(redis):
    for count in (1, 3, 30, 200, -3, -200):
        chosen = redis("HRANDFIELD", "h", count)
        assert {*chosen} <= {*KEPT}
        assert (len({*chosen}) == min(count, len(KEPT))) if count > 0 else len(chosen) == -count


@pytest.mark.usefixtures("expired")
@pytest.mark.parametrize("command", ["COPY h g", "RENAME h g", "MOVE h 1"])
def test_ttls_move_with_the_hash(redis, command):
    redis("EXPIRE", "h", 500)
    for words in ("MULTI", command, "SELECT 1" if "MOVE" in command else "RENAME g h", "HLEN h", "TTL h"):
        redis(*words.split())
    assert redis("EXEC")[2:] == [len(KEPT), 500]
    assert redis("HTTL", "h", *named(["f000", "f119"])) == [98, -2]


@pytest.mark.usefixtures("expired")
def test_a_hash_ends_with_its_last_live_field(redis, rows):
    for words in (["MULTI"], ["HDEL", "h", *NAMES[::4]], ["EXISTS", "h"]):
        redis(*words)
    assert redis("EXEC") == [len(KEPT), 0]
    assert HEAD not in rows.rows


def test_a_hash_whose_fields_have_all_expired_is_missing(redis, rows, clock):
    redis("HSETEX", "h", "EX", 1, "FIELDS", 2, "a", 1, "b", 2)
    redis("HEXPIRE", "h", 5, *named(["b"]))
    assert (redis("TTL", "h"), rows.expires_at[HEAD]) == (-1, 5_000)  # so the shard deletes it
    clock.now_s += 5
    replies = [redis(*one.split()) for one in ("KEYS *", "SCAN 0", "DBSIZE", "TYPE h", "TTL h", "GET h")]
    assert replies == [[], [b"0", []], 0, b"none", -2, None]


def test_an_expiry_fails_the_transaction_that_watches_the_hash(redis, clock):
    redis("HSET", "h", "a", 1, "b", 2)
    redis("HEXPIRE", "h", 1, *named(["a"]))
    redis("WATCH", "h")
    clock.now_s += 1
    redis("MULTI")
    redis("SET", "other", 1)
    assert redis("EXEC") is None


@pytest.mark.usefixtures("expired")
def test_only_the_first_use_of_an_expired_field_writes_and_it_adds_no_bytes(redis, rows):
    commits, before, loaded = rows.commits, size(rows), rows.version
    assert (redis("HGET", "h", "f000"), rows.commits) == (b"1", commits)
    assert [redis("HLEN", "h") for _ in range(2)] == [len(KEPT)] * 2
    assert (rows.commits, size(rows) < before, rows.version - loaded < 12) == (commits + 1, True, True)


def test_a_read_ends_although_a_field_expires_during_each_request(redis, rows, clock, monkeypatch):
    for number, name in enumerate(NAMES, 1):
        redis("HSETEX", "h", "EX", number, "FIELDS", 1, name, 1)

    async def between():
        clock.now_s += 1

    monkeypatch.setattr(rows, "between", between)
    assert len(NAMES) - 10 < redis("HLEN", "h") < len(NAMES)


@pytest.mark.usefixtures("expired")
def test_the_sweeper_deletes_expired_fields(redis, rows, loop, monkeypatch):
    monkeypatch.setattr(limits, "SWEEP_FIELDS_MAX", 10)
    loop.run_until_complete(Sweeper(None, rows)._delete_fields(HEAD, rows.rows[HEAD].value))
    assert (times(rows).expired, redis("HKEYS", "h")) == (0, KEPT)
    assert not any(b"f119" in row.value for row in rows.rows.values())


def test_concurrent_random_commands_agree_with_a_model(redis, remote, rows, clock, loop, monkeypatch):
    monkeypatch.setattr(limits, "PAGE_BYTES", 100)
    random, model = Random(1), {}
    for _ in range(60):
        some, seconds = random.sample(NAMES, 8), random.choice([0, 1, 3, 9])
        pairs = [word for name in some for word in (name, 1)]
        write = remote.ask("HSETEX", "h", *(("EX", seconds) if seconds else ()), "FIELDS", len(some), *pairs)
        loop.run_until_complete(asyncio.wait([loop.create_task(write), redis.start("HLEN", "h")]))
        model |= dict.fromkeys(some, clock.now_s + seconds if seconds else inf)
        clock.now_s += 1
        if random.random() < 0.3:
            assert redis("HKEYS", "h") == sorted(one.encode() for one in model if model[one] > clock.now_s)
        assert times(rows).expired < 40  # without a sweeper


def test_the_pages_of_the_expiry_times_can_be_in_pieces(redis, monkeypatch):
    monkeypatch.setattr(limits, "PAGE_BYTES", 100)
    monkeypatch.setattr(limits, "PIECE_BYTES", 80)
    redis("HSET", "h", "a" * 200, 1, "b" * 200, 2)
    assert redis("HEXPIRE", "h", 100, *named(["a" * 200, "b" * 200])) == [1, 1]


@pytest.mark.usefixtures("expired")
def test_one_event_tells_of_expired_fields(redis, rows):
    rows.events.learn(parse_flags("EA"), inf)
    redis("HLEN", "h")
    assert taken_events(rows) == ["0/h:hexpired"]
    redis("HDEL", "h", "f000")
    assert taken_events(rows) == ["0/h:hdel"]


@pytest.mark.usefixtures("expired")
def test_dump_and_restore_keep_the_ttls(redis, clock, loop):
    restore = [b"RESTORE", b"g", b"0", redis("DUMP", "h"), b"REPLACE"]
    loop.run_until_complete(redis.session.handle(restore))
    assert (redis("HKEYS", "g"), redis("HTTL", "g", *named(["f000", "f004"]))) == (KEPT, [98, -1])
    clock.now_s += 100
    loop.run_until_complete(redis.session.handle(restore))
    assert redis("HKEYS", "g") == KEPT[1:]


@pytest.mark.parametrize("key", ["field-ttl", "large-field-ttl"])
def test_payloads_of_real_servers_have_their_ttls(redis, loop, key):
    payloads = [own[key] for own in dumps.recorded().values() if key in own]
    assert len(payloads) == 2
    for payload in payloads:
        loop.run_until_complete(redis.session.handle([b"RESTORE", b"h", b"0", payload, b"REPLACE"]))
        seconds, none = redis("HEXPIRETIME", "h", *named(["a", "b"]))
        assert (seconds // 1_000, none, redis("HGET", "h", "b")) == (2_698_297, -1, b"2")


def test_files_and_comparisons_have_the_ttls():
    def record(*items):
        return Record(0, b"h", Items(HashValue, [[*items]]))

    source = record((b"a", b"1", 7_000), (b"b", b"2"), (b"c", b"3", 5_000))
    assert [one for one, _ in read_file(file_bytes([], [source]))] == [source]
    assert [file_bytes([], [one])[:9] for one in (record((b"b", b"2")), source)] == [b"REDIS0011", b"REDIS0012"]
    assert difference(source, record((b"a", b"1", 7_000), (b"b", b"2")), 5_000) is None
    assert difference(source, record((b"a", b"1", 7_000), (b"b", b"2")), 4_999)
    assert difference(source, record((b"a", b"1"), (b"b", b"2")), 5_000)
    assert difference(record((b"c", b"3", 5_000)), Record(0, b"h", None), 5_000) is None


@pytest.mark.interpreted
@pytest.mark.parametrize("command", ["HLEN {}", "HSET {} new 1"])
def test_many_hashes_need_no_more_executions_than_one(redis, remote, clock, monkeypatch, command):
    monkeypatch.setattr(limits, "PAGE_BYTES", 100)
    keys, executions, outcomes = range(20), [], Executor._outcomes
    for key in keys:
        remote("HSET", key, *[word for name in NAMES[:20] for word in (name, 1)])
        remote("HEXPIRE", key, 1, *named(NAMES[1:20]))
    clock.now_s += 2
    for words in ("MULTI", *map(command.format, keys)):
        redis(*words.split())
    monkeypatch.setattr(Executor, "_outcomes", lambda *arguments: executions.append(1) or outcomes(*arguments))
    assert redis("EXEC") == [1] * len(keys)
    assert len(executions) < 10


def test_a_large_value_with_a_relative_ttl_is_uploaded_once(redis, remote, rows, clock, monkeypatch):
    value, commit, conflicts = "v" * 1_500_000, rows.commit, [1, 2, 3]

    async def late_commit(required, writes, *options):
        if conflicts and any(isinstance(write, PutLarge) for _, write in writes):
            await remote.ask("HSET", "h", conflicts.pop(), 1)
            clock.now_s += 1
        return await commit(required, writes, *options)

    monkeypatch.setattr(rows, "commit", late_commit)
    for words in (["MULTI"], ["HSETEX", "h", "EX", 100, "FIELDS", 1, "f", value], ["HTTL", "h", *named(["f"])]):
        redis(*words)
    assert (redis("EXEC"), conflicts) == ([1, [100]], [])
    assert rows.large.uploaded_bytes < len(value) + 100
    assert (redis("HLEN", "h"), redis("HTTL", "h", *named(["f"]))) == (4, [97])


@pytest.fixture
def full_disk(expired, rows, monkeypatch):
    async def commit(*_):
        raise OutOfDiskSpace("the leader's disk is full", effect="none")

    monkeypatch.setattr(rows, "commit", commit)


@pytest.mark.usefixtures("full_disk")
def test_reads_hide_expired_fields_on_a_full_disk(redis):
    assert [redis("HLEN", "h"), redis("HKEYS", "h"), redis("HGET", "h", "f119")] == [len(KEPT), KEPT, None]
    assert redis("HSET", "h", "f119", 1).startswith("OOM")


@pytest.mark.usefixtures("full_disk")
def test_a_full_disk_does_not_end_the_pass_of_the_sweeper(rows, loop):
    stored = rows.rows[HEAD]
    loop.run_until_complete(Sweeper(None, rows)._delete_fields(HEAD, stored.value))
    assert rows.rows[HEAD] == stored
