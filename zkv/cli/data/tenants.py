"""`zkv tenants`: the commands for the tenants of an app."""

import typer

from zkv.cli.data.tenant_adoption import adopt

app = typer.Typer(no_args_is_help=True)


@app.callback()
def tenants() -> None:
    """Manage the tenants of an app.

    Example: zkv tenants adopt billing --by customer invoices
    """


app.command()(adopt)
