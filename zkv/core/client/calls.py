"""The methods that the clients and the pipeline have in common. `put` and `get` are written out in each, for speed.

Each function returns the request or the steps of the method, and the timeout.
"""

import inspect
from collections.abc import Callable, Iterable, Mapping
from functools import wraps
from typing import Any, Protocol, TypeVar, cast, get_args

from zkv.core.access.rules import AccessRules
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.durations import Duration
from zkv.core.client.operations import Bytes, Level, Receipt, Value, VersionedValue
from zkv.core.client.quotas import TableQuota, quota_change, table_quotas
from zkv.core.client.range_delete import RangeDelete
from zkv.core.client.request import KeyRequest, Request
from zkv.core.client.steps import Steps, result_of
from zkv.core.client.transactions import change_waits
from zkv.core.shardmap.messages import MapSnapshot
from zkv.core.staged_names import staged
from zkv.errors import InvalidRequest, TableExists

T = TypeVar("T")
Call = tuple[Request[T], Duration | None]
ReadCall = tuple[KeyRequest[T], Duration | None]
StepsCall = tuple[Steps[T], Duration | None]


def result_type(call: Callable[..., Any]) -> object:
    """Return the type T of a function that is annotated to return Call[T] or StepsCall[T]."""
    return get_args(get_args(inspect.signature(call).return_annotation)[0])[-1]


def prepared_read(request: KeyRequest[Any]) -> ReadCall[Any]:
    """Return the result of a read request. Unlike `ask`, this uses the read cache."""
    return request, None


def get_entry(
    key: Bytes, *, table: str = "default", r: str = "linearizable", timeout_s: Duration | None = None
) -> ReadCall[VersionedValue | None]:
    """Return the value with its version, its remaining TTL and a receipt, or None. `r`: as for `get`."""
    return ops.get_entry(key, table=table, r=r), timeout_s


def delete(
    key: Bytes,
    *,
    table: str = "default",
    if_version: int | None = None,
    w: Level = "majority",
    timeout_s: Duration | None = None,
) -> Call[bool]:
    """Remove the row and return whether there was one. `if_version`: only this version, else ConditionFailed.

    With `w` below a majority, this returns before the commit. Then the result is False, although there may have been a
    row. `committed` in a receipt (`client.receipt(zkv.requests.delete(...))`) distinguishes the cases.
    """
    return ops.delete(key, table=table, if_version=if_version, w=w), timeout_s


def expire(
    key: Bytes,
    ttl_s: Duration | None,
    *,
    table: str = "default",
    if_version: int | None = None,
    timeout_s: Duration | None = None,
) -> Call[bool]:
    """Let the row expire after `ttl_s`, or never with None. Returns whether the row exists.

    Its value and version stay. With `if_version`, a row of another version raises ConditionFailed.
    """
    return ops.expire(key, ttl_s, table=table, if_version=if_version), timeout_s


def increment(
    key: Bytes,
    by: int = 1,
    *,
    table: str = "default",
    w: Level = "majority",
    ttl_s: Duration | None = None,
    timeout_s: Duration | None = None,
) -> Call[int]:
    """Add `by` to the decimal integer under `key` (0 if there is no row), exactly once, and return the sum.

    `ttl_s`: if this call creates the row, it expires after this time; later increments keep its TTL. That is a rate
    limiter in one call.

    Raises ConditionFailed if the value is no integer, or if the sum does not fit into 64 bits.
    """
    return ops.increment(key, by, table=table, w=w, ttl_s=ttl_s), timeout_s


def append(prefix: Bytes, value: Value, *, table: str = "default", timeout_s: Duration | None = None) -> Call[bytes]:
    """Store `value` under a new key that begins with the prefix, and return that key.

    The key is the prefix followed by the row's version in 8 bytes, so the keys of a prefix sort in the order of the
    appends. The table must be a range table with a delimiter, and the prefix must contain the delimiter. Otherwise the
    call raises InvalidRequest.
    """
    return ops.append(prefix, value, table=table), timeout_s


def mput(
    rows: Mapping[bytes, Value] | Mapping[str, Value],
    *,
    table: str = "default",
    w: Level = "majority",
    ttl_s: Duration | None = None,
    timeout_s: Duration | None = None,
) -> Call[dict[bytes, int]]:
    """Store all rows and return key -> version. Each row is a separate write, so the call is not atomic.

    With `ttl_s`, each row expires after that time. If some writes fail, the error's `results` has the outcome of each
    key.

    A batch can have any size, and all rows are checked before the first is sent. Above 1,000 rows or 4 MiB, they are
    sent in rounds, each with the whole timeout. After a round with a failure, the remaining rows are not sent, and
    their errors have the effect "none".
    """
    return ops.mput(rows, table=table, w=w, ttl_s=ttl_s), timeout_s


def mget(
    keys: Iterable[Bytes], *, table: str = "default", r: str = "linearizable", timeout_s: Duration | None = None
) -> ReadCall[dict[bytes, bytes | None]]:
    """Read all keys and return key -> value, or None for a key without a row. Each key is a separate read.

    If some reads fail, the error's `results` has the outcome of each key. Many keys are read in rounds (see `mput`).
    """
    return ops.mget(keys, table=table, r=r), timeout_s


def mdelete(
    keys: Iterable[Bytes], *, table: str = "default", w: Level = "majority", timeout_s: Duration | None = None
) -> Call[dict[bytes, bool]]:
    """Remove all keys and return key -> whether there was a row. Each key is a separate write.

    If some writes fail, the error's `results` has the outcome of each key. With `w` below a majority, False can also
    mean unknown (see `delete`). Many keys are removed in rounds (see `mput`).
    """
    return ops.mdelete(keys, table=table, w=w), timeout_s


def receipt[T](request: KeyRequest[T], *, timeout_s: Duration | None = None) -> Call[Receipt[T]]:
    """Execute a request for one key (see `zkv.requests`). Returns its result and the replicas that have it."""
    return ops.with_receipt(request), timeout_s


def drop_table(name: str, *, timeout_s: Duration | None = None) -> Call[None]:
    """Drop a table and all its rows. Raises NoSuchTable if there is none.

    The drop waits until other tables have applied the transactions that this one has committed. If that takes longer
    than the call may, it raises Timeout with the reason. The drop then goes on, and the table refuses writes.
    """
    return admin.drop_table(name), timeout_s


def set_quota(
    name: str, max_bytes: int | None = None, when_full: str | None = None, *, timeout_s: Duration | None = None
) -> Call[None]:
    """Limit the bytes of a table's keys and values; 0: no limit. None: keep the present setting.

    `when_full`: "refuse" (the default) raises QuotaExceeded for writes that add bytes. "evict" deletes the least
    recently used rows. "evict-ttl" deletes only rows with a TTL, by their expiry time, and then refuses.
    """
    return quota_change([name], max_bytes, when_full), timeout_s


def set_leader_zone(name: str, zone: str | None, *, timeout_s: Duration | None = None) -> Call[None]:
    """Prefer the nodes of `zone` as the leaders of a table's shards; None: no zone. The leaders move after the call.

    The preference moves no replicas, and also applies to a later table of this name. Raises NoSuchTable, and
    NotPossible if no node is in the zone.
    """
    return admin.set_leader_zone(name, zone), timeout_s


def merge_shards(name: str, at: Bytes, *, timeout_s: Duration | None = None) -> Call[None]:
    """Merge the two shards of the table `name` that meet at the key `at`; in a hash table, at the slot of this key.

    Requests to the shard with the higher keys wait for a moment. If no shard begins there, nothing changes.
    """
    return admin.merge_shards(name, at), timeout_s


def split_table(name: str, at: Bytes, *, timeout_s: Duration | None = None) -> Call[None]:
    """Split the shard of the table `name` that owns the key `at`.

    The new shard begins at this key; in a hash table, at the slot of this key.
    """
    return admin.split_table(name, at), timeout_s


def move_replica(shard: int, source: str, target: str, *, timeout_s: Duration | None = None) -> Call[None]:
    """Start to move a shard's replica from the node `source` to the node `target`.

    The call returns when the move is planned, and `zkv operators` shows its progress. Raises NotPossible if the state
    of the cluster does not allow the move.
    """
    return admin.move_replica(shard, source, target), timeout_s


def transfer_leadership(shard: int, target: str, *, timeout_s: Duration | None = None) -> Call[None]:
    """Let the replica on the node `target` lead the shard. Raises NotPossible if it cannot."""
    return admin.transfer_leadership(shard, target), timeout_s


def status(*, timeout_s: Duration | None = None) -> Call[dict[str, admin.Statistics | None]]:
    """Return the statistics of every node and coordinator, by id; None for one that does not reply."""
    return admin.status(), timeout_s


def shard_map(*, timeout_s: Duration | None = None) -> Call[MapSnapshot]:
    """Return this client's copy of the shard map: tables, nodes and shards."""
    return admin.shard_map(), timeout_s


def refuses_start_alone[F: Callable[..., Any]](delete_range: F) -> F:
    """Decorate a method `delete_range` so that it refuses a lone positional key, which could be meant as a prefix."""

    def checked(*args: Any, **kwargs: Any) -> Any:
        if len(args) == 2 and not kwargs.keys() & {"end", "prefix"}:  # `self` and `start`
            advice = "write prefix=KEY for the keys that begin with it, or start=KEY for all from it on"
            raise InvalidRequest("delete_range(KEY) does not say where the deletion ends", advice=advice)
        return delete_range(*args, **kwargs)

    async def awaited(*args: Any, **kwargs: Any) -> Any:
        return await checked(*args, **kwargs)

    return cast(F, wraps(delete_range)(awaited if inspect.iscoroutinefunction(delete_range) else checked))


class Machine(Protocol):
    """The clock and the random numbers that the caller passes in, because the core has none."""

    wall_s: Callable[[], float]

    def random_id(self) -> int: ...


class StepCalls:
    """The client methods that need several requests, the clock or random numbers.

    Each method sends nothing itself. It returns its Steps and the timeout, and the client runs the steps.
    """

    def __init__(self, machine: Machine) -> None:
        self._machine = machine

    @refuses_start_alone
    def delete_range(
        self,
        start: Bytes | None = None,
        end: Bytes | None = None,
        *,
        prefix: Bytes | None = None,
        table: str = "default",
        timeout_s: Duration | None = None,
    ) -> StepsCall[int]:
        """Delete the rows with start <= key < end and the prefix, and return their number.

        This is not atomic: the rows are deleted in batches of up to 1,000. After an error, a part of them is deleted. A
        row that is written meanwhile is kept. `timeout_s` applies to each batch. Raises InvalidRequest without any
        bound, and for a positional `start` alone, which looks like a prefix.
        """
        return RangeDelete(table, start=start, end=end, prefix=prefix).run(), timeout_s

    def wait(
        self,
        key: Bytes | None = None,
        *,
        prefix: Bytes | None = None,
        version: int | None = None,
        table: str = "default",
        timeout_s: Duration | None = None,
    ) -> StepsCall[bool]:
        """Wait until a row, or any row with a prefix, changes. Returns False if none has changed within `timeout_s`.

        Pass the `version` of `key` that you have read, or 0 if there was no row. Then a change since that read is not
        missed. Without it, the call waits for the next change. A prefix needs a range table, and all of its rows in one
        shard.
        """
        return change_waits.wait(key, prefix, version, table), timeout_s

    def create_table(
        self,
        name: str,
        partitioner: str = "hash",
        *,
        replicas: int | None = None,
        shards: int | None = None,
        splits: Iterable[Bytes] = (),
        delimiter: Bytes | None = None,
        if_not_exists: bool = False,
        timeout_s: Duration | None = None,
    ) -> StepsCall[None]:
        """Create a table. Raises TableExists if another table has the name, unless `if_not_exists` is set.

        - `partitioner`: "hash" spreads the keys evenly, and "range" keeps them in order.
        - `replicas`: the number of copies of each shard. By default it is the number of nodes, up to 3, and grows when
          nodes join.
        - `shards`: the initial number of shards of a hash table. By default it is six, or more with over three nodes.
        - `splits`: the keys at which the second and later shards of a range table begin.
        - `delimiter`: one byte. Keys of a range table that are equal up to the first delimiter stay in one shard, so a
          transaction on them is cheap.
        """

        def create() -> Steps[None]:
            options: dict[str, Any] = {"replicas": replicas, "shards": shards, "splits": splits, "delimiter": delimiter}
            try:
                yield admin.create_table(name, self._machine.random_id(), partitioner=partitioner, **options)
            except TableExists:
                if not if_not_exists:
                    raise

        return create(), timeout_s

    def tables(self, *, timeout_s: Duration | None = None) -> StepsCall[list[str]]:
        """Return the names of all tables in alphabetical order, by this client's copy of the shard map."""

        def read() -> Steps[list[str]]:
            tables = (yield from result_of(admin.shard_map())).tables
            return sorted([table.name for table in tables if staged(table.name) is None])

        return read(), timeout_s

    def quotas(self, *, timeout_s: Duration | None = None) -> StepsCall[dict[str, TableQuota]]:
        """Return the quota of each table that has one, by name."""
        return table_quotas(), timeout_s

    def access_rules(self, *, timeout_s: Duration | None = None) -> StepsCall[AccessRules]:
        """Return the users and roles. Raises AccessDeniedError without the right to administer the cluster."""

        def read() -> Steps[AccessRules]:
            rules = yield from result_of(admin.access_rules())
            rules.wall_s = self._machine.wall_s
            return rules

        return read(), timeout_s
