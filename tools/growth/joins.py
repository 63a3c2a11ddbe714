"""The table `default` on 3 nodes, then 9, under load: `python -m tools.growth.joins`.

Nodes join in steps while a client writes and reads. After each step, every node must lead, its bytes must be within
15 % of the fair share, and the step may have copied at most 1.5 times the share of its new nodes. No request may be
refused, and each acknowledged write must be there at the end.
"""

import argparse
import sys
import time
from collections import Counter
from collections.abc import Iterable
from random import Random

import zkv
from tools.criteria import report
from tools.growth.driving import repeating
from zkv.core.client.admin import set_gathering
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.partitioner import HASH_SLOTS
from zkv.core.shardmap.slots import slots_of
from zkv.monitoring.cluster_state import ClusterState, state_of
from zkv.testing import Cluster

_FIRST_NODES = 3
_TOLERANCE = 0.15
_MOVED_MAX = 1.5
_BATCH = 50
_POLL_S = 0.5
_QUIET_S = 5.0  # without an operator; longer than the coordinator waits after a node has joined


class Load:
    """Overwrites and reads random rows. `rounds`: the last acknowledged write of each row."""

    def __init__(self, client: zkv.Client, options: argparse.Namespace) -> None:
        self.rounds = [0] * options.rows
        self.requests = self.refused = self.wrong = 0
        self._client, self._options = client, options

    def write(self, rows: Iterable[int], number: int) -> None:
        """Write these rows in the round with this number."""
        self._client.mput({b"row%d" % row: self._value(number) for row in rows})

    def step(self, number: int) -> None:
        """Write one batch in the round with this number, and check another one."""
        rng = Random(number)
        written, read = (rng.sample(range(len(self.rounds)), _BATCH) for _ in range(2))
        self.requests += 2 * _BATCH
        try:
            self.write(written, number)
            for row in written:
                self.rounds[row] = number
            values = self._client.mget([b"row%d" % row for row in read])
            self.wrong += sum(values.get(b"row%d" % row) != self._value(self.rounds[row]) for row in read)
        except zkv.ZkvError as error:
            print(f"refused: {error}")
            self.refused += 1

    def lost(self) -> int:
        """Return the number of rows that a scan does not show once, with their last write."""
        found = Counter(key for key, value in self._client.scan() if value == self._value(self.rounds[int(key[3:])]))
        return len(self.rounds) - sum(count == 1 for count in found.values())

    def _value(self, number: int) -> bytes:
        value: bytes = (b"%d " % number).ljust(self._options.value_bytes, b"x")
        return value


def held(shards: Iterable[ShardDescriptor]) -> Counter[str]:
    """Return the slots that each node holds, as the bits of a number."""
    bits: Counter[str] = Counter()
    for info in shards:
        slots = slots_of(info)
        bits.update({voter.node: (1 << slots.stop) - (1 << slots.start) for voter in info.membership.voters})
    return bits


def bytes_by_node(state: ClusterState) -> dict[str, int]:
    """Return the bytes that each node has counted in its replicas. Empty: not all are counted yet."""
    sizes = {node: [replica.bytes for replica in status.shards.values()] for node, status in state.statuses.items()}
    replicas = [size for own in sizes.values() for size in own]
    is_counted = len(replicas) == _FIRST_NODES * len(state.map.shards) and min(replicas) >= 0
    return {node: sum(own) for node, own in sizes.items()} if is_counted else {}


def leaders(state: ClusterState) -> Counter[str]:
    """Return the number of shards that each node leads."""
    return Counter(leader.node for info in state.map.shards.values() if (leader := info.leader_member()))


def settle(client: zkv.Client, nodes: int, within_s: float) -> tuple[ClusterState, float]:
    """Wait until no operator runs and every node leads. Returns the state, and the slots that were copied meanwhile."""
    deadline, quiet_since = time.monotonic() + within_s, time.monotonic()
    before, copied = held(client.shard_map().shards), 0
    while True:
        state = state_of(client.status(), client.shard_map())
        now = held(state.map.shards.values())
        before, copied = now, copied + sum((bits & ~before[node]).bit_count() for node, bits in now.items())
        if state.operator_rows():
            quiet_since = time.monotonic()
        is_done = time.monotonic() - quiet_since >= _QUIET_S and len(leaders(state)) == nodes and bytes_by_node(state)
        if is_done or time.monotonic() > deadline:
            return state, copied
        time.sleep(_POLL_S)


def join(cluster: Cluster, client: zkv.Client, before: int, nodes: int, within_s: float) -> int:
    """Add nodes, print the figures of this step, and return 1 if a target is missed."""
    began = time.monotonic()
    cluster.start(*(f"node{number}" for number in range(before + 1, nodes + 1)))
    state, copied = settle(client, nodes, within_s)
    sizes, led = bytes_by_node(state), leaders(state)
    off = max((abs(size * nodes / sum(sizes.values()) - 1) for size in sizes.values()), default=1.0)
    moved = copied / (_FIRST_NODES * HASH_SLOTS * (nodes - before) / nodes)
    print(f"{before} to {nodes} nodes: {len(state.map.shards)} shards after {time.monotonic() - began:.0f} s")
    targets = {
        f"{len(led)} nodes lead, {min(led.values())} to {max(led.values())} shards": len(led) == nodes,
        f"bytes of a node at most {off:.1%} from the fair share": off <= _TOLERANCE,
        f"copied {moved:.2f} times the share of the new nodes": moved <= _MOVED_MAX,
    }
    return report(targets)


def main() -> int:
    """Run the benchmark. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, nargs="+", default=[4, 9], help="after each step")
    parser.add_argument("--rows", type=int, default=200_000)
    parser.add_argument("--value-bytes", type=int, default=200)
    parser.add_argument("--rate", type=int, default=5_000, help="operations a second, at most")
    parser.add_argument("--within-s", type=float, default=240.0, help="for each step")
    options = parser.parse_args()
    with Cluster(_FIRST_NODES) as cluster, cluster.client() as client, cluster.client() as watcher:
        client.ask(set_gathering(is_on=False)).result()  # the nodes stand for separate machines
        load = Load(client, options)
        for first in range(0, options.rows, 1_000):
            load.write(range(first, min(first + 1_000, options.rows)), 0)
        steps = zip([_FIRST_NODES, *options.nodes], options.nodes, strict=False)
        with repeating(load.step, 2 * _BATCH / options.rate):
            results = [join(cluster, watcher, before, nodes, options.within_s) for before, nodes in steps]
        lost = load.lost()
    print(f"{load.requests:,} operations")
    figure = f"{load.refused} requests refused, {load.wrong} wrong reads, {lost} rows lost"
    return max([*results, report({figure: not (load.refused or load.wrong or lost)})])


if __name__ == "__main__":
    sys.exit(main())
