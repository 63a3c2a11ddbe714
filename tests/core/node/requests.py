"""Builds the requests of a client, and reads the replies of a node."""

from tests.core.node.three_nodes import SHARD
from zkv.core.shard.commands import (
    Operation,
    ReadGroup,
    Values,
    WriteGroup,
    Written,
)
from zkv.core.shard.key_layout import Row, unpack_row
from zkv.core.shard.request_groups import GroupReply

ME = b"\0\0\0\0\0\x09" + b"client-one"


def write(
    first: int, *operations: Operation, copies: int = -1, retry: bool = False, range_version: int = 1
) -> WriteGroup:
    return WriteGroup(first, SHARD, range_version, 5_000, ME, first, 1, copies, retry, operations)


def read(*keys: bytes, any_replica: bool = False) -> ReadGroup:
    return ReadGroup(900, SHARD, 1, 5_000, any_replica, keys)


def results(answer: GroupReply) -> tuple[object, ...]:
    assert isinstance(answer, Written), answer
    return answer.results


def rows(answer: GroupReply) -> tuple[Row | None, ...]:
    assert isinstance(answer, Values), answer
    return tuple(unpack_row(row) if row else None for row in answer.rows)
