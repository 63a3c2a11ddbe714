"""The request that appends a value below a prefix."""

from zkv import limits
from zkv.core.client.operations import Bytes, failed, key_bytes, value_bytes
from zkv.core.client.request import WRITE, AtomicRequest, KeyRequest, ReplyInfo
from zkv.core.shard.atomic_batch import Append, appended_key
from zkv.core.shard.commands import MAJORITY, OPERATION_BYTES
from zkv.core.shard.key_layout import VERSION_BYTES
from zkv.core.shardmap.messages import TableInfo
from zkv.errors import TooLarge


def append(prefix: Bytes, value: Bytes, *, table: str = "default") -> KeyRequest[bytes]:
    """Store `value` under a new key: the prefix and the version of the row, 8 bytes. The result is the key."""
    start, data = key_bytes(prefix), value_bytes(value)
    if len(start) > limits.KEY_BYTES_MAX - VERSION_BYTES:
        most = limits.KEY_BYTES_MAX - VERSION_BYTES
        raise TooLarge(f"the prefix has {len(start)} bytes; the maximum is {most}")

    def convert(raw: object, reply: ReplyInfo) -> object:
        return appended_key(start, raw) if type(raw) is int else failed(raw)

    size = len(start) + len(data) + OPERATION_BYTES
    return AtomicRequest(WRITE, table, MAJORITY, (Append(start, data),), convert, size)


def append_reject_reason(operation: Append, table: TableInfo) -> str:
    """Why the table does not keep all keys with the prefix in one shard, or ""."""
    delimiter = table.delimiter
    if not delimiter:
        example = "zkv table create NAME --partitioner range --delimiter /"
        return f"append needs a range table with a delimiter ({example}), and table {table.name} has none"
    if delimiter not in operation.key:
        return f"the prefix {operation.key!r} does not contain the delimiter {delimiter!r} of table {table.name}"
    return ""
