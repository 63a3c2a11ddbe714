"""Commands that run processes: coordinator, node and up."""

import os
from pathlib import Path
from typing import Annotated

import typer

from zkv.cli.options import HOSTS_VARIABLE, AllowHostOption
from zkv.core.protocol.coordinator_group import CoordinatorInfo
from zkv.errors import StartError
from zkv.server.logs import begin_logging
from zkv.server.settings import VARIABLES, CoordinatorSettings, EngineName, FlushPlace, NodeSettings, parse_group

IdOption = Annotated[
    str, typer.Option("--id", envvar=VARIABLES["id"], metavar="NAME", help="Permanent name of the process.")
]
DataOption = Annotated[
    Path,
    typer.Option("--data", envvar=VARIABLES["data"], metavar="DIR", help="Data directory, used by this process only."),
]
EngineOption = Annotated[
    EngineName,
    typer.Option(
        envvar=VARIABLES["engine"],
        help="Storage engine of a new data directory; auto: RocksDB if it is installed.",
    ),
]
FlushOption = Annotated[
    FlushPlace, typer.Option(envvar=VARIABLES["flush"], help="Flush the log in a thread or in the event loop.")
]
MetricsOption = Annotated[
    str,
    typer.Option(
        envvar=VARIABLES["metrics"], metavar="HOST:PORT", help="Address for Prometheus, which reads /metrics there."
    ),
]
KeysOption = Annotated[
    Path | None,
    typer.Option(
        "--keys", envvar=VARIABLES["keys"], metavar="FILE", help="Key file: accept only clients and peers with keys."
    ),
]
AuditOption = Annotated[
    Path | None,
    typer.Option(
        "--audit-log",
        envvar=VARIABLES["audit_log"],
        metavar="FILE",
        help="Append logins, refusals and administrative commands to this file, as JSON.",
    ),
]
PlainOption = Annotated[
    bool,
    typer.Option(
        "--accept-plain",
        envvar=VARIABLES["accept_plain"],
        help="With --keys: also accept connections without keys, until `zkv keys enforce`.",
    ),
]

_UP_PORT = 7400


def coordinator(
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
    group: Annotated[
        str,
        typer.Option(
            envvar=VARIABLES["group"],
            metavar="NAME=HOST:PORT/PUBLISHPORT,...",
            help="All coordinators, including this one: 1, 3 or 5.",
        ),
    ] = "",
    engine: EngineOption = "auto",
    flush: FlushOption = "thread",
    new_cluster: Annotated[
        bool,
        typer.Option("--new-cluster", help="Begin a new cluster at once, without a search for nodes of an old one."),
    ] = False,
    metrics: MetricsOption = "",
    keys: KeysOption = None,
    audit_log: AuditOption = None,
    accept_plain: PlainOption = False,
) -> None:
    """Run a coordinator until SIGTERM or Ctrl-C.

    With an empty data directory it waits 3 s for nodes. If these belong to a cluster, it recovers the shard map.

    Example: zkv coordinator --id c1 --data /var/lib/zkv/c1 --listen 10.0.0.1:7400 --publish 10.0.0.1:7401
    Example: zkv coordinator --id c2 --data /var/lib/zkv/c2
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
        metrics=metrics,
        keys=keys,
        audit_log=audit_log,
        accept_plain=accept_plain,
    )
    _check(settings)
    begin_logging(id)
    # Imported here because the library of the storage engine would slow down the client commands.
    from zkv.server.run import run_coordinator

    raise typer.Exit(run_coordinator(settings))


def node(
    id: IdOption,
    data: DataOption,
    listen: Annotated[str, typer.Option(envvar=VARIABLES["listen"], metavar="HOST:PORT", help="Address for requests.")],
    join: Annotated[
        str, typer.Option(envvar=VARIABLES["join"], metavar="HOST:PORT[,...]", help="Addresses of the coordinators.")
    ],
    advertise: Annotated[
        str,
        typer.Option(
            envvar=VARIABLES["advertise"], metavar="HOST:PORT", help="Address for other processes, if not --listen."
        ),
    ] = "",
    zone: Annotated[
        str,
        typer.Option(
            envvar=VARIABLES["zone"], help="Failure domain: replicas of a shard are placed in different zones."
        ),
    ] = "",
    weight: Annotated[float, typer.Option(envvar=VARIABLES["weight"], help="Relative share of the data.")] = 1.0,
    engine: EngineOption = "auto",
    flush: FlushOption = "thread",
    lease_reads: Annotated[
        bool,
        typer.Option(
            "--lease-reads/--no-lease-reads",
            envvar=VARIABLES["lease_reads"],
            help="Serve reads by the leader's lease, or confirm each by a round of heartbeats.",
        ),
    ] = True,
    metrics: MetricsOption = "",
    keys: KeysOption = None,
    audit_log: AuditOption = None,
    accept_plain: PlainOption = False,
) -> None:
    """Run a node until SIGTERM or Ctrl-C.

    Example: zkv node --id n1 --data /var/lib/zkv/n1 --listen 10.0.0.2:7410 --join 10.0.0.1:7400 --zone rack1
    """
    coordinators = tuple(part.strip() for part in join.split(",") if part.strip())
    settings = NodeSettings(
        id=id,
        data=data,
        listen=listen,
        join=coordinators,
        advertise=advertise,
        zone=zone,
        weight=weight,
        engine=engine,
        flush=flush,
        lease_reads=lease_reads,
        metrics=metrics,
        keys=keys,
        audit_log=audit_log,
        accept_plain=accept_plain,
    )
    _check(settings)
    begin_logging(id)
    from zkv.server.run import run_node  # imported here for the same reason as above

    raise typer.Exit(run_node(settings))


def _group(text: str) -> tuple[CoordinatorInfo, ...]:
    try:
        return parse_group(text)
    except StartError as error:
        raise typer.BadParameter(error.what) from None


def _check(settings: CoordinatorSettings | NodeSettings) -> None:
    """Report invalid settings as wrong usage, so that a supervisor does not restart the process."""
    try:
        settings.validate()
    except StartError as error:
        raise typer.BadParameter(error.what) from None


def up(
    procfile: Annotated[
        Path | None, typer.Option(exists=True, dir_okay=False, help="Run the processes of this Procfile instead.")
    ] = None,
    data: Annotated[
        Path | None, typer.Option(metavar="DIR", help="Parent of the data directories; default: `data`.")
    ] = None,
    port: Annotated[int, typer.Option(metavar="BASE", min=1, max=65_485, help="First port.")] = _UP_PORT,
    ha: Annotated[bool, typer.Option("--ha", help="Run three coordinators and five nodes.")] = False,
    gateway: Annotated[
        bool, typer.Option("--gateway/--no-gateway", help="Also serve HTTP and other protocols, where ports are free.")
    ] = True,
    secure: Annotated[
        bool,
        typer.Option(
            "--secure", help="Accept only clients with keys. The first start makes them in the data directory."
        ),
    ] = False,
    allow_host: AllowHostOption = None,
) -> None:
    """Run a coordinator and three nodes on this machine until Ctrl-C.

    Example: zkv up --data /tmp/second --port 7500
    Example: zkv up --ha
    Example: zkv up --secure
    """
    from zkv.cli.local_cluster import LocalCluster
    from zkv.cli.up import run_cluster  # imported here because only this command needs it

    if procfile is not None:
        procfile = procfile.with_name("Procfile.ha").absolute() if ha else procfile.absolute()
    default = Path("data") if procfile is None else procfile.parent / "data"
    directory = (default / "ha" if ha else default) if data is None else data
    cluster = LocalCluster(port, ha)
    if allow_host:
        os.environ[HOSTS_VARIABLE] = " ".join(allow_host)  # so that the gateway of a Procfile gets it, too
    raise typer.Exit(run_cluster(cluster, directory.absolute(), procfile, with_gateway=gateway, secure=secure))
