"""`zkv upgrade finish`: the last step of an upgrade."""

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.cluster.status import load_whole_state
from zkv.cli.render import print_json
from zkv.core.client import admin
from zkv.core.protocol.settings import OLD_CLIENTS
from zkv.errors import NotPossible
from zkv.monitoring.upgrade_release_checks import require_release

app = typer.Typer(help="Finish an upgrade of the cluster.", no_args_is_help=True)


@app.command()
def finish(
    address: o.AddressOption = o.ADDRESS, timeout: o.TimeoutOption = o.TIMEOUT_S, as_json: o.JsonOption = False
) -> None:
    """Check that all processes run this release, and enable ranked text indexes.

    The command refuses while a node, a coordinator or a listed gateway runs an older release. It cannot see Python
    clients, so upgrade those first: an older one cannot write under a ranked text index. It can be repeated.

    Example: zkv upgrade finish
    """
    with o.connected(address, timeout) as client:
        require_release(load_whole_state(client), zkv.__version__)
        enabled = []
        try:
            client.ask(admin.require_new_clients()).result()
        except NotPossible:
            client.ask(admin.set_settings({OLD_CLIENTS: False})).result()
            enabled.append("ranked text indexes")
    if as_json:
        print_json({"finished": True, "enabled": enabled})
    elif enabled:
        print(f"The upgrade is finished, and has enabled {', '.join(enabled)}.")
    else:
        print("The upgrade is finished. All features were already enabled, so nothing was changed.")
