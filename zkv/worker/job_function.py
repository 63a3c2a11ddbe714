"""Imports the user's function, and reads from its annotations what it takes."""

import inspect
import logging
import os
import sys
import time
from collections.abc import Callable
from importlib import import_module
from typing import Any, Final, TypeVar, get_args, get_origin

from zkv.client.aio import AsyncClient
from zkv.client.async_queues import AsyncJob
from zkv.client.client import Client
from zkv.client.queues import Job, JobAttributes
from zkv.core.client.codecs import codec_for
from zkv.core.client.retry_policy import is_temporary
from zkv.errors import InvalidRequest, ZkvError

T = TypeVar("T")
LOG: Final = logging.getLogger("zkv.worker")
_OUTAGE_PAUSE_S: Final = 0.5


class JobFunction:
    """A function whose first parameter takes a job or its value. Another one can take the client.

    Raises InvalidRequest if the worker cannot call it.
    """

    def __init__(self, name: str, function: Callable[..., Any]) -> None:
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise InvalidRequest(f"{name} is a generator, so a call would not run it", advice="remove its `yield`")
        self._function = function
        self.is_async = inspect.iscoroutinefunction(function)
        job_type, client_type = (AsyncJob, AsyncClient) if self.is_async else (Job, Client)
        advice = f"let it take a value or a zkv.{job_type.__name__}, and optionally a zkv.{client_type.__name__}"
        try:
            signature = inspect.signature(function, eval_str=True)
            self._clients = [one.name for one in signature.parameters.values() if one.annotation is client_type]
            signature.bind(None, **dict.fromkeys(self._clients))
        except (NameError, AttributeError) as error:
            what = f"an annotation of {name} cannot be evaluated: {error}"
            raise InvalidRequest(what, advice="import its type outside of `if TYPE_CHECKING`") from error
        except (TypeError, ValueError) as error:
            raise InvalidRequest(f"{name} cannot be called with a job: {error}", advice=advice) from error
        annotation = next(iter(signature.parameters.values())).annotation
        kind = get_origin(annotation) or annotation
        self._takes_job = kind in (Job, AsyncJob)
        if self._takes_job:
            if kind is not job_type:
                raise InvalidRequest(f"{name} cannot take a zkv.{kind.__name__}", advice=advice)
            (annotation,) = get_args(annotation) or (Any,)
        self.codec = codec_for(annotation)

    def call(self, job: JobAttributes[Any], client: Client | AsyncClient) -> Any:
        """Call the function, and return its result or coroutine."""
        return self._function(job if self._takes_job else job.value, **dict.fromkeys(self._clients, client))


def load(name: str) -> JobFunction:
    """Import MODULE:FUNCTION, also from the current directory. Then set up logging, unless the module has done so."""
    module, _, attribute = name.partition(":")
    if not all(part.isidentifier() for part in (*module.split("."), attribute)):
        raise InvalidRequest(f"a function is named as MODULE:FUNCTION, such as app.tasks:send_mail, not {name!r}")
    sys.path.insert(0, os.getcwd())
    try:
        function = getattr(when_available(lambda: import_module(module)), attribute, None)
    except ModuleNotFoundError as error:
        advice = "install it, or start the worker in the directory that has it"
        raise InvalidRequest(f"{module} cannot be imported: {error}", advice=advice) from error
    if not callable(function):
        raise InvalidRequest(f"module {module} has no function {attribute}")
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(name)s: %(message)s")
    return JobFunction(name, function)


def when_available(connect: Callable[[], T]) -> T:
    """Repeat a call until the cluster answers it, and return its result."""
    while True:
        try:
            return connect()
        except ZkvError as error:
            if not is_temporary(error):
                raise
            LOG.warning("the worker waits for the cluster: %s", error.what)
        time.sleep(_OUTAGE_PAUSE_S)
