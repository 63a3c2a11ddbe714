"""Refuses TTLs of hash fields until `zkv upgrade finish` has run, because gateways of release 0.2.0 misread them.

Two other features wait for that command: `CONFIG SET` refuses keyspace events, and `tree_writes` keeps lists flat.
"""

from typing import Final

from zkv.core.protocol import features
from zkv.gateway.redis.model.missing_rows import MissingIsUpgraded
from zkv.gateway.redis.protocol.replies import RedisError

NO_FIELD_TTLS: Final = features.unfinished_upgrade(features.FIELD_TTLS)


def require_field_ttls(*, is_upgraded: bool, has_asked: bool) -> None:
    """Raise RedisError if fields may not get TTLs, because the cluster's upgrade is not finished.

    The gateway's `is_upgraded` can be out of date. So unless this execution `has_asked` the cluster, the function
    raises MissingIsUpgraded, and the caller asks and runs the command again.
    """
    if not is_upgraded:
        raise RedisError(f"ERR zkv: {NO_FIELD_TTLS}") if has_asked else MissingIsUpgraded(())
