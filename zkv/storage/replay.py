"""Rebuilds the state of each replica from the log records, in order (rules 2, 3, 5, 21)."""

from dataclasses import dataclass, field, replace
from itertools import pairwise

from zkv.core.raft.messages import Entry, HardState, LogBatch, LogItem
from zkv.ids import ReplicaId
from zkv.storage.errors import CorruptionError


@dataclass(slots=True)
class RecoveredReplica:
    """The logged state of one replica. `entries` follow `start` without a gap; `commit` lies within them.

    Entries after `commit` are stored, but were not known to be committed. They must not be applied (rule 3).
    """

    start: tuple[int, int] = (0, 0)  # index and term before the first entry
    hard_state: HardState = field(default_factory=lambda: HardState(0, ReplicaId(0)))
    entries: list[Entry] = field(default_factory=list)
    commit: int = 0
    descriptor: bytes = b""

    @property
    def last_index(self) -> int:
        """The index of the last entry, or of `start` if there is none."""
        return self.start[0] + len(self.entries)


class Replay:
    """Rebuilds each replica's logged state in `replicas` from the log's batches, in the order of their writes.

    It does no I/O, so the simulator uses it too.
    """

    def __init__(self) -> None:
        self.replicas: dict[ReplicaId, RecoveredReplica] = {}

    def apply(self, batch: LogBatch) -> None:
        """Update `replicas` by one batch. Raises CorruptionError if its entries leave a gap in a replica's log."""
        for item in batch.items:
            if item.deleted:
                self.replicas.pop(item.replica, None)
            else:
                _apply(self.replicas.setdefault(item.replica, RecoveredReplica()), item)

    def apply_after_checkpoint(self, batch: LogBatch) -> None:
        """Like `apply`, for the batch that directly follows a checkpoint.

        An old log can have a batch there that the checkpoint included already. To apply it again changes
        nothing, unless a later leader has shortened a log within it. The replaced entries can then begin beyond the
        end of the checkpoint, and are left out. Any other gap is still an error.

        If the replacing entries arrived in the turn of a snapshot or deletion, only the checkpoint has them. A batch
        that then leaves an impossible log is ignored for that replica.
        """
        terms = {replica: state.hard_state.term for replica, state in self.replicas.items()}
        saved = {replica: replace(state, entries=[*state.entries]) for replica, state in self.replicas.items()}
        for item in batch.items:
            state = self.replicas.get(item.replica)
            if state is not None and item.entries and item.start is None:
                leaves_gap = item.entries[0].index > state.last_index + 1
                if leaves_gap and item.entries[-1].term < terms.get(item.replica, 0):
                    continue
            self.apply(LogBatch((item,)))
            if item.start is not None or item.deleted:
                saved.pop(item.replica, None)
        for replica, checkpoint in saved.items():
            if _has_replaced_entries(self.replicas[replica], checkpoint):
                self.replicas[replica] = checkpoint

    def check(self) -> None:
        """Raise CorruptionError if a replica's commit index is beyond its last entry. Call it after all batches."""
        for replica, state in self.replicas.items():
            if state.commit > state.last_index:
                raise CorruptionError(
                    f"entry {state.commit} of replica {replica} is committed, but the log ends at {state.last_index}"
                )


def _has_replaced_entries(state: RecoveredReplica, checkpoint: RecoveredReplica) -> bool:
    """Whether entries from before the checkpoint's term have overwritten committed ones, or follow a higher term."""
    if not state.entries or state.entries[-1].term >= checkpoint.hard_state.term:
        return False
    committed = checkpoint.commit - checkpoint.start[0]
    if state.entries[:committed] != checkpoint.entries[:committed]:
        return True
    return any(earlier.term > later.term for earlier, later in pairwise(state.entries))


def _apply(state: RecoveredReplica, item: LogItem) -> None:
    if item.start is not None:
        # Term and vote are kept across a snapshot: a lost vote could be granted twice.
        state.start, state.entries, state.commit = item.start, [], item.start[0]
    if item.hard_state is not None:
        state.hard_state = item.hard_state
    if item.entries:
        _append(state, item)
    state.commit = max(state.commit, item.commit)
    state.descriptor = item.descriptor or state.descriptor


def _append(state: RecoveredReplica, item: LogItem) -> None:
    first = item.entries[0].index
    kept = first - state.start[0] - 1
    if not 0 <= kept <= len(state.entries):
        raise CorruptionError(
            f"the log has entry {first} of replica {item.replica} after {state.start[0]}..{state.last_index}: "
            "entries are missing"
        )
    del state.entries[kept:]  # the whole suffix, not only the entries that are replaced (rule 2)
    state.entries += item.entries
    if item.entries[-1].index != state.last_index:
        raise CorruptionError(f"the log has a batch of replica {item.replica} from entry {first} with a gap inside")
