"""`zkv keys`: lists, makes and replaces the keys of a secured cluster."""

import sys
from pathlib import Path
from typing import Annotated

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.processes.keys_enforce import enforce as enforce_keys
from zkv.cli.processes.keys_enforce import processes_of
from zkv.cli.render import is_terminal, note, show_rows
from zkv.client.runners import run
from zkv.errors import ZkvError
from zkv.monitoring.cluster_state import GATEWAYS_S, state_of, with_gateways
from zkv.monitoring.key_holders import KeyHolder, key_holders
from zkv.net.key_rotation import STEPS, next_ids
from zkv.net.key_rotation import rotate as rotate_keys
from zkv.net.keys import ADMIN_FILE, CLIENT_FILE, NODE_FILE, PROCESS_KEYS, add_client_file, make_key_files

app = typer.Typer(no_args_is_help=True)

_MEANINGS = {
    1: "all files name the next keys",
    2: "all files have the new keys, and still name the old ones",
    3: "the old keys are removed",
}


@app.callback()
def keys() -> None:
    """List, make and replace the keys of a secured cluster."""


@app.command("list")
def list_keys(
    address: o.AddressOption = o.ADDRESS, timeout: o.TimeoutOption = o.TIMEOUT_S, as_json: o.JsonOption = False
) -> None:
    """Show which keys each coordinator, node and gateway has loaded. `zkv keys` does the same.

    The exit code is 1 if the keys of some processes differ or are unknown. Other clients are not listed.

    Example: zkv keys list --json
    """
    with o.connected(address, timeout) as client:
        holders = _holders(client)
    show_rows([holder.row() for holder in holders], as_json=as_json)
    if any(holder.unknown or holder.ids != holders[0].ids for holder in holders):
        note("zkv: the keys of some processes differ or are unknown; the next step of a rotation could cut them off")
        raise typer.Exit(o.FAILED)


def _holders(client: zkv.Client) -> list[KeyHolder]:
    answers = client.status()
    return key_holders(run(client.ask, with_gateways(state_of(answers, client.shard_map())), GATEWAYS_S), answers)


@app.command()
def init(directory: Annotated[Path, typer.Argument(metavar="DIR", help="Directory for the new key files.")]) -> None:
    """Make the keys of a new cluster: for its coordinators and nodes, for administrators, and for users.

    A directory without the file for users gets one. Then restart all processes with the changed file of the nodes.

    Each process and command takes its file by `--keys FILE` or ZKV_KEYS. Only the owner can read the files. Copy them
    over a secure channel such as scp.

    Example: zkv keys init keys
    """
    if not add_client_file(directory):
        make_key_files(directory)
    print(f"{directory / NODE_FILE}    for each coordinator and node")
    print(f"{directory / ADMIN_FILE}   for administrators and gateways: all rights")
    print(f"{directory / CLIENT_FILE}  for clients that log in as a user (see `zkv user --help`)")


@app.command()
def rotate(
    directory: Annotated[Path, typer.Argument(metavar="DIR", help="Directory of `zkv keys init`.")],
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    yes: o.YesOption = False,
) -> None:
    """Replace all keys of a cluster in three steps, while it serves.

    Each call does one step. After each one, copy node.keys to all hosts and restart the processes, one after the other.
    Clients need the files of step 1 before step 2 begins, and those of step 2 before step 3 begins.

    Before steps 2 and 3, the command asks the cluster. A step that would cut off a process needs a confirmation. If the
    keys of a process are unknown, the command warns, and asks only on a terminal.

    Example: zkv keys rotate keys
    """
    _check_next_step(directory, address, timeout, yes=yes)
    step = rotate_keys(directory)
    print(f"step {step} of {STEPS} is done: {_MEANINGS[step]}")
    print(f"Now copy {directory / NODE_FILE} to all hosts, and restart all processes one after the other.")
    if step < STEPS:
        print(
            f"Copy {directory / ADMIN_FILE} and {directory / CLIENT_FILE} to all clients. Then run this command again."
        )


def _check_next_step(directory: Path, address: str, timeout: float, *, yes: bool) -> None:
    """Warn about the processes that the next files would or could cut off. Raises unless the step may be done."""
    ids = next_ids(directory)
    if ids is None:
        return
    key_file = directory / ADMIN_FILE if PROCESS_KEYS.current is None else None
    try:
        with zkv.connect(address, timeout_s=timeout, keys=key_file) as client:
            holders = _holders(client)
    except ZkvError as error:
        holders = [KeyHolder("the cluster at", address, unknown=error.what)]
    unknown = [one for one in holders if one.unknown]
    for one in unknown:
        note(f"zkv: the keys of {one.role} {one.name} are unknown, so this step may cut it off: {one.unknown}")
    cut_off = ", ".join(f"{one.role} {one.name}" for one in holders if one.is_cut_off_by(ids))
    if cut_off:
        note(f"zkv: this step would cut off {cut_off}; first restart each with its present file from {directory}")
    if cut_off or (unknown and is_terminal(sys.stdin)):  # scripts may rotate files where no cluster is reachable
        o.confirm("Do the step anyway?", yes=yes, effect="does the step anyway")


@app.command()
def enforce(
    directory: Annotated[Path, typer.Argument(metavar="DIR", help="Directory of `zkv keys init`.")],
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    yes: o.YesOption = False,
) -> None:
    """End all connections without keys, while the cluster serves.

    All processes must run with `--keys FILE --accept-plain`. The command names those that do not, and the hosts of
    clients without keys. Afterwards the processes ignore --accept-plain.

    Example: zkv keys enforce keys --address 10.0.0.1:7400
    """
    PROCESS_KEYS.use(directory / NODE_FILE)
    with o.connected(address, timeout) as client:
        processes = processes_of(client.shard_map())
    enforce_keys(
        processes,
        lambda hosts: o.confirm(
            f"Disconnect the clients without keys at {', '.join(hosts)}?",
            yes=yes,
            effect=f"disconnects the clients without keys at {', '.join(hosts)}",
        ),
    )
    print(f"All {len(processes)} processes accept only connections with keys. --accept-plain can be removed.")
