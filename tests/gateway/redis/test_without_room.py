"""A full table or disk refuses only those commands of a shared commit that it cannot accept."""

import pytest

from zkv.core.shard.commands import Delete
from zkv.errors import OutOfDiskSpace, QuotaExceeded
from zkv.gateway.redis.commands.registry import COMMANDS
from zkv.gateway.redis.engine.command_batch import Call, CommandBatch


@pytest.mark.parametrize("refusal", [QuotaExceeded, OutOfDiskSpace])
def test_a_deletion_is_not_refused_with_the_write_of_another_client(redis, rows, loop, refusal):
    commit, sizes = rows.commit, []

    async def only_deletions(required, writes, *arguments):
        sizes.append(len(writes))
        if not all(isinstance(operation, Delete) for _, operation in writes):
            raise refusal("the leader's disk is full", effect="none")
        return await commit(required, writes, *arguments)

    async def together():
        batches = [CommandBatch([Call(COMMANDS[name], words, 0)], version=2) for name, words in commands]
        return await redis.server._executor._commit(batches)

    commands = [("del", [b"old"]), ("rpush", [b"new", b"1"])]
    redis("SET", "old", 1)
    rows.commit = only_deletions
    (deleted,), (pushed,) = loop.run_until_complete(together())
    assert (sizes, deleted, str(pushed)[:3]) == ([2, 1, 1], 1, "OOM")
