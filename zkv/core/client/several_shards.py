"""The error for an atomic batch over several shards. It has its own module, because it must not be compiled."""

from zkv.errors import Unavailable


class SeveralShards(Unavailable):
    """The keys of an atomic batch are not in one shard. A transaction can write them."""
