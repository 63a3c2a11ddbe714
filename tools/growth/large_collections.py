"""Redis commands on large collections, against small ones: `python -m tools.growth.large_collections`.

For each command, the CPU time of the gateway and the nodes together may be at most 3 times that on 1,000 elements.
Commands are sent one by one, for random members. Both sizes take turns, and the median of the turns counts.
"""

import random
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import batched
from typing import Annotated

import redis

from tools.harness import Bench, Figures, benchmark
from tools.harness.usage import (
    total_cpu_s,
)

_SMALL = 1_000
_RATIO_MAX = 3.0
_FILLED_TOGETHER = 5_000
_ROLES = ("node", "gateway")

Words = tuple[object, ...]


def member(number: int) -> str:
    """The name of an element."""
    return f"member:{number:09}"


COMMANDS: dict[str, Callable[[int, int], Words]] = {  # of the size and a random number below it
    "LPUSH": lambda size, one: ("LPUSH", f"list:{size}", member(one)),
    "RPOP": lambda size, _: ("RPOP", f"list:{size}"),
    "LLEN": lambda size, _: ("LLEN", f"list:{size}"),
    "ZADD": lambda size, one: ("ZADD", f"zset:{size}", random.randrange(size), member(one)),
    "ZRANK": lambda size, one: ("ZRANK", f"zset:{size}", member(one)),
    "ZSCORE": lambda size, one: ("ZSCORE", f"zset:{size}", member(one)),
    "ZCOUNT": lambda size, one: ("ZCOUNT", f"zset:{size}", one // 2, random.randrange(one // 2, size)),
    "HGET": lambda size, one: ("HGET", f"hash:{size}", member(one)),
    "XADD": lambda size, one: ("XADD", f"stream:{size}", "*", "n", one),
    "XREVRANGE": lambda size, _: ("XREVRANGE", f"stream:{size}", "+", "-", "COUNT", 1),
}


def filling(size: int) -> Iterator[Sequence[Words]]:
    """The pipelines that make the four keys of a size."""
    for some in batched(range(size), _FILLED_TOGETHER, strict=False):
        yield [("RPUSH", f"list:{size}", *map(member, some))]
        yield [("HSET", f"hash:{size}", *[word for one in some for word in (member(one), one)])]
        yield [("ZADD", f"zset:{size}", *[word for one in some for word in (one, member(one))])]
        yield [("XADD", f"stream:{size}", one + 1, "n", one) for one in some]


@benchmark
def measure(
    bench: Bench, elements: int = 1_000_000, commands: Annotated[int, "in one turn"] = 300, rounds: int = 3
) -> None:
    """Compare both sizes for each command."""
    cluster, sizes = bench.cluster(), {"small": _SMALL, "large": elements}
    database = bench.enter(redis.from_url(cluster.redis_url, socket_timeout=120))
    for batch in (one for size in sizes.values() for one in filling(size)):
        pipeline = database.pipeline(transaction=False)
        for words in batch:
            pipeline.execute_command(*words)
        pipeline.execute()

    def turn(name: str, size: int) -> Figures:
        before_s = total_cpu_s(cluster, _ROLES)
        for _ in range(commands):
            database.execute_command(*COMMANDS[name](size, random.randrange(size)))
        return {"cpu_ms": 1_000 * (total_cpu_s(cluster, _ROLES) - before_s) / commands}

    for name in COMMANDS:
        small, large = bench.compare(name, {side: partial(turn, name, n) for side, n in sizes.items()}, rounds).values()
        bench.at_most(f"{name}, large over small", large["cpu_ms"] / small["cpu_ms"], _RATIO_MAX)
