"""`zkv health`: check that every shard has a leader and all its copies."""

import time
from typing import Annotated, Final

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.render import print_json
from zkv.cli.status import load_cluster_view
from zkv.errors import Timeout, Unavailable
from zkv.monitoring.problems import missing_parts

_POLL_S: Final = 0.2

WaitOption = Annotated[
    float,
    typer.Option(
        "--wait", metavar="SECONDS", min=0, callback=o.finite, help="Wait this long until nothing is missing."
    ),
]


def health(
    wait: WaitOption = 0.0,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Check that every shard has a leader and all its copies.

    Prints a line for each missing leader or copy. Exit code: 0 if nothing is missing, 1 otherwise, 4 without an answer.

    Example: zkv health --wait 60
    """
    with o.connected(address, timeout) as client:
        missing = wait_until_complete(client, wait)
    if as_json:
        print_json({"healthy": not missing, "missing": missing})
    else:
        print("\n".join(missing) if missing else "healthy: every shard has a leader and all its copies")
    if missing:
        raise typer.Exit(o.FAILED)


def wait_until_complete(client: zkv.Client, wait_s: float) -> list[str]:
    """Return what is missing as soon as that is nothing, or after `wait_s`. Raises Timeout, Unavailable."""
    end = time.monotonic() + wait_s
    while True:
        try:
            missing = list(missing_parts(load_cluster_view(client)))
        except (Timeout, Unavailable):
            if time.monotonic() >= end:
                raise
        else:
            if not missing or time.monotonic() >= end:
                return missing
        time.sleep(_POLL_S)
