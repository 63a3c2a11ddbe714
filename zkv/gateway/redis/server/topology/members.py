"""The gateways that serve in one mode. Each has a row with a TTL, and follows those of the others."""

from collections.abc import Callable, Sequence
from contextlib import suppress

from zkv.client.aio import AsyncClient
from zkv.core.client.scan import VersionedRow
from zkv.errors import ZkvError
from zkv.gateway.presence import Presence, Renewal
from zkv.gateway.redis.server.topology.modes import Address, Membership


class Members:
    """Keeps this gateway's membership rows alive, and follows the rows of the other gateways in the same mode."""

    def __init__(self, client: AsyncClient, mode: str, ttl_s: float) -> None:
        self._prefix = f"{mode}/".encode()
        self._rows: dict[bytes, bytes] = {}
        self._presence = Presence(client, "redis", self._rows.copy, Renewal(ttl_s, ttl_s / 4, ttl_s))
        self._observers: list[Callable[[Membership], None]] = []
        self._is_listed = False

    def add(self, address: Address, data: Address, on_membership: Callable[[Membership], None]) -> None:
        """Add an address that serves its data at `data`. `on_membership` gets all members after each read."""
        self._rows[self._prefix + str(address).encode()] = str(data).encode()
        self._observers.append(on_membership)

    def is_current(self) -> bool:
        """Whether this gateway reaches the cluster, and found its own rows in the last list of members."""
        return self._is_listed and self._presence.is_current()

    async def start(self) -> None:
        """Write this gateway's rows, read the members, and start the tasks that renew the rows and follow changes.

        If the cluster does not answer, those tasks join later.
        """
        if not self._rows:
            return
        with suppress(ZkvError):
            await self._presence.announce()
            await self._apply(await self._presence.read(self._prefix))
        self._presence.run(self._presence.keep)
        self._presence.run(lambda: self._presence.follow(self._prefix, self._apply))

    async def stop(self) -> None:
        """End the tasks, and delete this gateway's rows, so that the others need not wait for their TTL."""
        await self._presence.stop()
        await self._presence.leave()

    async def _apply(self, rows: Sequence[VersionedRow]) -> None:
        found = {row.key: row.value for row in rows}
        self._is_listed = self._rows.keys() <= found.keys()
        named = {key.removeprefix(self._prefix).decode(): data.decode() for key, data in (found | self._rows).items()}
        for observer in self._observers:
            observer({Address.parse(name): Address.parse(named[name]) for name in sorted(named)})
