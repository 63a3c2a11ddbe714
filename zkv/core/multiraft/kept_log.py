"""The kept log: applied entries that have left the memory, and stay on the disk for members that lack them (rule 5).

Only applied entries are kept. They are committed, so no later leader replaces them. The files are a cache: nothing
waits for their flush, and a member gets a snapshot if an entry is missing. This module decides what the files hold.
The process does the I/O in a thread (`zkv.storage.kept_files`).
"""

from bisect import bisect_right
from collections.abc import Iterable
from operator import attrgetter
from typing import Final

from zkv import limits
from zkv.core.message import Message
from zkv.core.raft.messages import Entry
from zkv.core.raft.ready import EntryId
from zkv.core.raft.replica import Replica
from zkv.ids import ReplicaId

_BLOCKS_MAX: Final = 50_000  # bounds the index in memory, and the headers that a start reads
_DELETED_FILES_MAX: Final = 2  # at a time, because a large deletion delays the flushes of the log
_last_of: Final = attrgetter("last")


class Block(Message, frozen=True, gc=False):
    """The entries of a replica with after < index <= last, which fit one append. `file` is the number of their file."""

    file: int
    replica: ReplicaId
    after: int
    after_term: int
    last: int
    size: int


Contents = dict[Block, tuple[Entry, ...]]  # a block that could not be read has no entries


class FileWork(Message, frozen=True):
    """What the process must do with the files, in the order of the fields."""

    deletes: list[int]
    writes: Contents
    reads: list[Block]


class KeptLog:
    """The index of the kept entries of all replicas of one node. It keeps nothing before `load`.

    Invariant: the blocks of a replica follow each other without a gap.

    `floors` has, by replica, the index up to which no member is known to need entries. `wanted` has the blocks to read,
    which then appear in `loaded`.
    """

    def __init__(self) -> None:
        self.bytes_max = 0
        self._is_loaded = False
        self.blocks: dict[ReplicaId, list[Block]] = {}
        self.floors: dict[ReplicaId, int] = {}
        self.wanted: list[Block] = []
        self.loaded: Contents = {}
        self._files: dict[int, dict[Block, None]] = {}  # the needed blocks of each file, oldest first
        self._file_bytes: dict[int, int] = {}  # with the blocks that are no longer needed
        self._file = 1  # gets the next block
        self._bytes = 0
        self._count = 0
        self._writes: Contents = {}
        self._unwritten_bytes = 0
        self._deletes: list[int] = []

    def load(self, found: Iterable[Block], bytes_max: int) -> None:
        """Begin with the blocks that earlier starts have written, in the order of their writes."""
        self.bytes_max, self._is_loaded = bytes_max, True
        for block in found:
            self._add(block)
            self._file = block.file + 1

    def floor(self, replica: Replica) -> int:
        """Return the index after which the replica keeps its entries. A leader first raises it by its members' logs.

        A new member needs no lower floor, because its snapshot contains all applied entries.
        """
        floor, leader = self.floors.get(replica.id, 0), replica.leader_state
        if leader is not None:
            held = min([replica.applied, *[peer.match for peer in leader.peers.values()]])
            floor = self.floors[replica.id] = max(floor, held)
        return floor

    def keep(self, replica: Replica, until: int) -> None:
        """Have the entries up to `until` written, if a member may lack them and the disk keeps up."""
        if not (self._is_loaded and self.bytes_max):
            return
        log, blocks = replica.log, self.blocks.get(replica.id)
        after = max(self.floor(replica), log.start_index, blocks[-1].last if blocks else 0)
        while after < min(until, log.applied) and self._unwritten_bytes < 2 * limits.CATCH_UP_LOG_BYTES_MAX:
            entries = log.take(after, limits.APPEND_BYTES_MAX)[: log.applied - after]
            term, last = log.term_at(after), after + len(entries)
            assert term is not None
            if self._file_bytes.get(self._file, 0) >= limits.KEPT_LOG_FILE_BYTES:
                self._file += 1
            block = Block(self._file, replica.id, after, term, last, log.bytes_between(after, last))
            self._add(block)
            self._writes[block] = entries
            self._unwritten_bytes += block.size
            after = last

    def start(self, replica: Replica) -> EntryId | None:
        """Return the entry before the first kept one. None: the kept entries do not lead to those in memory."""
        blocks = self.blocks.get(replica.id)
        if not blocks or not blocks[0].after < replica.log.start_index <= blocks[-1].last:
            return None
        return EntryId(blocks[0].after, blocks[0].after_term)

    def block_after(self, replica: ReplicaId, index: int) -> Block:
        """Return the block with the entry after `index`, which must be kept."""
        blocks = self.blocks[replica]
        return blocks[bisect_right(blocks, index, key=_last_of)]

    def release(self, replica: ReplicaId, until: int) -> None:
        """Drop the replica's blocks that end by `until`, and have the files without a needed block deleted."""
        blocks = self.blocks.get(replica, [])
        count = bisect_right(blocks, until, key=_last_of)
        for block in blocks[:count]:
            self._writes.pop(block, None)
            del self._files[block.file][block]
            if not self._files[block.file]:
                del self._files[block.file]
                self._bytes -= self._file_bytes.pop(block.file)
                self._deletes.append(block.file)
                self._file = max(self._file, block.file + 1)
        self._count -= count
        del blocks[:count]
        if not blocks:
            self.blocks.pop(replica, None)

    def exchange(self, loaded: Contents, bytes_max: int) -> FileWork | None:
        """Take the blocks that the last work has read, and return the next work, if there is any.

        The oldest files are given up until the others fit into `bytes_max`.
        """
        self.bytes_max = bytes_max
        self.loaded.update(loaded)
        while self._bytes > bytes_max or self._count > _BLOCKS_MAX:
            for block in list(next(iter(self._files.values()))):
                self.release(block.replica, block.last)
        self._unwritten_bytes = 0
        if not (self._writes or self.wanted or self._deletes):
            return None
        count = _DELETED_FILES_MAX + len({block.file for block in self._writes}) if bytes_max else len(self._deletes)
        work = FileWork(self._deletes[:count], self._writes, self.wanted)
        self._deletes, self._writes, self.wanted = self._deletes[count:], {}, []
        return work

    def _add(self, block: Block) -> None:
        """Append a block to those of its replica. After a gap, the earlier ones are of no use and are dropped."""
        self._files.setdefault(block.file, {})[block] = None
        self._file_bytes[block.file] = self._file_bytes.get(block.file, 0) + block.size
        self._bytes += block.size
        self._count += 1
        earlier = self.blocks.get(block.replica)
        if earlier and earlier[-1].last != block.after:
            self.release(block.replica, earlier[-1].last)
        self.blocks.setdefault(block.replica, []).append(block)
