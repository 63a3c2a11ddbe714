"""The format of DUMP and of RDB files: payloads of real servers, round trips, and damaged data."""

import tracemalloc
from contextlib import suppress
from random import Random

import pytest

from tests.gateway.redis.dumps import COMMANDS, KEYS, file_bytes
from tests.gateway.redis.rdb_files import DUMPS, content, unchecked_file
from zkv.gateway.redis.model.rdb.files import Library, ModuleData, Record, read_file
from zkv.gateway.redis.model.rdb.packs import encode_listpack, read_listpack
from zkv.gateway.redis.model.rdb.strings import Damaged, encode_length
from zkv.gateway.redis.protocol import limits

PAYLOADS = [one for keys in DUMPS.values() for one in keys.values()]
READS = {
    b"string": ["GET k"],
    b"list": ["LRANGE k 0 -1"],
    b"set": ["SMEMBERS k"],
    b"hash": ["HGETALL k"],
    b"zset": ["ZRANGE k 0 -1 WITHSCORES", "ZSCORE k a"],
    b"stream": ["XRANGE k - +", "XPENDING k workers", "XLEN k"],
}


def send(client, loop, *words):
    return loop.run_until_complete(client.session.handle(words))


def seen(redis, key):
    if key.endswith("visitors"):
        return redis("PFCOUNT", key)
    return [redis(*[key if word == "k" else word for word in read.split()]) for read in READS[redis("TYPE", key)]]


@pytest.mark.parametrize("name", DUMPS)
def test_restore_reads_the_payloads_of_real_servers_and_its_own(redis, loop, name):
    for words in COMMANDS:
        redis(*words)
    for key in KEYS:
        assert send(redis, loop, b"RESTORE", b"real-" + key.encode(), b"0", DUMPS[name][key]) == b"+OK\r\n", key
        own = redis("DUMP", f"real-{key}")
        assert content(own) == content(DUMPS[name][key])
        assert seen(redis, f"real-{key}") == seen(redis, key), key


def test_a_restored_stream_has_many_pending_entries_by_consumer(redis, loop, monkeypatch):
    monkeypatch.setattr(limits, "INDEXED_PENDING_MIN", 2)
    send(redis, loop, b"RESTORE", b"s", b"0", DUMPS["redis-8.8"]["stream"])
    assert [one[0] for one in redis("XPENDING", "s", "workers", "-", "+", 9, "ada")] == [b"1-5", b"2-0"]
    assert content(redis("DUMP", "s")) == content(DUMPS["redis-8.8"]["stream"])


@pytest.mark.parametrize("name", DUMPS)
def test_what_zkv_cannot_hold_is_named_and_skipped_exactly(redis, loop, name):
    for key in DUMPS[name].keys() - {*KEYS, "field-ttl", "large-field-ttl"}:
        reply = send(redis, loop, b"RESTORE", b"k", b"0", DUMPS[name][key])
        assert reply == f"-ERR zkv does not support {content(DUMPS[name][key])}\r\n".encode()


def test_a_hyperloglog_tells_redis_to_count(redis, loop):
    redis("PFADD", "new", *range(50))
    new = redis("GET", "new")
    assert new[15] == 0x80
    send(redis, loop, b"SET", b"old", new[:15] + b"\0" + new[16:])  # as release 0.2.0 has stored it
    assert (redis("PFCOUNT", "old"), content(redis("DUMP", "old"))) == (50, new)


def test_a_sparse_hyperloglog_has_the_same_registers_and_can_be_damaged(redis, loop):
    sparse = content(DUMPS["redis-8.8"]["visitors"])
    send(redis, loop, b"SET", b"sparse", sparse)
    redis("PFADD", "dense", *range(51))
    assert (redis("PFADD", "sparse", 7), redis("PFADD", "sparse", 50)) == (0, 1)
    assert redis("GET", "sparse") == redis("GET", "dense")
    for damaged in (sparse[:-1], sparse + b"\0"):
        send(redis, loop, b"SET", b"sparse", damaged)
        assert redis("PFCOUNT", "sparse").startswith("INVALIDOBJ")


def test_a_file_has_what_was_written_and_each_cut_or_change_is_found():
    records = [Record(at % 2, key.encode(), content(DUMPS["redis-8.8"][key]), at) for at, key in enumerate(KEYS)]
    data = file_bytes([b"code"], records)
    assert [one for one, _ in read_file(data)] == [Library(b"code"), *records]
    for at in Random(1).sample(range(len(data)), 100):
        for damaged in (data[:at], data[:at] + bytes([data[at] ^ 4]) + data[at + 1 :]):
            with pytest.raises(Damaged):
                list(read_file(damaged))


@pytest.mark.parametrize("back_bytes", [2, 3, pytest.param(4, marks=pytest.mark.release)])
def test_both_forms_of_a_size_that_fills_its_bytes_are_read(back_bytes):
    text, back = bytes(2 ** (7 * back_bytes) - 6), b"\x7f" + b"\xff" * (back_bytes - 1)
    new = encode_listpack([text, 0])
    assert new.endswith(back + b"\0\1\xff")
    old = (len(new) + 1).to_bytes(4, "little") + new[4 : -3 - back_bytes] + b"\0" + b"\xff" * back_bytes + new[-3:]
    assert read_listpack(new) == read_listpack(old) == [text, b"0"]


@pytest.mark.parametrize(("length", "version"), [(16_377, 11), (16_378, 14), (16_379, 11)])
def test_a_stream_that_would_abort_older_servers_has_a_version_that_they_refuse(redis, length, version):
    text = "x" * length
    for key, pair in {"value": ("f", text), "field": (text, "v")}.items():
        redis("XADD", key, "1-0", "f", "v")
        redis("XADD", key, "2-0", *pair)
        payload = redis("DUMP", key)
        assert (payload[-10], content(payload).lists[0][1][2]) == (version, [one.encode() for one in pair])
        data = file_bytes([], records := [Record(0, b"k", content(payload)), Record(0, b"last", b"v")])
        assert (data[:9], [one for one, _ in read_file(data)]) == (b"REDIS%04d" % version, records)
    redis("RPUSH", "list", text)
    assert redis("DUMP", "list")[-10] == 6


def test_the_data_of_modules_is_named():
    module = b"\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03" + b"\x02\x07\x05\x02ab\x04" + bytes(8) + b"\0"
    data = unchecked_file(b"\xf7" + module + b"\x07\x01k" + module + b"\0\x01s\x01v")
    assert [one for one, _ in read_file(data)] == [
        ModuleData("ReJSON-RL"),
        Record(0, b"k", "a value of the module type ReJSON-RL"),
        Record(0, b"s", b"v"),
    ]


@pytest.mark.slow
def test_the_reader_raises_only_its_error_and_trusts_no_length():
    random = Random(54)
    lengths = [encode_length(one) for one in (2**31, 2**40, 2**64 - 1)] + [b"\xf0\xff\xff\xff\x7f", b"\xc3\x01\x80\x7f"]
    tracemalloc.start()
    try:
        for _ in range(2_000):
            payload = random.choice(PAYLOADS)
            body = bytearray(payload[1:-10])
            for _ in range(random.randint(1, 3)):
                at = random.randrange(len(body) + 1)
                body[at : at + random.choice((0, 1, 1, 1, 9))] = random.choice([*lengths, *[random.randbytes(1)] * 12])
            code = payload[:1] if random.random() < 0.8 else random.randbytes(1)
            with suppress(Damaged):
                found = [one for one, _ in read_file(unchecked_file(code + b"\x01k" + body, payload[-10]))]
                kept = [one for one in found if isinstance(one, Record) and not isinstance(one.content, str | None)]
                assert len([*read_file(file_bytes([], kept))]) == len(kept)
        assert tracemalloc.get_traced_memory()[1] < 4_000_000
    finally:
        tracemalloc.stop()
