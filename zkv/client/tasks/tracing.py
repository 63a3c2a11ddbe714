"""Continues a trace of OpenTelemetry from `enqueue` into the job."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from importlib import import_module

from zkv.client.tasks.running_job import RunningJob
from zkv.client.tracing import is_in_use, set_failed, span
from zkv.core.apps.queues.endings import Postpone, error_text


def current_headers() -> dict[str, str]:
    """Return the headers that describe the caller's span and baggage."""
    headers: dict[str, str] = {}
    if is_in_use():
        import_module("opentelemetry.propagate").inject(headers)
    return headers


@contextmanager
def continued(headers: dict[str, str], job: RunningJob) -> Iterator[None]:
    """Run the block in a span for this attempt. Its parent is the span that the headers describe."""
    attributes = {
        "messaging.system": "zkv",
        "messaging.operation.type": "process",
        "messaging.destination.name": job.queue,
        "messaging.message.id": job.id,
        "zkv.job.attempt": job.attempt,
    }
    parent = import_module("opentelemetry.propagate").extract(headers)
    with span(f"process {job.task}", "CONSUMER", attributes, parent, is_parent=True) as attempt:
        try:
            yield
        except Postpone:
            raise
        except BaseException as error:
            set_failed(attempt, error, error_text(error))
            with suppress(Exception):  # its `__str__` is the user's code
                attempt.record_exception(error)
            raise
