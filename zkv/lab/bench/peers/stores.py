"""Which stores `zkv bench peers` can run, and what this machine lacks for them."""

import shutil
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from enum import StrEnum
from importlib.util import find_spec

from zkv.lab.bench.peers.etcd import etcd_nodes
from zkv.lab.bench.peers.redis_cluster import redis_nodes
from zkv.lab.bench.peers.result import Store
from zkv.lab.bench.peers.zkv_builds import is_compiled, zkv_cluster
from zkv.lab.bench.plan import Plan


class StoreName(StrEnum):
    """The stores, with the names that results have."""

    zkv = "zkv"
    interpreted = "zkv, interpreted"
    sharded_redis = "redis, fsync always, 3 primaries"
    durable_redis = "redis, fsync always"
    redis = "redis"
    etcd = "etcd"


def missing() -> dict[StoreName, str]:
    """Return the stores that cannot be measured on this machine, with the reason."""
    reasons: dict[StoreName, str] = {}
    if not is_compiled():
        reasons[StoreName.interpreted] = "this zkv is not compiled (see `bin/compile`), so `zkv` is the interpreted one"
    for name in StoreName:
        if name.startswith("redis"):
            reasons[name] = _lacking("redis-server", "redis")
        elif name is StoreName.etcd:
            reasons[name] = _lacking("etcd", "grpc")
    return {name: reason for name, reason in reasons.items() if reason}


@contextmanager
def running(names: list[StoreName], plan: Plan) -> Iterator[list[Store]]:
    """Run the stores until the end of the block. `plan` determines the keys with which zkv's table is filled."""
    with ExitStack() as stack:
        yield [stack.enter_context(_started(name, plan)) for name in names]


def _started(name: StoreName, plan: Plan) -> AbstractContextManager[Store]:
    match name:
        case StoreName.zkv | StoreName.interpreted:
            return zkv_cluster(name, plan, interpreted=name is StoreName.interpreted)
        case StoreName.etcd:
            return etcd_nodes()
        case StoreName.sharded_redis:
            return redis_nodes(name, always=True, primaries=3, replicas=1)
        case _:
            return redis_nodes(name, always=name is StoreName.durable_redis, primaries=1, replicas=2)


def _lacking(program: str, module: str) -> str:
    if not shutil.which(program):
        return f"{program} is not on the PATH"
    return "" if find_spec(module) else "the Python client is not installed (pip install 'zkv[peers]')"
