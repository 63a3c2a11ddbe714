"""`zkv bench peers`: compare zkv with etcd and Redis Cluster, if they are installed."""

from collections.abc import Sequence
from typing import Annotated

import msgspec
import typer

from zkv.cli import options as o
from zkv.cli.render import note, print_json, show_table
from zkv.cli.units import duration_option, size_option
from zkv.lab.bench.peers import stores
from zkv.lab.bench.peers.result import PeerResult, in_rounds
from zkv.lab.bench.peers.stores import StoreName
from zkv.lab.bench.plan import Plan, Shell, Workload

_WORKLOADS = (Workload.put, Workload.get, Workload.a, Workload.transaction)
_IN_FLIGHT: dict[Workload, tuple[int, ...]] = {Workload.put: (1, 64, 256), Workload.get: (1, 64, 256)}
_TRANSACTIONAL = (StoreName.zkv, StoreName.interpreted, StoreName.etcd)  # over any keys
_TITLES = {
    StoreName.interpreted: "interpreted",
    StoreName.sharded_redis: "Redis, 3 primaries",
    StoreName.durable_redis: "Redis, 1 primary",
    StoreName.redis: "Redis, no fsync",
}


def peers(
    workload: Annotated[
        list[Workload] | None, typer.Option(help="Measure only this workload; can be repeated.")
    ] = None,
    outstanding: Annotated[
        list[int] | None, typer.Option("--outstanding", metavar="N", min=1, help="Requests in flight; can be repeated.")
    ] = None,
    store: Annotated[list[StoreName] | None, typer.Option(help="Measure only this store; can be repeated.")] = None,
    rounds: Annotated[
        int, typer.Option("--turns", metavar="N", min=1, help="Rounds of each measurement; the median counts.")
    ] = 1,
    seconds: Annotated[float, duration_option("--seconds", least=0.1, help="Duration of each measurement.")] = 2.0,
    keys: Annotated[int, typer.Option("--keys", metavar="N", min=1, help="Number of distinct keys.")] = 10_000,
    value_bytes: Annotated[int, size_option("--value-bytes", help="Size of each value.")] = 100,
    as_json: o.JsonOption = False,
) -> None:
    """Compare zkv with etcd and Redis Cluster.

    All stores run on this machine and are measured in rounds. zkv has three nodes, a table with the default number of
    shards and the asyncio client. Stores that are not installed are skipped with a message. A full run with --turns 5
    takes about 15 minutes.

    Example: zkv bench peers --workload put --outstanding 64 --turns 5
    """
    if any(kind.operations > 1 for kind in workload or ()):
        raise typer.BadParameter("the other stores are measured with single keys and transactions only")
    plans = [
        Plan(
            workload=kind,
            outstanding=count,
            seconds=seconds,
            warmup=0.5,
            keys=keys,
            value_bytes=value_bytes,
            shell=Shell.aio,
            shards=0,
        )
        for kind in workload or _WORKLOADS
        for count in outstanding or _IN_FLIGHT.get(kind, (64,))
    ]
    missing = stores.missing()
    wanted = store or list(StoreName)
    for name in wanted:
        if name in missing:
            note(f"skipping {name}: {missing[name]}")
    results: list[PeerResult] = []
    with stores.running([name for name in wanted if name not in missing], plans[0]) as running:
        for plan in plans:
            note(f"{plan.workload}, {plan.outstanding} outstanding")
            able = [one for one in running if plan.workload is not Workload.transaction or one.name in _TRANSACTIONAL]
            results += in_rounds(able, plan, rounds)
    if as_json:
        print_json([msgspec.structs.asdict(result) for result in results])
    else:
        _show(results)


def _show(results: list[PeerResult]) -> None:
    show_table(*_comparison(results))
    print("Operations per second, medians. In parentheses: zkv as a multiple of the store.")
    for result in results:
        for error, count in result.errors.items():
            print(f"{result.store}, {result.workload}, {result.outstanding} outstanding: {error} {count:,}")


def _comparison(results: list[PeerResult]) -> tuple[Sequence[str], list[Sequence[object]]]:
    """Return the headings and rows of the table that compares rates: a row for each load, a column for each store."""
    names = [name for name in StoreName if any(result.store == name for result in results)]
    loads = dict.fromkeys((result.workload, result.outstanding) for result in results)
    rates = {(result.workload, result.outstanding, result.store): result.ops_per_s for result in results}
    rows: list[Sequence[object]] = []
    for load in loads:
        own = rates.get((*load, StoreName.zkv))
        rows.append((*load, *(_cell(rates.get((*load, name)), own, name) for name in names)))
    return ("workload", "outstanding", *(_TITLES.get(name, name) for name in names)), rows


def _cell(rate: int | None, own: int | None, name: StoreName) -> object:
    if rate is None:
        return ""
    if name is StoreName.zkv or not own or not rate:
        return rate
    return f"{rate:,} ({own / rate:.2f})"
