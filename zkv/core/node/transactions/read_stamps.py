"""Adds a stamp to the leader's reply to a read of a transaction (rule 88).

A row that has expired is absent before it is deleted, and no version marks that moment. So the stamp of a reply that
`hides_expired` rows holds only for the moment of the read.
"""

from collections.abc import Iterable
from typing import Final

from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.node.transactions.page_locks import covered
from zkv.core.shard.commands import Page
from zkv.core.shard.grants.reservations import Reserved
from zkv.core.shard.key_layout import ROW_HEADER_BYTES, VERSION_BYTES
from zkv.core.shard.key_tallies import TallyKeys
from zkv.core.shard.recent_deletions import RecentDeletions
from zkv.core.shard.stamped_reads import (
    StampedPage,
    StampedRead,
    StampedReserved,
    StampedScan,
    StampedValues,
)
from zkv.core.shard.state_machine import ShardStateMachine

Host = MultiRaft[ShardStateMachine]
_NO_FLAGS: Final = bytes(ROW_HEADER_BYTES - VERSION_BYTES)


def stamped_values(
    host: Host, machine: ShardStateMachine, group: StampedRead, rows: list[bytes | None], *, hides_expired: bool
) -> StampedValues:
    """Return the reply for rows that were just read from the engine."""
    stamp = None
    if machine.is_stored():
        deletions = _deletions_of(host, machine)
        since = deletions.last_of(_absent(machine, zip(group.keys, rows, strict=True))) if None in rows else 0
        stamp = deletions.stamp(machine.counter, machine.counter + 1 if hides_expired else since)
    if not group.has_values:
        rows = [row and row[:VERSION_BYTES] + _NO_FLAGS for row in rows]
    return StampedValues(group.id, tuple(rows), -1, stamp)


def stamped_page(
    host: Host, machine: ShardStateMachine, group: StampedScan | TallyKeys, page: Page, *, hides_expired: bool
) -> StampedPage:
    """Return the reply for a page that was just read from the engine."""
    stamp = None
    if machine.is_stored():
        deletions, span = _deletions_of(host, machine), covered(group, page)
        since = machine.counter + 1 if hides_expired else deletions.last_in(span.start, span.end)
        stamp = deletions.stamp(machine.counter, since)
    has_values = isinstance(group, TallyKeys) or group.has_values
    rows = page.rows if has_values else tuple([(key, version, b"") for key, version, _ in page.rows])
    return StampedPage(page.id, rows, page.more, page.resume, -1, stamp)


def stamped_reservation(host: Host, machine: ShardStateMachine, reply: Reserved) -> Reserved:
    """Return the reply for rows that were read with all applied changes."""
    if not reply.rows or machine.rows.changed:  # the deletions of an unfinished turn are not remembered yet
        return reply
    deletions = _deletions_of(host, machine)
    stamp = deletions.stamp(machine.counter, deletions.last_of(_absent(machine, reply.rows)))
    return StampedReserved(reply.id, reply.is_held, reply.rows, stamp)


def _deletions_of(host: Host, machine: ShardStateMachine) -> RecentDeletions:
    if machine.rows.deletions is None:
        machine.rows.deletions = RecentDeletions(host.rng.randrange(1, 2**62), machine.counter)
    return machine.rows.deletions


def _absent(machine: ShardStateMachine, rows: Iterable[tuple[bytes, bytes | None]]) -> list[bytes]:
    return [machine.partition(key) for key, row in rows if row is None]
