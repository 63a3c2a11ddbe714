"""The tasks of the project."""

import json
import os
from importlib import import_module

from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connection

import zkv

task = import_module(settings.FRAMEWORK).task


@task
def echo(*args, **kwargs):
    return args, kwargs


@task(backend="dummy", priority=5)
def of_other_backend():
    return None


@task
def parse(text):
    return json.loads(text)


@task
def crash():
    os._exit(7)


@task
def postpone():
    raise zkv.Postpone(600)


@task(backend="retrying", takes_context=True)
def succeed_in(context, attempt):
    if context.attempt < attempt:
        raise KeyError(context.attempt)
    context.task_result.refresh()
    return context.task_result.id, context.task_result.status, context.attempt


@task
def query(sql):
    """Return whether the connection was closed before."""
    was_closed = connection.connection is None
    with connection.cursor() as cursor:
        cursor.execute(sql)
    return was_closed


@task
async def query_async(sql):
    return await sync_to_async(query.func)(sql)
