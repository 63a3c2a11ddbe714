"""Imports the user's module and connects to the cluster. Both wait for the end of an outage."""

import asyncio
import os
import sys
import time
from collections.abc import Awaitable, Callable
from types import ModuleType

from zkv.client.app import App
from zkv.client.async_app import AsyncApp
from zkv.client.runners import run
from zkv.client.tasks.definitions import AppTasks
from zkv.client.tasks.task import TaskAttributes
from zkv.core.apps.queues.source import OUTAGE_PAUSE_S
from zkv.core.client.retry_policy import is_worth_waiting
from zkv.errors import InvalidRequest, ZkvError
from zkv.worker.app_program import AppProgram
from zkv.worker.job_function import JobFunction
from zkv.worker.log import OutageLog, set_up_logging
from zkv.worker.program import Program
from zkv.worker.queue_program import QueueProgram
from zkv.worker.settings import Settings
from zkv.worker.user_modules import import_whole


def load(settings: Settings) -> Program:
    """Import the target, also from the current directory, and set up logging. Raises InvalidRequest."""
    name, colon, attribute = settings.target.partition(":")
    if not all(part.isidentifier() for part in name.split(".")) or (colon and not attribute.isidentifier()):
        raise InvalidRequest(f"the argument must be MODULE, MODULE:APP or MODULE:FUNCTION, not {settings.target!r}")
    module = _imported(name)
    set_up_logging()
    if not attribute:
        app = _only_app(module)
        return AppProgram(app, settings, needs_upkeep=not app.by_name)
    found = getattr(module, attribute, None)
    if isinstance(found, App | AsyncApp):
        return AppProgram(found._tasks, settings, needs_upkeep=_is_only_for_upkeep(found))
    if isinstance(found, TaskAttributes):
        raise InvalidRequest(f"{attribute} is a task of an app", advice=f"run `zkv worker {name}`")
    if not callable(found):
        raise InvalidRequest(f"module {name} has no function or app {attribute}")
    return QueueProgram(JobFunction(settings.target, found), settings)


def when_available[T](connect: Callable[[], T]) -> T:
    """Repeat a call until the cluster answers it, and return its result."""
    outage = OutageLog()
    while True:
        try:
            return connect()
        except ZkvError as error:
            _require_temporary(error, outage)
        time.sleep(OUTAGE_PAUSE_S)


async def when_available_async[T](connect: Callable[[], Awaitable[T]]) -> T:
    """`when_available` for asyncio."""
    outage = OutageLog()
    while True:
        try:
            return await connect()
        except ZkvError as error:
            _require_temporary(error, outage)
        await asyncio.sleep(OUTAGE_PAUSE_S)


def _require_temporary(error: ZkvError, outage: OutageLog) -> None:
    if not is_worth_waiting(error):
        raise error
    outage.warn("the worker waits for the cluster", error)


def _imported(name: str) -> ModuleType:
    sys.path.insert(0, os.getcwd())
    try:
        return when_available(lambda: import_whole(name))
    except ModuleNotFoundError as error:
        advice = "install it, or start the worker in the directory that contains it"
        if name.endswith(".py"):
            advice = "name it as MODULE or MODULE:FUNCTION, without .py"
        raise InvalidRequest(f"{name} cannot be imported: {error}", advice=advice) from error


def _only_app(module: ModuleType) -> AppTasks:
    """Return the app that the module has, or whose tasks it has. `isinstance` would evaluate its lazy objects."""
    values = list(vars(module).values())
    own = [one for one in values if issubclass(type(one), App | AsyncApp)]
    apps: set[AppTasks] = {one._tasks for one in own}
    apps |= {one._definition.app for one in values if issubclass(type(one), TaskAttributes)}
    served = [app for app in apps if app.by_name] or list({one._tasks for one in own if _is_only_for_upkeep(one)})
    if not served:
        advice = "define them by `@app.task`, or name a function as MODULE:FUNCTION"
        raise InvalidRequest(f"module {module.__name__} has no app with tasks", advice=advice)
    if len(served) > 1:
        what = f"module {module.__name__} has several apps with {'tasks' if served[0].by_name else 'upkeep'}"
        raise InvalidRequest(what, advice="run a worker for each, and name its variable as MODULE:APP")
    return served[0]


def _is_only_for_upkeep(app: App | AsyncApp) -> bool:
    """Whether an app has no tasks, but tenants or a TTL index. Any other one without tasks lacks an import."""
    if app._tasks.by_name:
        return False
    specs = [spec for collection in app._declared.collections().values() for spec in collection.specs]
    if any(app._declared.per_tenant.values()) or any("expireAfterSeconds" in spec for spec in specs):
        return True
    return bool(app._declared.per_tenant) and _has_stored_ttl(app._tasks)


def _has_stored_ttl(app: AppTasks) -> bool:
    """A shared collection of dicts declares no indexes, so only the cluster knows them."""
    from zkv.documents.store.layout.keys import name_key  # the document store takes long to load
    from zkv.documents.store.operations.ttl_indexes import collections_with_ttl

    return bool(when_available(lambda: run(app.blocking().ask, collections_with_ttl(name_key(app.name, "")))))
