"""The functions that the workers of the tests run. The value of a job says what it does."""

import asyncio
import os
import re
import subprocess
import sys

from pydantic import BaseModel

import zkv


class Order(BaseModel):
    """`name` is the prefix of the job's keys."""

    name: str
    action: str = ""


def _misbehave(action: str) -> None:
    if action == "raise":
        raise ValueError("no route")
    if action == "cancel":  # as when a job awaits a task that was cancelled
        raise asyncio.CancelledError
    if action == "crash":
        os._exit(7)
    if action == "exit":
        sys.exit(3)
    if action == "spin":  # the child has the worker's output open, so a test sees if it survives
        with subprocess.Popen(["sleep", "100"]):
            re.fullmatch("(a+)+b", "a" * 40)


def plain(job: zkv.Job[Order], client: zkv.Client) -> None:
    order = job.value
    client.increment(f"{order.name}/begun")
    _misbehave(order.action)
    if order.action == "wait":
        client.wait(f"{order.name}/go", version=0, timeout_s=100)
    if order.action == "close":
        client.close()
    with client.transaction() as txn:
        txn.increment(f"{order.name}/done")
        job.ack(txn)


async def coroutine(job: zkv.AsyncJob[Order], client: zkv.AsyncClient) -> None:
    order = job.value
    await client.increment(f"{order.name}/begun")
    _misbehave(order.action)
    if order.action == "wait":
        await client.wait(f"{order.name}/go", version=0, timeout_s=100)
    if order.action == "close":
        await client.close()
    async with client.transaction() as txn:
        txn.increment(f"{order.name}/done")
        await job.ack(txn)


def unawaited(order: Order) -> object:
    return asyncio.sleep(0, order)
