"""Reserves the keys of commands whose commits fail, so that a further attempt finds them unchanged (rule 74).

Each change of a page also changes its metadata row, so only metadata rows are reserved.
"""

from collections.abc import Collection, Sequence
from typing import Final, cast

from zkv.core.client.transactions.reservation import Reservation
from zkv.core.shard.commands import Put
from zkv.documents.meter import each
from zkv.gateway.redis.model.keyspace_event_rows import key_of
from zkv.gateway.redis.model.row_store import Placed, RowAddress, Rows, RowsByAddress, Versions, version_of
from zkv.gateway.redis.model.rows import is_metadata
from zkv.gateway.redis.protocol import limits
from zkv.net import machine

_WAIT_S_MIN: Final = 0.1
_NAME_BYTES: Final = 200  # of a key in a message


class ReservedKeys:
    """Counts the failed commits of one execution, and decides when its next attempts reserve their keys.

    They do so after UNRESERVED_CONFLICTS failures, or after a failure once the execution has taken UNRESERVED_S since
    `began_s`. With `has_watch`, the first failure is never enough: the next attempt mostly finds a watched key changed,
    and ends without a commit.

    `reservation` is that of the present attempt. `lost` counts the commits that have failed in spite of a reservation.
    """

    def __init__(self, rows: Rows, began_s: float, *, has_watch: bool) -> None:
        self.reservation: Reservation | None = None
        self.lost = 0
        self._rows = rows
        self._began_s = began_s
        self._has_watch = has_watch
        self._failures = 0
        self._reserves = False
        self._required: dict[RowAddress, int] = {}
        self._written: set[RowAddress] = set()
        self._changed: RowAddress | None = None

    @property
    def is_held(self) -> bool:
        """Whether the present attempt has got all reservations that it has asked for."""
        return self.reservation is not None and self.reservation.is_held

    @property
    def name(self) -> str:
        """The text that names a contended key in an error message."""
        address = self._changed or next(iter(self._required), None)
        if address is None:
            return "the keys"
        return f"the key {key_of(address.key)[:_NAME_BYTES].decode(errors='replace')!r}"

    def note_failure(self, required: Versions, writes: Sequence[Placed]) -> None:
        """Count a commit that has failed although its rows were freshly loaded, and decide whether to reserve."""
        self._failures += 1
        is_slow = machine.monotonic_s() - self._began_s >= limits.UNRESERVED_S and self._failures > self._has_watch
        self._reserves = is_slow or self._failures >= limits.UNRESERVED_CONFLICTS
        self.lost += self.is_held
        self._required = {one: version for one, version in each(required.items()) if is_metadata(one.key)}
        self._written |= {RowAddress(database, cast(Put, one).key) for database, one in each(writes)}

    def note_load(self, rows: RowsByAddress) -> None:
        """Find among newly loaded rows a key that has changed since the failed commit, for `name`."""
        versions = each(self._required.items())
        self._changed = next(
            (address for address, old in versions if address in rows and version_of(rows[address]) != old),
            self._changed,
        )

    async def reserve(self, addresses: Collection[RowAddress]) -> None:
        """Reserve the keys that are loaded next, if that was decided.

        It waits for other holders only while the command has time left for its reply.
        """
        if not self._reserves:
            return
        if self.reservation is None:
            age_s = machine.monotonic_s() - self._began_s
            self.reservation = Reservation(age_s, max(limits.REQUEST_S - age_s, _WAIT_S_MIN))
        if self.reservation.is_held:
            await self._rows.reserve(
                self.reservation, [address for address in addresses if is_metadata(address.key)], self._written
            )

    def release(self) -> None:
        """End the reservation: the attempt has ended, or must write its keys by another request than its commit."""
        if self.reservation is not None:
            self._rows.release(self.reservation)
            self.reservation = None
