"""`zkv diagnose`: write an archive for a bug report. `zkv.monitoring.diagnosis` decides what it says of the cluster."""

import json
import os
import platform
import re
import resource
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from importlib import metadata
from pathlib import Path
from typing import Annotated, Final
from zipfile import ZIP_DEFLATED, ZipFile

import msgspec
import typer

import zkv
from zkv.cli import options as o
from zkv.cli.cluster.status import load_whole_state
from zkv.cli.render import note
from zkv.client.arguments import parse_addresses
from zkv.core.protocol.messages import StatsRequest, StatusAnswer
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.errors import InvalidRequest, Timeout, Unavailable, ZkvError
from zkv.monitoring.diagnosis import HIDDEN, Answers, cluster_files
from zkv.net.direct_request import ask_directly, status_timeout_s
from zkv.storage.data_dir import descriptions_below
from zkv.wire import codec

# Only these variables are shown with their values. Others can have a password, a user or a path.
_PLAIN_VARIABLES: Final = {
    *("ZKV_ACCEPT_PLAIN", "ZKV_BLOCK_CACHE", "ZKV_COPIES_MIB", "ZKV_ENGINE", "ZKV_EXPECT_NODES", "ZKV_FLUSH"),
    *("ZKV_GATEWAY_CACHE", "ZKV_GATEWAY_WORKERS", "ZKV_LEASE_READS", "ZKV_LOG_FORMAT", "ZKV_LOG_LEVEL", "ZKV_NODES"),
    *("ZKV_SLOW_REQUEST_MS", "ZKV_SQL_MEMORY_MB", "ZKV_TRUSTED_NETWORK", "ZKV_WEIGHT", "ZKV_ZONE"),
}


def diagnose(
    file: Annotated[
        Path | None, typer.Argument(metavar="[FILE]", help="New zip file; default: zkv-diagnosis-TIME.zip.")
    ] = None,
    data: Annotated[
        Path | None,
        typer.Option(metavar="DIR", help="Describe this data directory, or those in it; default: `data`, if any."),
    ] = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Write an archive for a bug report, without data or secrets.

    It has versions, settings, health, the shard map and metrics, as far as the processes answer. It has the names and
    addresses of processes, and the names of zones and tables. It has no keys, values, tenants, users or logs.

    Example: zkv diagnose report.zip
    """
    now = datetime.now(UTC)
    file = file or Path(f"zkv-diagnosis-{now:%Y%m%d-%H%M%S}.zip")
    if file.exists():
        raise InvalidRequest(f"{file} exists already", advice="name a new file")
    directories = descriptions_below(data or Path("data"))
    if data is not None and not directories:
        raise InvalidRequest(f"{data} has no data directory that you may read", advice="check the path and the user")
    lacking: list[str] = []
    files = _read_cluster(address, timeout, lacking)
    files["about.json"] = {"time": now.isoformat(timespec="seconds"), "lacking": lacking, **_this_machine()}
    if directories:
        files["directories.json"] = directories
    with ZipFile(file, "x", ZIP_DEFLATED) as archive:
        for name, content in files.items():
            archive.writestr(name, content if isinstance(content, str) else json.dumps(content, indent=1))
    print(f"wrote {file}: {', '.join(sorted(files))}")


def _read_cluster(address: str, timeout_s: float, lacking: list[str]) -> dict[str, object]:
    """Return the files on the cluster. Each step that fails adds a line to `lacking`."""
    answers: Answers = {}
    snapshot = whole = None
    with _step("the shard map", lacking) as errors, o.connected(address, timeout_s) as client:
        snapshot = client.shard_map()
        with _step("the gateways and apps", lacking):
            whole = load_whole_state(client)
            lacking += ["the gateways"] * (whole.gateways is None) + ["the tasks of apps"] * bool(whole.tasks_error)
        with _step("the statuses", lacking):  # last, because `whole` has the log entries that they must have reached
            answers, snapshot = client.status(), client.shard_map()
    if any(isinstance(error, Timeout | Unavailable) for error in errors):
        answers = {one: _status_at(one, status_timeout_s(timeout_s), lacking) for one in parse_addresses([address])}
        note("if some processes run, give their addresses in --address; on a server, add --data")
    return cluster_files(answers, snapshot, whole)


@contextmanager
def _step(part: str, lacking: list[str]) -> Iterator[list[ZkvError]]:
    """Go on after an error, which the yielded list then has. Only the terminal gets its text, which can have a key."""
    errors: list[ZkvError] = []
    try:
        yield errors
    except InvalidRequest:
        raise
    except ZkvError as error:
        errors.append(error)
        lacking.append(f"{part}: {type(error).__name__}")
        note(f"the archive lacks {part}: {error.what}")


def _status_at(address: str, timeout_s: float, lacking: list[str]) -> dict[str, object] | None:
    """Ask one process, which can answer without a shard map. Otherwise note whether its port is open."""
    host, _, port = address.rpartition(":")
    try:
        socket.create_connection((host.strip("[]"), int(port)), timeout_s).close()
        reason = "its port is open, but no status came"
    except OSError as error:
        reason = error.strerror or type(error).__name__
    if isinstance(answer := ask_directly(address, StatsRequest(1), timeout_s), StatusAnswer):
        return msgspec.msgpack.decode(answer.metrics, type=dict[str, object])
    lacking.append(f"{address}: {reason}")
    return None


def _this_machine() -> dict[str, object]:
    variables = {name: value for name, value in sorted(os.environ.items()) if name.startswith("ZKV_")}
    return {
        "zkv": zkv.__version__,
        "protocol": PROTOCOL_VERSION,
        "compiled": not str(codec.__file__).endswith(".py"),
        "python": sys.version,
        "platform": platform.platform(),
        "cpus": os.process_cpu_count(),
        "memory_bytes": os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"),
        "open_files_max": resource.getrlimit(resource.RLIMIT_NOFILE),
        "libraries": _libraries(),
        "variables": {name: value if name in _PLAIN_VARIABLES else HIDDEN for name, value in variables.items()},
    }


def _libraries() -> dict[str, str]:
    """Return the versions of the installed libraries that zkv or one of its extras requires."""
    found = {}
    with suppress(metadata.PackageNotFoundError):  # zkv can run from a folder that is not installed
        for name in sorted({re.split(r"[^\w.-]", one)[0] for one in metadata.requires("zkv") or ()}):
            with suppress(metadata.PackageNotFoundError):
                found[name] = metadata.version(name)
    return found
