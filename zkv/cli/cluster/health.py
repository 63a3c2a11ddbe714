"""`zkv health`: check that any one node may stop now."""

import sys
import time
from collections.abc import Callable
from typing import Annotated, Final

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.cluster.status import load_server_state, load_whole_state, note_unchecked_tasks
from zkv.cli.render import print_json
from zkv.cli.units import duration_option
from zkv.core.apps.start import require_app_name
from zkv.errors import Timeout, Unavailable
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.problems import all_missing, find_problems, problems, warnings
from zkv.monitoring.standby import lag_s, role_text

_POLL_S: Final = 0.2
_Failures = Callable[[ClusterState], list[str]]

WaitOption = Annotated[float, duration_option("--wait", help="Wait this long until nothing is missing.")]


def health(
    wait: WaitOption = 0.0,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
    strict: Annotated[bool, typer.Option("--strict", help="Fail for warnings too, as the alerts do.")] = False,
    app: Annotated[str | None, typer.Option("--app", metavar="NAME", help="Check the tasks of only this app.")] = None,
) -> None:
    """Check that any one node may stop now.

    Every shard must have a leader and all its copies, and no copy may lag or be damaged. No coordinator or gateway may
    be down, no disk may be full or hang, and no certificate may have expired. No shard may wait for a move that ends
    its majority in one zone or machine. A table with fewer than three replicas still needs each of its nodes.
    A standby must follow its source.

    Prints a line for each problem, with its remedy. Problems that allow a stop, such as a filling disk, are warnings.
    Exit code: 0 if nothing is missing, 1 otherwise, 4 without an answer.

    Example: zkv health --wait 60
    """
    if app is not None:
        require_app_name(app)
    failures = problems if strict else all_missing
    state = _wait_until_complete(address, timeout, wait, failures, app)
    missing = failures(state)
    others = [] if strict else warnings(state)
    if as_json:
        found = [{"kind": problem.kind.label, "text": problem.line} for problem in find_problems(state)]
        role = {} if state.serves else {"role": state.map.role.kind.name.lower(), "lag_s": lag_s(state)}
        lists = {"missing": missing, "warnings": others, "problems": found, "has_all_tasks": not state.tasks_error}
        print_json({"healthy": not missing, **lists, **role})
    else:
        print("\n".join(missing) if missing else "healthy: every shard has a leader and all its copies", flush=True)
        if state.map.role.is_standby and not missing:
            print(role_text(state), flush=True)
        for warning in others:
            print(f"warning: {warning}", file=sys.stderr)
        note_unchecked_tasks(state)
    if missing:
        raise typer.Exit(o.FAILED)


def _wait_until_complete(
    address: str, timeout_s: float, wait_s: float, failures: _Failures, app: str | None
) -> ClusterState:
    """Return the cluster's state as soon as nothing is missing, or after `wait_s`. Raises Timeout, Unavailable."""
    end = time.monotonic() + wait_s
    while True:
        try:
            with o.connected(address, timeout_s) as client:
                return _state_by(client, end, failures, app)
        except Timeout, Unavailable:
            if time.monotonic() >= end:
                raise
        time.sleep(_POLL_S)


def _state_by(client: zkv.Client, end_s: float, failures: _Failures, app: str | None) -> ClusterState:
    while time.monotonic() < end_s and failures(load_server_state(client)):  # the search of the apps costs more
        time.sleep(_POLL_S)
    while failures(state := load_whole_state(client, app)) and time.monotonic() < end_s:
        time.sleep(_POLL_S)
    return state
