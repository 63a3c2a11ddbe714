"""A wait in a line that reaches its leader through another node."""

from tests.core.node.requests import write
from tests.core.node.three_nodes import SHARD, Trio
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.core.shard.commands import Put
from zkv.core.shard.waiting.messages import Changed, WaitInLine


def test_a_forwarded_wait_keeps_its_place() -> None:
    trio = Trio()
    leader = trio.leader()
    trio.answer(leader, write(1, Put(b"k", b"")))
    trio.pass_ms(200)
    for number, is_first in ((7, True), (8, False)):
        group = WaitInLine(number, SHARD, 1, 100, (CheckVersion(b"k", 0),), b"k", b"%d" % number, 5_000)
        assert list(trio.answer(trio.others(leader)[0], group)) == [Changed(number, is_first)]
