"""The table of features that depend on the versions of other processes, and the texts of their refusals.

A process of this release works with peers of protocol 8 (release 0.7.0) to 10.

A comparison with OLDEST_PROTOCOL detects a process whose version is unknown (0), or that is refused. A refused process
of protocol 7 can still get log entries from a leader of protocol 8. So entries that it cannot read wait until each
version is known. Only such features of protocol 8 are listed.

Stored data is independent of this table: log entries, rows and backups of all earlier releases stay readable.
"""

from typing import Final, NamedTuple

OLDEST_PROTOCOL: Final = 9  # that `versions.is_compatible` accepts


class Feature(NamedTuple):
    """`since` is the first protocol with the feature. `text` names it in messages."""

    since: int
    text: str


BACKUP_FAILURES: Final = Feature(8, "the record of a failed backup")
RESTORED_BLOCKS: Final = Feature(8, "a block of restored rows")
COMMIT_TIMES: Final = Feature(8, "the times of commits")
BACKUP_JOB_FAILURES: Final = Feature(9, "the record of a failed job of `zkv backup`")
TENANTS: Final = Feature(9, "a tenant")


def older_process(feature: Feature) -> str:
    """Return why a feature waits until all nodes and coordinators have its protocol."""
    return f"{feature.text} needs protocol {feature.since} on all nodes and coordinators: finish the upgrade first"


def older_coordinator(feature: Feature) -> str:
    """Return why a client does not send a command to a coordinator with a protocol before `feature.since`."""
    return f"{feature.text} needs protocol {feature.since} everywhere: upgrade the coordinators first"


def not_stated(node: str) -> str:
    """Return why a request waits for a node whose version is unknown."""
    return f"{node} has not stated protocol {OLDEST_PROTOCOL} or later, which this request needs"
