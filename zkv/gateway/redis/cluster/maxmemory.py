"""`maxmemory` and `maxmemory-policy`. They are stored as the quota of each database's table, for all gateways."""

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from zkv.core.protocol.quotas import VOLATILE_LRU, Quota, WhenFull
from zkv.errors import ZkvError
from zkv.gateway.redis.model.row_store import Rows
from zkv.gateway.redis.model.tables import table_name
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import RedisError

BYTES: Final = b"maxmemory"
POLICY: Final = b"maxmemory-policy"
_POLICIES: Final = {  # a quota that `zkv table set` has made is shown with the first name that fits it
    "noeviction": WhenFull.REFUSE,
    "allkeys-lru": WhenFull.EVICT,
    "allkeys-random": WhenFull.EVICT,
    "volatile-ttl": WhenFull.EVICT_TTL,
    VOLATILE_LRU: WhenFull.EVICT_TTL,
    "volatile-random": WhenFull.EVICT_TTL,
}
_UNITS: Final = {"": 1, "b": 1, "k": 10**3, "kb": 2**10, "m": 10**6, "mb": 2**20, "g": 10**9, "gb": 2**30}
_INFO_S: Final = 0.5  # libraries send INFO when they connect, so it must not wait for a coordinator that is down


class Memory(NamedTuple):
    """The memory settings of one database, and the bytes that it uses."""

    max_bytes: int = 0
    policy: str = "noeviction"
    used_bytes: int = 0


class MaxMemory:
    """Reads and changes the settings. The methods raise ZkvError, except `last_known`."""

    def __init__(self, rows: Rows) -> None:
        self._rows = rows
        self._known: dict[str, Memory] = {}

    async def read(self, database: int, timeout_s: float = limits.REQUEST_S) -> Memory:
        """Ask the coordinator for a database's memory settings and used bytes, and remember those of all databases."""
        found = await self._rows.quotas(timeout_s)
        self._known = {quota.name: Memory(quota.max_bytes, _policy(quota), size) for quota, size in found}
        return self._known.get(table_name(database), Memory())

    async def last_known(self, database: int) -> Memory:
        """Read a database's settings as `read` does, but return the last known ones after an error or 0.5 s."""
        with suppress(ZkvError):
            await self.read(database, _INFO_S)
        return self._known.get(table_name(database), Memory())

    async def change(self, settings: Mapping[bytes, bytes]) -> None:
        """Apply `maxmemory` and its policy from `settings` to all databases. Raises RedisError if invalid."""
        max_bytes = _parse_bytes(settings[BYTES]) if BYTES in settings else None
        policy = settings[POLICY].decode("latin-1").lower() if POLICY in settings else ""
        if POLICY in settings and policy not in _POLICIES:
            raise invalid_setting(POLICY, f"argument(s) must be one of the following: {', '.join(_POLICIES)}")
        when_full = _POLICIES.get(policy)
        await self._rows.set_quotas(max_bytes, when_full, "" if when_full is WhenFull.REFUSE else policy)


def invalid_setting(name: bytes, why: str) -> RedisError:
    """Redis's error for a setting that CONFIG SET cannot change."""
    return RedisError(f"ERR CONFIG SET failed (possibly related to argument '{name.decode(errors='replace')}') - {why}")


def _parse_bytes(text: bytes) -> int:
    found = re.fullmatch(r"([0-9]{1,19})([kmg]?b?)", text.decode("latin-1").lower())
    if found is None or int(found[1]) * _UNITS[found[2]] >= 2**63:
        raise invalid_setting(BYTES, "argument must be a memory value")
    return int(found[1]) * _UNITS[found[2]]


def _policy(quota: Quota) -> str:
    names = [name for name, when_full in _POLICIES.items() if when_full is quota.when_full]
    return quota.label if quota.label in names else names[0]
