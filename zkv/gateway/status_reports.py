"""Reports this gateway to its cluster, so that `zkv status` and the metrics notice when it fails."""

import logging
import re
import socket
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final
from weakref import WeakKeyDictionary

import msgspec

from zkv import __version__
from zkv.client.aio import AsyncClient
from zkv.client.runners import run_async
from zkv.core.cluster_clock import ClusterClock
from zkv.errors import ConditionFailed, NoSuchTable, StartError, ZkvError
from zkv.gateway.access.access import Access
from zkv.gateway.listeners import ANY_ADDRESS
from zkv.gateway.presence import LEAVE_S, Presence, Renewal
from zkv.gateway.request_metrics import METRICS
from zkv.gateway.service import Listener
from zkv.monitoring import gateways
from zkv.monitoring.gateways import TABLE, GatewayReport
from zkv.net import machine
from zkv.net.keys import PROCESS_KEYS
from zkv.server.logs import dropped_log_lines, report_left_out_lines
from zkv.server.metrics import memory_bytes

log = logging.getLogger("zkv")

# by the client of each running gateway
REPORTERS: Final["WeakKeyDictionary[AsyncClient, Reporter]"] = WeakKeyDictionary()
_UNSPECIFIC: Final = (*ANY_ADDRESS, "127.0.0.1", "localhost", "[::1]")


def gateway_name(given: str | None, listeners: Mapping[str, Sequence[Listener]]) -> str:
    """Return the name from `--id`, or else the gateway's first address. Raises StartError.

    A loopback or wildcard host is the same on every machine, so the machine's host name replaces it.
    """
    host, port = next(address for some in listeners.values() for address in some)
    if given is None:
        return re.sub(r"[^\w.:\[\]-]", "-", f"{socket.gethostname() if host in _UNSPECIFIC else host}:{port}")[-200:]
    if not re.match(gateways.NAME_PATTERN, given):
        raise StartError(f"{given!r} cannot name a gateway", advice="give --id 1 to 200 letters, digits, _ . : or -")
    return given


class Reporter:
    """Writes this gateway's report to the settings table at regular intervals.

    A gateway keeps serving while its report cannot be written. A gateway that starts under a new name deletes the
    report of at most one failed gateway, which it replaces.
    """

    def __init__(
        self, client: AsyncClient, cluster: int, name: str, listeners: Mapping[str, Sequence[Listener]], access: Access
    ) -> None:
        self._client = client
        self._cluster = cluster
        self._name = name
        self._key = gateways.key_of(cluster, name)
        self._addresses = {protocol: tuple(map(str, some)) for protocol, some in listeners.items()}
        self._access = access
        self._began_s = machine.monotonic_s()
        renewal = Renewal(gateways.KEPT_S, gateways.REPORT_S, gateways.REPORT_S)
        self._presence = Presence(client, "status", lambda: {self._key: msgspec.json.encode(self.report())}, renewal)
        self.clock: ClusterClock | None = None
        self._may_replace = False

    def report(self) -> GatewayReport:
        """Build a report of this gateway's current state, such as uptime and memory, without writing it."""
        certificate, audit = self._access.options.certificate, self._access.options.audit
        return GatewayReport(
            self._name,
            __version__,
            self._addresses,
            uptime_s=int(machine.monotonic_s() - self._began_s),
            connections=sum(one.connections for one in METRICS.values()),
            load=self._access.connections.load.report(),
            memory_bytes=memory_bytes(),
            cpu_s=round(time.process_time(), 3),
            failed_logins=self._access.logins.refused,
            certificate_expiry_s=certificate.expiry_s() if certificate is not None else None,
            used_up_limits=self._access.connections.used_up(),
            refused_certificate=certificate.refusal if certificate is not None else "",
            key_ids=PROCESS_KEYS.key_ids(),
            dropped_log_lines=dropped_log_lines(),
            lost_audit_events=audit.lost if audit is not None else 0,
            clock_ahead_s=round(self.clock.ahead_s, 3) if self.clock is not None else 0.0,
            other_clocks_ahead_s=self.clock.others_ahead_s if self.clock is not None else {},
        )

    def start(self) -> None:
        """Register this reporter in REPORTERS, and start the task that writes the report until `stop`."""
        REPORTERS[self._client] = self
        self._presence.run(self._run)

    async def stop(self) -> None:
        """End the periodic reports, and write a last one that marks the gateway as stopped.

        The row stays, so that the next start under this name replaces no other gateway. A failure is only logged.
        """
        if REPORTERS.pop(self._client, None) is None:
            return
        await self._presence.stop()
        last = msgspec.json.encode(msgspec.structs.replace(self.report(), is_stopped=True))
        try:
            await self._client.put(self._key, last, table=TABLE, ttl_s=gateways.KEPT_S, timeout_s=LEAVE_S)
        except NoSuchTable:
            return
        except ZkvError as error:
            log.warning("cannot report the stop, so `zkv status` may show %s as down: %s", self._name, error.what)

    async def _run(self) -> None:
        with suppress(ZkvError):  # the renewal repeats it, and logs a failure
            with suppress(NoSuchTable):
                self._may_replace = await self._client.get_entry(self._key, table=TABLE) is None
            await self._presence.announce()
            await self._replace()
        await self._presence.keep(self._after_renewal)

    async def _after_renewal(self) -> None:
        report_left_out_lines()
        await self._replace()

    async def _replace(self) -> None:
        """If this gateway's name is new, delete the report of one failed gateway that it replaces.

        A failed gateway counts as down only after DOWN_S. So the search is repeated for that long after the start.
        """
        if not self._may_replace:
            return
        is_last_look = machine.monotonic_s() - self._began_s > gateways.DOWN_S
        known = await run_async(self._client.ask, gateways.read_gateways(self._cluster))
        for old in gateways.replaced_by(self.report(), machine.monotonic_s() - self._began_s, known):
            self._may_replace = False  # also if the outcome is unknown: one gateway must not hide two
            key = gateways.key_of(self._cluster, old.report.name)
            try:
                await self._client.delete(key, table=TABLE, if_version=old.row_version)
            except ConditionFailed:  # it is back, or another gateway has replaced it
                self._may_replace = True
            else:
                log.info("this gateway replaces %s, which is down", old.report.name)
                return
        self._may_replace = self._may_replace and not is_last_look
