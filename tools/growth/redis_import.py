"""Import from a real Redis while it is written, and export back: `python -m tools.growth.redis_import REDIS_SERVER`.

`zkv import --verify` must find no difference, neither with the source nor with a second server that has loaded the
export. Redis's own digests of both servers must be equal too. Then the comparison must find a planted difference.
"""

import argparse
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

from tests.moving.redis_servers import redis_server
from tools.criteria import report
from tools.growth.driving import command_line, follow_import, repeating, verify_import
from zkv.moving.redis.connection import Connection, Words
from zkv.testing import Cluster

_BATCH = 2_000
_CYCLE = 50
_WAIT_S = 1_800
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


def main() -> int:
    """Run the import. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("redis_server", help="path of the program")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--writes-per-s", type=int, default=300)
    parser.add_argument("--nodes", type=int, default=1)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, Cluster(nodes=options.nodes) as cluster:
        targets = _move(Path(folder), cluster, options)
    print(f"all processes: {_cpu_s() + time.process_time():.1f} s of CPU")
    return report(targets)


def _move(folder: Path, cluster: Cluster, options: argparse.Namespace) -> dict[str, bool]:
    def verified(server: Connection) -> dict[str, Any]:
        with _measured("verify"):
            return verify_import(cluster, f"redis://{server}")

    with redis_server(options.redis_server, folder / "source") as source:
        fill(source, options.keys)
        writer = partial(write, source, options.keys)
        with _measured("import"), closing(source), repeating(writer, 10 / options.writes_per_s) as stop_writer:
            moved = follow_import(cluster, f"redis://{source}", stop_writer)
        there, digest = verified(source), source.ask("DEBUG", "DIGEST")
    (folder / "back").mkdir()
    with _measured("export"):
        subprocess.run(command_line(cluster, "export", folder / "back" / "dump.rdb"), timeout=_WAIT_S, check=True)
    with redis_server(options.redis_server, folder / "back") as back:
        has_digest = back.ask("DEBUG", "DIGEST") == digest
        back.ask("SET", "rounds", "planted")
        again = verified(back)
    planted = ["key 'rounds' of database 0: the values differ"]
    return {
        f"{moved['copied']:,} keys copied, {moved['changes']:,} changes applied": moved["is_complete"]
        and moved["changes"] > 0,
        f"source: {there['compared']:,} keys compared, {there['different']} differences": there["code"] == 0,
        "export: Redis has the digest of the source": has_digest,
        f"export: {again['compared']:,} keys compared, only the planted difference": again["differences"] == planted
        and again["code"] == 1,
    }


def _cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


@contextmanager
def _measured(what: str) -> Iterator[None]:
    began_s, cpu_s = time.monotonic(), _cpu_s()
    yield
    print(f"{what}: {time.monotonic() - began_s:.1f} s, {_cpu_s() - cpu_s:.1f} s of CPU in the command")


if __name__ == "__main__":
    sys.exit(main())
