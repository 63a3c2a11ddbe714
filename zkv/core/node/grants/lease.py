"""The lease of one holder on one shard, with its granted keys, and the bounds of all leases of a node (rule 58)."""

from collections.abc import Iterable
from typing import Final

from zkv import limits
from zkv.core.node.grants.changed_keys import ChangedKeys, prefix_of
from zkv.core.node.pending_requests import ReplyRoute
from zkv.core.shares import share_left

_GRANT_BYTES: Final = 128  # the memory of a grant, beside its key


class GrantCounts:
    """The grants of one node, and its counters. `by_holder` has only holders with keys."""

    def __init__(self) -> None:
        self.by_holder: dict[bytes, int] = {}
        self._bytes_by_holder: dict[bytes, int] = {}
        self.size = 0
        self.granted = 0
        self.invalidations = 0
        self.waited_writes = 0

    def add(self, holder: bytes, key: bytes) -> bool:
        """Count a new grant. Returns False if it would exceed a limit."""
        count, size = self.by_holder.get(holder, 0) + 1, len(key) + _GRANT_BYTES
        own = self._bytes_by_holder.get(holder, 0)
        if count > limits.GRANTS_PER_HOLDER_MAX or size > share_left(own, self.size, limits.GRANT_BYTES_PER_NODE_MAX):
            return False
        self.by_holder[holder], self._bytes_by_holder[holder] = count, own + size
        self.size += size
        return True

    def remove(self, holder: bytes, keys: list[bytes]) -> None:
        """Stop counting these grants of the holder."""
        size = sum(map(len, keys)) + _GRANT_BYTES * len(keys)
        self.size -= size
        own = self._bytes_by_holder.pop(holder, 0) - size
        count = self.by_holder.pop(holder, 0) - len(keys)
        if count:
            self.by_holder[holder], self._bytes_by_holder[holder] = count, own


class Lease:
    """The right of one client, the holder, to serve its granted keys of one shard from its cache.

    It lasts until `end_ms`, or until the holder releases all keys. Invalidations go to `route`.

    - `serials`: the granted keys, each with the serial of its latest read. `top_serial`: the highest of all.
    - `invalidated`: the granted keys that the holder must release, with the time of the first request, oldest first.
    - `is_revoked`: the holder must release all keys.
    """

    def __init__(self, number: int, holder: bytes, route: ReplyRoute, counts: GrantCounts) -> None:
        self.number = number
        self.holder = holder
        self.route = route
        self.end_ms = 0
        self.sent_ms = 0
        self.top_serial = 0
        self.serials: dict[bytes, int] = {}
        self.invalidated: dict[bytes, int] = {}
        self.is_revoked = False
        self._counts = counts
        self._prefixes: set[bytes] | None = None  # at least those of all granted keys; built at the first append

    def grant(self, key: bytes, serial: int) -> bool:
        """Add a key. Returns False if the holder is being asked to release it, or if there is no room."""
        known = self.serials.get(key)
        if key in self.invalidated or (known is None and not self._counts.add(self.holder, key)):
            return False
        self.serials[key] = max(serial, known or 0)
        self.top_serial = max(self.top_serial, serial)
        self._counts.granted += 1
        if self._prefixes is not None:
            self._prefixes.add(prefix_of(key))
            if len(self._prefixes) > 2 * len(self.serials):
                self._prefixes = None
        return True

    def release(self, keys: Iterable[bytes], serial: int) -> None:
        """End the grants of these keys, except those from a later read."""
        ended = [key for key in dict.fromkeys(keys) if self.serials.get(key, serial + 1) <= serial]
        for key in ended:
            del self.serials[key]
            self.invalidated.pop(key, None)
        self._counts.remove(self.holder, ended)

    def end(self) -> None:
        """End all grants."""
        self._counts.remove(self.holder, list(self.serials))

    def keys_in(self, changed: ChangedKeys) -> list[bytes]:
        """The granted keys that the change covers."""
        if changed.cleared:
            return [key for key in self.serials if changed.covers(key)]
        found = [key for key in changed.keys if key in self.serials]
        if changed.prefixes:
            if self._prefixes is None:
                self._prefixes = set(map(prefix_of, self.serials))
            if not self._prefixes.isdisjoint(changed.prefixes):
                found = [key for key in self.serials if changed.covers(key)]
                self._prefixes -= changed.prefixes.difference(map(prefix_of, found))
        return found
