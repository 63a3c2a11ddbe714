"""Import from a real Redis while it is written, and export back: `python -m tools.growth.redis_import`.

`zkv import --verify` must find no difference, neither with the source nor with a second server that has loaded the
export. Redis's own digests of both servers must be equal too. Then the comparison must find a planted difference.
It needs redis-server.
"""

import json
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from random import Random
from typing import Any

from tests.moving.redis_servers import redis_server
from tools.harness import Bench, benchmark
from tools.harness.loads import repeating
from tools.harness.usage import ended_cpu_s
from zkv.moving.redis.connection import Connection, Words
from zkv.testing import Cluster

_BATCH = 2_000
_CYCLE = 50
_LIBRARY = "#!lua name=moved\nredis.register_function('one', function() return 1 end)"


def commands(number: int) -> Iterator[Words]:
    """Create a key. Of 50, 41 are strings, 3 hashes, 2 sets, and one each a list, sorted set, stream or HyperLogLog."""
    key, kind = f"key:{number}", number % _CYCLE
    if not 11 <= kind < 20:
        yield "SET", key, number if kind == 0 else f"value {number} " * (3 if kind < 5 else 1)
    elif kind < 14:
        yield "HSET", key, "name", f"user {number}", "age", number % 90, "city", "Paris"
    elif kind < 16:
        yield ("SADD", key, number, -7, "red" if kind == 14 else 2**40)
    elif kind == 16:
        yield "RPUSH", key, *[f"job {one}" for one in range(1_000 if number % 10_000 == 16 else 4)]
    elif kind == 17:
        yield "ZADD", key, str(number / 7), "a", 2, "b", "-inf", "c"
    elif kind == 18:
        yield from (("XADD", key, "*", "event", one) for one in range(3))
        yield "XGROUP", "CREATE", key, "workers", 0
        yield "XREADGROUP", "GROUP", "workers", "first", "COUNT", 2, "STREAMS", key, ">"
    else:
        yield "PFADD", key, number, "a", "b"
    if number % 7 == 0:
        yield "EXPIRE", key, 86_400 + number


def fill(redis: Connection, count: int) -> None:
    """Create the small keys, one large key of each type, and a library."""
    for start in range(0, count, _BATCH):
        redis.ask_all([one for number in range(start, min(start + _BATCH, count)) for one in commands(number)], 0)
    for start in range(0, count // 10, _BATCH):
        numbers = range(start, start + _BATCH)
        names = [f"member {one:020}" for one in numbers]
        pairs = [part for one, name in zip(numbers, names, strict=True) for part in (one, name)]
        large: list[Words] = [("RPUSH", "list", *names), ("SADD", "set", *names), ("ZADD", "zset", *pairs)]
        large += [("HSET", "hash", *pairs), ("APPEND", "string", Random(start).randbytes(100 * _BATCH))]
        redis.ask_all([*large, *[("XADD", "stream", "*", "name", name) for name in names]], 0)
    redis.ask_all([("SET", "other", "database")], 3)
    redis.ask_all([("FUNCTION", "LOAD", _LIBRARY)], 0)


def write(redis: Connection, count: int, rounds: int) -> None:
    """Make the round of about ten writes that has this number."""
    random = Random(rounds)
    first, stream = random.randrange(count), f"key:{random.randrange(count // _CYCLE) * _CYCLE + 18}"
    changes: list[Words] = [*commands(count + rounds), *commands(random.randrange(count)), ("INCR", "rounds")]
    changes += [("DEL", f"key:{first}"), ("RENAME", f"key:{first + 1}", f"renamed:{rounds % 50}")]
    changes += [("EXPIRE", f"key:{first + 2}", 90_000), ("PERSIST", f"key:{first + 3}")]
    changes += [("XREADGROUP", "GROUP", "workers", "second", "STREAMS", stream, ">")]
    redis.ask_all([*changes, ("MOVE", f"key:{first + 4}", 3)], 0)


def _follow(bench: Bench, cluster: Cluster, source: Connection, stop_writer: Callable[[], int]) -> Any:
    """Import until the copy has caught up, stop the writer and then the import, as a user does. Returns the report."""
    words, began_s, before_s = ("--from", f"redis://{source}", "--follow", "--json"), time.monotonic(), ended_cpu_s()
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job would pass on SIG_IGN
    process = bench.start(cluster, "import", *words, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    signal.signal(signal.SIGINT, previous)
    for line in process.stderr or ():
        bench.log(line.rstrip())
        if line.startswith("caught up"):
            bench.log(f"{stop_writer():,} rounds of the writer")
            process.send_signal(signal.SIGINT)
    moved = json.loads(process.communicate()[0])
    bench.record("import", {"s": time.monotonic() - began_s, "command_cpu_s": ended_cpu_s() - before_s})
    return moved


@benchmark
def measure(bench: Bench, keys: int = 1_000_000, writes_per_s: int = 300, nodes: int = 1) -> None:
    """Import, export and compare."""
    cluster, exported = bench.cluster(nodes), bench.directory()

    def verify(name: str, server: Connection, differences: list[str]) -> None:
        ended = bench.run(cluster, "import", "--from", f"redis://{server}", "--verify", "--json", check=False)
        bench.record(f"comparison with the {name}", ended.figures)
        found = json.loads(ended.output)
        is_expected = (found["differences"], ended.code) == (differences, len(differences))
        bench.holds(f"{name}: {found['compared']:,} keys compared, differences {found['differences']}", is_expected)

    with redis_server("redis-server", bench.directory()) as source:
        fill(source, keys)
        with closing(source), repeating(partial(write, source, keys), 10 / writes_per_s) as stop_writer:
            moved = _follow(bench, cluster, source, stop_writer)
        bench.holds(f"the copy of {moved['copied']:,} keys is complete", moved["is_complete"])
        bench.at_least("applied changes", moved["changes"], 1)
        verify("source", source, [])
        digest = source.ask("DEBUG", "DIGEST")
    bench.record("export", bench.run(cluster, "export", exported / "dump.rdb").figures)
    with redis_server("redis-server", exported) as back:
        bench.holds("Redis gives the export the digest of the source", back.ask("DEBUG", "DIGEST") == digest)
        back.ask("SET", "rounds", "planted")
        verify("export", back, ["key 'rounds' of database 0: the values differ"])
