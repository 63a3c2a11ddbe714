"""Lowers the memory budgets of a gateway process that has less memory than they assume."""

from typing import Final

from zkv import limits as shared_limits
from zkv.gateway import limits

_ASSUMED_BYTES: Final = 1_000_000_000
_CODE_BYTES: Final = 100_000_000  # the process needs this much without any work
_LEAST_PART: Final = 0.125


def fit_budgets(allowed_bytes: int) -> None:
    """Scale the budgets to the memory of this process. Call it once, before the gateway serves."""
    part = min(max((allowed_bytes - _CODE_BYTES) / (_ASSUMED_BYTES - _CODE_BYTES), _LEAST_PART), 1.0)
    shared_limits.WORK_BYTES_MAX = int(shared_limits.WORK_BYTES_MAX * part)
    shared_limits.WORK_RESERVE_BYTES = int(shared_limits.WORK_RESERVE_BYTES * part)
    limits.GATEWAY_BYTES_MAX = int(limits.GATEWAY_BYTES_MAX * part)
    limits.CONNECTIONS_SHARE_BYTES = int(limits.CONNECTIONS_SHARE_BYTES * part)
    limits.READ_CACHE_BYTES = int(limits.READ_CACHE_BYTES * part)
