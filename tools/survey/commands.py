"""The command `zkv`, beside redis-cli and the tools of MongoDB. Each time includes the start of the program."""

import json
import subprocess
import sys
from collections.abc import Callable
from functools import cache, partial
from typing import Any

from tools.survey.documents import DATABASE, by_own_client, tickets, with_tickets
from tools.survey.redis_commands import with_values
from tools.survey.rows import Prepared, Row
from tools.survey.stores import Store
from tools.survey.web import TABLE, with_rows


def _lines(command: list[str], given: bytes = b"") -> list[bytes]:
    done = subprocess.run(command, input=given, capture_output=True)
    if done.returncode:
        raise RuntimeError(f"{command} has failed: {done.stderr.decode()}")
    return done.stdout.splitlines()


def _zkv(store: Store, words: str, given: bytes = b"") -> list[bytes]:
    return _lines([sys.executable, "-m", "zkv", *words.split(), "--address", store.cluster.address], given)


def _keys(of_redis: str, of_zkv: str, answer: Callable[[list[bytes]], Any]) -> Row:
    def on_redis(store: Store) -> Any:
        with_values(store)
        return answer(_lines(["redis-cli", "-u", store.redis_url, *of_redis.split()]))

    def on_zkv(store: Store) -> Any:
        with_rows(store)
        return answer(_zkv(store, f"{of_zkv} --table {TABLE}"))

    return {"redis": on_redis, "command": on_zkv}


def _move(store: Store, direction: str, collection: str, given: bytes = b"") -> list[bytes]:
    if store.is_zkv:
        return _zkv(store, f"{direction} --documents {DATABASE}.{collection}", given)
    return _lines([f"mongo{direction}", "--uri", store.mongo_uri, "--db", DATABASE, "--collection", collection], given)


def _export(store: Store) -> int:
    with_tickets(store)
    return len(_move(store, "export", "tickets"))


@cache
def _file(count: int) -> bytes:
    dated = partial(json.dumps, default=lambda time: {"$date": f"{time.isoformat()}Z"})
    return "\n".join(map(dated, tickets.__wrapped__(count))).encode()


def _import(store: Store) -> Prepared:
    def run() -> Any:
        _move(store, "import", "imported", file)
        return collection.count_documents({})

    collection, file = by_own_client(store).imported, _file(store.size // 2)
    collection.drop()
    return Prepared(run)


def rows(size: int) -> dict[str, Row]:
    """Return commands on the data of the other groups."""
    return {
        "get": _keys("get k1", "get k1", list),
        "put": _keys("set greeting hello", "put greeting hello", len),
        "scan of all": _keys("--scan --pattern k* --count 1000", "scan --prefix k", len),
        "export documents": {"mongodb": _export, "command": _export},
        "import documents": {"mongodb": _import, "command": _import},
    }
