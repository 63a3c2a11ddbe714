"""The requests for the keys of a Redis database without their values."""

from zkv.core.shard.commands import Count, ReadGroup, ScanGroup


class ScanKeys(ScanGroup, tag=44, frozen=True, gc=False):
    """As ScanGroup, but the page has only metadata rows, and of each value only the type and the time of expiry.

    Once the page has `enough` rows, it ends with the first row of a further hash slot; 0: it is as long as `limit`.
    """

    enough: Count = 0


class ReadKeys(ReadGroup, tag=45, frozen=True, gc=False):
    """As ReadGroup, but the metadata row of a string ends after its type and its time of expiry."""
