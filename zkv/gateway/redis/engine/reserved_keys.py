"""Reserves the keys of commands whose commits fail, so that a further attempt finds them unchanged (rule 74).

Each change of a page also changes its metadata row, so a page is reserved only to get its row with the reply.
"""

import asyncio
from collections.abc import Iterable, Sequence
from math import inf
from typing import Final, cast

from zkv.core.client.transactions.reservation import Reservation
from zkv.core.shard.commands import Put
from zkv.documents.meter import each
from zkv.gateway.redis.model.keyspace_event_rows import key_of
from zkv.gateway.redis.model.row_store import Loaded, Placed, RowAddress, Rows, RowsByAddress, Versions, version_of
from zkv.gateway.redis.model.rows import is_metadata
from zkv.gateway.redis.protocol import limits
from zkv.limits import ROUND_ROWS_MAX, TRANSACTION_OPERATIONS_MAX
from zkv.net import machine

_WAIT_SHARE: Final = 0.25  # of its time so far, for which even a late execution waits for other holders
_RENEWED_SHARE: Final = 2  # of its time so far, for which an execution renews after a load
_NAME_BYTES: Final = 200  # of a key in a message


class ReservedKeys:
    """The reservations of one execution that has had a conflict, or that expects one.

    With `has_watch`, the first failure reserves nothing: the next attempt mostly finds a watched key changed, and ends
    without a commit. Only the reservations that follow a failure are renewed. Until a run has reached its commit, the
    renewals stop when the execution is three times as old as at its last load. So an endless loop loses its turn.

    `reservation` is that of the present attempt. `lost` counts the attempts that have failed in spite of a reservation.
    `changed` has the keys that other writers have changed.
    """

    def __init__(self, rows: Rows, began_s: float, *, has_watch: bool = False) -> None:
        self.reservation: Reservation | None = None
        self.lost = 0
        self.changed: dict[RowAddress, None] = {}
        self._rows = rows
        self._began_s = began_s
        self._has_watch = has_watch
        self._failures = 0
        self._renews_until_s = 0.0
        self._required: Versions = {}
        self._written: set[RowAddress] = set()
        self._renewal: asyncio.TimerHandle | None = None

    @property
    def is_held(self) -> bool:
        """Whether the present attempt has got all reservations that it has asked for."""
        return self.reservation is not None and self.reservation.is_held

    @property
    def name(self) -> str:
        """The text that names a contended key in an error message."""
        address = next(iter(self.changed or self._required), None)
        if address is None:
            return "the keys"
        return f"the key {key_of(address.key)[:_NAME_BYTES].decode(errors='replace')!r}"

    def expect(self, written: Iterable[RowAddress], versions: Versions) -> None:
        """Note the keys that the first attempt will probably write, with their last known versions."""
        self._required, self._written = versions, set(written)

    def note_commit(self) -> None:
        """Note that a run has reached its commit, so that renewals need no further loads."""
        self._renews_until_s = inf

    def note_failure(self, required: Versions, writes: Sequence[Placed]) -> None:
        """Count an attempt that has failed because of another writer."""
        self._failures += 1
        if writes:
            self.note_commit()
        self.lost += self.is_held
        self._required = {one: version for one, version in each(required.items()) if is_metadata(one.key)}
        self._written |= {RowAddress(database, cast(Put, one).key) for database, one in each(writes)}

    def note_load(self, rows: RowsByAddress) -> None:
        """Add to `changed` the newly loaded keys that have another version than before."""
        for address, row in each(rows.items()):
            if address in self._required and version_of(row) != self._required[address]:
                self.changed[address] = None

    async def reserve(self, addresses: Sequence[RowAddress]) -> Loaded | None:
        """Reserve the keys among the rows that are needed next. Returns the rows if they need no load any more."""
        age_s = machine.monotonic_s() - self._began_s
        self._renews_until_s = max(self._renews_until_s, self._began_s + age_s + age_s * _RENEWED_SHARE)
        keys = sorted([address for address in addresses if is_metadata(address.key)])
        if not keys or (self._has_watch and self._failures == 1):
            return None
        if self.reservation is None:
            self.reservation = Reservation(age_s, max(limits.REQUEST_S - age_s, age_s * _WAIT_SHARE))
            self.reservation.keys_max = TRANSACTION_OPERATIONS_MAX
        if len(addresses) <= limits.RESERVED_READ_ROWS_MAX:
            return await self._take(self.reservation, addresses)
        for start in range(0, len(keys), ROUND_ROWS_MAX):
            await self._take(self.reservation, keys[start : start + ROUND_ROWS_MAX])
        return None

    async def _take(self, reservation: Reservation, addresses: Sequence[RowAddress]) -> Loaded | None:
        load = await self._rows.reserve(reservation, addresses, self._written) if reservation.is_held else None
        if self._failures and self._renewal is None:
            self._renewal = asyncio.get_running_loop().call_later(limits.RENEWAL_S, self._renew, reservation)
        return load

    def _renew(self, reservation: Reservation) -> None:
        if reservation.is_held:
            if machine.monotonic_s() < self._renews_until_s:
                self._rows.renew(reservation)
            self._renewal = asyncio.get_running_loop().call_later(limits.RENEWAL_S, self._renew, reservation)

    def release(self) -> None:
        """End the reservation: the attempt has ended, or must write its keys by another request than its commit."""
        if self._renewal is not None:
            self._renewal.cancel()
            self._renewal = None
        if self.reservation is not None:
            self._rows.release(self.reservation)
            self.reservation = None
