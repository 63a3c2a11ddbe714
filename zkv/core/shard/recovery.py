"""The membership entry that makes one surviving copy the only voter of its shard.

Its version is at least RECOVERY_STEP above the previous one. All other membership changes add 1.
"""

from typing import Final

from zkv.core.raft.messages import Membership

RECOVERY_STEP: Final = 1 << 16
COUNTER_STEP: Final = 1 << 32  # lost writes may have had any of these versions, so they are skipped (rule 15)
UNKNOWN_VERSIONS: Final = 1 << 40  # skipped if no replica can report its versions: 100,000 a second for four months


def counter_step(before: Membership, after: Membership) -> int:
    """Return by how much a membership change raises the version counter: COUNTER_STEP in a recovery, else 0."""
    return COUNTER_STEP if after.version - before.version >= RECOVERY_STEP else 0
