"""Random faults while clients compete for a lock: no two clients hold it at the same time."""

from itertools import pairwise
from random import Random

import pytest

from tests.core.node.requests import ME
from tests.core.node.three_nodes import NAMES, SHARD, Trio
from tests.core.shard.atomic_groups import atomic_group
from zkv.core.protocol.messages import TransferLeader
from zkv.core.shard.atomic_batch import AtomicGroup, PutWithTtl
from zkv.core.shard.commands import MAJORITY, Written

TTL_MS = 2_000
RUN_MS = 30_000


class Contest:
    """One cluster with faults. A client tries to take the lock all the time, through any node."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.trio = Trio()
        self.trio.leader()
        self.sent_ms: dict[int, int] = {}
        self.taken: list[tuple[int, int, int]] = []  # version, time of the request, time of the reply

    def run(self) -> None:
        end_ms = self.trio.now_ms + RUN_MS
        while self.trio.now_ms < end_ms:
            if self.random.random() < 0.02:
                self.change()
            name = self.random.choice([name for name in NAMES if not self.trio.machines[name].paused])
            self.take(name)
            self.trio.pass_ms(self.random.choice((5, 20, 50)))
            self.collect()

    def take(self, name: str) -> None:
        number = len(self.sent_ms) + 1
        self.sent_ms[number] = self.trio.now_ms
        lock = PutWithTtl(b"lock", b"", TTL_MS, 0)
        other = PutWithTtl(b"other", b"", 60_000)  # so that the shard always has a row with a TTL
        self.trio.ask(name, *[batch(2 * number + place, one) for place, one in enumerate((lock, other))])

    def collect(self) -> None:
        for name in NAMES:
            for answer in self.trio.answers[name]:
                if isinstance(answer, Written) and answer.id % 2 == 0 and isinstance(answer.results[0], int):
                    self.taken.append((answer.results[0], self.sent_ms[answer.id // 2], self.trio.now_ms))
            self.trio.answers[name].clear()

    def change(self) -> None:
        """Pause, resume or restart a node, or move the leadership. A majority always runs."""
        trio, name = self.trio, self.random.choice(NAMES)
        paused = [other for other in NAMES if trio.machines[other].paused]
        if paused:
            trio.machines[paused[0]].paused = False
        elif self.random.random() < 0.3:
            trio.machines[name].paused = True
        elif self.random.random() < 0.5:
            trio.crash(name)
        else:
            replica = trio.machines[name].node.host.hosted[SHARD].replica.id
            for machine in trio.machines.values():
                machine.node.from_coordinator(TransferLeader(SHARD, replica))


def batch(number: int, operation: PutWithTtl) -> AtomicGroup:
    return atomic_group(number, SHARD, 1, 1_000, ME, number, max(1, number - 1_000), MAJORITY, False, (operation,))


@pytest.mark.rule(34, cases=["100"])
@pytest.mark.release
@pytest.mark.parametrize("seed", [100, 107, 111])
def test_lock_has_one_holder_at_a_time(seed: int) -> None:
    contest = Contest(seed)
    contest.run()
    taken = sorted(contest.taken)
    assert len(taken) > 5, "the lock was never free again"
    for (_, sent_ms, _), (version, _, replied_ms) in pairwise(taken):
        assert replied_ms >= sent_ms + TTL_MS, f"version {version} was given out before the lock had ended"
