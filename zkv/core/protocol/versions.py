"""Protocol versions. Processes work together if their versions are equal or one apart.

This allows upgrades of one process at a time while the others serve. Each process states its version in its first
message: Hello, Welcome, Register, Registered, and each PeerFrame. A receiver with an incompatible version refuses it
with a reason. A feature of a new version is used only when all processes support that version.
"""

from typing import Final

PROTOCOL_VERSION = 5
SPLITS_SINCE: Final = 2  # first version with log entries that split a shard
MERGES_SINCE: Final = 2  # first version with log entries that merge shards
RESUME_SINCE: Final = 2  # first version with resumable snapshots
TRANSACTIONS_SINCE: Final = 3  # first version with atomic batches, transactions, expiry, waiting and changefeeds
DELIMITERS_SINCE: Final = 3  # first version whose coordinators keep key groups in one shard
REACHABILITY_SINCE: Final = 3  # first version with reports of unreachable peers
ROLLED_BACK_SINCE: Final = 3  # first version that tells a node that its disk was set back
RECOVERY_SINCE: Final = 3  # first version that can continue a shard with a single copy
MOVES_SINCE: Final = 3  # first version whose coordinators move a replica or the leadership to a named node
MAP_RECOVERY_SINCE: Final = 3  # first version in which nodes send their map to a coordinator without one
ACCESS_SINCE: Final = 3  # first version with users and roles
QUOTAS_SINCE: Final = 4  # first version with quotas and eviction
VERSION_FLOOR_SINCE: Final = 4  # first version in which a table continues the versions of a dropped one
DROP_BY_ID_SINCE: Final = 4  # first version whose coordinators drop a table by its id
INCREMENT_TTL_SINCE: Final = 4  # first version with an increment that gives a new counter a TTL
EXPIRY_IN_ROWS_SINCE: Final = 4  # first version with expiry times in rows, and Expire entries
PARTS_SINCE: Final = 4  # first version with transactions that have several parts for each shard
LARGE_VALUES_SINCE: Final = 4  # first version with values in pieces
SHORT_REGISTRATION_SINCE: Final = 4  # first version whose nodes accept a registration without the map
GATHERING_SINCE: Final = 4  # first version with reports of CPU use, and gathered leaders
FAST_WRITES_SINCE: Final = 4  # first version whose coordinators split a large shard for its rate of writes
PAGES_IN_HEADS_SINCE: Final = 5  # first version whose quotas count the pages of a Redis key in its metadata row
GRANTS_SINCE: Final = 4  # first version whose leaders grant keys to read caches
SPREADING_SINCE: Final = 4  # first version that cuts key groups
BACKUP_TIMES_SINCE: Final = 4  # first version whose coordinators keep the times of the last backups
TWO_PASSWORDS_SINCE: Final = 4  # first version in which a user has two passwords during a change
POINT_CLOCKS_SINCE: Final = 5  # first version whose leaders report the shard clock for a point
POINTS_SINCE: Final = 4  # first version whose leaders pin the changes since a point of a continuous backup
CLOSED_SHARDS_SINCE: Final = 5  # first version in which a drop closes the shards and waits for their commit records
CLUSTER_PROTOCOL_SINCE: Final = 5  # first version whose coordinators record the protocol of the whole cluster
KEYS_ONLY_SINCE: Final = 5  # first version whose nodes return Redis keys without their values
RESERVATIONS_SINCE: Final = 5  # first version whose leaders reserve keys for repeated transactions
APART_MAX: Final = 1


def is_compatible(protocol: int) -> bool:
    """Return whether this process works with processes of that version."""
    return abs(protocol - PROTOCOL_VERSION) <= APART_MAX


def not_stated(node: str, needed: int) -> str:
    """Return why a request waits for the upgrade of a node."""
    feature = "transactions need" if needed == TRANSACTIONS_SINCE else "this request needs"
    return f"{node} has not stated protocol {needed}, which {feature}"


def version_mismatch(peer: str, protocol: int, receiver: str) -> str:
    """Return the error text with which `receiver` refuses `peer`."""
    return (
        f"{peer} speaks protocol {protocol}, {receiver} {PROTOCOL_VERSION}: more than one version apart they do not "
        "work together, so upgrade one version at a time"
    )
