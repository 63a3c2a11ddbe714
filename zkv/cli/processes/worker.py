"""`zkv worker`: run a function for each job of a queue."""

import asyncio
import os
from typing import Annotated, Any

import typer

from zkv.cli import options as o
from zkv.worker.job_function import load
from zkv.worker.messages import Settings
from zkv.worker.supervisor import Supervisor


def _seconds(meaning: str, least: float = 0) -> Any:
    return typer.Option(metavar="SECONDS", min=least, callback=o.finite, help=meaning)


def worker(
    function: Annotated[str, typer.Argument(metavar="MODULE:FUNCTION", help="Function or coroutine to call.")],
    *,
    queue: Annotated[str, typer.Option(metavar="NAME", help="Queue.")],
    concurrency: Annotated[int, typer.Option(metavar="N", min=1, max=256, help="Jobs that run at a time.")] = 1,
    time_limit: Annotated[float | None, _seconds("End an attempt after this time; default: never.", 0.001)] = None,
    grace: Annotated[float, _seconds("Time for running jobs after SIGTERM; then they are given back.")] = 8,
    burst: Annotated[bool, typer.Option("--burst", help="Exit when no job is ready.")] = False,
    lease: Annotated[float, _seconds("Time after which the jobs of a killed worker are free.", 0.001)] = 30,
    max_attempts: Annotated[int, typer.Option(metavar="N", min=1, help="Failed attempts until a dead letter.")] = 5,
    backoff: Annotated[float, _seconds("Delay before the second attempt; it doubles with each further one.")] = 1,
    table: o.TableOption = "queues",
    address: o.AddressOption = o.ADDRESS,
) -> None:
    """Call a function for each job of a queue until SIGTERM or Ctrl-C.

    The annotation of its first parameter is the codec. If the function raises an exception, the job is retried.

    Example: zkv worker app.tasks:send_mail --queue mail --concurrency 4 --time-limit 60
    """
    os.environ["ZKV_ADDRESS"] = address  # for the runners, and for `zkv.connect()` in the user's module
    settings = Settings(
        function=function,
        queue=queue,
        table=table,
        concurrency=concurrency,
        time_limit_s=time_limit,
        grace_s=grace,
        is_burst=burst,
        lease_s=lease,
        max_attempts=max_attempts,
        backoff_s=backoff,
    )
    asyncio.run(Supervisor(settings, load(function)).run())
