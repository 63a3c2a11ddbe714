"""Reads from the annotations of a queue's function what it takes."""

import inspect
from annotationlib import ForwardRef
from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any, get_args, get_origin, get_type_hints

from zkv.client.aio import AsyncClient
from zkv.client.client import Client
from zkv.client.queues.aio import AsyncJob
from zkv.client.queues.blocking import Job
from zkv.client.tasks.definitions import require_no_generator
from zkv.core.client.codecs.annotations import signature_of
from zkv.core.client.codecs.value_codec import codec_for
from zkv.errors import InvalidRequest


class JobFunction:
    """A function whose first parameter takes a job or its value. Another one can take the client.

    Raises InvalidRequest if the worker cannot call it.
    """

    def __init__(self, name: str, function: Callable[..., Any]) -> None:
        require_no_generator(name, function)
        self.function = function
        self.is_async = inspect.iscoroutinefunction(function)
        job_type, client_type = (AsyncJob, AsyncClient) if self.is_async else (Job, Client)
        advice = f"let it take a value or a zkv.{job_type.__name__}, and optionally a zkv.{client_type.__name__}"
        try:
            signature = signature_of(function)
            kinds = _needed_annotations(function, signature)
            self.clients = [parameter for parameter, kind in kinds.items() if kind is client_type]
            signature.bind(None, **dict.fromkeys(self.clients))
        except (NameError, AttributeError) as error:
            what = f"an annotation of {name} cannot be evaluated: {error}"
            raise InvalidRequest(what, advice="import its type outside of `if TYPE_CHECKING`") from error
        except (TypeError, ValueError) as error:
            raise InvalidRequest(f"{name} cannot be called with a job: {error}", advice=advice) from error
        annotation = next(iter(kinds.values()))
        kind = get_origin(annotation) or annotation
        self.takes_job = kind in (Job, AsyncJob)
        if self.takes_job:
            if kind is not job_type:
                raise InvalidRequest(f"{name} cannot take a zkv.{kind.__name__}", advice=advice)
            (annotation,) = get_args(annotation) or (Any,)
        self.codec = codec_for(annotation)


def _needed_annotations(function: Callable[..., Any], signature: inspect.Signature) -> dict[str, Any]:
    """Evaluate the types of the parameters. Those that the worker does not fill may be known only to type checkers."""
    kinds = {name: one.annotation for name, one in signature.parameters.items()}
    for index, one in enumerate(signature.parameters.values()):
        if one.annotation in (None, one.empty):
            continue
        annotated = SimpleNamespace(__annotations__={one.name: one.annotation})
        try:
            kinds |= get_type_hints(annotated, _globals(function), include_extras=True)
        except NameError, AttributeError:
            text = one.annotation.__forward_arg__ if isinstance(one.annotation, ForwardRef) else str(one.annotation)
            if index == 0 or text.removeprefix("zkv.") in ("Client", "AsyncClient"):
                raise
    return kinds


def _globals(function: Any) -> dict[str, Any]:
    function = inspect.unwrap(function)
    if isinstance(function, partial):
        return _globals(function.func)
    if not inspect.isroutine(function):
        function = inspect.unwrap(getattr(function, "__init__" if inspect.isclass(function) else "__call__"))
    return getattr(function, "__globals__", {})
