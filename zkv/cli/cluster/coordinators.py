"""`zkv coordinators`: list, add and remove the coordinators of a cluster."""

import time
from collections.abc import Callable, Mapping
from typing import Annotated

import msgspec
import typer

import zkv
from zkv.cli import options as o
from zkv.cli.progress_lines import ProgressLines
from zkv.cli.render import note, print_json, show_rows
from zkv.cli.units import duration_option
from zkv.core.client.admin import add_coordinator, remove_coordinator
from zkv.core.protocol.cluster_recovery import RECOVERY_ADVICE
from zkv.core.protocol.messages import StatsRequest, StatusAnswer
from zkv.errors import NotPossible, StartError, Timeout, Unavailable
from zkv.net.direct_request import ask_directly, status_timeout_s
from zkv.server.settings import parse_group

app = typer.Typer(invoke_without_command=True)

_POLL_S = 0.2
_WITHIN_S = 60.0
_COLUMNS = ("name", "address", "role", "term", "match", "version", "state")

WaitOption = Annotated[bool, typer.Option("--wait/--no-wait", help="Wait until the change is complete.")]
WithinOption = Annotated[float, duration_option("--within", least=1, help="Maximum time to wait.")]
Row = dict[str, object]
Statuses = Mapping[str, Row | None]


@app.callback()
def coordinators(
    context: typer.Context,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """List the coordinators, or add and remove one.

    A coordinator is `up`, or `silent` after 1.5 s without a message. A `lost` one has come back with another data
    directory, and its member is being replaced. A `leaving` one is being removed.

    Example: zkv coordinators --json
    """
    if context.invoked_subcommand is not None:
        return
    statuses = _statuses(address, timeout)
    leader = _leader(statuses)
    rows = _member_rows(leader or _any_coordinator(statuses), statuses)
    if as_json:
        print_json({"coordinators": rows})
    else:
        show_rows([{name: "" if row[name] is None else row[name] for name in _COLUMNS} for row in rows], as_json=False)
    if leader is None:
        missing = [str(row["name"]) for row in rows if row["state"] != "up"]
        what = f"; missing: {', '.join(missing)}" if missing else ""
        raise Unavailable(f"no coordinator leads{what}", effect="none", advice=f"start them; {RECOVERY_ADVICE}")


@app.command()
def add(
    member: Annotated[
        str, typer.Argument(metavar="NAME=HOST:PORT/PUBLISHPORT", help="Name and addresses, as in `--group`.")
    ],
    wait: WaitOption = True,
    within: WithinOption = _WITHIN_S,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Add a coordinator.

    Start it first, with an empty data directory and all coordinators in `--group`.

    Example: zkv coordinators add c4=10.0.0.4:7400/7401
    """
    try:
        (info,) = parse_group(member)
    except StartError, ValueError:
        raise typer.BadParameter(f"{member!r} is not NAME=HOST:PORT/PUBLISHPORT") from None
    with o.connected(address, timeout) as client:
        client.ask(add_coordinator(info.name, info.address, info.publish)).result()
        if wait:
            _wait(client, within, lambda rows: any(row["name"] == info.name and _is_voter(row) for row in rows))


@app.command()
def remove(
    name: Annotated[str, typer.Argument(metavar="NAME", help="ID of the coordinator.")],
    yes: o.YesOption = False,
    wait: WaitOption = True,
    within: WithinOption = _WITHIN_S,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Remove a coordinator.

    A leader transfers its leadership first. Stop the process afterwards. Prompts for confirmation; without a terminal,
    --yes is required.

    Example: zkv coordinators remove c1 --yes
    """
    o.confirm(f"Remove coordinator {name}?", yes=yes, effect=f"removes coordinator {name}")
    with o.connected(address, timeout) as client:
        # The request succeeds for an unknown name, because removal is idempotent. So check for a misspelt name here.
        if all(row["name"] != name for row in _rows_after_election(client, timeout)):
            raise NotPossible(f"there is no coordinator {name}", advice="see `zkv coordinators`")
        client.ask(remove_coordinator(name)).result()
        if wait:
            _wait(client, within, lambda rows: all(row["name"] != name for row in rows))


def _is_voter(row: Row) -> bool:
    return row["role"] in ("leader", "voter")


def _rows(client: zkv.Client) -> list[Row]:
    """Return a row for each coordinator, as the leader of the latest term reports them. Raises Unavailable."""
    statuses = client.status()
    leader = _leader(statuses)
    if leader is None:
        raise Unavailable("the coordinators have no leader", effect="none")
    return _member_rows(leader, statuses)


def _statuses(address: str, timeout_s: float) -> Statuses:
    """Return the status of every process. Without a shard map, return those of the given coordinators that answer."""
    try:
        with o.connected(address, timeout_s) as client:
            return client.status()
    except Unavailable:
        answers = [
            ask_directly(one.strip(), StatsRequest(1), status_timeout_s(timeout_s)) for one in address.split(",")
        ]
        rows = [msgspec.msgpack.decode(one.metrics, type=Row) for one in answers if isinstance(one, StatusAnswer)]
        if not rows:
            raise
        return {str(row.get("coordinator", "")): row for row in rows}


def _leader(statuses: Statuses) -> Row | None:
    leaders = [row for row in statuses.values() if row and row.get("role") == "coordinator" and row.get("leading")]
    return max(leaders, key=lambda status: int(str(status.get("term", 0))), default=None)


def _any_coordinator(statuses: Statuses) -> Row:
    """Return the status of a coordinator that answers. Raises Unavailable."""
    found = next((row for row in statuses.values() if row and row.get("role") == "coordinator"), None)
    if found is None:
        raise Unavailable("no coordinator answers", effect="none", advice="start the coordinators")
    return found


def _member_rows(reporter: Row, statuses: Statuses) -> list[Row]:
    members = reporter.get("coordinators")
    assert isinstance(members, list)
    rows: list[Row] = []
    for member in members:
        status = statuses.get(str(member["name"])) or {}
        rows.append(member | {"term": status.get("term"), "version": status.get("map_version")})
    return rows


def _rows_after_election(client: zkv.Client, within_s: float) -> list[Row]:
    """Return the rows of the coordinators once they have a leader. Raises Unavailable after `within_s`."""
    end = time.monotonic() + within_s
    while True:
        try:
            return _rows(client)
        except Unavailable:
            if time.monotonic() > end:
                raise
        time.sleep(_POLL_S)


def _wait(client: zkv.Client, within_s: float, is_done: Callable[[list[Row]], bool]) -> None:
    """Poll the rows of the coordinators until `is_done` accepts them. Raises Timeout after `within_s`.

    While the coordinators have no leader, it prints a note and keeps waiting.
    """
    end, lines = time.monotonic() + within_s, ProgressLines()
    while True:
        try:
            if is_done(_rows(client)):
                return
            lines.show("waiting for the coordinators to complete the change")
        except zkv.Unavailable as error:
            note(f"zkv: still waiting: {error.what}")
        if time.monotonic() > end:
            what = f"the change is not complete after {within_s:g} s and continues in the background"
            raise Timeout(what, effect="done")
        time.sleep(_POLL_S)
