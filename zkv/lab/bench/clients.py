"""Load through the public clients: asyncio with a task for each slot, sync with a thread for each slot.

A slot is one place for a request in flight: it sends its next request when the last one has its reply.
"""

import asyncio
import os
import threading
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from zkv.client.aio import connect_async
from zkv.client.client import Client
from zkv.errors import ZkvError
from zkv.lab.bench.loops import TIMEOUT_S
from zkv.lab.bench.plan import Plan
from zkv.lab.bench.recorder import LatencyRecorder
from zkv.lab.bench.worker import start
from zkv.lab.bench.workloads import Stream, rows_of

_POLL_S = 0.01


async def async_loop(addresses: str, stream: Stream, plan: Plan, clients: int) -> LatencyRecorder:
    """Run `clients` asyncio clients on one event loop, each with `plan.outstanding` tasks. Return their latencies."""
    connected = [await connect_async(addresses, timeout_s=TIMEOUT_S) for _ in range(clients)]
    calls = [stream.awaitables(client) for client in connected for _ in range(plan.outstanding)]
    recorder = await in_tasks(calls, plan, ZkvError)
    for client in connected:
        await client.close()
    return recorder


def pin_to_one_processor() -> None:
    """Pin the calling thread, and the threads that it starts later, to one processor with the policy SCHED_BATCH.

    The interpreter lock runs one thread at a time anyway, and each switch to another processor costs CPU time. It does
    nothing on a system without these calls.
    """
    if hasattr(os, "sched_setaffinity"):
        os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})
        os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))


def sync_loop(addresses: str, stream: Stream, plan: Plan, clients: int) -> LatencyRecorder:
    """Run `clients` blocking clients, each with `plan.outstanding` threads, and return their latencies."""
    connected = [Client(addresses, timeout_s=TIMEOUT_S) for _ in range(clients)]
    recorder = in_threads([partial(_slot, stream.calls(client), plan) for client in connected] * plan.outstanding)
    for client in connected:
        client.close()
    return recorder


def in_threads(loops: Sequence[Callable[[LatencyRecorder], None]]) -> LatencyRecorder:
    """Run a measurement with a thread for each loop. A loop records its requests until the end time."""
    recorder = start()
    slots = [threading.Thread(target=loop, args=(recorder,)) for loop in loops]
    for slot in slots:
        slot.start()
    while (now := time.perf_counter()) < recorder.end:
        recorder.update(now)
        time.sleep(_POLL_S)
    recorder.stop(now)
    for slot in slots:
        slot.join()
    return recorder


def _slot(call: Callable[[], object], plan: Plan, recorder: LatencyRecorder) -> None:
    clock, end = time.perf_counter, recorder.end
    latencies, errors = recorder.latencies, recorder.errors
    batched = plan.workload.operations > 1
    while (sent_at := clock()) < end:
        try:
            result = call()
        except ZkvError as error:
            errors.append(type(error).__name__)
            continue
        latencies.append(clock() - sent_at)
        if batched:
            recorder.rows += rows_of(result)


async def in_tasks(
    calls: Sequence[Callable[[], Awaitable[object]]], plan: Plan, failure: type[Exception]
) -> LatencyRecorder:
    """Run a measurement with a task that repeats each call. An exception of the type `failure` counts as an error."""
    recorder = start()
    tasks = [asyncio.create_task(_task(call, plan, recorder, failure)) for call in calls]
    while (now := time.perf_counter()) < recorder.end:
        recorder.update(now)
        await asyncio.sleep(_POLL_S)
    recorder.stop(now)
    await asyncio.gather(*tasks)
    return recorder


async def _task(
    call: Callable[[], Awaitable[object]], plan: Plan, recorder: LatencyRecorder, failure: type[Exception]
) -> None:
    clock, end = time.perf_counter, recorder.end
    latencies, errors = recorder.latencies, recorder.errors
    batched = plan.workload.operations > 1
    while (sent_at := clock()) < end:
        try:
            result = await call()
        except failure as error:
            errors.append(type(error).__name__)
            continue
        latencies.append(clock() - sent_at)
        if batched:
            recorder.rows += rows_of(result)
