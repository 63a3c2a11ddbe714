"""A coordinator with keys, and requests that change its users."""

from typing import Any

import pytest

from tests.core.coordinator.fake_cluster import FakeCluster, FakeNode
from zkv.core.message import Message
from zkv.core.protocol.access_messages import (
    PolicyAnswer,
    PolicyRequest,
)


@pytest.fixture
def cluster() -> FakeCluster:
    """A cluster with keys, whose nodes confirm each policy."""
    found = FakeCluster("a", "b", "c")
    found.coordinator.requests.users.has_keys = True

    def confirm(node: FakeNode, message: Message) -> bool:
        if isinstance(message, PolicyAnswer) and message.policy is not None:
            found.coordinator.receive(node.source, PolicyRequest(0, message.policy.version))
        return True

    found.on_order = confirm
    found.run_until(lambda: found.serves("default"))
    return found


def change(cluster: FakeCluster, *requests: Any) -> list[Message | None]:
    """The replies to the requests, one after the other."""
    for request in requests:
        cluster.ask(request)
        cluster.run_until(lambda number=request.id: cluster.answer_to(number) is not None)  # type: ignore[misc]
    return [cluster.answer_to(request.id) for request in requests]
