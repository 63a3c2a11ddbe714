"""Snapshot streams: they bring a replica the state that the log no longer contains (rules 20, 21)."""

from typing import Annotated

from msgspec import Meta

from zkv import limits
from zkv.core.message import Message
from zkv.core.shard.blocks import Block
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.merge.entries import MergeState
from zkv.ids import ReplicaId, ShardId

_DIGESTS = Meta(max_length=4 * limits.SNAPSHOT_DIGESTS_PER_CHUNK)  # twice the possible number
RowDigest = tuple[bytes, Annotated[int, Meta(ge=0, le=2**62)], bytes]  # last key, bytes and hash of some rows


_Floor = bytes  # within the class below, `bytes` is a field, and annotations are evaluated there


class SnapshotOffer(Message, tag=70, frozen=True, gc=False):
    """Leader to member: offers a snapshot as of (index, term). `stream` is a unique id.

    `info` is the descriptor as of `index`, with the membership. `counter` is the version counter and `floor` the
    session floor. `bytes` is an estimate, for status output.
    """

    shard: ShardId
    sender: ReplicaId
    target: ReplicaId
    term: int
    stream: int
    index: int
    index_term: int
    info: ShardDescriptor
    counter: int
    floor: _Floor
    bytes: int


class MergeSnapshotOffer(Message, tag=74, frozen=True, gc=False):
    """The SnapshotOffer of a shard that took part in merges, with its merge state.

    The space in `merge_state` is the sender's. Rows copied by an undecided merge are at the end of the stream.
    """

    offer: SnapshotOffer
    merge_state: MergeState


class SnapshotChunk(Message, tag=71, frozen=True, gc=False):
    """Chunk `number` of a stream. Chunks are sent in order. Each row: kind, key, value.

    Kinds: b"r" data, b"s" session, b"p" kept change. b"R", b"S" and b"P" are those copied by an undecided merge
    (MergeSnapshotOffer). `checksum` is the CRC-32 of the rows in msgpack, chained over the chunks. `last`: the final
    chunk.
    """

    sender: ReplicaId
    target: ReplicaId
    stream: int
    number: int
    rows: tuple[tuple[bytes, bytes, bytes], ...]
    checksum: int
    last: bool


class SnapshotBlock(Message, tag=238, frozen=True, gc=False):
    """Takes the place of a SnapshotChunk that has only users' rows and is not the last.

    The block's checksum is chained into that of the stream, so the last chunk shows that no block is missing.
    """

    sender: ReplicaId
    target: ReplicaId
    stream: int
    number: int
    block: Block


class SnapshotCredit(Message, tag=72, frozen=True, gc=False):
    """Member to leader: has all chunks below `next`, accepts those below `limit`. Repeated while nothing arrives."""

    sender: ReplicaId
    target: ReplicaId
    stream: int
    next: int
    limit: int


class SnapshotInstalled(Message, tag=73, frozen=True, gc=False):
    """Member to leader: the snapshot is durable and in use. `installed` False: not needed or aborted; start again."""

    sender: ReplicaId
    target: ReplicaId
    stream: int
    installed: bool
    index: int


class ResumeCredit(Message, tag=88, frozen=True, gc=False):
    """A SnapshotCredit of a member with a partial snapshot of an earlier stream.

    `partial_end` is the last key of the partial snapshot. After the first ResumeCredit of a stream, the leader starts
    with digests of the rows up to that key. `number` is the number of a digest, or -1. `requested` are the positions in
    that digest with different rows: the leader sends them.
    """

    sender: ReplicaId
    target: ReplicaId
    stream: int
    next: int
    limit: int
    partial_end: bytes
    number: int
    requested: Annotated[tuple[int, ...], _DIGESTS]


class SnapshotDigest(Message, tag=89, frozen=True, gc=False):
    """Leader to member, instead of a SnapshotChunk: digests of rows that the member may have.

    The first digest begins at the key `start`, each other one after the one before it. Requested rows are sent as a
    chunk of the same number. The checksum of that chunk covers its rows only. `checksum` is that of the stream, with
    the digests chained in.
    """

    sender: ReplicaId
    target: ReplicaId
    stream: int
    number: int
    start: bytes
    digests: Annotated[tuple[RowDigest, ...], _DIGESTS]
    checksum: int


StreamPart = SnapshotChunk | SnapshotBlock | SnapshotDigest
SnapshotMessage = SnapshotOffer | MergeSnapshotOffer | StreamPart | SnapshotCredit | SnapshotInstalled | ResumeCredit
