"""`zkv worker`: run the tasks of an app, or a function for each job of a queue."""

import os
from typing import Annotated, Any

import typer

from zkv.cli import options as o
from zkv.cli.units import duration_option
from zkv.worker.settings import Settings
from zkv.worker.supervisor import run_worker


def _seconds(meaning: str, least: float = 0) -> Any:
    return duration_option(least=least, step="ms", help=meaning)


def _count(meaning: str, most: int | None = None) -> Any:
    return typer.Option(metavar="N", min=1, max=most, help=meaning)


def worker(
    context: typer.Context,
    function: Annotated[
        str, typer.Argument(metavar="MODULE[:NAME]", help="Module with an app, or one app or function of a module.")
    ],
    *,
    queue: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="Queue; repeat it in order of priority. Default for an app: all."),
    ] = None,
    concurrency: Annotated[int | None, _count("Jobs at a time; default: 10 for an app, 1 for a function.", 256)] = None,
    time_limit: Annotated[float | None, _seconds("End an attempt after this time; default: never.", 0.001)] = None,
    grace: Annotated[float, _seconds("Time for running jobs after SIGTERM; then they are given back.")] = 8,
    burst: Annotated[bool, typer.Option("--burst", help="Exit when no job is ready.")] = False,
    lease: Annotated[float, _seconds("Time after which the jobs of a killed worker are free.", 0.001)] = 30,
    max_attempts: Annotated[int, _count("For a function: failed attempts until a dead letter.")] = 5,
    backoff: Annotated[float, _seconds("For a function: delay before the second attempt; it then doubles.")] = 1,
    table: o.TableOption = "queues",
    address: o.AddressOption = o.ADDRESS,
) -> None:
    """Run the tasks of an app, or a function for each job of a queue.

    The worker runs until SIGTERM or Ctrl-C. A job that raises an exception is retried. Without --burst, the worker of
    an app also deletes its expired documents and what was dropped.

    Example: zkv worker shop --queue urgent --queue default --concurrency 4 --time-limit 1m
    """
    os.environ["ZKV_ADDRESS"] = address  # for the runners, and for the clients of the user's module
    sources = {name: context.get_parameter_source(name) for name in context.params}
    settings = Settings(
        target=function,
        queues=tuple(dict.fromkeys(queue or ())),
        table=table,
        concurrency=concurrency,
        time_limit_s=time_limit,
        grace_s=grace,
        is_burst=burst,
        lease_s=lease,
        max_attempts=max_attempts,
        backoff_s=backoff,
        given=tuple(name for name, source in sources.items() if source is not None and source.name == "COMMANDLINE"),
    )
    run_worker(settings)
