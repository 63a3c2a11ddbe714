"""Requests and replies of spare pins, which let a backup outlast the restart of a node (rule 35).

A pin ends with its process. So while the writes are paused, a backup asks each leader which state it has pinned
(SharePin), and lets the followers pin the same state (PinSpare). It then reads by key (PageAfter), so that any of these
nodes can continue where another has stopped.

`zkv verify` pins that state on all voters (PinDigest), and compares their digests (ReadDigest).
"""

from typing import NamedTuple

from zkv.core.message import Message
from zkv.core.shard.commands import Bound, Count
from zkv.core.shard.read_views.messages import PinnedRequest
from zkv.core.shard.transactions.records import TransactionId


class PinnedState(NamedTuple):
    """Identifies a state of a shard by its last applied entry.

    A recovery from one copy can use an index and a term again, but it raises the version `counter`.
    """

    entry: Count
    term: Count
    counter: Count


class SharePin(PinnedRequest, tag=150, frozen=True, gc=False):
    """Ask a leader for the state of its pin, and make it send its commit index to the followers."""


class PinSpare(PinnedRequest, tag=151, frozen=True, gc=False):
    """Ask a follower to pin its rows when it has reached `state`. `committed` is as in ResumeWrites.

    Without `state`, the follower pins when it has applied its present log. That may be another state than the leader's.
    """

    state: PinnedState | None
    committed: tuple[TransactionId, ...]


class PageAfter(PinnedRequest, tag=152, frozen=True, gc=False):
    """Return the rows of `state` that follow the user key `after`, or the first ones for b"".

    The reply is SnapshotRows, in which a row can have the flag LARGE_HEADER. It is empty while the node skips rows.
    """

    state: PinnedState
    after: Bound


class ReleasePin(PinnedRequest, tag=153, frozen=True, gc=False):
    """Drop the rows of one shard, because the client has read them all. There is no reply."""


class KeepPieces(PinnedRequest, tag=154, frozen=True, gc=False):
    """Keep the replaced large values of the shard's table, even if a restart has ended the pin. There is no reply."""


class PinDigest(PinSpare, tag=155, frozen=True, gc=False):
    """As PinSpare, for any replica, and the pin has a digest in place of pages."""


class ReadDigest(PinnedRequest, tag=156, frozen=True, gc=False):
    """Hash some further rows of a PinDigest, and keep that pin for another KEPT_MS."""


class Digest(Message, tag=156, frozen=True, gc=False):
    """The reply to ReadDigest: so many `rows` are hashed. `digest` is b"" until all are."""

    id: int
    rows: int
    digest: bytes


class StatePinned(Message, tag=150, frozen=True, gc=False):
    """The reply to SharePin and PinSpare: the node has pinned this state."""

    id: int
    state: PinnedState


SpareGroup = SharePin | PinSpare | PageAfter | ReleasePin | KeepPieces | PinDigest | ReadDigest
