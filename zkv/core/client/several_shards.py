"""An error of the router. It has a module of its own, because it must not be compiled."""

from zkv.errors import Unavailable


class SeveralShards(Unavailable):
    """The keys of an atomic batch are not in one shard. A transaction can write them."""
