"""Finds the app of a module, for the commands that need its declarations."""

import os
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, redirect_stdout
from typing import Annotated

import typer

from zkv.client.app import App
from zkv.client.async_app import AsyncApp
from zkv.client.io.socket_loop import target_of
from zkv.client.lazy import addresses_of
from zkv.errors import InvalidRequest
from zkv.worker.user_modules import import_whole

ModuleArgument = Annotated[
    str, typer.Argument(metavar="MODULE[:APP]", help="Module with an app, or one app of a module.")
]


@contextmanager
def app_of_module(context: typer.Context, module: str, address: str) -> Iterator[App]:
    """Return a block with the app, in which what the module prints goes to stderr. Raises InvalidRequest."""
    source = context.get_parameter_source("address")
    wanted: tuple[str, ...] = ()
    if source is not None and source.name == "COMMANDLINE":  # otherwise the module can set it, as dotenv does
        os.environ["ZKV_ADDRESS"] = address
        wanted = target_of((), None)[0]
    with redirect_stdout(sys.stderr):
        app = _load(str(context.info_name), module)
        if wanted and set(wanted).isdisjoint(addresses_of(app.client)):
            what = f"--address does not apply, because the code of app {app.name} names another address"
            raise InvalidRequest(what, advice="remove one of the two")
        with closing(app.client):
            yield app


def _load(command: str, target: str) -> App:
    """Import the module, also from the current directory, and return its app. Raises InvalidRequest.

    The app gets the declarations of the module's other objects with its name and cluster, such as a Django backend's.
    """
    name, colon, attribute = target.partition(":")
    if not all(part.isidentifier() for part in name.split(".")):
        raise InvalidRequest(f"{command} takes MODULE or MODULE:APP, not {target!r}")
    sys.path.insert(0, os.getcwd())
    try:
        variables = vars(import_whole(name))
    except ModuleNotFoundError as error:
        advice = "pass the module that declares the app, without .py, and install it or run the command beside it"
        raise InvalidRequest(f"{name} cannot be imported: {error}", advice=advice) from error
    # `isinstance` would evaluate the module's lazy objects.
    apps: dict[str, App] = {
        key: one.blocking for key, one in variables.items() if issubclass(type(one), App | AsyncApp)
    }
    named = [one for key, one in apps.items() if key == attribute or not colon]
    if not named or not all(_is_same(named[0], one) for one in named):
        what = f"{target} has {'several apps' if named else 'no app'}"
        raise InvalidRequest(what, advice="import the app into that module, and name its variable as MODULE:APP")
    app = named[0]
    for other in dict.fromkeys(apps.values()):
        if other is not app and _is_same(app, other):
            app._declared.include(other._declared)
            app._tasks.by_name = other._tasks.by_name | app._tasks.by_name
    return app


def _is_same(app: App, other: App) -> bool:
    return app.name == other.name and not set(addresses_of(app.client)).isdisjoint(addresses_of(other.client))
