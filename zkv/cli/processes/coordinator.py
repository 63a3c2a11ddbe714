"""`zkv coordinator`: run a coordinator."""

from functools import partial
from typing import Annotated

import typer

from zkv.cli.processes.process_options import (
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
    TrustedOption,
    WatchdogOption,
    check_files,
    check_settings,
    current_log_level,
)
from zkv.core.protocol.coordinator_group import CoordinatorInfo
from zkv.errors import StartError
from zkv.server.address_check import check_addresses
from zkv.server.logs import begin_logging
from zkv.server.reloads import reloading
from zkv.server.settings import VARIABLES, CoordinatorSettings, parse_group

ExpectNodesOption = Annotated[
    int,
    typer.Option(
        envvar=VARIABLES["expect_nodes"],
        metavar="N",
        min=1,
        help="Begin a new cluster only when N empty nodes have registered. Those of one --nodes count as one.",
    ),
]
GroupOption = Annotated[
    str,
    typer.Option(
        envvar=VARIABLES["group"],
        metavar="NAME=HOST:PORT/PUBLISHPORT,...",
        help="All coordinators, including this one: 1, 3 or 5.",
    ),
]


def coordinator(
    context: typer.Context,
    id: IdOption,
    data: DataOption,
    listen: Annotated[
        str,
        typer.Option(
            envvar=VARIABLES["listen"], metavar="HOST:PORT", help="Address for requests; default: from --group."
        ),
    ] = "",
    publish: Annotated[
        str,
        typer.Option(
            envvar=VARIABLES["publish"],
            metavar="HOST:PORT",
            help="Address for shard map broadcasts; default: from --group.",
        ),
    ] = "",
    group: GroupOption = "",
    engine: EngineOption = "auto",
    flush: FlushOption = "thread",
    new_cluster: Annotated[
        bool,
        typer.Option("--new-cluster", help="Begin a new cluster at once, without a search for nodes of an old one."),
    ] = False,
    expect_nodes: ExpectNodesOption = 1,
    metrics: MetricsOption = "",
    keys: KeysOption = None,
    audit_log: AuditOption = None,
    accept_plain: PlainOption = False,
    trusted_network: TrustedOption = False,
    log_level: LogLevelOption = "info",
    log_format: LogFormatOption = "text",
    config: ConfigOption = None,
    check: CheckOption = False,
    watchdog: WatchdogOption = 0.0,
) -> None:
    """Run a coordinator until SIGTERM or Ctrl-C.

    With an empty data directory it waits 3 s for nodes. If these belong to a cluster, it recovers the shard map.

    Example: zkv coordinator --id c1 --data /var/lib/zkv/c1 --listen 127.0.0.1:7400 --publish 127.0.0.1:7401
    Example: zkv coordinator --id c2 --data /var/lib/zkv/c2 --keys node.keys
    --group c1=10.0.0.1:7400/7401,c2=10.0.0.2:7400/7401,c3=10.0.0.3:7400/7401
    """
    members = _group(group)
    member = next((info for info in members if info.name == id), None)
    if member is None and not (listen and publish):
        raise typer.BadParameter(f"give --listen and --publish, or a --group that includes {id}")
    settings = CoordinatorSettings(
        id=id,
        data=data,
        listen=listen or (member.address if member is not None else ""),
        publish=publish or (member.publish if member is not None else ""),
        engine=engine,
        flush=flush,
        group=members,
        new_cluster=new_cluster,
        expect_nodes=expect_nodes,
        metrics=metrics,
        keys=keys,
        audit_log=audit_log,
        accept_plain=accept_plain,
        watchdog_s=watchdog,
        trusted_network=trusted_network,
    )
    check_settings(settings)
    if check:
        check_files(settings)
        check_addresses([settings.listen, settings.publish, metrics])
        return
    begin_logging(id, log_level, log_format)
    # Imported here because the library of the storage engine would slow down `zkv --help`.
    from zkv.server.run import run_coordinator

    with reloading(partial(current_log_level, context, config, log_level)):
        raise typer.Exit(run_coordinator(settings))


def _group(text: str) -> tuple[CoordinatorInfo, ...]:
    try:
        return parse_group(text)
    except StartError as error:
        raise typer.BadParameter(error.what) from None
