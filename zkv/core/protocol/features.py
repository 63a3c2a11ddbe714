"""The table of features that depend on the versions of other processes, and the texts of their refusals.

A process of this release works with peers of protocol 5 (release 0.4.0) to 7. Code that serves only release 0.3.0
either reads a feature of protocol 5 from this table, or has `legacy` in its name.

A comparison with OLDEST_PROTOCOL, or with a feature of that protocol, never detects an older peer that takes part in
the cluster. It detects a process whose version is unknown (0), because that process has not stated it yet. An unknown
version is no proof of a new release, so the feature waits for it.

Stored data is independent of this table: log entries, rows and backups of all earlier releases stay readable.
"""

from typing import Final, NamedTuple

OLDEST_PROTOCOL: Final = 4  # that the code distinguishes; `versions.is_compatible` says which peers it accepts


class Feature(NamedTuple):
    """`since` is the first protocol with the feature, but at least OLDEST_PROTOCOL. `text` names it in messages."""

    since: int
    text: str


# These features begin by themselves as soon as the processes that take part have stated protocol 5.
CLUSTER_PROTOCOL: Final = Feature(5, "the record of the protocol that all nodes and coordinators speak")
CLOSED_SHARDS: Final = Feature(5, "a drop that closes the shards and waits for their commit records")
FORCED_DROPS: Final = Feature(5, "a forced drop")
PAGES_IN_QUOTAS: Final = Feature(5, "a quota that counts the pages of a Redis key in its metadata row")
POINT_CLOCKS: Final = Feature(5, "the shard clock in a point of a continuous backup")
KEYS_ONLY: Final = Feature(5, "a read of Redis keys without their values")
RESERVATIONS: Final = Feature(5, "a reservation of keys for a repeated transaction")
RENEWED_RESERVATIONS: Final = Feature(6, "the renewal of a reservation")
FIRST_BYTE_CHECKS: Final = Feature(6, "a deletion of Redis strings that ignores their overwrites")
OPTIONAL_OPERATIONS: Final = Feature(6, "the deletion of a range, and the condition that no changes are kept")
AGE_CLOCKS: Final = Feature(6, "a common clock for the ages of reservations")
LINES: Final = Feature(6, "a line of waiters for a lock or a job")
GARBAGE_SCANS: Final = Feature(6, "a scan of a Redis database that returns only what can be garbage")

# Clients state this one. A node keeps idle sessions while it may serve a client without it.
SHORT_LIVED_IDS: Final = Feature(6, "a client id that is replaced regularly")

# Two nodes use this one as soon as both have stated protocol 6.
NODE_HEARTBEATS: Final = Feature(6, "one heartbeat for many shards of a node")

BULK_PIECES: Final = Feature(6, "large messages between servers in pieces")

REPAIRS: Final = Feature(6, "the repair of a damaged replica")

LAG_REPORTS: Final = Feature(6, "the reports of backlogs, and of the entries that lagging members need")

STAGED_TABLES: Final = Feature(6, "a restore beside the old tables")

SPARE_PINS: Final = Feature(6, "a backup that outlasts the restart of a node")

DIRECT_READS: Final = Feature(6, "a read of any key or range of a snapshot")

CLOCK_READINGS: Final = Feature(6, "a request for the time of day of a process")

SCRUB_SETTINGS: Final = Feature(6, "a setting of the scrub")

ELECTION_TIME: Final = Feature(6, "a setting of the election timeout")

SPEED_REPORTS: Final = Feature(6, "a report of the speed of a node")

LEADER_ZONES: Final = Feature(6, "a preferred zone for leaders")

CACHE_HITS: Final = Feature(6, "a renewal of a lease that names the hits of the read cache")

SIZE_BOUNDS: Final = Feature(6, "a lower bound of the size of a shard that is being counted")

# All accepted peers have these features. The coordinator refuses them only while the version of a process is unknown.
MOVES: Final = Feature(4, "a move to a named node")
QUOTAS: Final = Feature(4, "a quota")
GATHERING: Final = Feature(4, "the setting --gather")
BACKUP_TIMES: Final = Feature(4, "the time of a backup")
TWO_PASSWORDS: Final = Feature(4, "a second password")
FINISH: Final = Feature(4, "the end of an upgrade")

# These features store data that gateways and document clients of release 0.2.0 would misread. The coordinator does
# not know those programs, so the features wait for `is_upgraded`, which `zkv upgrade finish` sets.
CUT_KEY_GROUPS: Final = Feature(4, "a collection or Redis key that is larger than a shard")
SHARD_KEYS: Final = Feature(4, "shardCollection with documents, unique indexes or a key other than a hashed _id")
SHARDED_UNIQUE_INDEXES: Final = Feature(4, "a unique index of a sharded collection")
VIEWS: Final = Feature(4, "a view")
CAPPED_COLLECTIONS: Final = Feature(4, "a capped collection")
DEFAULT_COLLATIONS: Final = Feature(4, "a default collation")
FIELD_TTLS: Final = Feature(4, "a hash field with a TTL")
KEYSPACE_EVENTS: Final = Feature(4, "a keyspace notification")
ENABLED_BY_FINISH: Final = (
    CUT_KEY_GROUPS,
    SHARD_KEYS,
    SHARDED_UNIQUE_INDEXES,
    VIEWS,
    CAPPED_COLLECTIONS,
    DEFAULT_COLLATIONS,
    FIELD_TTLS,
    KEYSPACE_EVENTS,
)


def unfinished_upgrade(feature: Feature) -> str:
    """Return why a feature of ENABLED_BY_FINISH is refused while `is_upgraded` is not set."""
    return f"{feature.text} needs a finished upgrade: upgrade all processes and clients, then run `zkv upgrade finish`"


def older_coordinator(feature: Feature) -> str:
    """Return why a client does not send a command to a coordinator with a protocol before `feature.since`."""
    return f"{feature.text} needs protocol {feature.since} everywhere: upgrade the coordinators first"


def unknown_version(feature: Feature, processes: list[str]) -> str:
    """Return why the coordinator refuses a feature while these processes have not stated their versions."""
    return (
        f"{feature.text} needs protocol {feature.since} everywhere, and the version of {', '.join(processes)} is "
        "unknown: start or remove it first"
    )


def not_stated(node: str) -> str:
    """Return why a request waits for a node whose version is unknown."""
    return f"{node} has not stated protocol {OLDEST_PROTOCOL} or later, which this request needs"
