"""Lets gateways take turns at a key for which they compete.

After a conflict on a key, a gateway reserves it before each commit. The shard's leader then serves the gateways one
after the other. All of this is a hint: each commit still requires the versions of its rows.
"""

from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from zkv.gateway.redis.engine.reserved_keys import ReservedKeys
from zkv.gateway.redis.model.row_store import Loaded, RowAddress, Rows, RowsByAddress, version_of
from zkv.gateway.redis.model.rows import is_metadata
from zkv.gateway.redis.model.used_rows import UsedRows
from zkv.gateway.redis.protocol import limits
from zkv.limits import BATCH_OPERATIONS_MAX
from zkv.net import machine

_KEYS_MAX: Final = 1_000
_PAGES_MAX: Final = 6  # more would not fit the reply to a reservation


class _Contended(NamedTuple):
    """A contended key, with the `version` and the `pages` that this gateway's last commit on it has written.

    A commit over several shards does not report all versions. `version` is then None.
    """

    until_s: float
    version: int | None
    pages: list[RowAddress]


class Turn:
    """The reservation with which an execution on contended keys begins."""

    def __init__(self, reserved: ReservedKeys, addresses: list[RowAddress]) -> None:
        self.reserved = reserved
        self._addresses = addresses
        self._load: Loaded | None = None

    async def wait(self) -> None:
        """Return when the gateway has the turn, or must go on without it."""
        self._load = await self.reserved.reserve(self._addresses)

    def fill(self, used: UsedRows, keys: Iterable[RowAddress]) -> None:
        """Let an execution on these keys use the rows that came with the turn, in place of the gateway's cache."""
        used.recent, used.is_reserved = None, self.reserved.is_held
        if self._load is not None:
            self.reserved.note_load(self._load.rows)
            used.add(self._load._replace(size=0))
            used.is_one_moment = False  # a command can have arrived after the rows were read, so a reply needs a check
        used.wanted = [one for one in dict.fromkeys((*self._addresses, *keys)) if one not in used.loaded]


class Turns:
    """Remembers in `contended` the keys that this gateway writes and that other writers have changed recently."""

    def __init__(self, rows: Rows) -> None:
        self.contended: dict[RowAddress, _Contended] = {}
        self._rows = rows

    def needed_for(self, keys: Collection[RowAddress]) -> Turn | None:
        """Return the turn for which a commit on these keys must wait, or None if none of them is contended."""
        now_s, contended = machine.monotonic_s(), self.contended
        while contended and (len(contended) > _KEYS_MAX or next(iter(contended.values())).until_s <= now_s):
            del contended[next(iter(contended))]
        found = {key: contended[key] for key in keys if key in contended}
        if not found:
            return None
        reserved = ReservedKeys(self._rows, now_s)
        reserved.expect(found, {key: one.version for key, one in found.items() if one.version is not None})
        return Turn(reserved, [*dict.fromkeys([*keys, *[page for one in found.values() for page in one.pages]])])

    def committed(self, changed: Collection[RowAddress], written: RowsByAddress) -> None:
        """Note a commit with a reservation. Other writers had `changed` some keys before it."""
        if len(written) > BATCH_OPERATIONS_MAX:
            return
        pages = [one for one, row in written.items() if row and not is_metadata(one.key)][:_PAGES_MAX]
        for key, row in written.items():
            version = None if row and not row.version else version_of(row)
            if key in changed:
                self.contended.pop(key, None)  # so that the keys stay in the order of `until_s`
                self.contended[key] = _Contended(machine.monotonic_s() + limits.CONTENDED_S, version, pages)
            elif key in self.contended:
                self.contended[key] = _Contended(self.contended[key].until_s, version, pages)
