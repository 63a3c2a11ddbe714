"""`zkv upgrade finish`: the last step of an upgrade."""

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.cluster.status import load_whole_state
from zkv.cli.render import print_json
from zkv.core.client import admin
from zkv.core.protocol.features import ENABLED_BY_FINISH
from zkv.monitoring.upgrade_release_checks import is_outstanding, require_release

app = typer.Typer(help="Finish an upgrade of the cluster.", no_args_is_help=True)


@app.command()
def finish(
    address: o.AddressOption = o.ADDRESS, timeout: o.TimeoutOption = o.TIMEOUT_S, as_json: o.JsonOption = False
) -> None:
    """Check that all processes run this release, and enable the features that wait for that.

    The command refuses while a node, a coordinator or a listed gateway runs an older release. It cannot see Python
    clients, or gateways of release 0.2.0: upgrade those first. Enabled features cannot be turned off again. A cluster
    that 0.3.0 or a later release has created has them from its start. The command can be repeated.

    Example: zkv upgrade finish
    """
    with o.connected(address, timeout) as client:
        state = load_whole_state(client)
        require_release(state, zkv.__version__)
        client.ask(admin.finish_upgrade()).result()
    enabled = [feature.text for feature in ENABLED_BY_FINISH] if is_outstanding(state) else []
    if as_json:
        print_json({"finished": True, "enabled": enabled})
    elif enabled:
        print("The upgrade is finished. These are now possible:", *enabled, sep="\n- ")
        print("There is no way back: gateways and document clients of release 0.2.0 must not use this cluster again.")
    else:
        print("The upgrade is finished. All features were already enabled, so nothing was changed.")
