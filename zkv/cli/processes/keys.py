"""`zkv keys`: makes and replaces the key files of a secured cluster."""

from pathlib import Path
from typing import Annotated

import typer

from zkv.cli import options as o
from zkv.cli.processes.keys_enforce import enforce as enforce_keys
from zkv.cli.processes.keys_enforce import processes_of
from zkv.net.key_rotation import STEPS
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
    """Make and replace the keys of a secured cluster."""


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
def rotate(directory: Annotated[Path, typer.Argument(metavar="DIR", help="Directory of `zkv keys init`.")]) -> None:
    """Replace all keys of a cluster in three steps, while it serves.

    Each call does one step. After each one, copy node.keys to all hosts and restart the processes, one after the other.
    Clients need the files of step 1 before step 2 begins, and those of step 2 before step 3 begins.

    Example: zkv keys rotate keys
    """
    step = rotate_keys(directory)
    print(f"step {step} of {STEPS} is done: {_MEANINGS[step]}")
    print(f"Now copy {directory / NODE_FILE} to all hosts, and restart all processes one after the other.")
    if step < STEPS:
        print(
            f"Copy {directory / ADMIN_FILE} and {directory / CLIENT_FILE} to all clients. Then run this command again."
        )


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
