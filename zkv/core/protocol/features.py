"""The table of features that some admitted peers lack.

Each branch for an older peer names a `Feature`. It has one of two forms:

- A process uses something new only if the protocol of its peers is at least `since`.
- A process still sends or accepts something old, because peers before `since` need it. If that takes no comparison,
  a comment at the code names the feature, and the comment in this table says what to delete.

A test fails once OLDEST_PROTOCOL reaches `since`. The feature and its branches are then deleted.

Stored data is independent of this table: log entries, rows and backups of all earlier releases stay readable.
`new_forms` lists what must not be stored while a process can still return to the last release.
"""

from typing import Final, NamedTuple

OLDEST_PROTOCOL: Final = 10  # This is the lowest version that `versions.is_compatible` accepts.


class Feature(NamedTuple):
    """`since` is the first protocol with the feature. `text` says what it is."""

    since: int
    text: str


# Coordinators before it send DropClosedShard in place of DropShard. Delete that message.
PLAIN_DROPS: Final = Feature(11, "the deletion of a closed shard's replica by DropShard")

# Nodes before it refuse a rename between databases that lacks the condition RECORDED_MOVE. Delete that condition.
UNMARKED_MOVES: Final = Feature(11, "renames between databases without a mark")

# Nodes before it send an OwnerAnswer without moves until a coordinator has told them the cluster's protocol. Give
# OwnerAnswer the tag and the fields of OwnersAndMoves, and delete what serves unknown moves. Then nothing reads
# `HeartbeatAck.protocol`.
KNOWN_MOVES: Final = Feature(11, "the times of moves in each answer about owners")

# Nodes before it forward an ordinary scan in place of a tally or a ScanWithTtls until they have heard from the leader.
# Delete what `tally_of` does with an ordinary page, and the export's second read.
UNCHANGED_FORWARDS: Final = Feature(11, "tallies and scans with TTLs that are always forwarded as they are")

# Clients before it cannot decode a FinishedSnapshot. Delete READS_FINISHED, and always send the finished protocol.
FINISHED_IN_MAP: Final = Feature(11, "the finished protocol in the shard map")

# Clients before it send RequireNewClients before they give a text index the ranked form. Delete that message.
RANKS_UNASKED: Final = Feature(11, "ranked text indexes without a question to the coordinator")
