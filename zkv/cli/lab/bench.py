"""`zkv bench`: throughput, latency and cost per operation of a cluster, also as a share of bare sockets."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from zkv.cli import options as o
from zkv.cli.lab import bench_goals, bench_peers, bench_ratios
from zkv.cli.render import note, print_json
from zkv.cli.units import duration_option, size_option
from zkv.lab.bench import ceiling as bare
from zkv.lab.bench.compare import fields_of, in_rounds
from zkv.lab.bench.load import Result, loaded_table
from zkv.lab.bench.plan import OPEN_LOOP_IN_FLIGHT, Plan, Shell, Workload
from zkv.testing.cluster import Cluster

app = typer.Typer()

OutstandingOption = Annotated[
    list[int] | None,
    typer.Option("--outstanding", metavar="N", min=1, help="Requests in flight per client; can be repeated."),
]
SecondsOption = Annotated[float, duration_option("--seconds", least=0.1, help="Duration of each measurement.")]
KeysOption = Annotated[int, typer.Option("--keys", metavar="N", min=1, help="Number of distinct keys.")]
BytesOption = Annotated[int, size_option("--value-bytes", help="Size of each value.")]
WorkloadOption = Annotated[
    list[Workload] | None,
    typer.Option(
        help="Workload; can be repeated. a, b, c: YCSB with 50 %, 5 % and no updates, on Zipfian keys. "
        "mput, mget and scan use 100 rows per request."
    ),
]
WarmupOption = Annotated[float, duration_option("--warmup", help="Duration of the load before the measurement.")]
ClientsOption = Annotated[
    int, typer.Option("--clients", metavar="N", min=1, help="Number of clients, each with its own connections.")
]
ProcessesOption = Annotated[
    int, typer.Option("--processes", metavar="N", min=1, help="Number of load processes for the clients.")
]
ShellOption = Annotated[
    Shell,
    typer.Option(
        help="Client to use: the callback client (driver), asyncio with a task per request, "
        "or sync with a thread per request. sync-bound pins the threads to one processor."
    ),
]
RateOption = Annotated[
    float,
    typer.Option(
        "--rate",
        metavar="N",
        min=0.0,
        callback=o.finite,
        help="Requests per second of an open loop. Latency counts from the scheduled time. 0: closed loop.",
    ),
]
ShardsOption = Annotated[
    int,
    typer.Option(
        "--shards",
        metavar="N",
        min=0,
        help="Number of shards of the table; 0: the default of a new table. One shard is fastest if all nodes share "
        "a machine. More shards use more machines.",
    ),
]
AgainstOption = Annotated[
    bool, typer.Option("--against-ceiling", help="Alternate with bare sockets, and print the ratio.")
]
RoundsOption = Annotated[
    int, typer.Option("--turns", metavar="N", min=1, help="Rounds of --against-ceiling; the median counts.")
]
OwnOption = Annotated[bool, typer.Option("--own-cluster", help="Start a cluster of three nodes on this machine.")]
PlotOption = Annotated[
    Path | None,
    typer.Option("--plot", metavar="FILE", callback=o.picture, help="Plot latency and throughput over time."),
]

_OUTSTANDING = 64


@app.callback(invoke_without_command=True)
def bench(
    context: typer.Context,
    workload: WorkloadOption = None,
    outstanding: OutstandingOption = None,
    clients: ClientsOption = 1,
    processes: ProcessesOption = 1,
    shell: ShellOption = Shell.driver,
    rate: RateOption = 0.0,
    seconds: SecondsOption = 3.0,
    warmup: WarmupOption = 1.0,
    keys: KeysOption = 10_000,
    value_bytes: BytesOption = 100,
    w: o.WriteOption = "majority",
    r: o.ReadOption = "linearizable",
    shards: ShardsOption = 1,
    against_ceiling: AgainstOption = False,
    rounds: RoundsOption = 3,
    own_cluster: OwnOption = False,
    plot: PlotOption = None,
    address: o.AddressOption = o.ADDRESS,
    as_json: o.JsonOption = False,
) -> None:
    """Measure throughput and latency of a cluster.

    The load runs on a temporary table. Failed requests are counted and do not stop the measurement.

    Example: zkv bench --workload put --outstanding 256 --seconds 5 --json
    Example: zkv bench --workload a --rate 5000 --seconds 60 --plot a.png
    Example: zkv bench ceiling --outstanding 64
    """
    if context.invoked_subcommand is not None:
        return
    plans = [
        Plan(
            workload=kind,
            outstanding=count,
            clients=clients,
            processes=processes,
            shell=shell,
            rate=rate,
            seconds=seconds,
            warmup=warmup,
            keys=keys,
            value_bytes=value_bytes,
            w=w,
            r=r,
            shards=shards,
        )
        for kind in workload or [Workload.put]
        for count in outstanding or [OPEN_LOOP_IN_FLIGHT if rate else _OUTSTANDING]
    ]
    results: list[Result] = []
    with cluster_for(address, own=own_cluster) as target:
        for plan in plans:
            results.append(_measured(target, plan, rounds if against_ceiling else 0, as_json=as_json))
    if plot is not None:
        from zkv.lab.bench.plot import draw  # only for this option

        draw(results, plot)
    if not all(result.ops_per_s for result in results):
        raise typer.Exit(o.FAILED)


@app.command()
def ceiling(
    only: Annotated[bare.Kind | None, typer.Option(help="Measure only this kind.")] = None,
    outstanding: OutstandingOption = None,
    seconds: SecondsOption = 2.0,
    keys: KeysOption = 10_000,
    value_bytes: BytesOption = 100,
    clients: ClientsOption = 1,
    as_json: o.JsonOption = False,
) -> None:
    """Measure bare sockets on this machine.

    The result is the upper bound for a node in Python.

    Example: zkv bench ceiling --only durable --outstanding 64
    """
    for kind in [only] if only is not None else list(bare.Kind):
        for count in outstanding or [1, 64, 256]:
            shape = bare.Shape(outstanding=count, seconds=seconds, keys=keys, value_bytes=value_bytes, clients=clients)
            rate = msgspec.structs.asdict(bare.measure(kind, shape))
            _show({"kind": kind.value, "outstanding": count} | rate, as_json=as_json)


@contextmanager
def cluster_for(address: str, *, own: bool) -> Iterator[str]:
    """Yield `address`, or with `own` the address of a new cluster, which stops at the end of the block."""
    if not own:
        yield address
        return
    with Cluster() as cluster:
        note(f"started a cluster of three nodes at {cluster.address}, data in {cluster.data}")
        yield cluster.address


def _measured(addresses: str, plan: Plan, rounds: int, *, as_json: bool) -> Result:
    with loaded_table(addresses, plan) as table:
        if rounds:
            result, comparison = in_rounds(lambda: table.measure(plan), plan, rounds)
        else:
            result, comparison = table.measure(plan), {}
    _show(fields_of(result) | comparison, as_json=as_json)
    return result


def _show(row: Mapping[str, object], *, as_json: bool) -> None:
    if as_json:
        print_json(row)
        return
    name = str(row.get("workload", row.get("kind")))
    share = f"   {row['share']:.0%} of bare {row['ceiling']}" if "share" in row else ""
    print(
        f"{name:8}{row['outstanding']:>5} outstanding {row['ops_per_s']:>11,} ops/s   p50 {row['p50_ms']} ms   "
        f"p90 {row['p90_ms']} ms   p99 {row['p99_ms']} ms   p99.9 {row['p999_ms']} ms{share}",
        flush=True,
    )
    cpu = row.get("cpu_us_per_op")
    if not isinstance(cpu, dict):
        return
    by_process = "   ".join(f"{process} {cost}" for process, cost in cpu.items())
    print(f"        CPU us/op   {by_process}   total {row['cpu_us_per_op_total']}")
    flush = f"   {row['ops_per_flush']} ops/flush" if row["ops_per_flush"] else ""
    print(
        f"        per op   {row['messages_per_op']} messages   {row['wire_bytes_per_op']} bytes on the wire   "
        f"{row['flushed_bytes_per_op']} bytes flushed{flush}",
        flush=True,
    )
    errors = row["errors"]
    if isinstance(errors, dict) and errors:
        print("        errors   " + "   ".join(f"{error} {count:,}" for error, count in errors.items()), flush=True)


for _command in (bench_goals.table, bench_goals.growth, bench_goals.sustained, bench_peers.peers, bench_ratios.ratios):
    app.command()(_command)
