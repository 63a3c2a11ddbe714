"""Large scripts and transactions of real libraries: `python -m tools.growth.atomic_work`.

Each runs beside a writer on a second gateway, with a quarter of its keys and then with all. The CPU time of all servers
for a key may grow by half. It needs the packages django-redis, saq and rq. Linux only.
"""

import argparse
import asyncio
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from importlib import import_module
from itertools import pairwise
from typing import Any, NamedTuple

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tools.criteria import Criteria
from tools.growth.usage import total_cpu_s
from zkv.testing import Cluster

_RATIO_MAX = 1.5
_EXPIRING = 3_000  # the keys of the cache whose TTLs end during the first 300 s
_TIMEOUT = "?socket_timeout=300"


class Work(NamedTuple):
    """`run` calls the library, and returns the number of keys or jobs. `write` is one write of another client."""

    run: Callable[[], int]
    write: Callable[[Any, int], object]


def _names(prefix: str, count: int) -> list[list[str]]:
    names = [f"{prefix}{number:036}" for number in range(count)]
    return [names[start : start + 500] for start in range(0, count, 500)]


def delete_pattern(url: str, database: Any, count: int) -> Work:
    """django-redis deletes the keys that match a pattern, while a site refreshes them and ten expire each second."""
    settings = import_module("django.conf").settings
    if not settings.configured:
        settings.configure()
    cache = import_module("django_redis.cache").RedisCache(url, {})
    for names in _names(f":1:{count}:", count):
        database.mset(dict.fromkeys(names, "old"))
    pipeline = database.pipeline(transaction=False)
    for number in range(_EXPIRING):
        pipeline.pexpire(f":1:{count}:{count - 1 - number:036}", 100 * (number + 1))
    pipeline.execute()

    return Work(
        lambda: cache.delete_pattern(f"{count}:*", itersize=1_000) + _EXPIRING,
        lambda other, number: other.set(f":1:{count}:{number % count:036}", "new", ex=3_600),
    )


def saq_schedule(url: str, database: Any, count: int) -> Work:
    """SAQ moves the due jobs to its queue, while further jobs arrive."""

    async def schedule() -> int:
        queue = import_module("saq").Queue.from_url(url, name=str(count))
        moved = await queue.schedule()
        await queue.disconnect()
        return len(moved)

    for names in _names("saq:job:default:", count):
        database.zadd(f"saq:{count}:incomplete", dict.fromkeys(names, 1_000))
    return Work(lambda: asyncio.run(schedule()), lambda other, number: other.rpush(f"saq:{count}:queued", number))


def rq_empty(url: str, database: Any, count: int) -> Work:
    """RQ deletes all jobs of a queue, while further jobs arrive. Each job has the hash of a real one."""
    queue = import_module("rq").Queue(str(count), connection=database)
    fields = queue.create_job("time.sleep", args=(1,)).to_dict()
    for names in _names("", count):
        pipeline = database.pipeline()
        for name in names:
            pipeline.hset(f"rq:job:{name}", mapping=fields)
        pipeline.rpush(queue.key, *names).execute()
    return Work(queue.empty, lambda other, number: other.rpush(queue.key, f"new{number}"))


_CASES = {"django": (delete_pattern, 100_000), "saq": (saq_schedule, 100_000), "rq": (rq_empty, 50_000)}


def cpu_s_per_key(cluster: Cluster, name: str, count: int) -> float:
    """Run one case beside 20 writes a second, and print how the writer has fared."""
    urls = [gateway.redis_url + _TIMEOUT for gateway in cluster.gateways]
    database, other = [redis.Redis.from_url(url, retry=Retry(NoBackoff(), 0)) for url in urls]
    work = _CASES[name][0](urls[0], database, count)
    before_s, written_s, refused = total_cpu_s(cluster), [time.monotonic()], 0
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(work.run)
        while not wait([running], 0.05).done:
            try:
                work.write(other, len(written_s))
                written_s.append(time.monotonic())
            except redis.RedisError:
                refused += 1
    assert running.result() >= count, running.result()
    written_s.append(time.monotonic())
    used_s, gap_s = total_cpu_s(cluster) - before_s, max([after - before for before, after in pairwise(written_s)])
    print(f"{name}, {count} keys: {written_s[-1] - written_s[0]:.1f} s, CPU {used_s:.1f} s", end="; ")
    print(f"the writer had a gap of {gap_s:.1f} s and {refused} errors", flush=True)
    return used_s / count


def main() -> int:
    """Run the cases. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=_CASES)
    only, criteria = parser.parse_args().only, Criteria()
    for name in [only] if only else _CASES:
        with Cluster(nodes=3, gateways=2) as cluster:
            small, large = [cpu_s_per_key(cluster, name, _CASES[name][1] // part) for part in (4, 1)]
        criteria.at_most(f"{name}: CPU time for a key, with four times the keys", large / small, _RATIO_MAX)
    return criteria.status()


if __name__ == "__main__":
    sys.exit(main())
