"""Runs one attempt of a Django task in a worker, with Django's signals and its care for database connections."""

import os
import socket
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Any, Final

from django.db import connections, reset_queries

from zkv.client.app import App
from zkv.client.tasks.running_job import RunningJob, current_job
from zkv.core.apps.queues.endings import Way, ending_of
from zkv.django.framework import Task, TaskContext, TaskResult, TaskResultStatus, signals
from zkv.django.results import Attempt, AttemptRow, Call, Success, as_json, task_result

_TRACEBACK_CHARACTERS: Final = 20_000  # of its end


def execute(app: App, task: Task, call: Call) -> Success:
    """Call the task of the current job. Its error passes to the worker, which decides how the job ends."""
    job, attempt = current_job(), Attempt(f"{socket.gethostname()}:{os.getpid()}", datetime.now(UTC))
    row = AttemptRow(app, job.id)
    attempts = [*row.before(job.attempt), attempt]
    row.write(attempts)
    running = task_result(task, job.id, TaskResultStatus.RUNNING, call, attempts)
    _send(signals.task_started, running)
    context = [TaskContext(task_result=running)] if task.takes_context else []
    try:
        value = as_json(task.call(*context, *running.args, **running.kwargs))
    except BaseException as error:
        if ending_of(error).way is not Way.POSTPONED:
            _record_failure(attempt, error)
            row.write(attempts)
        if attempt.error_class and job.attempt >= job.max_attempts:
            _send(signals.task_finished, task_result(task, job.id, TaskResultStatus.FAILED, call, attempts))
        raise
    attempt.ended_at = datetime.now(UTC)
    _send(signals.task_finished, task_result(task, job.id, TaskResultStatus.SUCCESSFUL, call, attempts, value))
    return Success(call, attempts, value)


@contextmanager
def closing_old_connections(job: RunningJob) -> Iterator[None]:
    """Treat the database connections around a job as Django does around a request.

    A connection that is in a transaction before the job belongs to a test, and must stay open.
    """
    del job
    reset_queries()
    own = [connection for connection in connections.all() if not connection.in_atomic_block]
    for connection in own:
        connection.close_if_unusable_or_obsolete()
    try:
        yield
    finally:
        for connection in own:
            connection.close_if_unusable_or_obsolete()


def _record_failure(attempt: Attempt, error: BaseException) -> None:
    text = "".join(traceback.format_exception(error))[-_TRACEBACK_CHARACTERS:]
    attempt.ended_at = datetime.now(UTC)
    attempt.error_class = f"{type(error).__module__}.{type(error).__qualname__}"
    attempt.traceback = text.encode(errors="backslashreplace").decode()


def _send(signal: Any, result: TaskResult) -> None:
    """Django logs the error of a receiver. If it were raised, a job that has succeeded would run again."""
    signal.send_robust(type(result.task.get_backend()), task_result=result)
