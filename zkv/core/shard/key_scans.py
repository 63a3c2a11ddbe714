"""The request for the keys of a Redis database without their values. Protocol version 5."""

from msgspec.structs import astuple

from zkv.core.shard.large_values.read_groups import ScanHeaders


class ScanKeys(ScanHeaders, tag=44, frozen=True, gc=False):
    """As ScanHeaders, but the page has only head rows, and of each value only the type and the time of expiry.

    An older node gets a plain scan in its place. So the client must also accept other rows, and whole values.
    """

    def with_values(self) -> ScanHeaders:
        """The same scan for a node of protocol 4."""
        return ScanHeaders(*astuple(self))
