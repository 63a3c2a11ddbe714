"""Commands of Redis, through zkv's gateway and on Redis."""

from itertools import count
from typing import Any, Final

import redis

from tools.harness.rows import Call, Row, filled, on_each
from tools.harness.stores import TIMEOUT_S, Store

_SCRIPT: Final = "local n = redis.call('incr', KEYS[1]) redis.call('pexpire', KEYS[1], 60000) return n > 0"
_LARGE: Final = b"x" * 500_000


def _count_after_change(r: Any) -> Any:
    """Clear and set a bit of a string of 500 KB. To set a bit that is already set would write nothing."""
    return r.pipeline().setbit("flags", 4_000_000, 0).setbit("flags", 4_000_000, 1).bitcount("flags").execute()[2]


@filled
def with_values(store: Store) -> Any:
    """Return a client of a database with `size` strings, and with values of each type that have as many members."""
    r: Any = store.bench.enter(redis.from_url(store.redis_url, socket_timeout=TIMEOUT_S))
    for first in range(0, store.size, 1_000):
        some = range(first, min(first + 1_000, store.size))
        r.mset({f"k{n}": n for n in some})
        r.hset("hash", mapping={f"f{n}": n for n in some})
        r.rpush("list", *some)
        r.sadd("set", *(2 * n for n in some))
        r.sadd("set2", *(3 * n for n in some))
        r.zadd("board", {f"p{n}": n for n in some})
    r.hset("small", mapping={f"f{n}": n for n in range(20)})
    r.set("big", _LARGE)
    for n in range(200):
        r.xadd("stream", {"a": n})
    return r


def _calls(size: int) -> dict[str, Call]:
    fresh, middle = count(), size // 2
    return {
        "GET": lambda r: r.get("k1"),
        "MGET of 200": lambda r: r.mget([f"k{n}" for n in range(200)]),
        "SET of 500 KB": lambda r: r.set("big", _LARGE),
        "GET of 500 KB": lambda r: len(r.get("big")),
        "HGETALL of 20": lambda r: sorted(r.hgetall("small").items()),
        "HGETALL, large": lambda r: len(r.hgetall("hash")),
        "HINCRBY, large": lambda r: r.hincrby("hash", "f1"),
        "LRANGE of 100 in the middle": lambda r: r.lrange("list", middle, middle + 99),
        "LPUSH and LTRIM": lambda r: r.pipeline().lpush("recent", "x").ltrim("recent", 0, 99).execute(),
        "LREM, large": lambda r: r.lrem("list", 1, "absent"),
        "SISMEMBER": lambda r: r.sismember("set", 6),
        "SINTER, large": lambda r: len(r.sinter("set", "set2")),
        "SRANDMEMBER": lambda r: bool(r.srandmember("set")),
        "ZINCRBY": lambda r: r.zincrby("board", 1, "p7"),
        "ZREVRANGE, best 10": lambda r: r.zrevrange("board", 0, 9),
        "ZREVRANK in the middle": lambda r: r.zrevrank("board", f"p{middle}"),
        "ZRANGE in the middle": lambda r: r.zrange("board", middle, middle + 9),
        "ZCOUNT of half": lambda r: r.zcount("board", size // 4, 3 * size // 4),
        "XADD": lambda r: bool(r.xadd("stream", {"a": 1}, maxlen=size)),
        "XREVRANGE of 100": lambda r: len(r.xrevrange("stream", count=100)),
        "PFADD and PFCOUNT": lambda r: bool(r.pipeline().pfadd("seen", next(fresh)).pfcount("seen").execute()[1]),
        "SETBIT and BITCOUNT": lambda r: r.pipeline().setbit("bits", 4_000_000, 1).bitcount("bits").execute()[1],
        "SETBIT that changes a bit, and BITCOUNT": _count_after_change,
        "a script": lambda r: r.eval(_SCRIPT, 1, "rate"),
        "SCAN of all": lambda r: len({*r.scan_iter("k*", count=1_000)}),
        "KEYS with a prefix": lambda r: len(r.keys("k199*")),
    }


def rows(size: int) -> dict[str, Row]:
    """Return the commands."""
    return on_each({"redis": with_values, "gateway": with_values}, _calls(size))
