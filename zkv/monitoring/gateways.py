"""Reads the reports through which gateways tell the cluster that they run.

Each gateway regularly writes its report to one row, always with the same TTL. So the remaining TTL gives the age of the
report, without the clock of a gateway or a reader. The row's key contains the id of the cluster, so a restored backup
brings no gateway into another cluster.
"""

from collections.abc import Iterable
from typing import Annotated, Final, NamedTuple

import msgspec

from zkv.core.client import operations as ops
from zkv.core.client.scan import Scan
from zkv.core.client.steps import Steps, Together
from zkv.core.load.ledger import Load
from zkv.core.protocol.addresses import is_loopback
from zkv.errors import NoSuchTable, ZkvError

TABLE: Final = "gateway-settings"
REPORT_S: Final = 3.0  # between two reports
DOWN_S: Final = 10.0  # a gateway without a report for this long is down
KEPT_S: Final = 24 * 3_600.0  # and after this time, it is forgotten
NAME_PATTERN: Final = r"\A[\w.:\[\]-]{1,200}\Z"
_PREFIX: Final = b"status/"
USED_PREFIX: Final = b"used/"  # before the name of each table that a gateway has begun to create for a Redis database
SWEEPER_KEY: Final = b"sweeper/redis"  # names the gateway that sweeps the Redis databases
_READ_MAX: Final = 10_000
_TIME_MAX: Final = 253_402_300_799  # the end of the year 9999
_Count = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]


class GatewayReport(msgspec.Struct, frozen=True):
    """What a gateway regularly writes about itself.

    `addresses` has its listening addresses by protocol. `certificate_expiry_s` is in seconds since 1970. `is_stopped`
    marks the last report of a gateway that has stopped cleanly.
    """

    name: Annotated[str, msgspec.Meta(pattern=NAME_PATTERN)]
    version: str
    addresses: dict[str, tuple[str, ...]]
    uptime_s: _Count = 0
    connections: _Count = 0
    memory_bytes: _Count = 0
    cpu_s: float = 0.0
    failed_logins: _Count = 0
    certificate_expiry_s: Annotated[int, msgspec.Meta(ge=-_TIME_MAX // 100, le=_TIME_MAX)] | None = None
    is_stopped: bool = False
    dropped_log_lines: _Count = 0
    lost_audit_events: _Count = 0
    clock_ahead_s: float = 0.0  # the error of its machine's clock; 0 while the gateway uses that clock
    other_clocks_ahead_s: dict[str, float] = {}  # of the nodes and coordinators that differ from the gateway's time
    refused_certificate: str = ""  # why the gateway does not use the present files of its certificate
    key_ids: str = ""  # see `ProcessKeys.key_ids`
    used_up_limits: dict[str, str] = {}  # for each limit that refuses requests: who holds it, and what helps
    load: list[Load] = []

    def ports(self) -> dict[str, set[tuple[str, bool]]]:
        """Return the gateway's ports by protocol, each with whether it is on loopback.

        `replaced_by` compares them to recognize the successor of a failed gateway.
        """
        return {
            name: {(one.rpartition(":")[2], is_loopback(one)) for one in some} for name, some in self.addresses.items()
        }


class Gateway(NamedTuple):
    """A gateway as a reader sees it.

    It has the last report, the seconds since that report, and the version of the row that holds the report.
    """

    report: GatewayReport
    silent_s: float = 0.0
    row_version: int = 0

    @property
    def is_up(self) -> bool:
        """Whether the gateway has reported recently, which shows that it runs and reaches the cluster."""
        return self.silent_s < DOWN_S

    def row(self) -> dict[str, object]:
        """Return the gateway's line in the output of `zkv gateways`."""
        report = self.report
        present = {"uptime_s": report.uptime_s, "connections": report.connections, "memory_bytes": report.memory_bytes}
        return {
            "id": report.name,
            "state": "up" if self.is_up else "down",
            "silent_s": int(self.silent_s),
            "addresses": report.addresses,
            "version": report.version,
            **(present if self.is_up else dict.fromkeys(present)),
            "failed_logins": report.failed_logins,
            "certificate_expiry_s": report.certificate_expiry_s,
            "refused_certificate": report.refused_certificate or None,
        }


def key_of(cluster: int, name: str) -> bytes:
    """Return the key of the row in TABLE that holds the report of the gateway `name` in this cluster."""
    return _PREFIX + f"{cluster:x}/{name}".encode()


def is_report(table: str, key: bytes) -> bool:
    """Whether a row is bookkeeping of the gateways: a report, or a note on the use or sweep of Redis databases.

    A restore does not write such rows, and regards a table that has only such rows as empty.
    """
    return table == TABLE and key.startswith((_PREFIX, USED_PREFIX, SWEEPER_KEY))


def read_gateways(cluster: int) -> Steps[list[Gateway]]:
    """Read the reports of all gateways that have not stopped cleanly, sorted by name. Raises ZkvError."""
    try:
        pages = yield from Scan(TABLE, prefix=key_of(cluster, ""), limit=_READ_MAX).pages()
    except NoSuchTable:
        return []
    keys = [key for page in pages for key, _, value in page.rows if _running(cluster, key, value)]
    entries = yield Together([ops.get_entry(key, table=TABLE) for key in keys])
    found = []
    for key, entry in zip(keys, entries, strict=True):
        if isinstance(entry, ZkvError):
            raise entry
        if entry is not None and entry.ttl_s is not None and (report := _running(cluster, key, entry.value)):
            found.append(Gateway(report, max(KEPT_S - entry.ttl_s, 0.0), entry.version))
    return found


def replaced_by(new: GatewayReport, uptime_s: float, gateways: Iterable[Gateway]) -> list[Gateway]:
    """Return the failed gateways that a new gateway with another name may have replaced, the last to fail first.

    A candidate has the same ports as the new gateway, and has not reported since before the new gateway started.
    """
    down = [one for one in gateways if not one.is_up and one.silent_s > uptime_s]
    return sorted([one for one in down if one.report.ports() == new.ports()], key=lambda one: one.silent_s)


def _running(cluster: int, key: bytes, value: bytes) -> GatewayReport | None:
    """Decode a report. Returns None if the gateway has stopped cleanly, or if the row is no valid report."""
    try:
        report = msgspec.json.decode(value, type=GatewayReport)
    except ValueError, RecursionError:
        return None
    return report if not report.is_stopped and key == key_of(cluster, report.name) else None
