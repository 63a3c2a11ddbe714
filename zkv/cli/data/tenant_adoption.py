"""`zkv tenants adopt` and `zkv tenants share`: change whether a collection of an app is per tenant."""

from typing import Annotated

import typer

from zkv.cli import options as o
from zkv.cli.data.migrate import CollectionProgress
from zkv.cli.render import show_rows
from zkv.core.apps.start import require_app_name


def adopt(
    app: Annotated[str, typer.Argument(metavar="APP", help="Name of the app.")],
    collections: Annotated[list[str], typer.Argument(metavar="COLLECTION...", help="Its shared collections.")],
    by: Annotated[str, typer.Option("--by", metavar="FIELD", help="The stored field that names the tenant.")],
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Copy shared collections into tenants by a field, and verify the copies.

    Stop all writers first: the command fails if a source changes. It creates the tenants, copies the indexes too, and
    leaves the sources as they are. It can be killed and run again.

    Example: zkv tenants adopt billing --by customer invoices payments
    """
    from zkv.client.migrations import adoption  # the document store takes long to load

    with o.connected(address, timeout) as client:
        adopted = adoption.adopt(client, app, collections, by, CollectionProgress().show)
    show_rows([one._asdict() for one in adopted], as_json=as_json)


def share(
    app: Annotated[str, typer.Argument(metavar="APP", help="Name of the app.")],
    collection: Annotated[str, typer.Argument(metavar="COLLECTION", help="A name that was per_tenant.")],
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Let programs declare a collection as shared that was per_tenant.

    First stop the programs that declare it as per_tenant, and drop it in each tenant. The command moves no documents.
    It takes 10 seconds, until no process relies on the earlier placement.

    Example: zkv tenants share billing plans
    """
    from zkv.client.documents.blocking import run
    from zkv.client.migrations import placements
    from zkv.documents.store.layout.collection import Namespace

    require_app_name(app)
    with o.connected(address, timeout) as client:
        run(client.ask, placements.share(Namespace(app, collection)))
