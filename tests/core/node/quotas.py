"""Three nodes with a table that has a quota."""

from msgspec import structs

from tests.core.node.requests import ME
from tests.core.node.three_nodes import SHARD, Trio
from tests.core.shard.atomic_groups import atomic_group
from zkv.core.node.turn_contract import Turn
from zkv.core.protocol.quotas import Quota, Quotas, TableUse, UseReply, UseReport, WhenFull
from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.core.shard.commands import ABOVE_QUOTA, MAJORITY, Put, Reason, Rejected
from zkv.core.shard.key_layout import SPACE_BYTES
from zkv.core.shard.space_map import scan
from zkv.core.shardmap.creation_options import with_options
from zkv.ids import TableId

VALUE = bytes(88)  # with a key of three bytes and the header, a row has 100 bytes


class Limited(Trio):
    """`is_silent`: the coordinator does not reply. `used`: the last sum."""

    def __init__(self, max_bytes: int, when_full: WhenFull, name: str = "default", delimiter: bytes = b"") -> None:
        self.name, self.delimiter = name, delimiter
        super().__init__()
        self.is_silent, self.used, self._sequence = False, 0, 1
        self.watch = self._reply
        self.first = self.leader()
        for machine in self.machines.values():
            machine.node.from_coordinator(UseReply(0, Quotas(1, (Quota(name, max_bytes, when_full),))))

    def map(self):
        whole = super().map()
        nonce = with_options(0, replicas_grow=False, delimiter=self.delimiter)
        return structs.replace(whole, tables=(structs.replace(whole.tables[0], name=self.name, nonce=nonce),))

    def _reply(self, name: str, turn: Turn) -> None:
        for report in [one for one in turn.coordinator if isinstance(one, UseReport) and not self.is_silent]:
            sums = tuple([TableUse(TableId(1), one.size, one.size * one.can_evict, SHARD) for one in report.shards])
            self.used = sums[0].size if sums else self.used
            self.machines[name].node.from_coordinator(UseReply(report.number, None, sums))

    def batch(self, *operations: AtomicOperation):
        first, self._sequence = self._sequence, self._sequence + len(operations)
        return atomic_group(first, SHARD, 1, 5_000, ME, first, 1, MAJORITY, False, operations)

    def write(self, *operations: AtomicOperation):
        return self.answer(self.first, self.batch(*operations))[0]

    def is_refused(self, *operations: AtomicOperation) -> bool:
        reply = self.write(*operations)
        if not isinstance(reply, Rejected):
            return False
        assert (reply.reason, reply.effect, reply.detail.startswith(ABOVE_QUOTA)) == (Reason.DISK_FULL, 0, True)
        return True

    def settled_keys(self) -> list[bytes]:
        """The keys after some reports. They are the same on all replicas."""
        self.pass_ms(2_500, 25)
        machines = [(one.rows, one.node.host.hosted[SHARD].machine) for one in self.machines.values()]
        found = [[key[SPACE_BYTES:] for key, _ in scan(engine, machine.row_ranges())] for engine, machine in machines]
        assert found[0] == found[1] == found[2]
        return found[0]


def puts(numbers) -> list[Put]:
    return [Put(b"%03d" % number, VALUE) for number in numbers]
