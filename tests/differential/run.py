"""Compares two gateways with a real server. Exits with 1 if a seed shows a difference that has no name.

python -m tests.differential.run redis --count 100000
python -m tests.differential.run lua --count 20000 --in-memory
python -m tests.differential.run events --count 5000 --in-memory
python -m tests.differential.run mongodb --count 30000 --first-seed 500 --in-memory
python -m tests.differential.run reads --count 2000 --in-memory
python -m tests.differential.run collations --count 20000 --in-memory

Redis programs use all types of keys, alone and in pipelines, transactions and scripts; errors are compared by code.
Lua programs call the functions of the libraries with arguments of each type; all errors count as equal.
MongoDB programs have indexes, finds, updates and pipelines, some on a sharded collection; all errors count as equal.
The subject `collations` compares pairs of words in many scripts, each in the strengths 1 to 3.
Programs of events have updates, transactions and changes of collections; their change streams are compared.
`reads` compares the results of queries on skewed data, and how many documents they read. Its pages are never tiny.
`bin/test` runs a few seeds in memory against recorded checksums, and with `-m release` more on real processes.
"""

import argparse
import itertools
import signal
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack

from tests.differential import (
    event_tester,
    lua_tester,
    mongo_programs,
    mongo_servers,
    mongo_tester,
    read_documents,
    real_servers,
    redis_servers,
    redis_tester,
    word_pairs,
)
from tests.differential.small_limits import small_limits
from zkv.testing import Cluster


def differences(
    protocol: str,
    count: int,
    counts: Counter[str],
    *,
    first_seed: int = 0,
    in_memory: bool = False,
    shrink_s: float = 5,
) -> Iterator[str]:
    """Yield each seed's differences until `count` commands were sent. `counts` gets the totals."""
    if protocol == "reads":
        yield from read_documents.differences(count, counts, first_seed=first_seed, in_memory=in_memory)
        return
    is_redis = protocol in ("redis", "lua")
    servers = redis_servers if is_redis else mongo_servers
    with ExitStack() as stack:
        real = servers.OnPorts(stack.enter_context(real_servers.redis_server() if is_redis else real_servers.mongod()))
        if in_memory:
            stack.enter_context(small_limits())
            own = stack.enter_context(servers.in_memory(2))
        else:
            gateways = stack.enter_context(Cluster(gateways=2)).gateways
            own = servers.OnPorts(*[gateway.redis_port if is_redis else gateway.mongo_port for gateway in gateways])
        began_s = time.monotonic()
        for seed in itertools.takewhile(lambda _: counts["commands"] < count, itertools.count(first_seed)):
            if protocol == "lua":
                size, found = lua_tester.CALLS, lua_tester.difference(real, own, seed)
            elif protocol == "collations":
                size, found = word_pairs.PAIRS, word_pairs.difference(real, own, seed)
            elif protocol == "events":
                size, found = event_tester.WRITES, event_tester.difference(real, own, seed, counts)
            elif is_redis:
                size, found = redis_tester.size(seed), redis_tester.difference(real, own, seed, shrink_s)
            else:
                size = len(mongo_programs.program(seed).operations)
                found = mongo_tester.difference(real, own, seed, shrink_s, counts)
            counts.update({"seeds": 1, "commands": size, "seeds that differ": bool(found)})
            counts["seconds"] = round(time.monotonic() - began_s)
            if found:
                yield f"seed {seed}: {found}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("protocol", choices=("redis", "lua", "events", "mongodb", "collations", "reads"))
    parser.add_argument("--count", type=int, default=5_000, help="commands, calls or operations")
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("--in-memory", action="store_true", help="with tiny pages and caches, and without a cluster")
    parser.add_argument("--shrink-s", type=float, default=5, help="time to make each difference smaller")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the servers are stopped
    counts: Counter[str] = Counter()
    for found in differences(counts=counts, **vars(parser.parse_args())):
        sys.stdout.write(f"{found}\n\n")
        sys.stdout.flush()
    sys.stdout.write(", ".join(f"{name}: {int(number)}" for name, number in counts.items()) + "\n")
    sys.exit(bool(counts["seeds that differ"]))


if __name__ == "__main__":
    main()
