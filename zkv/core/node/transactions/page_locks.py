"""Decides which locks a page of a scan waits for: only those in the range that it covers (rule 32)."""

from msgspec import structs

from zkv.core.formats.queues import is_in_section
from zkv.core.shard.commands import Page, ScanGroup
from zkv.core.shard.key_counts import CountKeys
from zkv.core.shard.key_reads import ScanKeys
from zkv.core.shard.key_tallies import TallyKeys
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.transactions.records import TransactionId


def with_holders(machine: ShardStateMachine, group: ScanGroup, page: Page) -> tuple[Page, set[TransactionId]]:
    """Return the page to send, and the transactions whose outcome it must wait for.

    A page of a queue ends before its first locked key if a record precedes that, and then waits for nothing. Otherwise
    a worker would wait for a moment at which no transaction adds a job, which may never come.
    """
    holders = machine.transactions.read_holders(covered(group, page))
    if (
        not holders
        or group.reverse
        or type(group) in (CountKeys, ScanKeys, TallyKeys)
        or not is_in_section(group.start)
    ):
        return page, holders
    locked = machine.transactions.first_written(holders, group.start)
    rows = tuple([row for row in page.rows if machine.partition(row[0]) < locked])
    if not rows:
        return page, holders
    return structs.replace(page, rows=rows, more=True, resume=locked), set()


def covered(group: ScanGroup, page: Page) -> ScanGroup:
    """Return the request without the part of its range that is left to later pages."""
    if not page.more or type(group) is CountKeys:
        return group
    return structs.replace(group, start=page.resume) if group.reverse else structs.replace(group, end=page.resume)
