"""One interface for the three clients, and checks that each must pass, with a fake server and with real processes."""

import asyncio
from collections.abc import Callable
from typing import Any, Protocol

import pytest

import zkv


class ClientAdapter(Protocol):
    """Calls a method of a client by its name and returns the result or raises the error."""

    def call(self, method: str, *args: object, **options: object) -> Any: ...  # the result of the method

    def rows(self, **options: object) -> list[tuple[bytes, bytes]]: ...

    def versioned_rows(self, **options: object) -> list[tuple[bytes, bytes, int]]: ...

    def close(self) -> None: ...


class SyncAdapter:
    def __init__(self, address: str) -> None:
        self.client = zkv.connect(address)

    def call(self, method: str, *args: object, **options: object) -> Any:
        return getattr(self.client, method)(*args, **options)

    def rows(self, **options: Any) -> list[tuple[bytes, bytes]]:
        return list(self.client.scan(**options))

    def versioned_rows(self, **options: Any) -> list[tuple[bytes, bytes, int]]:
        return list(self.client.scan(**options).with_versions())

    def close(self) -> None:
        self.client.close()


class AsyncAdapter:
    def __init__(self, address: str) -> None:
        self.loop = asyncio.new_event_loop()
        self.client = self.loop.run_until_complete(zkv.connect_async(address))

    def call(self, method: str, *args: object, **options: object) -> Any:
        return self.loop.run_until_complete(getattr(self.client, method)(*args, **options))

    def rows(self, **options: Any) -> list[tuple[bytes, bytes]]:
        async def gather() -> list[tuple[bytes, bytes]]:
            return [row async for row in self.client.scan(**options)]

        return self.loop.run_until_complete(gather())

    def versioned_rows(self, **options: Any) -> list[tuple[bytes, bytes, int]]:
        async def gather() -> list[tuple[bytes, bytes, int]]:
            return [row async for row in self.client.scan(**options).with_versions()]

        return self.loop.run_until_complete(gather())

    def close(self) -> None:
        self.loop.run_until_complete(self.client.close())
        self.loop.close()


class PipelineAdapter(SyncAdapter):
    def call(self, method: str, *args: object, **options: object) -> Any:
        with self.client.pipeline() as pipeline:
            if not hasattr(pipeline, method):
                return super().call(method, *args, **options)
            waiting = getattr(pipeline, method)(*args, **options)
            return waiting.result()


ADAPTERS: list[Callable[[str], ClientAdapter]] = [SyncAdapter, AsyncAdapter, PipelineAdapter]


def check_keys(adapter: ClientAdapter, table: str) -> None:
    """Every method on keys, in a new table."""
    assert adapter.call("put", "k", "v", table=table) == 1
    assert adapter.call("get", "k", table=table) == b"v"
    assert adapter.call("get", b"absent", table=table) is None
    assert adapter.call("get_entry", "k", table=table)[:2] == (b"v", 1)
    assert adapter.call("put", "k", "w", table=table, if_version=1) == 2
    assert adapter.call("get", "k", table=table, r="linearizable") == b"w"
    assert adapter.call("delete", "k", table=table) is True
    assert adapter.call("delete", "k", table=table) is False
    assert adapter.call("increment", "n", 5, table=table) == 5
    assert list(adapter.call("mput", {"a": "1", "b": b"2"}, table=table)) == [b"a", b"b"]
    assert adapter.call("mget", ["a", "b", "c"], table=table) == {b"a": b"1", b"b": b"2", b"c": None}
    assert adapter.call("mdelete", ["a", "c"], table=table) == {b"a": True, b"c": False}
    assert sorted(adapter.rows(table=table)) == [(b"b", b"2"), (b"n", b"5")]
    assert adapter.rows(prefix="b", table=table) == [(b"b", b"2")]
    version = adapter.call("get_entry", "b", table=table).version
    assert adapter.versioned_rows(prefix="b", table=table, page_size=1) == [(b"b", b"2", version)]
    adapter.call("mput", {"r:1": "1", "r:2": "2", "r:3": "3"}, table=table)
    assert adapter.call("delete_range", "r:2", "r:3", table=table) == 1
    assert adapter.call("delete_range", prefix="r:", table=table) == 2
    assert adapter.rows(prefix="r", table=table) == []
    receipt = adapter.call("receipt", zkv.requests.increment("n", table=table))
    assert (receipt.result, receipt.committed) == (6, True)
    assert adapter.call("put", "early", "v", table=table, w=1) >= 0  # 0 if the reply preceded the commit
    assert adapter.call("put", "late", "v", table=table, w="all") > 0


def check_tables(adapter: ClientAdapter) -> None:
    """A range table from its creation to its deletion."""
    adapter.call("create_table", "log", "range", splits=["m"])
    with pytest.raises(zkv.TableExists):
        adapter.call("create_table", "log")
    adapter.call("create_table", "log", if_not_exists=True)
    adapter.call("mput", {b"%c" % letter: b"v" for letter in b"azmn"}, table="log")
    assert [key for key, _ in adapter.rows(table="log")] == [b"a", b"m", b"n", b"z"]
    assert [key for key, _ in adapter.rows(table="log", reverse=True, limit=3)] == [b"z", b"n", b"m"]
    assert [key for key, _ in adapter.rows(table="log", start="b", end="n")] == [b"m"]
    assert "log" in {table.name for table in adapter.call("shard_map").tables}
    adapter.call("drop_table", "log")
    with pytest.raises(zkv.NoSuchTable):
        adapter.call("get", "a", table="log")
    with pytest.raises(zkv.NoSuchTable):
        adapter.call("drop_table", "log")


def check_errors(adapter: ClientAdapter, table: str) -> None:
    """Errors that occur without a fault."""
    first = adapter.call("put", "held", "v", table=table)
    with pytest.raises(zkv.ConditionFailed) as failed:
        adapter.call("put", "held", "w", table=table, if_absent=True)
    assert (failed.value.version, failed.value.effect) == (first, "none")
    with pytest.raises(zkv.ConditionFailed) as failed:
        adapter.call("increment", "held", table=table)
    assert failed.value.version == first
    for faulty in (
        {"key": ""},
        {"key": 5},
        {"key": "k", "timeout_s": 0},
        {"key": "k", "timeout_s": "1"},
        {"key": "k", "r": "some"},
        {"key": "k", "table": ["no", "name"]},
    ):
        with pytest.raises(zkv.InvalidRequest):
            adapter.call("get", **{"table": table, **faulty})
    with pytest.raises(zkv.InvalidRequest):
        adapter.call("ask", "no request")
    with pytest.raises(zkv.TooLarge):
        adapter.call("put", "k", bytes(2**29 + 1), table=table)
    with pytest.raises(zkv.InvalidRequest):
        adapter.call("increment", "k", table=table, w=1)
