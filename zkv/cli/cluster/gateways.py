"""`zkv gateways`: list the gateways of a cluster, and forget one that has failed."""

from datetime import UTC, datetime
from typing import Annotated, Final

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.render import print_json, show_rows
from zkv.client.runners import run
from zkv.errors import NotPossible
from zkv.monitoring.durations import human_duration
from zkv.monitoring.gateways import TABLE, Gateway, key_of, read_gateways

app = typer.Typer(invoke_without_command=True)

_SPARE: Final = ("failed logins", "uptime", "connections", "certificate expires", "serves")


@app.callback()
def gateways(
    context: typer.Context,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """List the gateways, or forget one.

    A gateway is `down` after 10 s without a report. A gateway that was stopped normally is not listed.

    Example: zkv gateways --json
    """
    if context.invoked_subcommand is not None:
        return
    with o.connected(address, timeout) as client:
        found = _read(client)
    if as_json:
        print_json({"gateways": [one.row() for one in found]})
    else:
        show_gateways(found)


@app.command()
def forget(
    name: Annotated[str, typer.Argument(metavar="NAME", help="ID of the gateway.")],
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Forget a gateway that is down, so that it is no longer reported as a problem.

    It is listed again if it returns.

    Example: zkv gateways forget web3:7480
    """
    with o.connected(address, timeout) as client:
        gateway = next((one for one in _read(client) if one.report.name == name), None)
        if gateway is None:
            raise NotPossible(f"there is no gateway {name}", advice="see `zkv gateways`")
        if gateway.is_up:
            raise NotPossible(f"gateway {name} is up", advice="stop it with SIGTERM; then it is not listed")
        client.delete(key_of(client.shard_map().cluster, name), table=TABLE)


def show_gateways(found: list[Gateway]) -> None:
    """Print a table of the gateways."""
    show_rows([_cells(one) for one in found], as_json=False, spare=_SPARE)


def _read(client: zkv.Client) -> list[Gateway]:
    return run(client.ask, read_gateways(client.shard_map().cluster))


def _cells(gateway: Gateway) -> dict[str, object]:
    report, expiry_s = gateway.report, gateway.report.certificate_expiry_s
    return {
        "gateway": report.name,
        "state": "up" if gateway.is_up else "down",
        "version": report.version,
        "serves": list(report.addresses),
        "connections": report.connections if gateway.is_up else None,
        "failed logins": report.failed_logins,
        "certificate expires": None if expiry_s is None else f"{datetime.fromtimestamp(expiry_s, UTC):%Y-%m-%d}",
        "uptime": human_duration(report.uptime_s) if gateway.is_up else None,
    }
