"""Presents the gateways to drivers as one replica set, and elects one of them as its primary.

Every gateway accepts writes, because the cluster orders them. The primary only decides where drivers send writes, so
gateways may briefly disagree about it. Each gateway stores a row with its addresses. The primary stores one more row,
which expires unless it is renewed. Another gateway then takes over with a conditional put.

A member that vanishes stays listed for some minutes, by a further row with a longer TTL. A driver interrupts its writes
to that member only when its monitor times out, and it ends the monitor of a member that is no longer listed.

Addresses that answer as `mongos` are not members, and have a separate row. The primary also does the background work.
So while no member runs, a gateway with only such addresses becomes the primary.
"""

import asyncio
import logging
import re
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from bson import ObjectId

from zkv.client.aio import AsyncClient
from zkv.core.client.retry_policy import is_worth_waiting
from zkv.core.client.scan import VersionedRow
from zkv.documents.store.layout.keys import (
    GATEWAY_LIST,
    GATEWAY_MARK,
    GATEWAY_MEMBERS,
    GATEWAY_ROUTERS,
    GATEWAYS,
    TABLE,
)
from zkv.documents.store.layout.requests import create_table
from zkv.errors import ConditionFailed, NotServing, TableExists, ZkvError
from zkv.gateway.presence import LEAVE_S, Presence, Renewal
from zkv.net import machine

NAME: Final = "rs0"
_PRIMARY: Final = GATEWAYS + b"primary"
_NUMBER_IN_KEY: Final = re.compile(GATEWAY_MARK + b"([0-9a-f]{16})$")
# This is the TTL of the rows that show a running gateway. These rows only direct drivers. The writes of all gateways
# have the same conditions, so two primaries do no harm.
_TTL_S: Final = 6.0
_RENEWAL_S: Final = _TTL_S / 3
_LISTING: Final = Renewal(ttl_s=180.0, every_s=60.0, timeout_s=10.0)
_RETRY_S: Final = 0.5

log = logging.getLogger("zkv")


class Topology(NamedTuple):
    """The members and the primary of the replica set, as one gateway knows them.

    `election` is the version of the primary's row, so it rises with each new primary. It is 0 without a primary.
    """

    hosts: tuple[str, ...]
    primary: str = ""
    election: int = 0
    routers: tuple[str, ...] = ()  # the addresses that answer as `mongos`
    down: tuple[str, ...] = ()  # those of `hosts` that have vanished

    @property
    def election_id(self) -> ObjectId:
        """The `electionId` of `hello`. Drivers ignore a primary whose id is smaller than one that they have seen."""
        return ObjectId(b"\x7f\xff\xff\xff" + self.election.to_bytes(8, "big"))


def topology_of(rows: Iterable[VersionedRow], own: Iterable[str], list_prefix: bytes) -> Topology:
    """Return the topology that the gateways' rows describe. The addresses in `own` are always members."""
    hosts, routers, listed = set(own), list[str](), set[str]()
    primary, election = "", 0
    for row in rows:
        if row.key == _PRIMARY:
            primary, election = row.value.decode(), row.version
        elif row.key.startswith(GATEWAY_MEMBERS):
            hosts.update(row.value.decode().split())
        elif row.key.startswith(GATEWAY_ROUTERS):
            routers += row.value.decode().split()
        elif row.key.startswith(list_prefix):
            listed.add(row.key.removeprefix(list_prefix).decode())
    down = tuple(sorted(listed - hosts))
    return Topology(tuple(sorted(hosts | listed)), primary, election, tuple(sorted(set(routers))), down)


class ReplicaSet:
    """This gateway's membership in the replica set, and the topology that it reports to drivers.

    `addresses` are the gateway's addresses as drivers know them. As the primary, it announces the first one.

    Invariants:

    - The gateway writes the primary's row only on condition of its version.
    - `changes` rises whenever `topology` changes, which wakes each waiting `hello`.

    `process` is a random id of this process. With `changes`, it forms the `topologyVersion` of `hello`.
    `number` is a random number in the keys of its rows, from which the gateway takes the tag of its snapshots.
    `on_join` is called once, with the numbers of the other gateways. Of any two gateways, at least one finds the other.
    """

    def __init__(self, client: AsyncClient, addresses: Sequence[str], routers: Sequence[str] = ()) -> None:
        self.topology = Topology(tuple(sorted(addresses)))
        self.process = ObjectId(machine.token_bytes(12))
        self.changes = 0  # of the topology
        self.may_lead = True  # of the workers at one address, only the first holds the primary's row
        self._client = client
        self._addresses = addresses
        self.number = int.from_bytes(machine.token_bytes(8), "big")
        self.on_join: Callable[[set[int]], None] | None = None
        name = GATEWAY_MARK + b"%016x" % self.number
        rows = {GATEWAY_MEMBERS + name: addresses, GATEWAY_ROUTERS + name: routers}
        values = {key: " ".join(some).encode() for key, some in rows.items() if some}
        self._presence = Presence(client, "mongo", lambda: values, Renewal(_TTL_S, _RENEWAL_S, _RENEWAL_S), TABLE)
        self._list_prefix = GATEWAY_LIST
        self._listing = Presence(client, "mongo", self._list_rows, _LISTING, TABLE)
        self._changed = asyncio.Event()

    @property
    def is_primary(self) -> bool:
        """Whether this process holds the primary's row. Another gateway can announce the same address."""
        return _PRIMARY in self._presence.claims

    async def start(self) -> None:
        """Join the replica set, and follow its changes until `stop`.

        After a temporary error, a background task joins later. Any other error is raised.
        """
        try:
            await self._join()
        except ZkvError as error:
            if not is_worth_waiting(error):
                raise
            log.warning("mongo: waiting for the cluster: %s", error.what)
            self._lead_alone_after(error)
            self._presence.run(self._join_later)

    async def _join_later(self) -> None:
        while True:
            await asyncio.sleep(_RETRY_S)
            try:
                return await self._join()
            except ZkvError as error:
                self._lead_alone_after(error)

    def _lead_alone_after(self, error: ZkvError) -> None:
        """A standby elects no primary. Without one, a driver would wait, and never get the error that says so."""
        if isinstance(error, NotServing) and self._addresses:
            self.set_topology(self.topology._replace(primary=self._addresses[0]))

    def _list_rows(self) -> dict[bytes, bytes]:
        return {self._list_prefix + address.encode(): b"" for address in self._addresses}

    async def _join(self) -> None:
        with suppress(TableExists):
            await self._client.ask(create_table(machine.random))
        # A restored backup can have the list of another cluster, to whose gateways no driver may be sent.
        self._list_prefix = GATEWAY_LIST + f"{(await self._client.shard_map()).cluster}/".encode()
        await self._presence.announce()
        await self._listing.announce()
        rows = await self._presence.read(GATEWAYS)
        topology = topology_of(rows, self._addresses, self._list_prefix)
        if topology.primary in self._addresses:  # the row is left from a process that crashed at this address
            await self._take_over(topology.election)
            rows = await self._presence.read(GATEWAYS)
        await self._apply(rows)
        self._presence.run(lambda: self._presence.follow(GATEWAYS, self._apply))
        self._presence.run(self._presence.keep)
        self._presence.run(self._listing.keep)

    async def stop(self) -> None:
        """Leave the set, so that another gateway becomes the primary at once."""
        self._report_change()
        await self._presence.stop()
        with suppress(ZkvError):  # the rows expire by themselves
            await self._resign()
            await asyncio.gather(self._listing.leave(), self._presence.leave())

    async def wait_for_change(self, changes: int, timeout_s: float) -> None:
        """Wait until the counter `self.changes` differs from `changes`, but at most for `timeout_s`."""
        if self.changes == changes:
            changed = asyncio.ensure_future(self._changed.wait())
            try:
                await asyncio.wait({changed}, timeout=timeout_s)
            finally:
                changed.cancel()

    async def _apply(self, rows: Sequence[VersionedRow]) -> None:
        """Update `topology`, and become the primary if there is none. A mere `mongos` resigns once a member runs."""
        if self.on_join:
            numbers = {int(found[1], 16) for row in rows if (found := _NUMBER_IN_KEY.search(row.key))}
            self.on_join(numbers - {self.number})
            self.on_join = None
        topology = topology_of(rows, self._addresses, self._list_prefix)
        may_be_primary = bool(self._addresses) or topology.hosts == topology.down
        if not may_be_primary:
            await self._resign()
        elif not topology.election:
            await self._take_over(0)
            topology = topology_of(await self._presence.read(GATEWAYS), self._addresses, self._list_prefix)
        self.set_topology(topology)

    def set_topology(self, topology: Topology) -> None:
        """Store the topology if it differs from the last one, and wake each `hello` that waits for a change."""
        if topology == self.topology:
            return
        if topology.primary != self.topology.primary:
            log.info("mongo: the primary of %s is %s", NAME, topology.primary)
        self.topology = topology
        self._report_change()

    def _report_change(self) -> None:
        self.changes += 1
        self._changed.set()
        self._changed = asyncio.Event()

    async def _take_over(self, version: int) -> None:
        """Become the primary if the primary's row still has this version. Version 0 requires that there is no row."""
        if not self.may_lead:
            return
        address = self._addresses[0] if self._addresses else ""
        with suppress(ConditionFailed):  # another gateway was first
            election = await self._client.put(_PRIMARY, address, table=TABLE, if_version=version, ttl_s=_TTL_S)
            self._presence.claims[_PRIMARY] = election

    async def _resign(self) -> None:
        if election := self._presence.claims.pop(_PRIMARY, 0):
            with suppress(ConditionFailed):  # the row has expired
                await self._client.delete(_PRIMARY, table=TABLE, if_version=election, timeout_s=LEAVE_S)
