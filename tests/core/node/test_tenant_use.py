"""Nodes estimate the sizes and rates of tenants from their samples, and a client sums the answers."""

from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from zkv.core.apps.tenants.use import Use, read_use
from zkv.core.client.steps import Together
from zkv.core.formats import apps, tenants
from zkv.core.node.stats import tenant_use
from zkv.core.raft.replica import Role

pytestmark = pytest.mark.interpreted  # compiled code accepts no stand-in for a node

A, B, OTHER = "a" * 16, "b" * 16, "c" * 16
FIRST, LAST = apps.partition("billing", 0), apps.partition("billing", 63)
KEYS = {
    A: tenants.data_prefix(FIRST, A),
    B: tenants.data_prefix(LAST, B),
    OTHER: apps.app_prefix(FIRST).replace(b"billing", b"neighbour") + b"t.%b." % OTHER.encode(),
}
MIDDLE = apps.app_prefix(apps.partition("billing", 32))
LEFT, RIGHT = (b"", MIDDLE), (MIDDLE, b"")
LARGE = 1_000_000  # a sampled row of this size stands only for itself
REQUESTED = [KEYS[A]] * 2 + [KEYS[B]] * 5 + [KEYS[OTHER]] * 3


def answer_of(request: Any, ranges: list[tuple[bytes, bytes]], right: str) -> Any:
    """The answer of a node that leads these shards. Each has 100 requests in a second."""
    hosted = {}
    for shard, (start, end) in enumerate(ranges):
        descriptor = SimpleNamespace(shard=shard, table=1, start=start, end=end)
        rows = SimpleNamespace(sample=SimpleNamespace(sizes=dict.fromkeys(KEYS.values(), LARGE)))
        machine = SimpleNamespace(descriptor=descriptor, rows=rows)
        hosted[shard] = SimpleNamespace(machine=machine, replica=SimpleNamespace(role=Role.LEADER))
    node: Any = SimpleNamespace(
        hosted=hosted, keys=lambda _: REQUESTED, of=lambda _: 100, table=lambda _: SimpleNamespace(table=1)
    )
    found = tenant_use.tenant_use(request, node, node, node, node, right.__eq__)
    return msgspec.msgpack.decode(msgspec.msgpack.encode(found))


def use_of(nodes: dict[str, Any], right: str = "documents.billing.*") -> tuple[Use, int]:
    """Ask nodes with these shards, of which None is silent. Also return the number of requests."""
    steps, answer, asked = read_use("billing", b"0", b"g"), None, 0
    try:
        while True:
            request = steps.send(answer)
            assert not isinstance(request, Together)
            asked += 1
            names = [name for name in nodes if request.node in ("", name)]
            answer = {name: nodes[name] and answer_of(request.message, nodes[name], right) for name in names}
    except StopIteration as end:
        return end.value, asked


WHOLE = ({A: LARGE, B: LARGE}, {B: 50}, True)


@pytest.mark.parametrize("nodes", [{"n1": [LEFT, RIGHT]}, {"n1": [LEFT], "n2": [RIGHT], "n3": [RIGHT], "n4": None}])
def test_each_key_of_the_app_counts_once(nodes: dict[str, Any]) -> None:
    assert use_of(nodes) == (WHOLE, 1)


@pytest.mark.parametrize("shard", [LEFT, RIGHT])
def test_silent_leader_is_noticed(shard: tuple[bytes, bytes]) -> None:
    use, _ = use_of({"n1": [shard], "n2": None})
    assert (len(use.sizes), use.is_complete) == (1, False)


def test_node_with_many_samples_answers_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tenant_use, "SAMPLES_PER_ANSWER", 1)
    assert use_of({"n1": [RIGHT, LEFT]}) == (WHOLE, 2)


def test_only_a_right_on_the_app_shows_its_tenants() -> None:
    assert use_of({"n1": [LEFT, RIGHT]}, "documents")[0] == WHOLE
    assert use_of({"n1": [LEFT, RIGHT]}, "documents.neighbour.*")[0] == ({}, {}, False)
