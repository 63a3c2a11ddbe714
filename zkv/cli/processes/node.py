"""`zkv node`: run a node."""

from functools import partial
from typing import Annotated

import typer

from zkv.cli.processes.process_options import (
    SLOW_MS,
    AuditOption,
    CheckOption,
    ConfigOption,
    DataOption,
    EngineOption,
    FlushOption,
    IdOption,
    KeysOption,
    LogFormatOption,
    LogLevelOption,
    MetricsOption,
    PlainOption,
    SlowOption,
    TrustedOption,
    WatchdogOption,
    check_files,
    check_settings,
    current_log_level,
)
from zkv.cli.units import size_option
from zkv.ids import node_on
from zkv.server.address_check import check_addresses
from zkv.server.logs import begin_logging
from zkv.server.process_group import ALONE, NOT_NEEDED, PROCESSES_MAX, ProcessGroup, join_parent
from zkv.server.reloads import reloading
from zkv.server.settings import VARIABLES, NodeSettings
from zkv.server.slow_log import SLOW_LOG

BlockCacheOption = Annotated[
    int | None,
    size_option(
        envvar=VARIABLES["block_cache"],
        help="Size of the engine's cache, such as 1GiB. The default follows the memory of the machine or container.",
    ),
]
NodesOption = Annotated[
    int,
    typer.Option(
        envvar=VARIABLES["nodes"],
        metavar="N",
        min=1,
        max=PROCESSES_MAX,
        help="Run this many nodes, to use more cores: NAME, NAME+2 and so on, at consecutive ports.",
    ),
]
ZoneOption = Annotated[
    str,
    typer.Option(envvar=VARIABLES["zone"], help="Failure domain: replicas of a shard are placed in different zones."),
]
LeaseReadsOption = Annotated[
    bool,
    typer.Option(
        "--lease-reads/--no-lease-reads",
        envvar=VARIABLES["lease_reads"],
        help="Serve reads by the leader's lease, or confirm each by a round of heartbeats.",
    ),
]
AdvertiseOption = Annotated[
    str,
    typer.Option(
        envvar=VARIABLES["advertise"], metavar="HOST:PORT", help="Address for other processes, if not --listen."
    ),
]


def node(
    context: typer.Context,
    id: IdOption,
    data: DataOption,
    listen: Annotated[str, typer.Option(envvar=VARIABLES["listen"], metavar="HOST:PORT", help="Address for requests.")],
    join: Annotated[
        str, typer.Option(envvar=VARIABLES["join"], metavar="HOST:PORT[,...]", help="Addresses of the coordinators.")
    ],
    advertise: AdvertiseOption = "",
    nodes: NodesOption = 1,
    zone: ZoneOption = "",
    weight: Annotated[float, typer.Option(envvar=VARIABLES["weight"], help="Relative share of the data.")] = 1.0,
    engine: EngineOption = "auto",
    block_cache: BlockCacheOption = None,
    flush: FlushOption = "thread",
    lease_reads: LeaseReadsOption = True,
    metrics: MetricsOption = "",
    keys: KeysOption = None,
    audit_log: AuditOption = None,
    accept_plain: PlainOption = False,
    trusted_network: TrustedOption = False,
    log_level: LogLevelOption = "info",
    log_format: LogFormatOption = "text",
    slow_request_ms: SlowOption = SLOW_MS,
    config: ConfigOption = None,
    check: CheckOption = False,
    watchdog: WatchdogOption = 0.0,
) -> None:
    """Run a node until SIGTERM or Ctrl-C.

    Example: zkv node --id n1 --data /var/lib/zkv/n1 --listen 10.0.0.2:7410 --join 10.0.0.1:7400 --keys node.keys
    """
    settings = NodeSettings(
        id=id,
        data=data,
        listen=listen,
        join=tuple(part.strip() for part in join.split(",") if part.strip()),
        advertise=advertise,
        zone=zone,
        weight=weight,
        engine=engine,
        block_cache=block_cache,
        flush=flush,
        lease_reads=lease_reads,
        metrics=metrics,
        keys=keys,
        audit_log=audit_log,
        accept_plain=accept_plain,
        watchdog_s=watchdog,
        trusted_network=trusted_network,
    )
    check_settings(settings)
    # Imported here because the library of the storage engine would slow down `zkv --help`.
    from zkv.server.machine_nodes import check_nodes, settings_of
    from zkv.server.run import run_node, run_to_end

    if check:
        check_nodes(settings, nodes)
        check_files(settings)
        check_addresses([listen, metrics])
        return
    place = join_parent()
    begin_logging(node_on(id, place.number), log_level, log_format)
    SLOW_LOG.set_threshold(slow_request_ms)
    if place is ALONE:
        run_to_end(partial(check_nodes, settings, nodes))
    else:
        settings = settings_of(settings, place.number, place.total)
    if place is ALONE and nodes > 1:
        raise typer.Exit(ProcessGroup([node_on(id, at + 1) for at in range(nodes)], is_one_server=False).run())
    with reloading(partial(current_log_level, context, config, log_level)):
        status = run_node(settings)
    raise typer.Exit(0 if status == NOT_NEEDED and place is ALONE else status)
