"""The command `zkv gateway`: serves other protocols, such as HTTP, for a cluster."""

import os
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from zkv.cli import options as o
from zkv.cli.processes.process_options import (
    SLOW_MS,
    AuditOption,
    CheckOption,
    ConfigOption,
    LogFormatOption,
    LogLevelOption,
    SlowOption,
    TrustedOption,
    WatchdogOption,
    current_log_level,
)
from zkv.cli.units import duration_option, size_option
from zkv.core.protocol.addresses import invalid_listen_address
from zkv.errors import StartError
from zkv.server.address_check import check_addresses
from zkv.server.exposure import exposed, exposure_fault
from zkv.server.logs import LogFormat, LogLevel, begin_logging
from zkv.server.memory_limit import allowed_bytes
from zkv.server.process_group import ALONE, PROCESSES_MAX, Place, join_parent
from zkv.server.reloads import reloading
from zkv.server.settings import GATEWAY_VARIABLES
from zkv.server.slow_log import SLOW_LOG

if TYPE_CHECKING:
    from zkv.gateway.access.certificate import Certificate
    from zkv.gateway.probes import Supervision
    from zkv.gateway.service import Listener


def _between_commas(texts: list[str] | None) -> list[str] | None:
    """Option callback that splits each value at commas, so that one variable can give several values."""
    return texts and [part.strip() for text in texts for part in text.split(",") if part.strip()]


def _repeatable(name: str, meaning: str, metavar: str = "HOST:PORT") -> object:
    return typer.Option(envvar=GATEWAY_VARIABLES[name], metavar=metavar, callback=_between_commas, help=meaning)


Texts = list[str] | None
HttpOption = Annotated[Texts, _repeatable("http", "Serve HTTP here. This and the other protocols can be repeated.")]
RedisOption = Annotated[Texts, _repeatable("redis", "Serve the Redis protocol here.")]
RedisClusterOption = Annotated[
    Texts, _repeatable("redis_cluster", "Serve the Redis protocol here as a node of a Redis Cluster.")
]
SentinelOption = Annotated[Texts, _repeatable("sentinel", "Answer here as a Redis Sentinel; --redis is its master.")]
MasterNameOption = Annotated[
    Texts, _repeatable("master_name", "The name of the master of --sentinel. The default is mymaster.", "NAME")
]
AnnounceOption = Annotated[
    Texts, _repeatable("announce", "Address that Redis clients are told for a port, as behind NAT.", "PORT=HOST:PORT")
]
RedeliverOption = Annotated[
    Texts,
    _repeatable("redeliver", "Blocking pops of these Redis lists deliver at least once.", "PATTERN,..."),
]
PipelinesByShardOption = Annotated[
    bool,
    typer.Option(
        "--pipelines-by-shard",
        envvar=GATEWAY_VARIABLES["pipelines_by_shard"],
        help="Write the SETs of a pipeline on --redis by shard: faster, but in order only within a hash tag.",
    ),
]
MongoOption = Annotated[Texts, _repeatable("mongo", "Serve the MongoDB protocol here.")]
IdOption = Annotated[
    str | None,
    typer.Option(
        "--id",
        metavar="NAME",
        envvar=GATEWAY_VARIABLES["id"],
        help="Name in `zkv status`. The default is HOSTNAME:PORT.",
    ),
]
MongosOption = Annotated[
    Texts, _repeatable("mongos", "Serve the MongoDB protocol here as a mongos: drivers use all of them.")
]
AdvertiseOption = Annotated[
    Texts, _repeatable("advertise", "Address that MongoDB clients are told for each --mongo, as behind NAT.")
]
CourseOption = Annotated[
    Texts, _repeatable("course", "Serve the course's HTTP routes here, one port for each node.", "HOST:FIRST-LAST")
]
CacheOption = Annotated[
    int | None,
    size_option(envvar=GATEWAY_VARIABLES["cache"], help="Size of the read cache; 0: none. The default is 32MiB."),
]
TemporarySpaceOption = Annotated[
    int | None,
    size_option(
        envvar=GATEWAY_VARIABLES["temporary_space"],
        help="Size of all temporary files of MongoDB queries, in TMPDIR. The default is 16GiB.",
    ),
]
WorkersOption = Annotated[
    int,
    typer.Option(
        envvar=GATEWAY_VARIABLES["workers"],
        metavar="N",
        min=1,
        max=PROCESSES_MAX,
        help="Serve the same ports with this many processes, to use more cores. It needs Linux.",
    ),
]
TestCommandsOption = Annotated[
    bool, typer.Option("--test-commands", help="Allow MongoDB clients to make commands fail, for tests of drivers.")
]
AnonymousOption = Annotated[
    bool, typer.Option("--anonymous", help="Serve clients without a login, too, until all programs have passwords.")
]
RequireUsersOption = Annotated[
    bool,
    typer.Option(
        "--require-users", help="Refuse all clients until the cluster has a user, as is the default beyond loopback."
    ),
]
DrainOption = Annotated[
    float,
    duration_option(
        help="After SIGTERM, fail /readyz and serve on for this long, so that load balancers notice it first."
    ),
]
MetricsOption = Annotated[
    str, typer.Option(metavar="HOST:PORT", help="Serve /metrics, /healthz and /readyz here, without login or TLS.")
]
TlsCertOption = Annotated[
    Path | None,
    typer.Option(metavar="FILE", envvar="ZKV_TLS_CERT", help="Serve TLS only, with this certificate chain (PEM)."),
]
TlsKeyOption = Annotated[
    Path | None,
    typer.Option(metavar="FILE", envvar="ZKV_TLS_KEY", help="Private key of --tls-cert, if in another file."),
]


def gateway(
    context: typer.Context,
    address: o.AddressOption = o.ADDRESS,
    gateway_id: IdOption = None,
    http: HttpOption = None,
    redis: RedisOption = None,
    redis_cluster: RedisClusterOption = None,
    sentinel: SentinelOption = None,
    master_name: MasterNameOption = None,
    announce: AnnounceOption = None,
    redeliver: RedeliverOption = None,
    pipelines_by_shard: PipelinesByShardOption = False,
    mongo: MongoOption = None,
    mongos: MongosOption = None,
    advertise: AdvertiseOption = None,
    test_commands: TestCommandsOption = False,
    course: CourseOption = None,
    tls_cert: TlsCertOption = None,
    tls_key: TlsKeyOption = None,
    audit_log: AuditOption = None,
    anonymous: AnonymousOption = False,
    require_users: RequireUsersOption = False,
    trusted_network: TrustedOption = False,
    workers: WorkersOption = 1,
    cache: CacheOption = None,
    temporary_space: TemporarySpaceOption = None,
    metrics: MetricsOption = "",
    drain: DrainOption = 0.0,
    allow_host: o.AllowHostOption = None,
    only_free: Annotated[bool, typer.Option("--only-free", help="Skip addresses that are in use.")] = False,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    log_level: LogLevelOption = "info",
    log_format: LogFormatOption = "text",
    slow_request_ms: SlowOption = SLOW_MS,
    config: ConfigOption = None,
    check: CheckOption = False,
    watchdog: WatchdogOption = 0.0,
) -> None:
    """Serve HTTP, Redis and MongoDB clients until SIGTERM or Ctrl-C.

    A gateway stores nothing. It is a client of the cluster, and any number of them can run.

    Example: zkv gateway --http 127.0.0.1:7480 --redis 127.0.0.1:6379 --mongo localhost:27017
    """
    # Imported here because the client commands do not need asyncio.
    from zkv.gateway.access.access import AccessOptions
    from zkv.gateway.run import run, serve
    from zkv.gateway.workers.parent import run_workers
    from zkv.server.audit import AuditLog

    given = {"http": http, "redis": [*(redis or ()), *(redis_cluster or ()), *(sentinel or ())]}
    given |= {"mongo": [*(mongo or ()), *(mongos or ())], "course": course}
    place = join_parent()
    if not check:
        _begin(place, log_level, log_format, slow_request_ms)
    listeners = _listeners(given, only_free=only_free)
    if workers > 1 and (course or only_free or test_commands):
        raise StartError("--course, --only-free and --test-commands need one process", advice="leave --workers out")
    require_users |= not trusted_network and _needs_users(listeners, metrics, anonymous=anonymous)
    if place is ALONE and workers > 1 and not check:
        raise typer.Exit(run_workers(workers, [one for some in listeners.values() for one in some]))
    certificate = _certificate(tls_cert, tls_key)
    of_mongo = _mongo_addresses(listeners.get("mongo", []), mongos, advertise)
    of_mongo |= {"temporary_bytes": temporary_space, "has_test_commands": test_commands}
    roles = _redis_roles(listeners, redis_cluster, sentinel, master_name, announce, by_shard=pipelines_by_shard)
    of_redis = {"roles": roles, "job_lists": _job_lists(redeliver or [], has_redis=bool(given["redis"]))}
    supervision = _supervision(gateway_id, listeners, metrics, drain, place)._replace(watchdog_s=watchdog)
    if check:
        _check(audit_log, metrics, {} if only_free else listeners)
        return
    audit = AuditLog(audit_log, "gateway") if audit_log else None
    access = AccessOptions(certificate, audit, anonymous, tuple(allow_host or ()), require_users)
    options, cache = {"mongo": of_mongo, "redis": of_redis}, cache and cache // place.total
    serving = partial(serve, timeout_s=timeout, access_options=access, supervision=supervision, options=options)
    with reloading(partial(current_log_level, context, config, log_level), certificate):
        run(serving(address, listeners, cache=cache, only_free=only_free))


def _needs_users(listeners: "dict[str, list[Listener]]", metrics: str, *, anonymous: bool) -> bool:
    """Return whether other hosts can reach a protocol. Raises StartError if no login could keep them out.

    A cluster without keys cannot have users. Whether one with keys has any is known only once it answers, and can
    change. So such a gateway starts, and refuses its clients until there is a user.
    """
    from zkv.net.keys import PROCESS_KEYS

    addresses = [str(one) for some in listeners.values() for one in some]
    has_keys, open_by = PROCESS_KEYS.current is not None, "--anonymous" if anonymous else ""
    if fault := exposure_fault(addresses if has_keys else [*addresses, metrics], has_keys=has_keys, open_by=open_by):
        raise StartError(fault, advice="docs/operate/security.md explains keys and users")
    return bool(exposed(addresses))


def _check(audit_log: Path | None, metrics: str, listeners: "dict[str, list[Listener]]") -> None:
    from zkv.server.audit import check_writable

    check_writable(audit_log)
    check_addresses([metrics, *(str(one) for some in listeners.values() for one in some)])


def _begin(place: Place, level: LogLevel, log_format: LogFormat, slow_request_ms: int) -> None:
    """Set up the logs and the memory budgets of this process."""
    from zkv.gateway.memory_share import fit_budgets
    from zkv.gateway.workers.parent import worker_name

    begin_logging(worker_name("gateway", place.number), level, log_format)
    SLOW_LOG.set_threshold(slow_request_ms)
    fit_budgets(allowed_bytes() // place.total)


def _mongo_addresses(listeners: "list[Listener]", mongos: Texts, advertise: Texts) -> dict[str, object]:
    from zkv.gateway.listeners import advertised_names, parse_listeners

    routers = [one for one in parse_listeners(mongos or ()) if one in listeners]
    advertised = parse_listeners(advertise or ())
    if listeners:
        advertised_names(listeners, routers, advertised)  # the service would refuse them only once the cluster answers
    return {"advertised": advertised, "mongos": routers}


def _listeners(given: dict[str, Texts], *, only_free: bool) -> "dict[str, list[Listener]]":
    from zkv.gateway.listeners import parse_listeners

    listeners = {name: parse_listeners(texts) for name, texts in given.items() if texts}
    if only_free:
        listeners = _possible(listeners)
    if not listeners:
        raise StartError("the gateway has no address to listen on", advice="give --http, --redis, --mongo or --course")
    return listeners


def _supervision(
    gateway_id: str | None, listeners: "dict[str, list[Listener]]", metrics: str, drain: float, place: Place
) -> "Supervision":
    from zkv.gateway.probes import Supervision
    from zkv.gateway.status_reports import gateway_name
    from zkv.gateway.workers.parent import worker_name

    name = worker_name(gateway_name(gateway_id, listeners), place.number)
    return Supervision(name, _checked_metrics(metrics) if place.number == 1 else "", drain, place)


def _certificate(chain: Path | None, key: Path | None) -> "Certificate | None":
    from zkv.gateway.access.certificate import Certificate

    if key is not None and chain is None:
        raise StartError("--tls-key has no certificate", advice="give --tls-cert, too")
    return Certificate(chain, key) if chain is not None else None


def _checked_metrics(address: str) -> str:
    if address and (reason := invalid_listen_address(address)):
        raise typer.BadParameter(f"--metrics {address!r} {reason}")
    return address


def _job_lists(patterns: list[str], *, has_redis: bool) -> list[bytes]:
    if patterns and not has_redis:
        raise StartError("--redeliver has no effect", advice="give --redis or --redis-cluster, too")
    return [*map(os.fsencode, patterns)]


def _redis_roles(
    listeners: "dict[str, list[Listener]]",
    cluster: list[str] | None,
    sentinels: list[str] | None,
    names: list[str] | None,
    announced: list[str] | None,
    *,
    by_shard: bool,
) -> object:
    if not (cluster or sentinels or names or announced or by_shard):
        return None
    from zkv.gateway.listeners import parse_announced, parse_listeners
    from zkv.gateway.redis.server.topology.listeners import MASTER_NAME, Roles

    if (names and not sentinels) or (announced and not (cluster or sentinels)):
        raise StartError("--master-name or --announce has no effect", advice="give --sentinel or --redis-cluster, too")
    if by_shard and "redis" not in listeners:
        raise StartError("--pipelines-by-shard has no effect", advice="give --redis, too")
    nodes, watching = parse_listeners(cluster or ()), parse_listeners(sentinels or ())
    plain = [one for one in listeners["redis"] if one not in (*nodes, *watching)]
    reached = parse_announced(announced or (), listeners["redis"])
    return Roles(nodes, watching, names or [MASTER_NAME], reached, plain if by_shard else ())


def _possible(listeners: "dict[str, list[Listener]]") -> "dict[str, list[Listener]]":
    """Return the listeners without the MongoDB addresses that are in use.

    They must be left out beforehand, because MongoDB clients connect to every address that the gateway reports.
    """
    from zkv.gateway.run import warn_in_use
    from zkv.local.ports import is_free

    found = dict(listeners)
    wanted = found.pop("mongo", [])
    if free := [address for address in wanted if is_free(address.port)]:
        found["mongo"] = free
    elif wanted:
        warn_in_use("mongo", wanted)
    return found
