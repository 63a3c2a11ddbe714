"""Reserves the keys of commands whose commits fail, so that a further attempt finds them unchanged (rule 74).

Each change of a page also changes its metadata row, so only metadata rows are reserved.
"""

from collections.abc import Collection, Sequence
from typing import Final, cast

from zkv.core.client.transactions.reservation import Reservation
from zkv.core.shard.commands import Put
from zkv.documents.meter import each
from zkv.gateway.redis.model.event_rows import key_of
from zkv.gateway.redis.model.row_store import Placed, RowAddress, Rows, RowsByAddress, Versions, version_of
from zkv.gateway.redis.model.rows import is_metadata
from zkv.gateway.redis.protocol import limits
from zkv.net import machine

_WAIT_S_MIN: Final = 0.1
_NAME_BYTES: Final = 200  # of a key in a message


class ReservedKeys:
    """The failed commits of one execution, which began at `began_s`.

    `has_watch`: the attempt after the first failure reserves nothing, because it mostly ends without a commit.
    `reservation`: that of the present attempt. `lost`: the commits that have failed although they had one.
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
        """Whether the present attempt has got all that it has asked for."""
        return self.reservation is not None and self.reservation.is_held

    @property
    def name(self) -> str:
        """A key that another client has changed, for a message."""
        address = self._changed or next(iter(self._required), None)
        if address is None:
            return "the keys"
        return f"the key {key_of(address.key)[:_NAME_BYTES].decode(errors='replace')!r}"

    def note_failure(self, required: Versions, writes: Sequence[Placed]) -> None:
        """The commit of loaded rows has failed."""
        self._failures += 1
        is_slow = machine.monotonic_s() - self._began_s >= limits.UNRESERVED_S and self._failures > self._has_watch
        self._reserves = is_slow or self._failures >= limits.UNRESERVED_CONFLICTS
        self.lost += self.is_held
        self._required = {one: version for one, version in each(required.items()) if is_metadata(one.key)}
        self._written |= {RowAddress(database, cast(Put, one).key) for database, one in each(writes)}

    def note_load(self, rows: RowsByAddress) -> None:
        """Find a key that has caused the failure."""
        versions = each(self._required.items())
        self._changed = next(
            (one for one, old in versions if one in rows and version_of(rows[one]) != old), self._changed
        )

    async def reserve(self, addresses: Collection[RowAddress]) -> None:
        """These rows are loaded next. The wait for other holders ends with the time for a reply."""
        if not self._reserves:
            return
        if self.reservation is None:
            age_s = machine.monotonic_s() - self._began_s
            self.reservation = Reservation(age_s, max(limits.REQUEST_S - age_s, _WAIT_S_MIN))
        if self.reservation.is_held:
            await self._rows.reserve(
                self.reservation, [one for one in addresses if is_metadata(one.key)], self._written
            )

    def release(self) -> None:
        """The attempt has ended, or it writes its keys by another request than its commit."""
        if self.reservation is not None:
            self._rows.release(self.reservation)
            self.reservation = None
