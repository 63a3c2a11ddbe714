"""`zkv upgrade finish`: the last step of an upgrade."""

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.cluster.status import load_whole_state
from zkv.cli.render import print_json
from zkv.monitoring.upgrade_release_checks import require_release

app = typer.Typer(help="Finish an upgrade of the cluster.", no_args_is_help=True)


@app.command()
def finish(
    address: o.AddressOption = o.ADDRESS, timeout: o.TimeoutOption = o.TIMEOUT_S, as_json: o.JsonOption = False
) -> None:
    """Check that all processes run this release.

    The command refuses while a node, a coordinator or a listed gateway runs an older release. It cannot see Python
    clients. It changes nothing, and can be repeated.

    Example: zkv upgrade finish
    """
    with o.connected(address, timeout) as client:
        require_release(load_whole_state(client), zkv.__version__)
    if as_json:
        print_json({"finished": True, "enabled": []})
    else:
        print("The upgrade is finished. All features were already enabled, so nothing was changed.")
