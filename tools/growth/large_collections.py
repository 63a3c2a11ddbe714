"""Redis commands on large collections, against small ones: `python -m tools.growth.large_collections`.

For each command, the CPU time of the gateway and the nodes together may be at most 3 times that on 1,000 elements.
Commands are sent one by one, for random members. Both sizes take turns, and the median of the turns counts.
"""

import argparse
import random
import socket
import sys
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import islice
from statistics import median
from typing import Any

import hiredis

from tools.criteria import Criteria
from tools.growth.ttl_keys import connect
from tools.growth.usage import total_cpu_s
from zkv.lab.bench.rounds import alternating
from zkv.testing import Cluster

_SMALL = 1_000
_RATIO_MAX = 3.0
_FILLED_TOGETHER = 5_000
_TURNS = 3
_ROLES = ("node", "gateway")

Words = Any  # a tuple of texts and numbers; the stubs of hiredis allow only one word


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


def send(connection: socket.socket, commands: Sequence[Words]) -> None:
    """Send a pipeline, and wait for its replies. Raises the first error."""
    connection.sendall(b"".join([hiredis.pack_command(words) for words in commands]))
    reader = hiredis.Reader()
    for _ in commands:
        while (reply := reader.gets()) is False:
            reader.feed(connection.recv(1 << 16) or b"-the gateway has closed the connection\r\n")
        if isinstance(reply, Exception):
            raise reply


def filling(size: int) -> Iterator[Sequence[Words]]:
    """The pipelines that make the four keys of a size."""
    numbers = iter(range(size))
    while some := list(islice(numbers, _FILLED_TOGETHER)):
        yield [("RPUSH", f"list:{size}", *map(member, some))]
        yield [("HSET", f"hash:{size}", *[word for one in some for word in (member(one), one)])]
        yield [("ZADD", f"zset:{size}", *[word for one in some for word in (one, member(one))])]
        yield [("XADD", f"stream:{size}", one + 1, "n", one) for one in some]


def cost_s(cluster: Cluster, connection: socket.socket, name: str, size: int, count: int) -> float:
    """The CPU time of one command."""
    commands = [COMMANDS[name](size, random.randrange(size)) for _ in range(count)]
    before_s = total_cpu_s(cluster, _ROLES)
    for words in commands:
        send(connection, [words])
    return (total_cpu_s(cluster, _ROLES) - before_s) / count


def main() -> int:
    """Run the benchmark. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--elements", type=int, default=1_000_000)
    parser.add_argument("--commands", type=int, default=300, help="of each kind and size in one turn")
    parser.add_argument("--nodes", type=int, default=3)
    options = parser.parse_args()
    sizes, criteria = (_SMALL, options.elements), Criteria()
    with Cluster(nodes=options.nodes, gateways=1) as cluster, connect(cluster, 120) as connection:
        for pipeline in (one for size in sizes for one in filling(size)):
            send(connection, pipeline)
        print(f"filled in {total_cpu_s(cluster, _ROLES):.0f} s of CPU time", flush=True)
        for name in COMMANDS:
            small, large = (partial(cost_s, cluster, connection, name, size, options.commands) for size in sizes)
            small_s, large_s = map(median, alternating({"small": small, "large": large}, _TURNS).values())
            criteria.at_most(f"{name}, {large_s * 1e3:.2f} over {small_s * 1e3:.2f} ms", large_s / small_s, _RATIO_MAX)
    return criteria.status()


if __name__ == "__main__":
    sys.exit(main())
