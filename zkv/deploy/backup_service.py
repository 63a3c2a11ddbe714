"""Keeps the units of the continuous backup and of the standby up to date, where the operator uses them."""

import time
from collections.abc import Callable, Iterator
from typing import Final

from zkv.deploy.plan import Plan
from zkv.deploy.units import BACKUPS, STANDBY, unit_name
from zkv.errors import StartError

_WATCH_S: Final = 15.0  # the first point can take hours, so later failures are left to `zkv health`
_POLL_S: Final = 0.5
_UNAVAILABLE: Final = "4"  # the exit status while the cluster does not answer
_SIGNS_OF_WORK: Final = (
    "continuing after the point",
    "a full backup is saved",
    "is a standby",
    "following after the point",
)

Run = Callable[..., str]  # runs a command, and returns its output


def update_backup_services(plan: Plan, run: Run) -> Iterator[str]:
    """Restart each unit whose inputs have changed, note that in `plan.record`, and yield a line for the user.

    Raises StartError if a running service does not come back. One that was failing already stops no installation.
    """
    if _is_running(run, unit_name(BACKUPS)) or _property(run, unit_name(BACKUPS), "UnitFileState") == "enabled":
        yield from _update(plan, run, BACKUPS)
    if _is_running(run, unit_name(STANDBY)):  # it stays enabled after a promotion
        yield from _update(plan, run, STANDBY)


def _update(plan: Plan, run: Run, service: str) -> Iterator[str]:
    unit = unit_name(service)
    was_running = _is_running(run, unit)
    if was_running and plan.record.started.get(service) == plan.digests[service]:
        return
    try:
        run("systemctl", "restart", unit)
        _watch_start(run, unit)
    except StartError as error:
        if was_running:
            raise
        yield f"warning: {error.what}"
        return
    plan.record.started[service] = plan.digests[service]
    yield f"{'restarted' if was_running else 'started'} {unit}"


def _watch_start(run: Run, unit: str) -> None:
    """Raise StartError if the process ends at once, unless it only lacks a cluster whose hosts are not all started."""
    journal = ("journalctl", "--output=cat", f"_SYSTEMD_INVOCATION_ID={_property(run, unit, 'InvocationID')}")
    end_s = time.monotonic() + _WATCH_S
    while _is_running(run, unit):
        lines = run(*journal)
        if time.monotonic() > end_s or any(sign in lines for sign in _SIGNS_OF_WORK):
            return
        time.sleep(_POLL_S)
    if _property(run, unit, "ExecMainStatus") != _UNAVAILABLE:
        run("journalctl", "--sync")
        advice = f"see `journalctl -u {unit}`, correct the cause, and repeat this command"
        raise StartError(f"{unit} has ended: {run(*journal, '--lines=1')}", advice=advice)


def _is_running(run: Run, unit: str) -> bool:
    return _property(run, unit, "ActiveState") == "active"


def _property(run: Run, unit: str, name: str) -> str:
    return run("systemctl", "show", f"--property={name}", "--value", unit)
