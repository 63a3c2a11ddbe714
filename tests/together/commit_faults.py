"""Kills a node between the two phases of a transaction. It needs the interpreted build."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from zkv.core.client.transactions.commits import Commits
from zkv.testing import Cluster


@contextmanager
def killed_before_the_commit(cluster: Cluster, node: str) -> Iterator[None]:
    """Within the block, kill the node when a client has prepared a transaction and is about to send its commit."""
    send = Commits._send

    def kill_and_send(commits, part, now_ms):
        if part.participants:
            patch.undo()
            cluster.kill(node)
        send(commits, part, now_ms)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Commits, "_send", kill_and_send)
        yield
