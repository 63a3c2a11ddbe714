"""The table of features that some admitted peers lack, and the texts of their refusals.

Each branch for an older peer names a `Feature`. It has one of two forms:

- A process uses something new only if the protocol of its peers is at least `since`.
- A process still sends or accepts something old, because peers before `since` need it. If that takes no comparison,
  a comment at the code names the feature, and the comment in this table says what to delete.

A test fails once OLDEST_PROTOCOL reaches `since`. The feature and its branches are then deleted.

Stored data is independent of this table: log entries, rows and backups of all earlier releases stay readable.
"""

from typing import Final, NamedTuple

OLDEST_PROTOCOL: Final = 9  # This is the lowest version that `versions.is_compatible` accepts.


class Feature(NamedTuple):
    """`since` is the first protocol with the feature. `text` names it in messages."""

    since: int
    text: str


# Clients before it send ReadGroup, GetWithTtl, ScanGroup, ReadChanges and SnapshotPage. Delete these as messages, with
# IN_PIECES, `in_pieces` and KnowsHeaders.
HEADER_READS: Final = Feature(10, "reads that always accept the header of a large value")

# Nodes before it send an empty Forward to learn the version of a leader. Delete the answer in `Node.from_peer`.
FORWARDS_AT_ONCE: Final = Feature(10, "requests that are forwarded before the leader has stated its version")

# Clients before it send MayCreateTenants before their first new tenant. Delete that message.
TENANTS_UNASKED: Final = Feature(10, "the creation of tenants without a question to the coordinator")

# Before it, `zkv upgrade finish` and `zkv tune --spread on` send AllowSpreading. Delete that message.
UPGRADE_UNCONFIRMED: Final = Feature(10, "the end of an upgrade without a request to the coordinator")

# Before it, `zkv tune` reads the key `spreads` in the coordinator's status. Delete that key.
TUNE_WITHOUT_SPREAD: Final = Feature(10, "settings without the switch `spread`")

# Nodes before it delay a DropShard by up to 5 s if the replica has commit records. Send DropShard in place of
# DropClosedShard, which nodes must then accept for one more release.
PROMPT_DROPS: Final = Feature(10, "the deletion of a replica without a wait for its commit records")

# Coordinators before it answer a report without ages by UpgradedUseReply. Delete that message.
PLAIN_USE_REPLIES: Final = Feature(10, "the sums of tables in a plain UseReply")

# Clients before it send RatesPolicyRequest in place of PolicyRequest. Delete that message.
PLAIN_POLICY_REQUESTS: Final = Feature(10, "the rate limits in the answer to a plain PolicyRequest")

# Clients before it cut no key group unless `SpreadAnswer.is_on` is true. Call that field unused, and keep its position.
CUTS_UNASKED: Final = Feature(10, "the cut of a key group without the coordinator's permission")

# Nodes before it keep the changes of tenants' collections among those of app rows, and know neither
# ReadSelectedChanges nor SetGroupOptions. Gateways before it write no `counts_tenants` into a resume token.
# Clients before it rename between databases without the row of a departure. Delete `unrecorded_moves`.
COLLECTION_HISTORY: Final = Feature(10, "watching the collections of tenants, and reports")

# Nodes before it get an ordinary scan in place of TallyKeys and TallyPinned. Delete `as_scan`, and what `tally_of` does
# with an ordinary page.
KEY_TALLIES: Final = Feature(10, "counts and selections of keys at the nodes")

# Nodes before it get an ordinary scan in place of ScanWithTtls. Delete `without_ttls`, and the export's second read.
SCANNED_TTLS: Final = Feature(10, "the TTLs of rows in the page of a scan")

# Clients before it cannot write under a ranked text index, and coordinators before it do not know RequireNewClients.
# Delete the question in `index_builds.text_forms`.
RANKED_TEXT: Final = Feature(10, "ranked text indexes")

# Coordinators before it cannot decode `MapCommand.retired`. Replace `encode_command` by `encode`.
RETIRED_PASSWORDS: Final = Feature(10, "the record of retired passwords")


def older_node(feature: Feature) -> str:
    """Return why a request is not served while the cluster has a process with a protocol before `feature.since`."""
    return f"{feature.text} need protocol {feature.since} everywhere: upgrade all coordinators and nodes first"


def older_coordinator(feature: Feature) -> str:
    """Return why a client does not send a command to a coordinator with a protocol before `feature.since`."""
    return f"{feature.text} needs protocol {feature.since} everywhere: upgrade the coordinators first"
