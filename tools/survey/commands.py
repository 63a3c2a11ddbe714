"""The command `zkv`, beside redis-cli and the tools of MongoDB. Each time includes the start of the program."""

import json
import sys
from collections.abc import Callable
from functools import cache, partial
from typing import Any

from tools.harness.rows import Prepared, Row
from tools.harness.stores import Store
from tools.survey.documents import DATABASE, by_own_client, tickets, with_tickets
from tools.survey.redis_commands import with_values
from tools.survey.web import TABLE, with_rows


def _lines(store: Store, command: list[str], given: str = "") -> list[str]:
    return store.bench.output(*command, given=given).splitlines()


def _zkv(store: Store, words: str, given: str = "") -> list[str]:
    return _lines(store, [sys.executable, "-m", "zkv", *words.split(), "--address", store.cluster.address], given)


def _keys(of_redis: str, of_zkv: str, answer: Callable[[list[str]], Any]) -> Row:
    def on_redis(store: Store) -> Any:
        with_values(store)
        return answer(_lines(store, ["redis-cli", "-u", store.redis_url, *of_redis.split()]))

    def on_zkv(store: Store) -> Any:
        with_rows(store)
        return answer(_zkv(store, f"{of_zkv} --table {TABLE}"))

    return {"redis": on_redis, "command": on_zkv}


def _move(store: Store, direction: str, collection: str, given: str = "") -> list[str]:
    if store.is_zkv:
        return _zkv(store, f"{direction} --documents {DATABASE}.{collection}", given)
    return _lines(
        store, [f"mongo{direction}", "--uri", store.mongo_uri, "--db", DATABASE, "--collection", collection], given
    )


def _export(store: Store) -> int:
    with_tickets(store)
    return len(_move(store, "export", "tickets"))


@cache
def _file(count: int) -> str:
    dated = partial(json.dumps, default=lambda time: {"$date": f"{time.isoformat()}Z"})
    return "\n".join(map(dated, tickets.__wrapped__(count)))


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
