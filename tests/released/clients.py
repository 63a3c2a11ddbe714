"""Reaches the cluster of a release's archive through each interface."""

import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import NamedTuple

import pymongo
import redis

import zkv
from zkv.testing import Cluster

YEARS = 50 * 365 * 86_400
PASSWORD = "only for this test"


class Clients(NamedTuple):
    """A client of each interface. `databases`: the Redis databases 0 and 3."""

    native: zkv.Client
    databases: list[redis.Redis]
    mongo: pymongo.MongoClient


def command(cluster: Cluster, *words: str, stdin: str | None = None) -> str:
    keys = ["--keys", str(cluster.keys)] if cluster.keys else []
    line = [sys.executable, "-m", "zkv", *words, "--address", cluster.address, *keys]
    done = subprocess.run(line, input=stdin, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, f"zkv {words[0]}: {done.stderr[-300:]}"
    return done.stdout


@contextmanager
def connected(cluster: Cluster) -> Iterator[Clients]:
    login = {"username": "ada", "password": PASSWORD}
    with ExitStack() as stack:
        mongo = stack.enter_context(pymongo.MongoClient(cluster.mongo_uri, **login))
        port = cluster.gateway().redis_port
        databases = [stack.enter_context(redis.Redis("127.0.0.1", port, db=db, **login)) for db in (0, 3)]
        yield Clients(stack.enter_context(cluster.client(timeout_s=60)), databases, mongo)


def error_code(write: Callable[[], object]) -> int | None:
    try:
        write()
    except pymongo.errors.WriteError as error:
        return error.code
    return None
