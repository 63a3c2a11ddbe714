"""Tells nodes the databases of collections, while this node leads the shard of the catalogue."""

from collections.abc import Callable
from typing import Final, NamedTuple

from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.app_rights.catalogue_index import DROPPED, NAMES_END, CatalogueIndex
from zkv.core.node.transactions.status_sender import StatusSender
from zkv.core.protocol.owners import OwnerAnswer, OwnerQuestion, OwnersAndMoves
from zkv.core.raft.replica import ReadState, ReadTicket
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import NodeId, TableId

_WAITING_MAX: Final = 1_000  # questions; their nodes repeat further ones


class _Waiting(NamedTuple):
    """A question that waits for the index, and for a read-index round if it has a `ticket`."""

    question: OwnerQuestion
    sender: NodeId
    ticket: ReadTicket | None


class OwnerService:
    """Answers each OwnerQuestion as a linearizable read (rule 8). `index` exists from the first question of a term."""

    def __init__(
        self,
        host: MultiRaft[ShardStateMachine],
        shards: StatusSender,
        send: Callable[[NodeId, OwnerAnswer], None],
    ) -> None:
        self.index: CatalogueIndex | None = None
        self.waiting: list[_Waiting] = []
        self._host = host
        self._shards = shards
        self._send = send
        self._table = TableId(0)

    def complete_index(self, table: TableId) -> CatalogueIndex | None:
        """Return the index, or None if it is still being built or this node does not lead the catalogue's shard."""
        self._open(table)
        return self.index if self.index is not None and self.index.advance() else None

    def receive(self, question: OwnerQuestion, sender: NodeId) -> None:
        """Queue a question for `run`, or drop it if this node cannot answer."""
        hosted = self._open(question.table)
        if hosted is None or len(self.waiting) >= _WAITING_MAX:
            return
        replica = self._host.activate(hosted)
        replica.wake()
        if replica.holds_lease():
            self.waiting.append(_Waiting(question, sender, None))
        elif (ticket := replica.request_read_index()) is not None:
            self.waiting.append(_Waiting(question, sender, ticket))

    def run(self) -> None:
        """Keep the index current, and answer the questions that need not wait any longer."""
        hosted = None if self.index is None else self._open(self._table)
        index = self.index
        if hosted is None or index is None or not index.advance():
            return
        waiting, self.waiting = self.waiting, []
        for one in waiting:
            state = ReadState.READY if one.ticket is None else self._host.activate(hosted).read_state(one.ticket)
            if state is ReadState.READY:
                self._send(one.sender, self._answer(index, one.question))
            elif state is ReadState.WAIT:
                self.waiting.append(one)

    def _answer(self, index: CatalogueIndex, question: OwnerQuestion) -> OwnerAnswer:
        owners = tuple(map(index.owners, question.ids))
        return OwnersAndMoves(question, owners, tuple(map(index.moved_at, question.ids)))

    def _open(self, table: TableId) -> LocalReplica[ShardStateMachine] | None:
        """Return the local leader of the catalogue's shard, and make `index` belong to it."""
        hosted = self._shards.led_shard(table, DROPPED)
        machine = None if hosted is None else hosted.machine
        if hosted is None or machine is None or not machine.descriptor.owns(NAMES_END):
            self.index, self.waiting = None, []
            return None
        if self.index is None or not self.index.is_for(machine, hosted.replica.term):
            self.index, self.waiting, self._table = CatalogueIndex(machine, hosted.replica.term), [], table
        return hosted
