"""The HTTP routes of the gateway. No peer has them, so they stand beside the Python client."""

import json
from functools import cache
from http.client import HTTPConnection
from typing import Any, Final

import zkv
from tools.harness.rows import Call, Row, filled
from tools.harness.stores import TIMEOUT_S, Store

TABLE: Final = "rows"
_KEYS: Final = f"/v1/tables/{TABLE}/keys"
_VALUES: Final = {"10 bytes": 10, "500 KB": 500_000, "8 MB": 8_000_000}


@filled
def with_rows(store: Store) -> zkv.Client:
    """Return the client of a cluster whose table `TABLE` has the keys and values of `redis_commands`' strings."""
    store.client.create_table(TABLE, "range")
    store.client.mput({f"k{n}": str(n) for n in range(store.size)}, table=TABLE)
    for length in _VALUES.values():
        store.client.put(f"value{length}", b"x" * length, table=TABLE)
    return store.client


class _Http:
    """One connection to the gateway. A call sends a request, and returns the body of its response."""

    def __init__(self, store: Store) -> None:
        with_rows(store)
        self._connection = HTTPConnection(store.cluster.http_url.removeprefix("http://"), timeout=TIMEOUT_S)
        store.bench.stack.callback(self._connection.close)

    def __call__(self, method: str, path: str, body: bytes | None = None, accept: str = "*/*") -> bytes:
        self._connection.request(method, path, body, {"Accept": accept})
        response = self._connection.getresponse()
        content = response.read()
        if response.status >= 300:
            raise RuntimeError(f"{method} {path} has failed: {content!r}")
        return content

    def post(self, path: str, body: object) -> Any:
        return json.loads(self("POST", path, json.dumps(body).encode()))

    def batch(self, op: str, keys: list[str], **more: str) -> Any:
        operations = [{"op": op, "table": TABLE, "key": key, **more} for key in keys]
        return self.post("/v1/batch", {"operations": operations})["results"]


_http: Final = cache(_Http)


def _row(by_client: Call, by_http: Call) -> Row:
    return {"client": lambda store: by_client(with_rows(store)), "http": lambda store: by_http(_http(store))}


def _values(what: str, length: int) -> dict[str, Row]:
    key, value = f"value{length}", b"x" * length
    return {
        f"GET of {what}": _row(lambda c: len(c.get(key, table=TABLE)), lambda h: len(h("GET", f"{_KEYS}/{key}"))),
        f"PUT of {what}": _row(
            lambda c: bool(c.put(key, value, table=TABLE)), lambda h: bool(h("PUT", f"{_KEYS}/{key}", value))
        ),
    }


def _transaction(client: zkv.Client) -> bool:
    with client.transaction() as txn:
        txn.get("k1", table=TABLE)
        txn.put("order", "1", table=TABLE)
        txn.increment("sold", table=TABLE)
    return True


def rows(size: int) -> dict[str, Row]:
    """Return requests to a table with `size` rows."""
    read, written = [f"k{n}" for n in range(min(size, 200))], [f"new{n}" for n in range(size // 10)]
    order = {
        "if": [{"table": TABLE, "key": "k1", "exists": True}],
        "then": [
            {"op": "put", "table": TABLE, "key": "order", "value": "1"},
            {"op": "increment", "table": TABLE, "key": "sold"},
        ],
    }
    return {name: row for what, length in _VALUES.items() for name, row in _values(what, length).items()} | {
        "batch of 200 reads": _row(
            lambda c: [value.decode() for value in c.mget(read, table=TABLE).values()],
            lambda h: [one["value"] for one in h.batch("get", read)],
        ),
        "batch of writes": _row(
            lambda c: len(c.mput(dict.fromkeys(written, "1"), table=TABLE)),
            lambda h: len(h.batch("put", written, value="1")),
        ),
        "list of 100": _row(
            lambda c: [key.decode() for key, _ in c.scan(prefix="k", limit=100, table=TABLE)],
            lambda h: [one["key"] for one in json.loads(h("GET", f"{_KEYS}?prefix=k&limit=100"))["rows"]],
        ),
        "stream of all": _row(
            lambda c: sum(1 for _ in c.scan(prefix="k", table=TABLE)),
            lambda h: h("GET", f"{_KEYS}?prefix=k", accept="application/x-ndjson").count(b"\n") - 1,
        ),
        "a transaction": _row(_transaction, lambda h: bool(h.post("/v1/transactions", order))),
    }
