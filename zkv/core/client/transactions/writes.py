"""The methods of a transaction that send no request. The synchronous and the asyncio client share them."""

from collections.abc import Callable
from typing import Any, cast

from zkv import limits
from zkv.core.client import operations as ops
from zkv.core.client.durations import Duration
from zkv.core.client.operations import Bytes, Value, key_bytes
from zkv.core.client.transactions.transaction import Appended, TransactionBuffer
from zkv.core.shard.atomic_batch import Append
from zkv.core.shard.commands import Put
from zkv.core.shard.large_values.messages import LargeValue


class TransactionWrites:
    """Writes and conditions, which take effect at the commit."""

    def __init__(self) -> None:
        self._buffer = TransactionBuffer()

    def put(
        self,
        key: Bytes,
        value: Value | LargeValue,
        *,
        table: str = "default",
        if_version: int | None = None,
        if_absent: bool = False,
        ttl_s: Duration | None = None,
    ) -> None:
        """Store `value` at the commit. The conditions and `ttl_s` are those of `Client.put`."""
        is_simple = type(table) is str and if_version is None and not if_absent and ttl_s is None
        if is_simple and not isinstance(value, LargeValue):  # the usual case, for speed
            if type(key) is not bytes or not 0 < len(key) <= limits.KEY_BYTES_MAX:
                key = key_bytes(key)
            if type(value) is not bytes or len(value) > limits.VALUE_BYTES_MAX:
                value = ops.value_bytes(value)
            self._buffer.write(table, Put(key, value))
            return
        request = ops.put(key, value, table=table, if_version=if_version, if_absent=if_absent, ttl_s=ttl_s)
        self._buffer.write(table, ops.operation_of(request))

    def delete(self, key: Bytes, *, table: str = "default", if_version: int | None = None) -> None:
        """Remove the row at the commit. `if_version`: only this version, else the commit raises ConditionFailed."""
        self._buffer.write(table, ops.operation_of(ops.delete(key, table=table, if_version=if_version)))

    def increment(self, key: Bytes, by: int = 1, *, table: str = "default", ttl_s: Duration | None = None) -> None:
        """Add `by` to the decimal integer under `key` at the commit. This does not read the present value.

        `ttl_s` is the TTL of the row if this creates it, as in `Client.increment`.
        """
        self._buffer.write(table, ops.operation_of(ops.increment(key, by, table=table, ttl_s=ttl_s)))

    def append(self, prefix: Bytes, value: Value, *, table: str = "default") -> Appended:
        """Store `value` under a new key below the prefix at the commit, as `Client.append` does.

        The result has the `key` after the commit. The reads of the transaction do not return the row. All keys that the
        transaction reads or writes must be in one shard, else the commit raises InvalidRequest. Keys of one table that
        are equal up to its delimiter always are.
        """
        return self._buffer.append(table, cast(Append, ops.operation_of(ops.append(prefix, value, table=table))))

    def check(self, key: Bytes, *, table: str = "default", version: int | None = None) -> None:
        """Make the commit require that the row has this version. 0 requires no row, and None any existing row."""
        self._buffer.check(table, key_bytes(key), version)

    def version_read(self, key: Bytes, *, table: str = "default") -> int:
        """Return the version that a row had when this transaction read it, or 0 if there was no row.

        Raises KeyError if the transaction has not read the key.
        """
        return self._buffer.version(table, key_bytes(key))

    @property
    def may_have_effect(self) -> bool:
        """Whether the commit has succeeded, or its outcome is unknown. Then the transaction must not be repeated."""
        return self._buffer.may_have_effect

    def cancel(self) -> None:
        """Discard the writes. Later writes and `commit` raise InvalidRequest."""
        self._buffer.is_finished = True

    def _admit(self, ask: Callable[..., Any]) -> None:
        """Let a handle of the client with this `ask` join. InvalidRequest refuses a client of another cluster."""
        raise NotImplementedError
