"""`zkv upgrade finish`: the last step of an upgrade."""

from dataclasses import replace

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.cluster.status import load_server_state
from zkv.cli.render import print_json
from zkv.core.client import admin
from zkv.core.protocol import versions
from zkv.core.protocol.new_forms import NEW_FORMS
from zkv.monitoring.upgrade_release_checks import require_release

app = typer.Typer(help="Finish an upgrade of the cluster.", no_args_is_help=True)


@app.command()
def finish(
    address: o.AddressOption = o.ADDRESS, timeout: o.TimeoutOption = o.TIMEOUT_S, as_json: o.JsonOption = False
) -> None:
    """End the way back to the last release, and let the cluster store the forms of this one.

    The command refuses while a node, a coordinator or a listed gateway runs an older release. It cannot see Python
    clients, so upgrade those first: an older one refuses data in a new form. It can be repeated.

    Example: zkv upgrade finish
    """
    with o.connected(address, timeout) as client:
        state = load_server_state(client)
        is_finished = state.map.finished >= versions.PROTOCOL_VERSION  # older gateways may then run
        require_release(replace(state, gateways=[]) if is_finished else state, zkv.__version__)
        client.ask(admin.finish_upgrade()).result()
    enabled = [form.text for form in NEW_FORMS if not form.is_allowed(state.map.finished)]
    if as_json:
        print_json({"finished": True, "enabled": enabled})
    elif enabled:
        print(f"The upgrade is finished, and has enabled {', '.join(enabled)}.")
        print("Now run `zkv migrate` for each app. It also rebuilds the text indexes.")
    else:
        print("The cluster has no unfinished upgrade, so nothing was changed.")
