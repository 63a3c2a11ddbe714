"""The tests that run in the project. `test_backend` gives them a process, because Django's settings are global."""

import asyncio
import json
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime, timedelta
from functools import wraps

import pytest
from django.core.exceptions import ImproperlyConfigured
from django.db import connection, transaction
from django.test import override_settings
from django.utils import timezone
from django.utils.safestring import mark_safe

import zkv
from tests.django_backend import tasks
from tests.django_backend.worker import app
from zkv.core.formats import apps
from zkv.django import TaskBackend, get_app
from zkv.django.framework import InvalidTask, TaskResultDoesNotExist, signals
from zkv.testing import run_jobs

pytestmark = pytest.mark.usefixtures("zkv_client")


def read(result):
    return result.task.get_result(result.id)


@pytest.fixture
def sent() -> Iterator[list[str]]:
    """The status in each signal. The receiver fails in workers."""
    found = []

    def receive(signal, task_result, **_):
        found.append(task_result.status)
        if signal is not signals.task_enqueued:
            raise RuntimeError("a faulty receiver")

    all_signals = signals.task_enqueued, signals.task_started, signals.task_finished
    for signal in all_signals:
        signal.connect(receive, sender=TaskBackend)
    yield found
    for signal in all_signals:
        signal.disconnect(receive, sender=TaskBackend)


def test_the_function_of_a_transaction_cannot_queue_a_job() -> None:
    with pytest.raises(zkv.InvalidRequest, match="outside_transaction"):
        app.transact(lambda _: tasks.echo.enqueue())
    assert run_jobs(app) == 0


def test_a_result_follows_its_job(sent: list[str]) -> None:
    result = tasks.echo.enqueue((1, 2**70), mark_safe("<b>"), call={1: None})
    assert (read(result), result.status, result.attempts) == (result, "READY", 0)
    assert run_jobs(app) == 1
    done = read(result)
    assert done.return_value == [done.args, done.kwargs] == [[[1, 2**70], "<b>"], {"call": {"1": None}}]
    assert result.enqueued_at == done.enqueued_at <= done.started_at == done.last_attempted_at <= done.finished_at
    assert (done.task, done.attempts, done.errors, sent) == (tasks.echo, 1, [], ["READY", "RUNNING", "SUCCESSFUL"])


def test_asyncio() -> None:
    result = asyncio.run(tasks.query_async.aenqueue("select 1"))
    run_jobs(app)
    assert asyncio.run(tasks.query_async.aget_result(result.id)).status == "SUCCESSFUL"


@pytest.mark.parametrize("use_tz", [True, False])
def test_run_after(use_tz: bool) -> None:
    with override_settings(USE_TZ=use_tz):
        times = [timezone.now() + timedelta(minutes=minutes) for minutes in (-10, 10)]
        results = [tasks.echo.using(run_after=time).enqueue() for time in times]
        assert run_jobs(app) == 1
        assert [read(one).status for one in results] == ["SUCCESSFUL", "READY"]
        assert [read(one).task.run_after for one in results] == times


def test_a_failed_job_is_a_dead_letter(sent: list[str]) -> None:
    result, queue = tasks.parse.enqueue("{"), app.queue("tasks:default")
    with pytest.raises(json.JSONDecodeError):
        run_jobs(app)
    assert (read(result).status, sent) == ("FAILED", ["READY", "RUNNING", "FAILED"])
    assert [letter.task for letter in queue.dead_letters()] == ["tests.django_backend.tasks.parse"]
    assert queue.requeue(result.id)
    assert (read(result).status, read(result).finished_at) == ("READY", None)
    run_jobs(app, raises=False)
    for kind in (json.JSONDecodeError, zkv.JobFailed):
        (error,) = read(result).errors
        assert (error.exception_class, "json.loads(text)" in error.traceback) == (kind, True)
        app.client.delete(apps.attempts_key(app.name, result.id), table=apps.TABLE)  # as if it had expired
    assert queue.discard(result.id)
    for job_id in (result.id, "unknown", "", 7):
        with pytest.raises(TaskResultDoesNotExist):
            tasks.parse.get_result(job_id)


def test_retries_and_the_context(sent: list[str]) -> None:
    result = tasks.succeed_in.enqueue(3)
    assert run_jobs(get_app("retrying"), raises=False) == 3
    result.refresh()
    assert result.return_value == [result.id, "RUNNING", 3]
    assert [error.traceback.splitlines()[-1] for error in result.errors] == ["KeyError: 1", "KeyError: 2"]
    assert result.started_at < result.last_attempted_at
    assert sent == ["READY", "RUNNING", "RUNNING", "RUNNING", "SUCCESSFUL"]


def test_a_postponed_job_has_not_failed(sent: list[str]) -> None:
    result = tasks.postpone.enqueue()
    run_jobs(app)
    assert (read(result), sent) == (result, ["READY", "RUNNING"])


def test_a_job_runs_although_its_attempt_cannot_be_recorded(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*args, **kwargs):
        raise zkv.Unavailable("no leader")

    result, retrying = tasks.parse.using(backend="retrying").enqueue("{"), get_app("retrying")
    with monkeypatch.context() as patch:
        for name in ("get", "put"):
            patch.setattr(type(retrying.client), name, refuse)
        run_jobs(retrying, raises=False)
    assert read(result).attempts == 3
    assert "JSONDecodeError" in read(result).errors[-1].traceback


@pytest.mark.parametrize("task", [tasks.query, tasks.query_async])
def test_connections_are_closed_around_jobs(task) -> None:
    connection.ensure_connection()
    first, last = task.enqueue("select 1"), task.enqueue("no SQL")
    run_jobs(app, raises=False)
    assert (read(first).return_value, read(last).status, connection.connection) == (True, "FAILED", None)
    with transaction.atomic():  # as in Django's TestCase
        result = task.enqueue("select 1")
        run_jobs(app)
        assert (read(result).return_value, tasks.query.call("select 1")) == (False, False)
    connection.close()


def test_what_is_not_supported_is_refused() -> None:
    namesake = wraps(tasks.echo.func)(lambda: None)
    for change in ({"priority": 1}, {"queue_name": "other"}, {"run_after": datetime(2030, 1, 1)}, {"func": namesake}):
        with pytest.raises(InvalidTask):
            replace(tasks.echo, **change)
    for value in (timezone.now(), float("nan"), "\ud800"):
        with pytest.raises((TypeError, ValueError)):
            tasks.echo.enqueue(value)
    result = tasks.parse.enqueue("NaN")
    assert (run_jobs(app, raises=False), read(result).errors[0].exception_class) == (1, ValueError)
    for params in ({}, {"OPTIONS": {"app": "a", "retries": 1}}, {"OPTIONS": {"app": "a"}, "QUEUES": []}):
        with pytest.raises(ImproperlyConfigured):
            TaskBackend("other", params)
    with pytest.raises(ImproperlyConfigured):
        get_app("dummy")


def test_other_processes_run_jobs_and_read_results() -> None:
    def python(*words: str) -> str:
        return subprocess.check_output([sys.executable, *words], text=True, timeout=120)

    crashed, plain = tasks.crash.enqueue(), tasks.query_async.enqueue("select 1")
    moved = tasks.of_other_backend.using(backend="default", priority=0, queue_name="mail").enqueue()
    python("-m", "zkv", "worker", "tests.django_backend.worker", "--burst", "--concurrency", "1")
    crashed, plain, moved = map(read, (crashed, plain, moved))
    assert (moved.return_value, moved.task.queue_name, plain.return_value) == (None, "mail", True)
    assert moved.finished_at < crashed.started_at < crashed.finished_at
    assert (crashed.status, crashed.errors[0].exception_class) == ("FAILED", zkv.JobFailed)
    code = f"from zkv.django.framework import *; print(task_backends['default'].get_result('{moved.id}').status)"
    assert python("-m", "django", "shell", "-v0", "-c", code) == "SUCCESSFUL\n"
