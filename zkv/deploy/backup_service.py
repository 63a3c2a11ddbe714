"""Keeps the unit of the continuous backup up to date, on a host where the operator has enabled or started it."""

import time
from collections.abc import Callable, Iterator
from typing import Final

from zkv.deploy.plan import Plan
from zkv.deploy.units import BACKUPS, unit_name
from zkv.errors import StartError

_UNIT: Final = unit_name(BACKUPS)
_WATCH_S: Final = 15.0  # the first point can take hours, so later failures are left to `zkv health`
_POLL_S: Final = 0.5
_UNAVAILABLE: Final = "4"  # the exit status while the cluster does not answer
_SIGNS_OF_WORK: Final = ("continuing after the point", "a full backup is saved")

Run = Callable[..., str]  # runs a command, and returns its output


def update_backup_service(plan: Plan, run: Run) -> Iterator[str]:
    """Restart the unit if its inputs have changed, note that in `plan.record`, and yield a line for the user.

    Raises StartError if a running service does not come back. One that was failing already stops no installation.
    """
    was_running = _property(run, "ActiveState") == "active"
    if not was_running and _property(run, "UnitFileState") != "enabled":
        return
    if was_running and plan.record.started.get(BACKUPS) == plan.digests[BACKUPS]:
        return
    try:
        run("systemctl", "restart", _UNIT)
        _watch_start(run)
    except StartError as error:
        if was_running:
            raise
        yield f"warning: {error.what}"
        return
    plan.record.started[BACKUPS] = plan.digests[BACKUPS]
    yield f"{'restarted' if was_running else 'started'} {_UNIT}"


def _watch_start(run: Run) -> None:
    """Raise StartError if the process ends at once, unless it only lacks a cluster whose hosts are not all started."""
    journal = ("journalctl", "--output=cat", f"_SYSTEMD_INVOCATION_ID={_property(run, 'InvocationID')}")
    end_s = time.monotonic() + _WATCH_S
    while _property(run, "ActiveState") == "active":
        lines = run(*journal)
        if time.monotonic() > end_s or any(sign in lines for sign in _SIGNS_OF_WORK):
            return
        time.sleep(_POLL_S)
    if _property(run, "ExecMainStatus") != _UNAVAILABLE:
        run("journalctl", "--sync")
        advice = f"see `journalctl -u {_UNIT}`, correct the cause, and repeat this command"
        raise StartError(f"{_UNIT} has ended: {run(*journal, '--lines=1')}", advice=advice)


def _property(run: Run, name: str) -> str:
    return run("systemctl", "show", f"--property={name}", "--value", _UNIT)
